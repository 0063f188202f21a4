"""Fair turns: decides whose work a server does next, so that no client holds up another.

One thread serves everybody, in turns. A turn has two parts:

    new input    Requests are executed as they arrive. Once `turn_ns` is used up, or while others are queued, a
                 connection may still do `LIGHT_NS` of work. So small requests never wait in the queue.
    the queue    Connections with more to do, and jobs that run in slices, share `turn_ns` by weighted fair queuing: the
                 one that would finish its next step first, if all ran at equal speed, goes first.

Work is measured: the clock is read after each request and each slice, and the time is charged to its connection. If a
request stays in flight, as a write does, at least its estimated cost (`costs`) counts against its turn. That way, the
room for writes in flight (`window`) is shared fairly too.
"""

from collections.abc import Callable, Iterator
from heapq import heappop, heappush
from typing import Final, final

from zkstore import limits
from zkstore.native import compiled, i64, use_compiled
from zkstore.replica.connection import ClientConnection, FlowState
from zkstore.replica.flow.window import WriteWindow

SLICE_NS: Final[i64] = limits.SLICE_NS  # how long a queued connection or job runs at a time
LIGHT_NS: Final[i64] = 50_000
"""The work that a connection may do in any turn without queuing. It is about that of a few system calls."""

_DEBT_NS_MAX: Final[i64] = 10 * SLICE_NS  # At most this much past work counts against an entry's place in the queue.


class _Job:
    """A generator that yields after each slice, and the connection that it works for."""

    __slots__ = ("flow", "owner", "slices")

    def __init__(self, slices: Iterator[None], owner: ClientConnection | None) -> None:
        self.slices = slices
        self.owner = owner
        self.flow = FlowState()  # A job has its own place in the queue.


_Queue = list[tuple[int, int, "ClientConnection | _Job"]]
"""A heap of (virtual time at which the next step would finish, number of arrival, connection or job)."""


