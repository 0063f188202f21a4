"""Mutation tests of the checkers: each injects a bug into the real server, which some run must find."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.tools.harness.mini_world import ALLOWANCES, MiniWorld, play
from tools.harness.checkers.check import check
from tools.harness.checkers.history import RunHistory
from tools.harness.turns import has_outstanding
from zkstore.model.sessions import SessionTracker
from zkstore.model.tree import Tree
from zkstore.model.watches import Watches
from zkstore.protocol.multi import encode_error
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.segment import Segment
from zkstore.replica.clients import reads
from zkstore.replica.connection import ClientConnection
from zkstore.replica.outstanding import Outstanding

pytestmark = pytest.mark.python_alone

SEEDS_MAX = 10

Patch = pytest.MonkeyPatch


def _an_acknowledgement_before_the_disk(patch: Patch) -> None:
    def settle(self: MiniWorld, once: Callable[[MiniWorld], None] = MiniWorld.settle) -> None:
        once(self)
        replica = self.replica
        if self._writing and has_outstanding(replica):
            replica.commit_to(replica.role.queue.proposed_zxid)
            self.client_port.settle()

    def written(self: MiniWorld, replica: Any, segment: Segment) -> None:
        if replica is self.replica:
            self._writing = False
            self.segments.append(segment)
            self.history.applied(1, segment, self.agenda.now_us)
            self.settle()

    patch.setattr(MiniWorld, "settle", settle)
    patch.setattr(MiniWorld, "_written", written)


def _an_event_lost(patch: Patch) -> None:
    changed = Watches.changed

    def forgetful(self: Watches[Any], path: bytes) -> Any:
        return changed(self, path)[1:]

    patch.setattr(Watches, "changed", forgetful)


def _a_watch_that_fires_twice(patch: Patch) -> None:
    def changed(self: Watches[Any], path: bytes) -> Any:
        events = original(self, path)
        for event in events:
            for watcher in event.watchers:
                self.watch_data(path, watcher)
        return events

    original = Watches.changed
    patch.setattr(Watches, "changed", changed)


def _events_behind_the_answers(patch: Patch) -> None:
    held: list[tuple[ClientConnection, Any]] = []

    def tell(self: ClientConnection, *event: Any) -> None:
        held.append((self, event))

    def settle(self: MiniWorld, once: Callable[[MiniWorld], None] = MiniWorld.settle) -> None:
        for connection, event in held:
            original(connection, *event)
        held.clear()
        once(self)

    original = ClientConnection.send_event
    patch.setattr(ClientConnection, "send_event", tell)
    patch.setattr(MiniWorld, "settle", settle)


def _set_watches_that_tells_nothing(patch: Patch) -> None:
    patch.setitem(reads.READS, Opcode.SET_WATCHES2, lambda replica, connection, body: b"")


def _an_impatient_leader(patch: Patch) -> None:
    touch = SessionTracker.touch
    patch.setattr(SessionTracker, "touch", lambda self, session_id, *_: touch(self, session_id, 0))


def _sessions_that_never_end(patch: Patch) -> None:
    patch.setattr(SessionTracker, "next_due_ms", None)


def _an_ephemeral_under_way_forgotten(patch: Patch) -> None:
    def ephemerals(self: Outstanding, session_id: int) -> list[bytes]:
        return original(self, session_id)[:-1]

    original = Outstanding.ephemerals
    patch.setattr(Outstanding, "ephemerals", ephemerals)
    patch.setattr("zkstore.model.apply.close_session", lambda tree, zxid, txn: tree.close_session(txn.session_id))


def _sequence_numbers_from_the_count_of_children(patch: Patch) -> None:
    look = Outstanding.get

    def forgetful(self: Outstanding, path: bytes) -> Any:
        found = look(self, path)
        if found is not None:
            found.created = found.num_children
        return found

    patch.setattr(Outstanding, "get", forgetful)


def _a_multi_that_checks_nothing(patch: Patch) -> None:
    patch.setattr("zkstore.replica.leading.prepare.TxnPreparer.check", lambda *_: None)


def _permissions_that_nobody_checks(patch: Patch) -> None:
    patch.setattr("zkstore.replica.leading.prepare.TxnPreparer._check_acl", lambda *_: None)


def _a_read_at_the_wrong_zxid(patch: Patch) -> None:
    patch.setattr(ClientConnection, "reply", _answer_one_late(ClientConnection.reply))


def _answer_one_late(original: Any) -> Any:
    def answer(self: ClientConnection, xid: int, zxid: int, code: int, body: bytes) -> None:
        original(self, xid, max(zxid - 1, 0) if xid > 0 else zxid, code, body)

    return answer


def _a_digest_that_forgets_deletions(patch: Patch) -> None:
    sound: list[Tree] = []

    def remove(self: Tree, path: bytes, parent: bytes) -> None:
        original(self, path, parent)
        if not any(self is tree for tree in sound):
            self.touched.pop(path, None)

    def note(self: RunHistory, *arguments: Any, **options: Any) -> None:
        begin(self, *arguments, **options)
        sound.append(self.base)

    original, begin = Tree.remove, RunHistory.__init__
    patch.setattr(Tree, "remove", remove)
    patch.setattr(RunHistory, "__init__", note)


@pytest.mark.parametrize(
    ("put_in", "rules"),
    [
        (_an_acknowledgement_before_the_disk, {"survival"}),
        (_an_event_lost, {"watch events"}),
        (_a_watch_that_fires_twice, {"watch events"}),
        (_events_behind_the_answers, {"watch events"}),
        (_set_watches_that_tells_nothing, {"restored watches"}),
        (_an_impatient_leader, {"expiry not early"}),
        (_sessions_that_never_end, {"expiry at last"}),
        (_an_ephemeral_under_way_forgotten, {"ephemerals"}),
        (_sequence_numbers_from_the_count_of_children, {"writes"}),
        (_a_multi_that_checks_nothing, {"multi"}),
        (_permissions_that_nobody_checks, {"writes"}),
        (_a_read_at_the_wrong_zxid, {"reads"}),
        (_a_digest_that_forgets_deletions, {"digests"}),
    ],
    ids=lambda value: value.__name__.strip("_") if callable(value) else "",
)
def test_a_bug_in_the_server_is_found(
    put_in: Callable[[Patch], None], rules: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    put_in(monkeypatch)
    for seed in range(SEEDS_MAX):
        world = play(seed, for_s=15, clients=8, faults=32, think_us=40_000)
        broken = {violation.rule for violation in check(world.history, ALLOWANCES).violations}
        if broken & rules:
            return
    raise AssertionError(f"{SEEDS_MAX} runs did not find it")


def _a_check_stat_that_compares_only_the_version(patch: Patch) -> None:
    patch.setattr("zkstore.replica.leading.prepare._matches", lambda *_: True)


def _a_filter_that_keeps_ephemerals(patch: Patch) -> None:
    patch.setattr("zkstore.replica.clients.keeper_reads._PERSISTENT", -1)


def _a_multi_read_that_fails_in_apaches_form(patch: Patch) -> None:
    patch.setattr("zkstore.replica.clients.keeper_reads.encode_failed_read", lambda _, code: encode_error(code))


@pytest.mark.parametrize(
    ("put_in", "rule"),
    [
        (_a_check_stat_that_compares_only_the_version, "writes"),
        (_a_filter_that_keeps_ephemerals, "reads"),
        (_a_multi_read_that_fails_in_apaches_form, "reads"),
    ],
    ids=lambda value: value.__name__.strip("_") if callable(value) else "",
)
def test_a_bug_in_keepers_requests_is_found(put_in: Callable[[Patch], None], rule: str, monkeypatch: Patch) -> None:
    put_in(monkeypatch)
    worlds = (play(seed, for_s=5, clients=4, faults=0, think_us=20_000, keeper_users=3) for seed in range(SEEDS_MAX))
    assert any(found.rule == rule for world in worlds for found in check(world.history, ALLOWANCES).violations)
