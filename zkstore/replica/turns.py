"""Fair turns: decides whose work a server does next, so that no client holds up another.

One thread serves everybody, in turns. A turn ends after `turn_ns` of work, and has two parts:

    new input    Requests are executed as they arrive. Once the turn is used up, or while others are queued, a
                 connection may still do `LIGHT_NS` of work. So pings and small requests never wait in the queue.
                 A request that takes a whole slice always goes there, so that the light ones are answered first.
    the queue    Connections with more to do, and jobs that run in slices, share it by weighted fair queuing: the one
                 that would finish its next step first, if all ran at equal speed, goes first.

Writes also cost work later, when they commit, and every other write waits behind them. So heavy connections wait while
this backlog is long. If light connections alone keep it long, the heavy ones get a slice each time it has turned over.
`backlog_limit` decides how long it may be.

Work is counted, not timed, which keeps the simulator deterministic. Its unit is a nanosecond of the compiled build, as
`clients.costs` estimates it. An estimate can be too low, so the client port may end each part earlier (`has_time`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from heapq import heappop, heappush
from typing import Final, final

from zkstore.native import compiled, i64, use_compiled
from zkstore.replica.backlog_limit import BacklogLimit
from zkstore.replica.connection import ClientConnection
from zkstore.replica.waiting import ConnectionState

SLICE_NS: Final[i64] = 1_000_000
"""The work that a job should do between two yields."""
LIGHT_NS: Final[i64] = 50_000
"""The work that a connection may do in any turn without queuing. It is about that of a few system calls."""

_TINY_NS: Final[i64] = 10_000  # Such a request costs less than its system calls, so queuing it would gain nothing.
_UNLIMITED_NS: Final = 1 << 59
_ENDED: Final = ConnectionState.ENDED


class _Job:
    """A generator that yields the work of each slice, and the connection that it works for."""

    __slots__ = ("finish_ns", "owner", "slices")

    def __init__(self, slices: Iterator[int], owner: ClientConnection | None) -> None:
        self.slices = slices
        self.owner = owner
        self.finish_ns = 0


_Queue = list[tuple[int, int, "ClientConnection | _Job"]]


@compiled
@final
class Turns:
    """One server's count of work, and its queue.

    Attributes:
        work_ns: all work so far. Code that does work adds to it.
        end_ns: the value of `work_ns` at which the current part of the turn is used up.
        light_end_ns: the value of `work_ns` up to which the connection that is being served counts as light.
        is_reading: whether the turn is in its first part.
        backlog_ns: the work of the requests that this server's clients have in flight.
        backlog_ns_max: above this, only light connections may add to the backlog.
        resume: continues with a connection's buffered requests. The replica sets it.
        has_time: returns whether the current part of the turn may go on. The client port sets it.
        check_at_ns: the value of `work_ns` at which code that executes requests should call `check_time`.
    """

    __slots__ = (
        "_ahead_ns", "_backlogged_count", "_blocked", "_committed_ns", "_count", "_entering", "_is_for_queue", "_limit",
        "_passed_ns", "_queue", "_turn_ns", "_virtual_ns", "_writers", "backlog_ns", "backlog_ns_max", "check_at_ns",
        "end_ns", "has_time", "is_reading", "light_end_ns", "resume", "work_ns",
    )  # fmt: skip

    def __init__(self, turn_ns: int | None) -> None:
        """Without `turn_ns`, nothing ever waits, and a job runs to its end when it starts."""
        self._turn_ns: i64 = _UNLIMITED_NS if turn_ns is None else turn_ns
        self.work_ns: i64 = 0
        self.end_ns: i64 = self._turn_ns
        self.light_end_ns: i64 = 0
        self._is_for_queue: bool = True
        self.is_reading: bool = False
        self.backlog_ns: i64 = 0
        self._backlogged_count: i64 = 0  # The connections that have a part of the backlog.
        self._limit: BacklogLimit = BacklogLimit(self._turn_ns)
        self.backlog_ns_max: i64 = self._limit.current_ns(0)
        self.resume: Callable[[ClientConnection], None] = lambda connection: None
        self.has_time: Callable[[], bool] = lambda: True
        self.check_at_ns: i64 = self._turn_ns
        self._virtual_ns = self._count = 0
        # An entry gets its place only when the work that it has just done is known.
        self._entering: list[tuple[_Queue, int, ClientConnection | _Job]] = []
        self._queue: _Queue = []
        self._writers: _Queue = []  # These also wait for a shorter backlog.
        self._ahead_ns: i64 = 0  # What is left of the backlog that the first writer began to wait behind.
        self._committed_ns: i64 = 0  # How much of that this turn has committed.
        self._passed_ns: i64 = 0  # The part of the backlog's excess that `lets_pass` has allowed.
        self._blocked: dict[ClientConnection, None] = {}

    @property
    @compiled
    def is_busy(self) -> bool:
        """Whether `advance` has something to do, so that the server must not sleep."""
        return bool(self._entering or self._queue or (self._writers and self._admits_writer()))

    @compiled
    def _admits_writer(self) -> bool:
        return self.backlog_ns <= self.backlog_ns_max or self._ahead_ns <= 0

    def start(self, job: Iterator[int], owner: ClientConnection | None = None, first_ns: int = SLICE_NS) -> None:
        """Run a job in slices, of which the first takes about `first_ns`. Its work counts as that of `owner`."""
        if self._turn_ns == _UNLIMITED_NS:
            for slice_ns in job:
                self.work_ns += slice_ns
        else:
            self._entering.append((self._queue, first_ns, _Job(job, owner)))

    @compiled
    def enqueue(self, connection: ClientConnection, next_ns: int, *, adds_backlog: bool) -> None:
        """Let a connection wait for its turn. Its next request takes about `next_ns`."""
        connection.is_queued = connection.paused = True
        if adds_backlog and not self._writers:
            self._ahead_ns = self.backlog_ns
        self._entering.append((self._writers if adds_backlog else self._queue, next_ns, connection))

    def note_blocked(self, connection: ClientConnection) -> None:
        """Count a paused connection as waiting, because its job can start only after its earlier requests."""
        self._blocked[connection] = None

    @compiled
    def lets_pass(self, connection: ClientConnection, cost_ns: i64) -> bool:
        """Decide whether a light request may join a full backlog. A herd of them is heavy, so they share one slice."""
        if connection.backlog_ns > LIGHT_NS:
            return False
        if cost_ns > _TINY_NS:
            if self._passed_ns >= SLICE_NS:
                return False
            self._passed_ns += cost_ns
        return True

    @compiled
    def add_backlog(self, connection: ClientConnection, work_ns: i64) -> None:
        """Count a request that stays in flight. Its work counts at once, so that a turn cannot take on too much."""
        self.work_ns += work_ns
        if connection.state is not _ENDED:
            self._backlogged_count += not connection.backlog_ns
            self.backlog_ns += work_ns
            connection.backlog_ns += work_ns

    @compiled
    def remove_backlog(self, connection: ClientConnection, work_ns: i64) -> None:
        """Stop counting requests that are done."""
        self.backlog_ns -= work_ns
        if self._ahead_ns > 0:
            self._committed_ns += work_ns
        self._ahead_ns -= work_ns
        if self._passed_ns:
            self._passed_ns = max(0, min(self._passed_ns, self.backlog_ns - self.backlog_ns_max))
        connection.backlog_ns -= work_ns
        if work_ns and not connection.backlog_ns:
            self._backlogged_count -= 1

    @compiled
    def note_other_writer(self, now_ms: i64, work_ns: i64) -> None:
        """Shorten the backlog for a client with one write of `work_ns` here, or with none if it is at another server.

        The client must be lighter than those that fill the backlog. Equals would only wait in the queue instead.
        """
        if self.backlog_ns > max(SLICE_NS, 2 * work_ns * self._backlogged_count):
            self._limit.note_other_writer(now_ms)
            self.backlog_ns_max = self._limit.current_ns(now_ms)

    @compiled
    def note_idle(self, idle_ns: i64) -> None:
        """Allow a longer backlog, if its limit is why the server had nothing to do."""
        if self._writers:
            self._limit.note_idle(idle_ns)

    @compiled
    def note_commit(self, now_ms: i64, latency_ms: i64, work_ns: i64) -> None:
        """Adjust the backlog's limit, before its oldest write is committed."""
        self._limit.note_commit(now_ms, latency_ms, work_ns, self.backlog_ns)
        self.backlog_ns_max = self._limit.current_ns(now_ms)

    @compiled
    def charge(self, connection: ClientConnection, work_ns: i64) -> None:
        """Count work that a connection has caused outside its turn, so that its next turn comes later."""
        self.work_ns += work_ns
        connection.work_ns += work_ns
        if connection.is_queued:
            connection.finish_ns += work_ns

    def waiting(self) -> list[ClientConnection]:
        """Return the connections that wait for their turn, or for a job."""
        entries = [entry for _, _, entry in (*self._entering, *self._queue, *self._writers)]
        owners = [entry.owner if isinstance(entry, _Job) else entry for entry in entries]
        self._blocked = {each: None for each in self._blocked if each.paused and len(each.waiting) > 1}
        return [owner for owner in (*owners, *self._blocked) if owner is not None]

    @compiled
    def begin(self) -> None:
        """Begin a turn, before its input is processed."""
        self._is_for_queue, self.is_reading = self.is_busy, self._turn_ns != _UNLIMITED_NS
        self._committed_ns = 0
        self.end_ns = self.work_ns if self._is_for_queue else self.work_ns + self._turn_ns
        if self.is_reading:
            self.check_at_ns = self.work_ns + LIGHT_NS

    @compiled
    def check_time(self) -> None:
        """Use up the current part of the turn if its real time is over."""
        self.check_at_ns = self.work_ns + LIGHT_NS
        if self.work_ns < self.end_ns and not self.has_time():
            self.end_ns = self.work_ns

    @compiled
    def advance(self) -> None:
        """Finish a turn: serve the queue. It has the whole turn if it was waiting when that began, or else the rest."""
        end_ns = self.work_ns + self._turn_ns if self._is_for_queue else self.end_ns
        if self._committed_ns >= self._turn_ns:  # New input goes between a long commit and the next long write.
            end_ns = self.work_ns
        self._is_for_queue, self.is_reading, self._committed_ns, first_ns = True, False, 0, self.work_ns
        while self.work_ns < end_ns and (queue := self._next_queue()) is not None:
            next_ns = queue[0][0] - queue[0][2].finish_ns
            if self.work_ns > first_ns and self.work_ns + next_ns > end_ns + SLICE_NS:
                break  # A long step gets a turn of its own.
            sharing = len(self._queue) + len(self._writers)
            entry, began_ns = heappop(queue)[2], self.work_ns
            self.end_ns = min(end_ns, began_ns + SLICE_NS)
            if queue is self._writers:
                self._run_writer(entry)
            else:
                self._run(entry)
            self.work_ns = max(self.work_ns, began_ns + LIGHT_NS // 10)  # Switching is not free either.
            entry.finish_ns += self.work_ns - began_ns
            self._virtual_ns += (self.work_ns - began_ns) // sharing
            if not self.has_time():
                break
        self.end_ns = end_ns

    @compiled
    def _next_queue(self) -> _Queue | None:
        """Return the queue whose first entry is due, or None if nothing may run."""
        for queue, next_ns, entry in self._entering:
            self._count += 1
            entry.finish_ns = max(entry.finish_ns, self._virtual_ns)  # Being idle earns no credit.
            heappush(queue, (entry.finish_ns + next_ns, self._count, entry))
        self._entering.clear()
        queue, writers = self._queue, self._writers
        if writers and self._admits_writer() and (not queue or writers[0] < queue[0]):
            return writers
        return queue or None

    @compiled
    def _run_writer(self, entry: ClientConnection | _Job) -> None:
        usual_ns = self.backlog_ns_max
        if self.backlog_ns > usual_ns:
            self.backlog_ns_max = self.backlog_ns + SLICE_NS
        self._run(entry)
        self.backlog_ns_max, self._ahead_ns = usual_ns, self.backlog_ns

    @compiled
    def _run(self, entry: ClientConnection | _Job) -> None:
        if not isinstance(entry, _Job):
            entry.is_queued = False
            self.resume(entry)
        elif (slice_ns := next(entry.slices, None)) is not None:
            self.work_ns += slice_ns
            if entry.owner is not None:
                entry.owner.work_ns += slice_ns
            self._entering.append((self._queue, slice_ns, entry))


use_compiled(__name__)
