"""The threads that read for HTTP requests. A slow read of history holds up no read of the present."""

from collections.abc import Callable, Hashable
from functools import partial
from typing import Final
from weakref import WeakValueDictionary

import trio

from zkstore.net.http.messages import HttpError
from zkstore.server.runtime import work_meter

_IN_MEMORY_MAX: Final = 4
_QUEUED_MAX: Final = 32  # The port serves only so many requests at once, and one caller must not take them all.


class ReadThreads:
    """Some threads for the tree in memory, and one for the files, which only one thread at a time may read."""

    def __init__(self) -> None:
        self._in_memory = trio.CapacityLimiter(_IN_MEMORY_MAX)
        self._in_files = trio.CapacityLimiter(1)
        self._locks_by_caller = WeakValueDictionary[Hashable, trio.Lock]()

    async def in_memory[T](self, work: Callable[[], T]) -> T:
        """Run `work`, which reads no file."""
        return await trio.to_thread.run_sync(partial(work_meter.counted, work), limiter=self._in_memory)

    async def in_files[T](self, caller: Hashable, work: Callable[[], T]) -> T:
        """Run `work`. Callers take turns, so it waits for at most one read of each other caller. Raises HttpError."""
        lock = self._locks_by_caller.setdefault(caller, trio.Lock())
        if lock.statistics().tasks_waiting >= _QUEUED_MAX:
            text = f"you have {_QUEUED_MAX} reads of history waiting at this server; ask again when they are answered"
            raise HttpError(503, text, {"Retry-After": "5"})
        async with lock:
            return await trio.to_thread.run_sync(partial(work_meter.counted, work), limiter=self._in_files)
