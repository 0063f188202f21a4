"""Compares the replies and watch events that clients received with the tree at their zxid.

`replay` reports every change and every txn to this module. It holds back each connection's replies and events until the
tree has reached their zxid, and then checks them in the order in which they arrived.
"""

from typing import Final, cast

from tools.harness.checkers import roles
from tools.harness.checkers.expected_replies import expected_read_reply, sort_names
from tools.harness.checkers.history import WRITES, Call, RecordedConnection, RunHistory, SeenNotification, name_of
from tools.harness.checkers.history_reads import HistoryReadChecker
from tools.harness.checkers.keeper_reads import MULTI_HEADER, expected_result, sorted_response
from tools.harness.checkers.verdict import Verdict
from tools.harness.checkers.watches import WatchModel
from zkstore.model.acl import Acl
from zkstore.model.tree import Tree
from zkstore.protocol.history import HISTORY
from zkstore.protocol.keeper import FEATURE_FLAGS
from zkstore.protocol.multi import TERMINATOR, MultiRequest, Op
from zkstore.protocol.opcodes import KEEPER_READS, AddWatchMode, Opcode
from zkstore.protocol.records import (
    AddWatchRequest,
    FilteredListRequest,
    ListWithDataRequest,
    Operation,
    PathWatchRequest,
    RemoveWatchesRequest,
    SetWatches2,
)

SYSTEM_FAILURE: Final = -1
NO_WATCHER: Final = -121
_ADDED_WATCH: Final = bytes(4)
_FLAGS_REQUEST: Final = PathWatchRequest(FEATURE_FLAGS, False)


class _Reader:
    """One connection in the replay: its watches, and how many of its replies and events have been checked."""

    __slots__ = ("channel", "has_keeper_flags", "next", "restored", "watcher")

    def __init__(self, channel: RecordedConnection) -> None:
        self.channel = channel
        self.has_keeper_flags = False
        self.next = 0
        self.watcher = WatchModel(channel.identities)
        self.restored: list[tuple[int, bytes]] = []


