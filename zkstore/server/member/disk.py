"""The disk of a member: it carries out the member's tasks in order, and reports each in order.

A task goes in by `submit` and takes one of four ways, the first that fits:

    way        when                                    written by            reported
    owed       a quorum has the segments, and the      the thread, some ms   by `submit`, before they are on disk
               thread has no earlier task to report    later, many at once
    held back  the same, but it has an earlier task    as above              by `take`, after that earlier task
    at once    segments, while nothing is under way    the server's loop     by `submit`, when they are on disk
               and the disk is quick (`Pace`)
    queued     everything else                         the thread            by `take`, when it is on disk

`Disk.descriptor` is readable when `take` has something. Segments that queue up share one commit. If owed or held back
segments find the disk full, the thread tries again until they fit (`OwedSegments`); only a fatal error is reported.

After a task has failed, nothing that was submitted before `forget` is carried out or reported: it may make no sense
without that task.
"""

from __future__ import annotations

import logging
import threading
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import Final, NamedTuple, cast

from zkstore import limits, system
from zkstore.errors import StorageError
from zkstore.server.member.disk_tasks import Task, TaskReport, Writer
from zkstore.storage.store import Store
from zkstore.summary import Summary
from zkstore.zab.effects import Append

logger = logging.getLogger(__name__)

_OWED_BYTES_MAX: Final = 16 << 20
_GATHER_S: Final = 0.005
_TRY_AGAIN_S: Final = 2.0
_ONLY_APPENDS: Final = frozenset({Append})


_WRITER_FAILED: Final = "the log's writer failed unexpectedly; see the traceback above"

_QUICK_MS: Final = 1.0
_WEIGHT: Final = 0.1  # of the newest commit in the moving average
_SPIKE_MS: Final = 4.0  # what a slow commit counts for at most: a quick disk has one in a hundred of these
_STANDSTILL_MS: Final = 20.0  # one commit this slow is enough
_ON_TRIAL_MS: Final = 0.8  # at first in the loop: one commit of 3 ms is enough to go back to the thread
_COMMITS_UNTIL_TRIAL: Final = 50
_STALL_MS: Final = 5.0  # in the thread, where waiting for the interpreter counts, a commit this slow was the disk's


class _Asked(NamedTuple):
    """A task in the thread's queue. If it `is_owed`, it is reported without the thread."""

    generation: int
    task: Task
    is_owed: bool = False


