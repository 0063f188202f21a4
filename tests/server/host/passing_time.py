"""Lets time pass for a member."""

import time

import trio
import trio.testing


async def pass_time(clock: trio.testing.MockClock, seconds: float) -> None:
    """Advance the clock for the checkpoint task, and wait for the work that it does in threads."""
    clock.jump(seconds)
    await trio.testing.wait_all_tasks_blocked()
    while trio.to_thread.current_default_thread_limiter().borrowed_tokens:
        await trio.to_thread.run_sync(time.sleep, 0.001, limiter=trio.CapacityLimiter(1))
        await trio.testing.wait_all_tasks_blocked()  # Otherwise a task between two threads would seem to be done.
