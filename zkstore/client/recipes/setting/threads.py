"""Moves a setting's slow work off the event loop, which must keep the session alive meanwhile."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final
lazy import asyncio

import anyio.to_thread

from zkstore.client import loops

_IN_LOOP_BYTES_MAX: Final = 128 << 10


async def compute[T](size_bytes: int, function: Callable[[], T]) -> T:
    """Call a function that encodes or decodes a value. A large value can take seconds, so it gets a worker thread."""
    return function() if size_bytes <= _IN_LOOP_BYTES_MAX else await in_thread(function)


async def in_thread[T](function: Callable[[], T]) -> T:
    """Call a function in a worker thread. If the caller is cancelled, the thread goes on."""
    if loops.running() != "asyncio":
        return await anyio.to_thread.run_sync(function, abandon_on_cancel=True)
    # anyio's threads would be greenlets under gevent, which a blocking client's loop cannot run.
    return await asyncio.to_thread(function)