class Disk:
    """The writer of one store. For `tree_lock` see `disk_tasks.Writer`.

    Attributes:
        descriptor: readable when the thread has something to report.
        sync_ms: what commits of segments have taken.
        owed: segments that are reported before they are on disk.
    """

    def __init__(self, store: Store, tree_lock: threading.Lock) -> None:
        self._wakeup = system.Wakeup()
        self.descriptor = self._wakeup.descriptor
        self.sync_ms = Summary()
        self._writer = Writer(store, tree_lock)
        self.owed = OwedSegments(self._writer.carry_out)
        self._pace = Pace()
        self._queue: SimpleQueue[_Asked | None] = SimpleQueue()
        self._commits: deque[list[TaskReport]] = deque()
        self._late_commits: deque[list[TaskReport]] = deque()
        self._held_back: dict[int, list[TaskReport]] = {}  # until so many of those submitted to the thread are reported
        self._generation = 0
        self._failed_generation = -1
        self._submitted = self._pending = 0
        self._thread = threading.Thread(target=self._run, name="log writer", daemon=True)
        self._thread.start()

    # --- for the loop -----------------------------------------------------------------------------

    @property
    def is_busy(self) -> bool:
        """Whether the thread has something to do that it can do now."""
        return self._pending > 0 or (bool(self.owed) and not self.owed.is_stuck)

    def submit(self, tasks: Sequence[Task], *, are_safe: bool = False) -> list[TaskReport]:
        """Queue tasks after all earlier ones. Returns their reports if they are done already, or if they are segments
        that `are_safe` because a quorum has them.
        """
        if _ONLY_APPENDS.issuperset(map(type, tasks)):
            if are_safe and self.owed.has_room:
                return self._owe(cast("Sequence[Append]", tasks))
            if self._pace.is_quick and not self._pending and not self.owed:
                return self._count(self._carry_out(tasks, self._generation))
        self._submitted += len(tasks)
        self._pending += len(tasks)
        for task in tasks:
            self._queue.put(_Asked(self._generation, task))
        return []

    def _owe(self, tasks: Sequence[Append]) -> list[TaskReport]:
        """Report segments before they are written, or hold the reports back until all earlier tasks are reported."""
        self.owed.add(tasks)
        for task in tasks:
            self._queue.put(_Asked(self._generation, task, is_owed=True))
        reports = [TaskReport(task) for task in tasks]
        if not self._pending:
            return reports
        self._held_back.setdefault(self._submitted, []).extend(reports)
        return []

    def take(self) -> list[TaskReport]:
        """What the thread has done since the last time; a failure is the last of its generation."""
        self._wakeup.clear()
        taken: list[TaskReport] = []
        while self._commits:
            for report in self._count(self._commits.popleft()):
                taken.append(report)
                self._pending -= 1
                if report.error is None:
                    taken += self._held_back.pop(self._submitted - self._pending, ())
        while self._late_commits:
            taken += [report for report in self._count(self._late_commits.popleft()) if report.is_fatal]
        return taken

    def _count(self, reports: list[TaskReport]) -> list[TaskReport]:
        """Add one commit's duration to the figures, and pass its reports on."""
        first = reports[0]
        if first.error is None and type(first.task) is Append:
            self.sync_ms.add(first.took_ms)
            self._pace.took(first.took_ms)
        return reports

    def before_load(self, make_room: Callable[[], None] | None) -> None:
        """See `Writer.make_room`."""
        self._writer.make_room = make_room

    def forget(self) -> None:
        """A failure was taken: what is submitted from now on is carried out again."""
        self._generation += 1
        self._pending = 0
        self._held_back = {}

    def close(self) -> None:
        """Carry out what was submitted, and end."""
        self.owed.close()
        if self._thread.is_alive():
            self._queue.put(None)
            self._thread.join()
        self._writer.close()
        self._wakeup.close()

    # --- the thread -------------------------------------------------------------------------------

    def _run(self) -> None:
        """Should it ever end by a bug, the server must not go on without it."""
        waiting: list[_Asked | None] = []
        while True:
            next_ = waiting.pop() if waiting else self._queue.get()
            if next_ is None:
                return
            generation, task, is_owed = next_
            tasks = [task]
            if is_owed:
                self.owed.gather()
            if isinstance(task, Append):
                waiting = self._more_appends(tasks, next_)
            if is_owed:
                self._write_owed(cast("Sequence[Append]", tasks), generation)
            elif generation > self._failed_generation:
                reports = [TaskReport(task, StorageError(_WRITER_FAILED), is_fatal=True)]
                try:
                    reports = self._carry_out(tasks, generation)
                finally:
                    self._report(self._commits, reports)

    def _write_owed(self, tasks: Sequence[Append], generation: int) -> None:
        """What was reported is tried until it is on disk; what follows a failure never was."""
        if generation <= self._failed_generation:
            self.owed.drop(tasks)
            return
        error: StorageError | None = None
        try:
            for reports in self.owed.write(tasks):
                self._report(self._late_commits, reports)
                error = reports[-1].error
        except BaseException:
            self._report(self._late_commits, [TaskReport(tasks[0], StorageError(_WRITER_FAILED), is_fatal=True)])
            raise
        if error is not None:
            self._failed_generation = generation

    def _report(self, commits: deque[list[TaskReport]], reports: list[TaskReport]) -> None:
        commits.append(reports)
        self._wakeup.set()

    def _more_appends(self, tasks: list[Task], first: _Asked) -> list[_Asked | None]:
        """Add the segments that wait already to those of one commit; returns what was taken and is none of them."""
        size = 0
        with suppress(Empty):
            while size < limits.SEGMENT_BYTES_MAX:
                next_ = self._queue.get_nowait()
                if next_ is None or not isinstance(next_.task, Append):
                    return [next_]
                if (next_.generation, next_.is_owed) != (first.generation, first.is_owed):
                    return [next_]
                tasks.append(next_.task)
                size += len(next_.task.segment.data)
        return []

    def _carry_out(self, tasks: Sequence[Task], generation: int) -> list[TaskReport]:
        reports = self._writer.carry_out(tasks)
        if reports[-1].error is not None:
            self._failed_generation = generation
        return reports


