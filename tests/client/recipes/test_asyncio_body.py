"""A body that has to stop while it waits for one of anyio's threads. The threads are real, and the time is not."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Callable

import anyio
import anyio.to_thread
import pytest

from tests.client.recipes.bodies import WRAPS, Loop, Work, gathered
from tests.waiting import DEADLINE_S
from zkstore.client.recipes.body import new_body

in_any_task = pytest.mark.parametrize("wrap", [*WRAPS, pytest.param(lambda work: work, id="directly")])


class ThreadsLoop(Loop):
    """Its clock stands still from when a thread may end until that thread has reported its outcome."""

    def __init__(self) -> None:
        super().__init__()
        self._reports = threading.Semaphore(0)

    def call_soon_threadsafe(self, *arguments, **options) -> asyncio.Handle:
        handle = super().call_soon_threadsafe(*arguments, **options)
        self._reports.release()
        return handle

    def end_thread(self, may_end: threading.Event) -> None:
        may_end.set()
        assert self._reports.acquire(timeout=DEADLINE_S)


async def in_thread(seconds: float, then: Callable[[], object] = lambda: None) -> None:
    loop = asyncio.get_running_loop()
    may_end = threading.Event()
    loop.call_later(seconds, loop.end_thread, may_end)
    await anyio.to_thread.run_sync(lambda: may_end.wait(DEADLINE_S) and then())


async def in_a_generator(seconds: float) -> None:
    async def rows() -> AsyncIterator[None]:
        yield await in_thread(seconds)

    async for _ in rows():
        pass


async def past_a_deadline(seconds: float) -> None:
    with anyio.move_on_after(0.5):
        await in_thread(seconds)


def stop(work: Work, *, is_handover: bool = False) -> float:
    """Cancel two nested bodies after 1 s, as a lost session does, and return when they have ended."""

    async def main() -> float:
        outer, inner = (new_body(grace_s=2, is_handover=is_handover) for _ in range(2))
        loop = asyncio.get_running_loop()
        loop.call_later(1, lambda: (outer.cancel(), inner.cancel()))
        with outer, inner:
            await work()
        await inner.wait_for_tasks(is_lost=not is_handover)
        return loop.time()

    with asyncio.Runner(loop_factory=ThreadsLoop) as runner:
        return runner.run(main())


@in_any_task
@pytest.mark.parametrize("wait", [in_thread, in_a_generator, past_a_deadline])
@pytest.mark.parametrize("thread_s", [2.5, 10.5])
def test_a_thread_is_awaited_and_only_the_clean_up_follows_it(wrap: Callable, wait: Callable, thread_s: float) -> None:
    steps = []

    async def work() -> None:
        try:
            await wait(thread_s)
            steps.append("stored")
        finally:
            await asyncio.sleep(1.5)
            steps.append("cleaned up")

    assert stop(lambda: wrap(work())) == stop(lambda: wrap(work()), is_handover=True) == thread_s + 1.5
    assert steps == ["cleaned up"] * 2


@in_any_task
def test_the_users_shield_around_a_thread_holds(wrap: Callable) -> None:
    steps = []

    async def work() -> None:
        with anyio.CancelScope(shield=True):
            await in_thread(5)
            await in_thread(5)
            steps.append("stored")
        await asyncio.sleep(100)

    assert (stop(lambda: wrap(work())), steps) == (10, ["stored"])


def test_a_thread_is_awaited_although_gather_has_returned() -> None:
    assert stop(lambda: gathered(asyncio.sleep(100), in_thread(10))) == 10


def test_tasks_that_start_each_other_after_a_thread_stop() -> None:
    async def visit(tasks: asyncio.TaskGroup, fetch_s: float, depth: int) -> None:
        await in_thread(fetch_s)
        if depth < 20:
            tasks.create_task(visit(tasks, fetch_s, depth + 1))

    async def crawl() -> None:
        async with asyncio.TaskGroup() as tasks:
            for fetch_s in (0.3, 0.75):
                tasks.create_task(visit(tasks, fetch_s, 0))

    assert stop(crawl) == stop(crawl, is_handover=True) == 1.5


def test_the_error_of_a_thread_is_not_lost(caplog: pytest.LogCaptureFixture) -> None:
    raised = []
    try:
        stop(lambda: in_thread(2, lambda: 1 / 0))
    except ZeroDivisionError as error:  # Since anyio 4.17, the cancellation replaces it, so it is logged.
        raised.append(type(error))
    assert raised + [record.exc_info[0] for record in caplog.records] == [ZeroDivisionError]
