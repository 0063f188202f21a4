"""Simulated time: a discrete-event scheduler, and a drifting clock for each server.

True time is counted in whole microseconds from 0. Events that are due at the same time run in the order in which they
were scheduled, which keeps runs deterministic.
"""

import heapq
from collections.abc import Callable
from typing import Any, Final

EPOCH_MS: Final = 1_700_000_000_000
"""The wall-clock time at which a simulation starts."""


class Scheduler:
    """The queue of future events.

    Attributes:
        now_us: the true time.
        count: the number of events that have run.
    """

    def __init__(self) -> None:
        self.now_us = 0
        self.count = 0
        self._heap: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []
        self._number = 0

    def call_at(self, time_us: int, action: Callable[..., None], *arguments: Any) -> None:
        """Schedule `action` for `time_us`. A time in the past counts as now."""
        self._number += 1
        now_us = self.now_us
        heapq.heappush(self._heap, (time_us if time_us > now_us else now_us, self._number, action, arguments))

    def call_in(self, delay_us: int, action: Callable[..., None], *arguments: Any) -> None:
        """Schedule `action` after a delay."""
        self._number += 1
        heapq.heappush(self._heap, (self.now_us + (delay_us if delay_us > 0 else 0), self._number, action, arguments))

    def run(self, until_us: int, is_over: Callable[[], bool]) -> None:
        """Run the events that are due before `until_us`. Stop early if `is_over()` is true after an event."""
        heap = self._heap
        while heap and heap[0][0] < until_us:
            self.now_us, _, action, arguments = heapq.heappop(heap)
            self.count += 1
            action(*arguments)
            if is_over():
                return
        self.now_us = until_us


class Clock:
    """One server's clocks: a monotonic clock that drifts, and a wall clock that can also jump.

    `drift_ppm` is how fast they run, in parts per million. `offset_ms` is the monotonic clock's initial value.
    """

    def __init__(self, scheduler: Scheduler, drift_ppm: int, offset_ms: int) -> None:
        self._scheduler = scheduler
        self._rate = 1_000_000 + drift_ppm
        self._offset_ms = offset_ms
        self._jumped_ms = 0

    @property
    def now_ms(self) -> int:
        """The monotonic clock."""
        return self._offset_ms + self._scheduler.now_us * self._rate // 1_000_000_000

    @property
    def time_ms(self) -> int:
        """The wall clock, in milliseconds since 1970."""
        return EPOCH_MS + self._scheduler.now_us * self._rate // 1_000_000_000 + self._jumped_ms

    def jump(self, by_ms: int) -> None:
        """Step the wall clock."""
        self._jumped_ms += by_ms
