"""The threads that read for HTTP requests. A slow read of history holds up no read of the present."""

from collections.abc import Callable, Hashable
from functools import partial
from typing import Final
from weakref import WeakValueDictionary

import trio

from zkstore.server.runtime import work_meter

_IN_MEMORY_MAX: Final = 4
_QUEUED_WITH_TURN_MAX: Final = 8  # A browser sends fewer at once, so a page needs no place among the port's waiters.


class ReadThreads:
    """Some threads for the tree in memory, and one for the files, which only one thread at a time may read."""

    def __init__(self) -> None:
        self._in_memory = trio.CapacityLimiter(_IN_MEMORY_MAX)
        self._in_files = trio.CapacityLimiter(1)
        self._locks_by_caller = WeakValueDictionary[Hashable, trio.Lock]()

    async def in_memory[T](self, work: Callable[[], T]) -> T:
        """Run `work`, which reads no file."""
        return await trio.to_thread.run_sync(partial(work_meter.counted, work), limiter=self._in_memory)

    async def in_files[T](self, caller: Hashable, work: Callable[[], T], step_aside: Callable[[], None]) -> T:
        """Run `work`. Callers take turns, so it waits for at most one read of each other caller.

        The port serves only so many requests at once. So a request that joins a long queue first calls `step_aside`,
        which may raise HttpError.
        """
        lock = self._locks_by_caller.setdefault(caller, trio.Lock())
        if lock.statistics().tasks_waiting >= _QUEUED_WITH_TURN_MAX:
            step_aside()
        async with lock:
            return await trio.to_thread.run_sync(partial(work_meter.counted, work), limiter=self._in_files)
