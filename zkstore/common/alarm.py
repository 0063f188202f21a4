"""A sleep that others can end early, for a task that drives a state machine."""

from collections.abc import Awaitable, Callable

import trio

Sleep = Callable[[float], Awaitable[None]]
"""A function like `trio.sleep`, for the pause between two polls. An idle server extends the pause to about a second."""


class Alarm:
    """Lets one task sleep until a deadline, or until something has happened since it last woke."""

    def __init__(self) -> None:
        self._is_woken = trio.Event()

    def wake(self) -> None:
        """End the current sleep, or else the next one."""
        self._is_woken.set()

    async def sleep_until(self, deadline_s: float) -> None:
        """Sleep until `wake` is called, or until `deadline_s` on trio's clock."""
        with trio.move_on_at(deadline_s):
            await self._is_woken.wait()
        self._is_woken = trio.Event()
