"""Runs the computations of reports beside the event loop, one at a time.

Threads share the GIL, so several threads would be no faster than one. They would also delay all clients: after each
system call, the event loop may have to wait for every one of those threads before it gets the GIL back.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

import trio

from zkstore.server.runtime import work_meter

_LIMITER: Final = trio.lowlevel.RunVar[trio.CapacityLimiter]("report thread")


async def run[*Arguments, T](work: Callable[[*Arguments], T], *arguments: *Arguments) -> T:
    """Call `work` in a thread, after all earlier calls have ended. It must not wait for the disk or the network."""
    # The first call in a run of trio creates the limiter, and later calls share it.
    limiter = _LIMITER.get(trio.CapacityLimiter(1))
    _LIMITER.set(limiter)
    return await trio.to_thread.run_sync(partial(work_meter.counted, work, *arguments), limiter=limiter)
