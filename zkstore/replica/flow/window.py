"""Limits one server's writes in flight, because each new write waits behind them, and their commit cannot pause.

This *window* has three limits:

    count   `globalOutstandingLimit`, or `request_throttle_max_requests` if that is lower
    bytes   their memory; the server lowers the limit if it has little
    work    what `costs` forecasts for them, and for the reads and syncs that are served with their commit

The request that crosses a limit is still admitted, so a request of any size fits. A *light* client has little in
flight, but its write has to wait for all writes in flight, on each server. So while light clients write, a connection
that pipelines gets only a share of the window.

A slow disk or a distant quorum delays every write anyway, and a short window would only leave the network idle. So the
limit on work grows with the base latency: the latency of a write with no queue before it. If the window never empties,
a rise of the base latency cannot be measured. So the limit also grows, more slowly, with the actual latency.
"""

from typing import Final, final

from zkstore import limits
from zkstore.native import compiled, i64, use_compiled
from zkstore.replica.connection import ClientConnection
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.waiting import ConnectionState

# For every 16 ms of base latency, the limit on work grows by its usual value (`settings.window_ns`).
_BASE_MS_PER_WINDOW: Final[i64] = 16
# The limit on work also grows to its usual value for every 36 ms of actual latency. A long window itself causes
# latency, so with a smaller number it could keep itself long.
_LATENCY_MS_PER_WINDOW: Final[i64] = 36
# A connection's share is at least this many writes, because fewer would waste a slow sync. Large writes are still
# bounded by the whole window.
_PIPELINED_MIN: Final[i64] = 64
_SHARED_COMMITS: Final[i64] = 100  # After a light client's write, shares are enforced for this many commits.
_GROWTH_MAX: Final[i64] = 20  # The limit on work grows to at most this multiple of the usual one.


@compiled
@final
class WriteWindow:
    """What is in flight, and the limits.

    Attributes:
        count, work_ns: the writes of this server's connections, and their work.
        size_bytes: the memory of all proposals, including, on a leader, the writes that learners have forwarded.
        overtaken_ns: the work that light clients have added ahead of the connections that wait for room.
        holds_pipeline: whether a connection has been held since the last commit, because it has enough in flight.
        was_empty: whether the writes of the next commit had no queue before them. A leader also sets this for txns that
            do not come from its own clients.
    """

    __slots__ = (
        "_base_ms",
        "_shared_commits",
        "_usual_ns",
        "bytes_max",
        "count",
        "count_max",
        "holds_pipeline",
        "overtaken_ns",
        "size_bytes",
        "was_empty",
        "work_ns",
        "work_ns_max",
    )  # fmt: skip

    def __init__(self, settings: ReplicaSettings) -> None:
        self.count: i64 = 0
        self.size_bytes: i64 = 0
        self.work_ns: i64 = 0
        self.overtaken_ns: i64 = 0
        throttle_max = settings.requests_max or settings.outstanding_requests_max
        self.count_max: i64 = min(settings.outstanding_requests_max, throttle_max)
        self.bytes_max: i64 = limits.OUTSTANDING_BYTES_MAX
        self.work_ns_max: i64 = settings.window_ns
        self._usual_ns: i64 = settings.window_ns
        self._base_ms: i64 = 0
        self._shared_commits: i64 = 0
        self.holds_pipeline: bool = False
        self.was_empty: bool = False

    @compiled
    def is_full(self) -> bool:
        """Return whether any of the three limits is reached."""
        return self.work_ns > self.work_ns_max or self.count >= self.count_max or self.size_bytes > self.bytes_max

    @compiled
    def holds_writers(self) -> bool:
        """Return whether writes wait for a commit to make room. If so, `batching` should not wait for them."""
        return self.holds_pipeline or self.is_full()

    @compiled
    def note_write(self, writer: ClientConnection | None) -> None:
        """Note whose write is being committed. None stands for another server's client.

        Such a client counts as light, and so does one with a single write in flight.
        """
        if self.count > _PIPELINED_MIN and (writer is None or writer.flow.in_flight_count == 1):
            self._shared_commits = _SHARED_COMMITS

    @compiled
    def has_had_share(self, connection: ClientConnection) -> bool:
        """Return whether a connection has used up its share of the window."""
        return (
            self._shared_commits > 0
            and connection.flow.in_flight_count >= _PIPELINED_MIN
            and connection.flow.in_flight_ns * limits.WINDOW_SHARES > self.work_ns_max
        )

    @compiled
    def add(self, connection: ClientConnection, count: i64, work_ns: i64) -> None:
        """Count a request that stays in flight. `count` is 1 for a write, and 0 for a read or a sync."""
        if connection.state is not ConnectionState.ENDED:
            self.was_empty = self.was_empty or not self.count
            self.count += count
            self.work_ns += work_ns
            connection.flow.in_flight_count += count
            connection.flow.in_flight_ns += work_ns

    @compiled
    def free(self, connection: ClientConnection, count: i64, work_ns: i64) -> None:
        """Stop counting requests that are done, or whose connection has ended."""
        self.count -= count
        self.work_ns -= work_ns
        connection.flow.in_flight_count -= count
        connection.flow.in_flight_ns -= work_ns

    @compiled
    def add_bytes(self, size_bytes: i64) -> None:
        """Count the memory of a new proposal, or with a negative size, stop counting one that is applied."""
        self.size_bytes += size_bytes

    def clear_bytes(self) -> None:
        """Stop counting the memory of all proposals, because they are lost or their role has ended."""
        self.size_bytes = 0

    @compiled
    def note_commit(self, latency_ms: i64) -> None:
        """Adjust the limit on work. It rises by an eighth at most, so that one slow sync changes little."""
        latency_ms = min(latency_ms, _GROWTH_MAX * _LATENCY_MS_PER_WINDOW)  # No product below may overflow.
        self._base_ms = latency_ms if self.was_empty else min(self._base_ms, latency_ms)
        self.was_empty = self.holds_pipeline = False
        self._shared_commits = max(0, self._shared_commits - 1)
        usual_ns = self._usual_ns
        wanted_ns: i64 = max(
            usual_ns + usual_ns * self._base_ms // _BASE_MS_PER_WINDOW, usual_ns * latency_ms // _LATENCY_MS_PER_WINDOW
        )
        self.work_ns_max = min(wanted_ns, self.work_ns_max + self.work_ns_max // 8, _GROWTH_MAX * usual_ns)


use_compiled(__name__)
