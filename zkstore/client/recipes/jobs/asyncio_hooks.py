"""Counts each job that asyncio or anyio gives to a thread, and tells which task waits for one.

Neither library has a hook for that, so `install` wraps one function of each. Outside a claim, the wrappers only pass
the call on. Their public functions cannot be wrapped instead: uvloop, Starlette and others import those by name, often
before the first claim.
"""

import asyncio
import asyncio.futures
import sys
from collections.abc import Callable
from concurrent.futures import Future
from functools import cache, partial, wraps
from typing import Any, Final
from weakref import WeakSet

import anyio.lowlevel

from zkstore.client.recipes.asyncio_tasks import Task, futures_awaited_by, scopes_of, with_waiters
from zkstore.client.recipes.jobs.counting import CountedCall, count, name_of, open_claims, private_function

_executor_futures: Final[WeakSet[asyncio.Future[Any]]] = WeakSet()
_thread_calls: Final[dict[Task, ThreadCall]] = {}


class ThreadCall(CountedCall):
    """A task's call of `anyio.to_thread.run_sync`.

    Attributes:
        scopes: the task's cancel scopes around the call.
        on_end: functions that get the thread's error, or None, when the call ends.
    """

    def __init__(self, task: Task, function: Callable[..., object]) -> None:
        self.scopes = scopes = scopes_of(task)
        self.on_end: set[Callable[[Exception | None], None]] = set()
        super().__init__(function, lambda: _is_cancelled(task) or any(scope.cancel_called for scope in scopes))


@cache
def install() -> None:
    """Wrap the two functions. Call this under asyncio."""
    futures: Any = asyncio.futures
    backend: Any = anyio.lowlevel.current_token().backend_class
    chain_future = private_function(futures, "_chain_future")
    run_sync = private_function(backend, "run_sync_in_worker_thread")

    @wraps(chain_future)
    def chain_and_count(source: Any, destination: Any) -> None:
        # `to_thread`, `run_in_executor` and `wrap_future` all get here, also under uvloop.
        # A callback, such as a scheduler's timer, has the context that set it last, but works for others too.
        if isinstance(source, Future) and open_claims() and asyncio._get_running_loop() and asyncio.current_task():
            _executor_futures.add(destination)
            # Count first, so that the job is off the count when its result arrives.
            count(source, _name_of_job(), partial(_is_cancelled, destination))
        chain_future(source, destination)

    @wraps(run_sync)
    async def run_sync_and_count(func: Callable[..., object], *args: Any, **options: Any) -> Any:
        if not open_claims() or (task := asyncio.current_task()) is None:
            return await run_sync(func, *args, **options)
        call = _thread_calls[task] = ThreadCall(task, func)
        try:
            with call:
                return await run_sync(call.function, *args, **options)
        finally:
            del _thread_calls[task]
            for callback in call.on_end:
                callback(call.error)

    futures._chain_future = chain_and_count
    backend.run_sync_in_worker_thread = staticmethod(run_sync_and_count)


def _is_cancelled(future: asyncio.Future[Any]) -> bool:
    """Return whether the future is cancelled, or a task that waits for it. A task group passes that on only later."""
    return any(
        each.cancelled() or (isinstance(each, asyncio.Task) and each.cancelling()) for each in with_waiters(future)
    )


def _name_of_job() -> str:
    """Name the function that `to_thread` runs, or else the one that submits the job: a future knows neither."""
    frame = sys._getframe(2)
    while frame.f_back and frame.f_code.co_name in ("wrap_future", "run_in_executor"):
        frame = frame.f_back
    if frame.f_globals is vars(asyncio.threads):
        return name_of(frame.f_locals.get("func"))
    return f"a job of {frame.f_code.co_qualname}"


def awaits_executor(task: Task) -> bool:
    """Return whether the task waits for a claim's job in `asyncio.to_thread` or `run_in_executor`."""
    return any(future in _executor_futures for future in futures_awaited_by(task))


def thread_of(task: Task) -> ThreadCall | None:
    """Return the call of `anyio.to_thread.run_sync` in which the task waits for a claim's job, or None.

    The task's innermost scope is then anyio's own shield. A call has no such shield while it waits for a free
    thread, or with `abandon_on_cancel`. The result is None then.
    """
    call = _thread_calls.get(task)
    if call is None:
        return None
    scopes = scopes_of(task)
    if len(scopes) > len(call.scopes) and scopes[0].shield:
        return call
    return None
