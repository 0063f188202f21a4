"""Counts each job that trio or anyio gives to a thread.

Usually the block cannot end before such a job. It can with `abandon_on_cancel`, or if another nursery has the task.
Outside a claim, the wrappers only pass the call on.
"""

from collections.abc import Awaitable, Callable
from functools import cache, wraps
from typing import Any

import anyio
import anyio.lowlevel
import trio

from zkstore.client.recipes.jobs.counting import CountedCall, open_claims, private_function


@cache
def install() -> None:
    """Wrap the two functions. Call this under trio."""
    to_thread: Any = trio.to_thread
    backend: Any = anyio.lowlevel.current_token().backend_class
    # anyio has imported trio's function by name.
    backend.run_sync_in_worker_thread = staticmethod(_counting(private_function(backend, "run_sync_in_worker_thread")))
    to_thread.run_sync = _counting(to_thread.run_sync)


def _counting(run_sync: Callable[..., Awaitable[object]]) -> Callable[..., Awaitable[object]]:
    @wraps(run_sync)
    async def run_sync_and_count(*args: Any, **options: Any) -> object:
        if not args or not open_claims():
            return await run_sync(*args, **options)
        call = CountedCall(args[0], anyio.get_current_task().has_pending_cancellation)
        with call:
            return await run_sync(call.function, *args[1:], **options)

    return run_sync_and_count
