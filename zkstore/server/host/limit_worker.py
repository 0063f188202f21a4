"""Runs the `LimitEnforcer` on its own timer. With the server's coarse tick, delayed clients would run in bursts."""

import math
from collections.abc import Callable
from typing import Final

import trio

from zkstore.common.clock import monotonic_ms
from zkstore.replica.limit_enforcer import LimitEnforcer
from zkstore.replica.replica import Replica

_SLEEP_MS_MIN: Final = 5  # Waking up costs more than a request does.


class LimitWorker:
    """Releases the connections that a rate limit has delayed, each when the limit allows its next request.

    `dispatch` calls a function that changes the replica, and then wakes the client port if the port has work.
    """

    def __init__(self, replica: Replica, dispatch: Callable[[Callable[[], None]], None]) -> None:
        self.enforcer = LimitEnforcer(replica)
        self._limiter = replica.limiter
        self._dispatch = dispatch
        self._alarm: trio.CancelScope | None = None
        self._limiter.on_delay = self._set_alarm
        self.enforcer.tick()  # before the first client is accepted

    async def run(self) -> None:
        """Release delayed connections when they are due, until cancelled."""
        while True:
            with trio.CancelScope() as self._alarm:
                self._set_alarm()
                await trio.sleep_forever()
            self._alarm = None
            self._dispatch(self.enforcer.release)

    def _set_alarm(self) -> None:
        if self._alarm is not None:
            due_ms = self._limiter.next_due_ms
            sleep_ms = math.inf if due_ms is None else max(due_ms - monotonic_ms(), _SLEEP_MS_MIN)
            self._alarm.deadline = min(self._alarm.deadline, trio.current_time() + sleep_ms / 1000)
