"""Decides how much work a server's heavy clients may have in flight. Every other write waits behind that backlog.

A long backlog gives the best throughput, so heavy clients get one while nobody else writes. Otherwise the lower of two
bounds applies:

    needed    The backlog that keeps this server busy for five sixths of the time. A longer one would gain little.
    fitting   The work that commits within a target latency, at the rate of the last commits. This bound matters where
              the server idles whatever the backlog is, because its disk or another server is the bottleneck.

A slow sync or a distant quorum delays every write, and a shorter backlog would only lower the throughput. So the target
is relative to the latency without a backlog, as in TCP Vegas.
"""

from __future__ import annotations

from typing import Final, final

from zkstore.native import compiled, i64, use_compiled

QUEUING_MS: Final[i64] = 8
"""The latency that the backlog may add."""
SHARED_MS: Final[i64] = 1_000
"""How long another client's write keeps the backlog short."""
TURNS_MAX: Final[i64] = 4
"""The highest limit. It keeps a slow disk and a quorum busy while the next writes are prepared."""

_IDLE_NS_PER_MS: Final[i64] = 1_000_000 // 6  # The idle time at which the needed backlog holds steady.
_IDLE_DAMPING: Final[i64] = 8  # One slow sync must not lengthen the backlog much.
_AVERAGED_COMMITS: Final[i64] = 4
_BASE_AGE_MS: Final[i64] = 1_000
_UNKNOWN_MS: Final[i64] = 10_000


@compiled
@final
class BacklogLimit:
    """The limit of one server. It is never below `turn_ns`, because smaller commits would mostly be overhead."""

    __slots__ = ("_base_at_ms", "_base_ms", "_fitting_ns", "_lowest_ms", "_needed_ns", "_shared_at_ms", "_turn_ns")

    def __init__(self, turn_ns: i64) -> None:
        self._turn_ns = turn_ns
        self._needed_ns: i64 = turn_ns
        self._fitting_ns: i64 = turn_ns
        self._shared_at_ms: i64 = -SHARED_MS
        self._base_ms: i64 = _UNKNOWN_MS  # The latency without a backlog.
        self._base_at_ms: i64 = 0
        self._lowest_ms: i64 = _UNKNOWN_MS  # The lowest latency since `_base_at_ms`.

    @compiled
    def current_ns(self, now_ms: i64) -> i64:
        """Return the backlog above which only light clients may add to it."""
        if now_ms - self._shared_at_ms >= SHARED_MS:
            return TURNS_MAX * self._turn_ns
        return min(self._needed_ns, self._fitting_ns)

    @compiled
    def note_other_writer(self, now_ms: i64) -> None:
        """Record that somebody else's write has to wait behind the backlog."""
        lowered_ns: i64 = self._needed_ns - (now_ms - self._shared_at_ms) * _IDLE_NS_PER_MS // _IDLE_DAMPING
        self._needed_ns = max(self._turn_ns, min(lowered_ns, TURNS_MAX * self._turn_ns))
        self._shared_at_ms = now_ms

    @compiled
    def note_idle(self, idle_ns: i64) -> None:
        """Record that the server had nothing to do, while writers waited for a shorter backlog."""
        self._needed_ns += idle_ns // _IDLE_DAMPING

    @compiled
    def note_commit(self, now_ms: i64, latency_ms: i64, work_ns: i64, backlog_ns: i64) -> None:
        """Record that a write of `work_ns` commits after `latency_ms`, while `backlog_ns` is in flight."""
        waited_ms: i64 = max(0, latency_ms - work_ns // 2_000_000)  # Half of a write's own work precedes its commit.
        self._track_base(now_ms, waited_ms, min(backlog_ns, self.current_ns(now_ms)) <= self._turn_ns)
        target_ms: i64 = 2 * self._base_ms + QUEUING_MS  # A write waits for the running sync, and then for its own.
        # The last write that is admitted passes the limit, so leave room for one.
        fitting_ns: i64 = backlog_ns // max(1, latency_ms) * target_ms - work_ns
        if fitting_ns > self._fitting_ns or (latency_ms > target_ms and backlog_ns > self._turn_ns):
            change_ns: i64 = min(fitting_ns, 2 * self._fitting_ns, TURNS_MAX * self._turn_ns) - self._fitting_ns
            self._fitting_ns = max(self._turn_ns, self._fitting_ns + change_ns // _AVERAGED_COMMITS)

    @compiled
    def _track_base(self, now_ms: i64, latency_ms: i64, is_backlog_short: bool) -> None:
        """Keep the lowest recent latency. It rises only beside a short backlog, or a long one would justify itself."""
        self._base_ms, self._lowest_ms = min(self._base_ms, latency_ms), min(self._lowest_ms, latency_ms)
        if is_backlog_short and now_ms - self._base_at_ms >= _BASE_AGE_MS:
            self._base_ms, self._lowest_ms, self._base_at_ms = self._lowest_ms, latency_ms, now_ms


use_compiled(__name__)
