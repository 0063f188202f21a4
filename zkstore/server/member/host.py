"""The host of a member does what the member asks for, and reports the result. Every write passes through here:

    gather        the clients' requests become a segment                                    `Batching`
    _carry_out    the segment leaves for the other servers, and then for this server's disk `companions`, `disk`
    acknowledge   it is on disk; once a quorum has it, the member applies it and answers the client

A server alone is an ensemble of one: it leads, and is its own quorum.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final, cast

from zkstore import failpoints
from zkstore.clock import monotonic_ms
from zkstore.errors import DiskFullError, InvariantError, StorageError
from zkstore.replica.member import StateMachine
from zkstore.server import memory
from zkstore.server.member.checkpoints import Checkpoints
from zkstore.server.member.companions import Companions
from zkstore.server.member.disk import Disk
from zkstore.server.member.disk_tasks import Memo, Overrule, Probe, Settle, Task, TaskReport
from zkstore.storage.store import Store
from zkstore.zab.effects import (
    Adopt,
    Append,
    Belong,
    Cut,
    DiskEffect,
    GoOver,
    Install,
    InstallAll,
    InstallBegin,
    InstallRows,
    Note,
    Promise,
    Stop,
)

logger = logging.getLogger(__name__)

_TICK_MS_MIN: Final = 10
_ROOM_PARTS: Final = 16  # a small znode takes some ten times the bytes of its txn
_UNSEEN_BYTES_MIN: Final = 128 << 10
_TREE_BYTES_MIN: Final = 1 << 20
_PROBE_EVERY_MS: Final = 2_000
_COMPLAIN_EVERY_MS: Final = 10_000

_REPORTED_OTHERWISE: Final = frozenset({Probe, Install, Overrule, Settle, GoOver})
"""Tasks that are not reported by `StateMachine.done`. Nobody waits for the last three."""


_WAIT_FOR_CLIENTS_S: Final = 0.001  # epoll's finest grain
_WAIT_FOR_QUORUM_S: Final = 0.004  # other trio tasks wait as long, which is no more than under load
_PATIENCE_S: Final = 0.0005  # clients answer an answer within some ten microseconds
_WORTH_GATHERING_MAX: Final = 16  # while the disk writes so many, the loop is busy with as many others
_UNDER_WAY_MAX: Final = 4  # segments; the disk joins what waits for it, so more would only be smaller ones


class Host:
    """Runs one member.

    Attributes:
        disk: the server's view reads its figures.
        gather, before_wait, seal: when to propose; see `Batching`.
        room_bytes: the memory that is left for the tree; None where there is no limit. `look_at_memory` sets it.
    """

    def __init__(
        self,
        member: StateMachine,
        store: Store,
        checkpoints: Checkpoints,
        others: Companions,
        look_at_memory: Callable[[], None] = lambda: None,
    ) -> None:
        self.room_bytes: int | None = None
        self._look_at_memory = look_at_memory
        self._unseen_bytes = self._incoming_bytes = 0
        self.disk = Disk(store, checkpoints.lock)
        self._member = member
        self._replica = member.replica
        self._store = store
        self._checkpoints = checkpoints
        batching = Batching(member, self._carry_out)
        self.gather, self.before_wait, self.seal = batching.gather, batching.before_wait, batching.seal
        self._asked_of_disk: list[Task] = []
        self._probe_at_ms: int | None = None
        self._is_failing = False
        self._complain_again_ms = 0
        on_disk = (Append, Promise, Adopt, Belong, Cut, InstallAll, GoOver)
        self._handlers: dict[type[Any], Callable[[Any], None]] = {
            **dict.fromkeys(on_disk, self._asked_of_disk.append),
            InstallBegin: self._install_begin,
            InstallRows: self._install_rows,
            Install: self._install,
            Note: lambda effect: logger.info("%s", effect.text),
            Stop: self._stop,
        }
        self.meet(others)

    def meet(self, others: Companions) -> None:
        """Send to these servers from now on."""
        self._others = others
        self._handlers.update(others.handlers)

    def tick(self) -> None:
        """Some time has passed, and the member knows of it."""
        if self._probe_at_ms is not None and self._replica.now_ms >= self._probe_at_ms:
            self._probe_at_ms = None
            self.disk.submit([Probe()])

    def note(self, task: Memo) -> None:
        """Have the disk store a fact, without waiting for it."""
        self.disk.submit([task])

    def next_tick_s(self, longest_s: float) -> float:
        """How long to sleep until the member's next tick."""
        due_ms = self._member.peer.next_due_ms
        if due_ms is None:
            return longest_s
        return min(longest_s, max(due_ms - monotonic_ms(), _TICK_MS_MIN) / 1000)

    # --- what the member asks for -----------------------------------------------------------------

    def _carry_out(self) -> None:
        """Do all that the member asks for. Its segments leave for the followers first, and then for the disk."""
        member, asked = self._member, self._asked_of_disk
        while True:
            if member.effects:
                self._take_effects()
            if not asked:
                self._others.send(asked)
                return
            failpoints.hit("write.before_send")
            self._others.send(asked)
            if self.room_bytes is not None:
                self._count(asked, self.room_bytes)
            failpoints.hit("write.before_disk")
            reports = self.disk.submit(asked, are_safe=self._others.has_all)
            asked.clear()
            self._heed(reports)

    def _count(self, tasks: list[Task], room_bytes: int) -> None:
        """Have the memory looked at before quick writes can fill the room: the next tick may be too late."""
        for task in tasks:
            if type(task) is Append:
                self._unseen_bytes += len(task.segment.data)
        if self._unseen_bytes > max(room_bytes // _ROOM_PARTS, _UNSEEN_BYTES_MIN):
            self._unseen_bytes = 0
            self._look_at_memory()

    def _take_effects(self) -> None:
        member, handlers = self._member, self._handlers
        while member.effects:
            effects, member.effects = member.effects, []
            for effect in effects:
                handlers[type(effect)](effect)

    def _install_begin(self, effect: InstallBegin) -> None:
        self._incoming_bytes = 0
        self._asked_of_disk.append(effect)

    def _install_rows(self, effect: InstallRows) -> None:
        if self.room_bytes is not None:
            size = sum([len(path) + len(record) for path, record in effect.rows])
            self._incoming_bytes += memory.weight_bytes(size, len(effect.rows))
        self._asked_of_disk.append(effect)

    def _install(self, effect: Install) -> None:
        self._checkpoints.hold()
        if self.room_bytes is not None and self._incoming_bytes > self.room_bytes and self._is_worth_emptying():
            logger.info("the leader's tree does not fit into memory beside this server's, which is dropped first")
            self._replica.rely_on_tree(False)
            self.disk.before_load(partial(memory.empty, self._replica.tree))
        self._asked_of_disk.append(effect)

    def _is_worth_emptying(self) -> bool:
        tree = self._replica.tree
        return memory.weight_bytes(tree.data_bytes, len(tree.records)) > _TREE_BYTES_MIN

    def _stop(self, effect: Stop) -> None:
        raise InvariantError(effect.invariant, effect.zxid, effect.text)

    # --- what the disk reports --------------------------------------------------------------------

    def acknowledge(self) -> None:
        """Tell the member what is on disk now; see above for what follows.

        Raises StorageError if the log cannot be trusted any more: the server stops.
        """
        self._heed(self.disk.take())
        self._carry_out()

    def _heed(self, reports: list[TaskReport]) -> None:
        for report in reports:
            task = report.task
            if report.error is not None:
                self._failed(report, report.error)
                return
            # A full disk may have room for a promise still, and for a probe.
            if self._is_failing and isinstance(task, Append | Install):
                self._is_failing = False
                logger.warning("the disk takes writes again")
            if type(task) not in _REPORTED_OTHERWISE:
                failpoints.hit("write.before_ack")
                self._member.done(cast("DiskEffect", task))
                failpoints.hit("write.after_ack")
            elif isinstance(task, Probe):
                self._member.disk_ok()
            elif isinstance(task, Install):
                assert report.recovered is not None, "an installed tree is a recovered one"
                self._member.installed(task, report.recovered.tree, self._store.log.start.crc)
                self._checkpoints.go_on(report.recovered.tree)

    def _failed(self, report: TaskReport, error: StorageError) -> None:
        """A server alone refuses writes while there is no space, and tries it anew with each; reads go on. One of
        several leaves its part to the others, until the disk takes something that changes nothing."""
        if report.is_fatal:
            raise error
        failpoints.hit("write.failed")
        self._take_effects()
        self._asked_of_disk.clear()  # What was asked for before the member knows is lost, too.
        self.disk.forget()
        self.disk.before_load(None)
        self._replica.rely_on_tree(True)
        self._is_failing = True
        if not isinstance(report.task, Probe | Memo | GoOver):
            self._checkpoints.go_on(self._replica.tree)
            self._member.failed(report.task, isinstance(error, DiskFullError), str(error))
        now_ms = self._replica.now_ms
        if not self._member.peer.takes_part:
            self._probe_at_ms = now_ms + _PROBE_EVERY_MS
        if now_ms >= self._complain_again_ms:
            self._complain_again_ms = now_ms + _COMPLAIN_EVERY_MS
            what = (
                "writes are refused until there is space; reads go on"
                if self._replica.role.is_serving
                else ("this server takes no part until its disk takes writes")
            )
            logger.error("%s. %s", what, error)


class Batching:
    """Decides when a leader makes a segment of its clients' requests. `carry_out` does what the member then asks for.

    It gathers the requests of a few clients that wait for each answer. Otherwise they would fall into many small
    segments, and each costs every server a commit. Large segments follow each other without waiting for a quorum.
    """

    def __init__(self, member: StateMachine, carry_out: Callable[[], None]) -> None:
        self._member = member
        self._replica = member.replica
        self._carry_out = carry_out
        self._worth_gathering = 0
        self._patient_until_s: float | None = None

    def gather(self) -> None:
        """More has been read: send what is for others, and propose what clients asked for if that is worth it now."""
        open_count = self._replica.role.open_count
        if open_count and self._is_due(open_count):
            self.seal()
        else:
            self._member.pass_on()
            self._carry_out()

    def _is_due(self, open_count: int) -> bool:
        under_way = self._member.peer.in_flight_count
        if not under_way:
            return open_count >= self._worth_gathering
        return under_way < _UNDER_WAY_MAX and open_count >= _WORTH_GATHERING_MAX

    def before_wait(self) -> float:
        """No more is there to be read just now; returns for how many seconds to wait for more, or for the quorum.

        0 asks to look again at once, for more is worth waiting for, and epoll cannot wait for as little as that takes.
        """
        if self._member.peer.in_flight_count:
            return _WAIT_FOR_QUORUM_S
        open_count = self._replica.role.open_count
        if not open_count:
            self._worth_gathering = 0
            self._member.pass_on()  # Sending answers may have let in requests that had waited since `gather`.
            if self._member.effects:
                self._carry_out()
            awaits_leader = self._replica.pending_count or self._replica.outstanding_bytes
            return _WAIT_FOR_QUORUM_S if awaits_leader else _WAIT_FOR_CLIENTS_S
        if open_count < self._worth_gathering:
            now_s = time.perf_counter()
            if self._patient_until_s is None:
                self._patient_until_s = now_s + _PATIENCE_S
            if now_s < self._patient_until_s:
                return 0.0
        self.seal()
        return _WAIT_FOR_QUORUM_S if self._member.peer.in_flight_count else _WAIT_FOR_CLIENTS_S

    def seal(self) -> None:
        """Propose all that clients have asked for, as far as it may be under way. As many are likely to ask again when
        they are answered."""
        self._patient_until_s = None
        self._worth_gathering = min(self._replica.role.open_count, _WORTH_GATHERING_MAX)
        self._member.flush()
        self._carry_out()