class Pace:
    """Judges by the last commits whether the disk is so quick that the server's loop may wait for it itself.

    Handing a commit to a thread costs more than waiting for it, because the interpreter changes hands twice. On two
    cores, with 16 or 100 clients that wait for each answer, a set takes 14 % less processor time without the thread.
    When the disk begins to stall, the thread waits while the loop answers reads and pings. Now and then the loop tries
    whether the stall is over.

    Attributes:
        is_quick: the loop may wait for the next one.
    """

    def __init__(self) -> None:
        self.is_quick = False
        self._average_ms = _QUICK_MS
        self._commits_until_trial = _COMMITS_UNTIL_TRIAL

    def took(self, commit_ms: float) -> None:
        """Count a commit, which the loop has waited for if the disk was quick, and else the thread."""
        if self.is_quick:
            self._average_ms += (min(commit_ms, _SPIKE_MS) - self._average_ms) * _WEIGHT
            self.is_quick = self._average_ms < _QUICK_MS and commit_ms < _STANDSTILL_MS
            return
        self._commits_until_trial = _COMMITS_UNTIL_TRIAL if commit_ms > _STALL_MS else self._commits_until_trial - 1
        if not self._commits_until_trial:
            self.is_quick = True
            self._average_ms = _ON_TRIAL_MS
            self._commits_until_trial = _COMMITS_UNTIL_TRIAL


class OwedSegments:
    """Segments that were reported before they are on this disk. The loop adds them, and the thread writes them.

    While the disk is full they stay in memory, up to a limit, and clients are served. If a crash loses them, the leader
    sends them again.

    Attributes:
        is_stuck: the disk is full.
    """

    def __init__(self, carry_out: Callable[[Sequence[Task]], list[TaskReport]]) -> None:
        self.is_stuck = False
        self._carry_out = carry_out
        self._added_bytes = self._settled_bytes = 0  # each is counted by one thread alone
        self._is_closing = threading.Event()

    def __bool__(self) -> bool:
        return self._added_bytes > self._settled_bytes

    @property
    def has_room(self) -> bool:
        """Whether more may be reported before it is written."""
        return self._added_bytes - self._settled_bytes < _OWED_BYTES_MAX

    def add(self, tasks: Sequence[Append]) -> None:
        """Count these segments as owed."""
        self._added_bytes += _bytes_of(tasks)

    def gather(self) -> None:
        """Wait for more to share a commit."""
        self._is_closing.wait(_GATHER_S)

    def write(self, tasks: Sequence[Append]) -> Iterator[list[TaskReport]]:
        """What comes of each attempt: until they are on disk, or until `close`, unless the log cannot be trusted."""
        while True:
            reports = self._carry_out(tasks)
            error = reports[-1].error
            is_full = error is not None and not reports[-1].is_fatal
            if not is_full:
                self.drop(tasks)  # Where the log cannot be trusted, the server is about to end.
            if is_full and not self.is_stuck:
                logger.error("new writes stay in memory until the disk has space; clients are still served. %s", error)
            if self.is_stuck and error is None:
                logger.warning("the disk takes writes again")
            self.is_stuck = is_full
            yield reports
            if not is_full or self._is_closing.wait(_TRY_AGAIN_S):
                return

    def drop(self, tasks: Sequence[Append]) -> None:
        """Nothing is owed of these any more."""
        self._settled_bytes += _bytes_of(tasks)

    def close(self) -> None:
        """Stop waiting, for more segments and for space."""
        self._is_closing.set()


def _bytes_of(tasks: Sequence[Append]) -> int:
    return sum([len(task.segment.data) for task in tasks])
