"""A body that has to stop while it waits for a thread. The threads are real, and the time is not."""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import Future

import anyio
import anyio.to_thread
import pytest

from tests.client.recipes.bodies import WRAPS, Loop, Work, gathered
from tests.waiting import DEADLINE_S
from zkstore.client.recipes.body import new_body
from zkstore.client.recipes.jobs import asyncio_hooks
from zkstore.client.recipes.jobs.counting import Jobs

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

    async def shutdown_default_executor(self, *_timeout) -> None:
        await super().shutdown_default_executor()  # The clock would jump to the timeout at once.

    def end_thread(self, may_end: threading.Event) -> None:
        may_end.set()
        assert self._reports.acquire(timeout=DEADLINE_S)


async def in_thread(seconds: float, then: Callable[[], object] = lambda: None) -> None:
    loop = asyncio.get_running_loop()
    may_end = threading.Event()
    loop.call_later(seconds, loop.end_thread, may_end)
    await anyio.to_thread.run_sync(lambda: may_end.wait(DEADLINE_S) and then())


async def in_an_executor(seconds: float) -> None:
    loop = asyncio.get_running_loop()
    job = Future()
    job.set_running_or_notify_cancel()
    loop.call_later(seconds, job.set_result, None)
    await asyncio.wrap_future(job)  # as `run_in_executor` does


async def in_asyncios_thread(seconds: float) -> None:
    loop = asyncio.get_running_loop()
    may_end = threading.Event()
    loop.call_later(seconds, loop.end_thread, may_end)
    await asyncio.to_thread(may_end.wait, DEADLINE_S)


async def in_a_generator(seconds: float) -> None:
    async def rows() -> AsyncIterator[None]:
        yield await in_thread(seconds)

    async for _ in rows():
        pass


async def past_a_deadline(seconds: float) -> None:
    with anyio.move_on_after(0.5):
        await in_thread(seconds)


def stop(work: Work, *, is_handover: bool = False, lost_s: float | None = None) -> float:
    """Stop a partition's body and its lock's body after 1 s, and return when they have ended.

    A lost session cancels both. A handover cancels the outer one, and the lock may then be lost at `lost_s`.
    """

    async def main() -> float:
        outer, inner = new_body(grace_s=4, is_handover=True), new_body(grace_s=2)
        asyncio_hooks.install()
        Jobs("/lock").enter(inner)
        loop = asyncio.get_running_loop()
        loop.call_later(1, outer.cancel if is_handover else lambda: (inner.cancel(), outer.cancel()))
        if lost_s is not None:
            loop.call_at(lost_s, inner.cancel)
        with outer, inner:
            await work()
        await inner.wait_for_tasks(is_lost=inner.cancel_called)
        return loop.time()

    with asyncio.Runner(loop_factory=ThreadsLoop) as runner:
        return runner.run(main())


async def consume(fetch: Awaitable[None], steps: list[str]) -> None:
    try:
        await fetch
        steps.append("stored")
        await asyncio.sleep(100)
    finally:
        await asyncio.sleep(1.5)
        steps.append("cleaned up")


@in_any_task
@pytest.mark.parametrize("wait", [in_thread, in_a_generator, past_a_deadline])
@pytest.mark.parametrize("thread_s", [2.5, 10.5])
def test_a_thread_is_awaited_and_only_the_clean_up_follows_it(wrap: Callable, wait: Callable, thread_s: float) -> None:
    steps = []
    assert stop(lambda: wrap(consume(wait(thread_s), steps))) == thread_s + 1.5
    assert steps == ["cleaned up"]


@in_any_task
@pytest.mark.parametrize(
    ("wait", "thread_s"),
    [(in_thread, 2.5), (in_thread, 30.5), (in_a_generator, 2.5), (in_asyncios_thread, 2.5), (in_an_executor, 2.5)],
)
def test_in_a_handover_the_result_of_a_thread_arrives(wrap: Callable, wait: Callable, thread_s: float) -> None:
    steps = []
    assert stop(lambda: wrap(consume(wait(thread_s), steps)), is_handover=True) == thread_s + 1.5
    assert steps == ["stored", "cleaned up"]


@in_any_task
@pytest.mark.parametrize(
    ("wait", "lost_s", "thread_s", "ended_s"),
    [(in_thread, 2, 2.5, 4), (in_thread, 20, 20.5, 22), (in_an_executor, 2, 2.5, 3.5)],
)
def test_a_loss_during_a_handover_stops_the_line_after_a_thread(
    wrap: Callable, wait: Callable, lost_s: float, thread_s: float, ended_s: float
) -> None:
    steps = []
    assert stop(lambda: wrap(consume(wait(thread_s), steps)), is_handover=True, lost_s=lost_s) == ended_s
    assert steps == ["cleaned up"]


@in_any_task
def test_a_handover_waits_for_an_executor_for_only_half_the_grace_period(wrap: Callable) -> None:
    steps = []
    assert stop(lambda: wrap(consume(in_an_executor(1000), steps)), is_handover=True) == 1 + 2 + 1.5
    assert steps == ["cleaned up"]


def test_a_handover_stops_a_loop_of_threads_after_the_current_one() -> None:
    fetched = []

    async def work() -> None:
        while True:
            fetched.append(await in_thread(0.75))

    assert (stop(work, is_handover=True), len(fetched)) == (1.5, 2)


def test_a_handover_that_waits_long_for_a_thread_says_so_once(caplog: pytest.LogCaptureFixture) -> None:
    stop(lambda: in_thread(30), is_handover=True)
    assert caplog.messages == ["a body had to stop, but still waits for a thread after 4 s"]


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
        if depth < 100:
            tasks.create_task(visit(tasks, fetch_s, depth + 1))

    async def crawl() -> None:
        async with asyncio.TaskGroup() as tasks:
            for fetch_s in (0.3, 0.75):
                tasks.create_task(visit(tasks, fetch_s, 0))

    assert stop(crawl) == 1.5
    assert stop(crawl, is_handover=True) <= 1.5 + 4 + 0.75


def test_the_error_of_a_thread_is_not_lost(caplog: pytest.LogCaptureFixture) -> None:
    stop(lambda: in_thread(2, lambda: 1 / 0))
    assert [record.exc_info[0] for record in caplog.records] == [ZeroDivisionError]
    with pytest.raises(ZeroDivisionError):
        stop(lambda: in_thread(2, lambda: 1 / 0), is_handover=True)
