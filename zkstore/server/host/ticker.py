"""Runs a server's ticks at the times of its `TickSchedule`. On an idle server, polling tasks wake only at these ticks.

Work can reach a sleeping server through any task: a client, a peer, an HTTP request or a thread. So the ticker watches
the event loop itself, as a trio instrument. The instrument is installed only while the server sleeps, so it costs a
busy server nothing.
"""

from collections.abc import Callable

import trio

from zkstore.common.summary import Summary
from zkstore.replica.tick_schedule import TickSchedule


class Ticker(trio.abc.Instrument):
    """Calls `tick` whenever the schedule says so.

    `read_clocks` updates the member's clocks and returns its `now_ms`. `stalls_ms` records how late each tick is.
    """

    def __init__(
        self, schedule: TickSchedule, read_clocks: Callable[[], int], tick: Callable[[], None], stalls_ms: Summary
    ) -> None:
        self._schedule = schedule
        self._read_clocks = read_clocks
        self._tick = tick
        self._stalls_ms = stalls_ms
        self._timer = trio.CancelScope()
        self._pollers = trio.lowlevel.ParkingLot()
        self._is_watching = False

    async def run(self) -> None:
        """Tick until cancelled."""
        try:
            while True:
                with trio.move_on_at(self._due_s()) as self._timer:
                    await trio.sleep_forever()
                self._stalls_ms.add(max(0.0, trio.current_time() - self._timer.deadline) * 1000)
                self._read_clocks()
                self._tick()
                self._schedule.after_tick()
                self._set_watching(self._schedule.is_asleep)
                self._pollers.unpark_all()
        finally:
            self._set_watching(False)

    async def sleep(self, seconds: float) -> None:
        """Pause between two polls: for `seconds`, or until the next tick if the server is idle."""
        if self._schedule.is_asleep:
            await self._pollers.park()
        else:
            await trio.sleep(seconds)

    def after_io_wait(self, timeout: float) -> None:
        """Update the clocks before any task runs. While the server is awake, its frequent ticks keep them current."""
        self._read_clocks()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        """Make the next tick come sooner if the task has given the server work."""
        self._schedule.after_event()
        if not self._schedule.is_asleep:
            self._set_watching(False)
            self._timer.deadline = self._due_s()

    def _due_s(self) -> float:
        delay_ms = self._schedule.due_ms - self._read_clocks()
        return trio.current_time() + delay_ms / 1000

    def _set_watching(self, is_watching: bool) -> None:
        if is_watching != self._is_watching:
            self._is_watching = is_watching
            if is_watching:
                trio.lowlevel.add_instrument(self)
            else:
                trio.lowlevel.remove_instrument(self)
