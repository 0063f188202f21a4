"""Reuses the tasks that serve connections. A new task with its cancel scope costs as much as a request."""

from collections.abc import Awaitable, Callable
from typing import Final

import outcome
import trio
from trio.lowlevel import Abort, Task, current_task, reschedule, wait_task_rescheduled

_IDLE_MAX: Final = 16

type Job = Callable[[], Awaitable[None]]


class Workers:
    """Runs each job in a task of `nursery` that has no other job."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._idle: dict[Task, trio.CancelScope] = {}

    def start(self, job: Job) -> trio.CancelScope:
        """Start a job. Return the scope that cancels it, which must not be used once the job has ended."""
        if self._idle:
            task, scope = self._idle.popitem()
            reschedule(task, outcome.Value(job))
        else:
            scope = trio.CancelScope()
            self._nursery.start_soon(self._work, scope, [job])
        return scope

    async def _work(self, scope: trio.CancelScope, jobs: list[Job]) -> None:
        """`jobs` is a list, so that the task's arguments do not keep its first connection in memory."""
        task = current_task()

        def abort(_: object) -> Abort:
            del self._idle[task]
            return Abort.SUCCEEDED

        with scope:
            await jobs.pop()()
            while len(self._idle) < _IDLE_MAX and not scope.cancel_called:
                self._idle[task] = scope
                jobs.append(await wait_task_rescheduled(abort))
                await jobs.pop()()