class Comparison:
    """Checks all connections of a history while its txns are replayed.

    Attributes:
        applied: maps (session id, xid) of each request replayed so far to (zxid, error code).
        expected_replies: the expected reply, as code and body, of each applied write.
        begun: the sessions that a txn has created.
        ended: the closed sessions. A lagging server may serve a session before it has applied its creation.
    """

    def __init__(self, history: RunHistory, verdict: Verdict) -> None:
        self._verdict = verdict
        self._tree: Tree = history.base
        self.applied: dict[tuple[int, int], tuple[int, int]] = {}
        self.expected_replies: dict[Call, tuple[int, bytes]] = {}
        self.begun: set[int] = set()
        self.closed_by_leader: set[tuple[int, int]] = set()  # (session id, zxid)
        self.ended: set[int] = set()
        self._due: dict[int, list[_Reader]] = {}
        self._watching: dict[_Reader, None] = {}
        reads_history = any(call.opcode == HISTORY for channel in history.connections for call in channel.calls)
        self._past = HistoryReadChecker(history) if reads_history else None
        known = {zxid for zxid, _ in history.txns} | {self._tree.zxid}
        for channel in history.connections:
            self._schedule(channel, known)

    def _schedule(self, channel: RecordedConnection, known: set[int]) -> None:
        reader = _Reader(channel)
        last_zxid = None
        for item in channel.received:
            if item.zxid not in known and item.zxid != -1:
                self._verdict.violate("survival", item.zxid, f"{item!r} shows a zxid that is not in the history")
            elif item.zxid not in (last_zxid, -1):
                last_zxid = item.zxid
                self._due.setdefault(last_zxid, []).append(reader)

    # --- changes ----------------------------------------------------------------------------------

    def created(self, zxid: int, path: bytes, parent: bytes) -> None:
        """Fire the watches for a created znode."""
        for reader in self._watching:
            reader.watcher.created(zxid, path, self._tree.acl(path), parent, self._tree.acl(parent))

    def changed(self, zxid: int, path: bytes) -> None:
        """Fire the watches for a znode whose data changed."""
        for reader in self._watching:
            reader.watcher.changed(zxid, path, self._tree.acl(path))

    def deleted(self, zxid: int, path: bytes, acl: tuple[Acl, ...], parent: bytes) -> None:
        """Fire the watches for a deleted znode, which had this ACL."""
        for reader in self._watching:
            reader.watcher.deleted(zxid, path, acl, parent, self._tree.acl(parent))

    def roles_changed(self) -> None:
        """Let the watches follow a change of a role's members."""
        for reader in self._watching:
            reader.watcher.identify(roles.with_roles(self._tree, reader.channel.identities))

    # --- replies and events ---------------------------------------------------------------------------

    def check_at(self, zxid: int) -> None:
        """Check all replies and events with this zxid. The tree must be at that zxid."""
        for reader in self._due.pop(zxid, ()):
            received = reader.channel.received
            reader.watcher.identify(roles.with_roles(self._tree, reader.channel.identities))
            while reader.next < len(received) and received[reader.next].zxid <= zxid:
                item = received[reader.next]
                reader.next += 1
                roles.check_received(self._tree, reader.channel, item, self._verdict)
                if isinstance(item, SeenNotification):
                    self._compare_event(reader, item)
                else:
                    self._compare_reply(reader, item)
            if reader.next == len(received) or reader.watcher.is_idle:
                self._watching.pop(reader, None)
            else:
                self._watching[reader] = None

    def _compare_event(self, reader: _Reader, event: SeenNotification) -> None:
        verdict, expected = self._verdict, reader.watcher.expected
        verdict.seen[f"event {event.event_type}"] += 1
        if event.zxid == -1:
            reader.restored.append((event.event_type, event.path))
            return
        verdict.counts["watch events"] += 1
        if expected and expected[0] == event[:3]:
            expected.popleft()
            return
        due = f"expected {expected[0]!r}" if expected else "none was expected"
        verdict.violate("watch events", event.zxid, f"{reader.channel!r} received {event!r}; {due}")
        if event[:3] in expected:
            while expected.popleft() != event[:3]:
                pass

    def _compare_reply(self, reader: _Reader, call: Call) -> None:
        verdict, watcher = self._verdict, reader.watcher
        verdict.seen[f"{name_of(call.opcode)} {call.code}"] += 1
        if watcher.expected:
            verdict.violate(
                "watch events", call.zxid, f"{reader.channel!r} did not receive {watcher.expected[0]!r} before {call!r}"
            )
            watcher.expected.clear()
        if watcher.released:
            reader.restored = [each for each in reader.restored if each not in watcher.released]
        if reader.restored and call.opcode != Opcode.SET_WATCHES2 and not _overtakes_set_watches(reader, call):
            verdict.violate("restored watches", call.zxid, f"{reader.restored} came before {call!r}")
            reader.restored.clear()
        if call.opcode in WRITES:
            self._compare_write(call)
            return
        verdict.counts["reads"] += 1
        if call.connection.session.session_id in self.ended:
            verdict.violate("sessions", call.zxid, f"{call!r} was answered after the end of its session")
        if call.opcode == HISTORY:
            self._compare_history_read(call)
            return
        if call.opcode == Opcode.GET_DATA and call.request == _FLAGS_REQUEST and not call.code:
            reader.has_keeper_flags = True  # The replies to Keeper's requests will show whether they are true.
            return
        if call.opcode in KEEPER_READS or (call.opcode == Opcode.MULTI_READ and reader.has_keeper_flags):
            (code, body), found = self._expected_keeper_read(reader, call), sorted_response(call.opcode, call.body)
        else:
            (code, body), found = (
                self._expected_read(reader, call),
                sort_names(call.opcode, call.body) if not call.code else b"",
            )
        if (call.code, found) != (code, body):
            verdict.violate(
                "reads", call.zxid, f"{call!r} with {call.body[:200]!r}; expected code {code} with {body[:200]!r}"
            )

    def _compare_history_read(self, call: Call) -> None:
        assert self._past is not None, "the run has history requests"
        self._verdict.counts["past"] += 1
        problem = self._past.problem(call, self._tree)
        if problem is not None:
            self._verdict.violate("past", call.zxid, f"{call!r}: {problem}")

    def _compare_write(self, call: Call) -> None:
        verdict = self._verdict
        key = call.connection.session.session_id, call.xid
        applied = self.applied.get(key)
        if call.code == SYSTEM_FAILURE and applied is None:
            verdict.seen["writes that did not happen"] += 1
            return
        if call.opcode == Opcode.CLOSE_SESSION and call.connection.session.began_local and key[0] not in self.begun:
            verdict.seen["local sessions that were closed"] += 1
            return
        if applied is None and call.opcode == Opcode.CLOSE_SESSION and (key[0], call.zxid) in self.closed_by_leader:
            return  # A large session ends in steps. A new leader takes the last ones without knowing the xid.
        verdict.counts["survival"] += 1
        if applied is None or applied[0] != call.zxid:
            verdict.violate("survival", call.zxid, f"{call!r}: the history has it at {applied and hex(applied[0])}")
            return
        expected = self.expected_replies.pop(call, None)
        if expected is not None and (call.code, call.body) != expected:
            rule = "multi" if call.opcode == Opcode.MULTI else "writes"
            verdict.violate(rule, call.zxid, f"{call!r} with {call.body!r}; expected {expected!r}")

    def _expected_read(self, reader: _Reader, call: Call) -> tuple[int, bytes]:
        """Return the expected code and body, and register any watches that the request sets."""
        request, watcher = call.request, reader.watcher
        if isinstance(request, SetWatches2):
            named = {*request.data, *request.exist, *request.child} & self._tree.records.keys()
            closed = [path for path in named if not watcher.may_read(self._tree.acl(path))]
            self._verdict.seen["closed znodes that setWatches named"] += len(closed)
            self._compare_restored(reader, call, watcher.restore(self._tree, request))
            return 0, b""
        if isinstance(request, AddWatchRequest):
            recursive = request.mode == AddWatchMode.PERSISTENT_RECURSIVE
            (watcher.recursive if recursive else watcher.persistent).add(request.path or b"/")
            return 0, _ADDED_WATCH
        if isinstance(request, RemoveWatchesRequest):
            path = request.path or b"/"
            if not watcher.has(path, request.type):
                return NO_WATCHER, b""
            if call.opcode == Opcode.REMOVE_WATCHES:
                watcher.remove(path, request.type)
            return 0, b""
        code, body = expected_read_reply(self._tree, call)
        self._note_watch(watcher, call.opcode, request, code)
        return code, body

    def _expected_keeper_read(self, reader: _Reader, call: Call) -> tuple[int, bytes]:
        """Like `_expected_read`, for one of Keeper's reads or its multiRead."""

        def result(op: Op) -> tuple[int, bytes]:
            code, body = expected_result(self._tree, op, roles.with_roles(self._tree, call.connection.identities))
            self._note_watch(reader.watcher, op.opcode, op.request, code)
            return code, body

        if not isinstance(call.request, MultiRequest):
            return result(Op(call.opcode, cast("Operation", call.request)))
        results = [(op.opcode, *result(op)) for op in call.request.ops]
        return 0, b"".join(MULTI_HEADER.pack(opcode, False, code) + body for opcode, code, body in results) + TERMINATOR

    def _note_watch(self, watcher: WatchModel, opcode: int, request: object, code: int) -> None:
        if (
            isinstance(request, PathWatchRequest | FilteredListRequest | ListWithDataRequest)
            and request.watch
            and request.path is not None
        ):
            if not code:
                (watcher.data if opcode in (Opcode.EXISTS, Opcode.GET_DATA) else watcher.child).add(request.path)
            elif opcode == Opcode.EXISTS and request.path not in self._tree.records:
                watcher.data.add(request.path)

    def _compare_restored(self, reader: _Reader, call: Call, missed: list[tuple[int, bytes]]) -> None:
        self._verdict.counts["restored watches"] += 1
        self._verdict.seen["events that setWatches made up"] += len(missed)
        if reader.restored != missed:
            self._verdict.violate(
                "restored watches", call.zxid, f"{call!r} received {reader.restored}; expected {missed}"
            )
        reader.restored = []


def _overtakes_set_watches(reader: _Reader, call: Call) -> bool:
    """Return whether this is a ping that was answered in the middle of a setWatches, which can take several turns."""
    answered = {item.xid for item in reader.channel.received[: reader.next] if isinstance(item, Call)}
    return call.opcode == Opcode.PING and any(
        each.opcode == Opcode.SET_WATCHES2 and each.called_us <= call.returned_us and each.xid not in answered
        for each in reader.channel.calls
    )