@compiled
@final
class Turns:
    """One server's count of work, and its queue.

    Attributes:
        clock: returns nanoseconds.
        work_ns: all work so far, as of the last `charge`.
        end_ns: the value of `work_ns` at which the new input, or the current slice, has used up its time.
        light_end_ns: the value of `work_ns` up to which the connection that is being served counts as light.
        is_serving_queue: whether the turn is in its second part.
        writer_count: the queued connections that also wait for room in the window.
    """

    __slots__ = (
        "_charged_ns",
        "_count",
        "_entering",
        "_queue",
        "_virtual_ns",
        "_window",
        "_writers",
        "clock",
        "end_ns",
        "is_serving_queue",
        "light_end_ns",
        "turn_ns",
        "work_ns",
        "writer_count",
    )  # fmt: skip

    def __init__(self, turn_ns: i64, window: WriteWindow, clock: Callable[[], int]) -> None:
        self.turn_ns = turn_ns
        self._window = window
        self.clock = clock
        self.work_ns: i64 = 0
        self.end_ns: i64 = turn_ns
        self.light_end_ns: i64 = 0
        self.is_serving_queue: bool = False
        self.writer_count: i64 = 0
        self._charged_ns: i64 = clock()
        self._virtual_ns = 0  # The work that each entry would have got so far, if all had run at equal speed.
        self._count = 0
        # An entry gets its place only when the work that it has just done is known.
        self._entering: list[tuple[_Queue, int, ClientConnection | _Job]] = []
        self._queue: _Queue = []
        self._writers: _Queue = []

    @property
    @compiled
    def is_busy(self) -> bool:
        """Whether `advance` has something to do, so that the server must not sleep."""
        return bool(self._entering or self._queue or (self._writers and not self._window.is_full()))

    def start(self, job: Iterator[None], owner: ClientConnection | None = None, first_ns: int = SLICE_NS) -> None:
        """Run a job in slices, of which the first takes about `first_ns`. Its work counts as that of `owner`."""
        self._entering.append((self._queue, first_ns, _Job(job, owner)))

    @compiled
    def enqueue(self, connection: ClientConnection, next_ns: int, needs_window: bool) -> None:
        """Let a held connection wait for its turn. Its next request takes about `next_ns`."""
        if needs_window:
            self.writer_count += 1
            self._entering.append((self._writers, next_ns, connection))
        else:
            self._entering.append((self._queue, next_ns, connection))

    @compiled
    def charge(self, connection: ClientConnection | None) -> None:
        """Count the time since the last call as work of the turn, and of `connection` if there is one."""
        now_ns: i64 = self.clock()
        spent_ns: i64 = (now_ns - self._charged_ns) or 1  # A coarse clock may not have moved.
        self._charged_ns = now_ns
        self.work_ns += spent_ns
        if connection is not None:
            connection.stats.work_ns += spent_ns

    @compiled
    def charge_ahead(self, forecast_ns: i64) -> None:
        """Count the work that a request leaves for later as part of this turn.

        Otherwise the server would accept requests faster than it can do their remaining work.
        """
        self.work_ns += max(0, forecast_ns)

    @compiled
    def begin(self) -> None:
        """Begin a turn, before its input is processed."""
        self._charged_ns = self.clock()
        self.end_ns = self.work_ns if self.is_busy else self.work_ns + self.turn_ns

    @compiled
    def advance(self, resume: Callable[[ClientConnection], None]) -> None:
        """Finish a turn: serve the queue. `resume` executes a connection's held requests."""
        self._charged_ns = self.clock()
        first_ns = self.work_ns
        end_ns = self.work_ns + self.turn_ns
        self.is_serving_queue = True
        while self.work_ns < end_ns:
            queue = self._next_queue()
            if queue is None:
                break
            step_finish_ns, _, entry = queue[0]
            flow: FlowState = entry.flow
            next_ns = step_finish_ns - flow.finish_ns
            if self.work_ns > first_ns and self.work_ns + next_ns > end_ns + SLICE_NS:
                break  # A long step gets a turn of its own.

            # the number of entries that could run now
            sharing = len(self._queue) + (0 if self._window.is_full() else len(self._writers))
            heappop(queue)
            began_ns = self.work_ns
            self.end_ns = min(end_ns, began_ns + SLICE_NS)
            self.light_end_ns = began_ns + LIGHT_NS
            if queue is self._writers:
                self.writer_count -= 1
                self._window.overtaken_ns = 0  # A queued writer has its turn, so light clients may overtake again.

            if isinstance(entry, _Job):
                self._run(entry)
            else:
                resume(entry)
                self.charge(entry)
            flow.finish_ns += self.work_ns - began_ns
            self._virtual_ns += (self.work_ns - began_ns) // sharing
        self.end_ns = end_ns
        self.is_serving_queue = False

    @compiled
    def _next_queue(self) -> _Queue | None:
        """Return the queue whose first entry is due, or None if nothing may run."""
        for queue, next_ns, entry in self._entering:
            self._count += 1
            flow: FlowState = entry.flow
            # An entry that was idle does not start ahead of the others, and an entry that was busy does not start too
            # far behind them.
            flow.finish_ns = min(max(flow.finish_ns, self._virtual_ns), self._virtual_ns + _DEBT_NS_MAX)
            heappush(queue, (flow.finish_ns + next_ns, self._count, entry))
        self._entering.clear()

        queue = self._queue
        writers = self._writers
        if writers and not self._window.is_full() and (not queue or writers[0] < queue[0]):
            return writers
        return queue or None

    @compiled
    def _run(self, job: _Job) -> None:
        began_ns = self.work_ns
        is_done = next(job.slices, True)  # A slice yields None, so only the end gives True.
        self.charge(job.owner)
        if not is_done:
            self._entering.append((self._queue, self.work_ns - began_ns, job))


use_compiled(__name__)
