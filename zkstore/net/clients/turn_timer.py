"""Keeps the client port's turns short in real time.

The core counts work (`replica.turns`), and its estimates are those of an ordinary core with warm caches. On a slow or
busy machine, the same work takes several times as long. System calls for thousands of sockets are not counted at all.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, TypeVar

from zkstore import limits

T = TypeVar("T")

EVENTS_MAX: Final = 256
EVENTS_MIN: Final = 32
EFFICIENT_EVENTS: Final = 64  # With fewer, the fixed cost of a turn lowers the throughput.
_REPLIED_NS: Final = 4 * limits.TURN_NS // 3  # A write waits for up to three such turns.
_ACCEPTING_NS: Final = limits.TURN_NS // 2  # The other half is for the handshakes of those accepted a turn before.


class TurnTimer:
    """Times the two parts of a turn, its input and its queue. Each should take no longer than `limits.TURN_NS`.

    Attributes:
        events_max: the number of ready sockets that fit into a turn, at the speed of the last turn that had many.
    """

    __slots__ = ("_began_ns", "_clock_ns", "events_max")

    def __init__(self, clock_ns: Callable[[], int]) -> None:
        self._clock_ns = clock_ns
        self._began_ns = 0
        self.events_max = EVENTS_MAX

    def start(self) -> None:
        """Begin a part of a turn."""
        self._began_ns = self._clock_ns()

    def has_time(self) -> bool:
        """Return whether this part may go on."""
        return self._clock_ns() - self._began_ns < limits.TURN_NS

    def note_served(self, event_count: int) -> None:
        """Record that this part has served so many sockets."""
        self.events_max = max(EFFICIENT_EVENTS, min(EVENTS_MAX, self._fitting(event_count, limits.TURN_NS)))

    def note_replied(self, event_count: int) -> None:
        """Count this part's commits and replies too. That costs throughput, so call it only if a client gains by it."""
        grown = event_count + event_count // 4  # Grow slowly, because these sockets' writes may commit only later.
        self.events_max = max(EVENTS_MIN, min(self.events_max, grown, self._fitting(event_count, _REPLIED_NS)))

    def note_quiet(self) -> None:
        """Record that few of many clients are busy. The next herd begins with a short turn, as its cost is unknown."""
        self.events_max = EFFICIENT_EVENTS

    def _fitting(self, event_count: int, duration_ns: int) -> int:
        return event_count * duration_ns // max(1, self._clock_ns() - self._began_ns)

    def limit_accepts(self, connections: Iterator[T]) -> Iterator[T]:
        """Yield as many new connections as the caller can open within their share of a turn, but at least one."""
        until_ns = self._clock_ns() + _ACCEPTING_NS
        for connection in connections:
            yield connection
            if self._clock_ns() >= until_ns:
                return
