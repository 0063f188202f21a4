"""A claim stays while a job runs that its block has given to a thread, however that is awaited."""

import asyncio
import contextvars
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from functools import partial

import anyio
import anyio.to_thread
import pytest
import trio
import uvloop

from tests.client.recipes.bodies import WRAPS
from tests.client.recipes.harness import Harness, expire, open_harness
from tests.client.recipes.jobs.claims import Job, any_claim, job, lock  # noqa: F401
from tests.client.recipes.running import port  # noqa: F401
from tests.waiting import until
from zkstore.client import Held, connect_blocking
from zkstore.client.recipes import partitioner
from zkstore.client.recipes.jobs import asyncio_hooks, counting
from zkstore.errors import ClientError, LockLostError

# ruff: noqa: F811

type Run = Callable[[Callable[[Harness], Awaitable[None]]], None]


@pytest.fixture(autouse=True)
def short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(partitioner, "HANDOVER_S", 0.05)
    monkeypatch.setattr(counting, "WARN_EVERY_S", 0.05)


@pytest.fixture
def run(port: int, job: Job) -> Callable[..., None]:
    def run(test: Callable[[Harness], Awaitable[None]], loop: str = "asyncio") -> None:
        async def main() -> None:
            try:
                async with open_harness(port) as harness:
                    await test(harness)
            finally:
                job.may_return.set()

        if loop == "trio":
            trio.run(main)
        else:
            asyncio.run(main(), loop_factory=uvloop.new_event_loop if loop == "uvloop" else None)

    return run


async def directly(work: Awaitable[object]) -> None:
    await work


async def shielded(work: Awaitable[object]) -> None:
    await asyncio.shield(work)


async def watched(work: Awaitable[object]) -> None:
    await asyncio.wait([asyncio.ensure_future(work)])


async def as_completed(work: Awaitable[object]) -> None:
    async for each in asyncio.as_completed([work]):
        await each


async def in_a_managers_group(work: Awaitable[object]) -> None:
    @asynccontextmanager
    async def helped() -> AsyncIterator[None]:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(directly(work))
            yield

    async with helped():
        await anyio.sleep_forever()


async def in_anyios_group(work: Awaitable[object]) -> None:
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(directly, work)


async def in_own_pool(function: Callable[[], object]) -> None:
    pool = ThreadPoolExecutor(1)
    future = pool.submit(function)
    pool.shutdown(wait=False)
    await asyncio.wrap_future(future)


async def in_an_executor(function: Callable[[], object]) -> None:
    await asyncio.get_running_loop().run_in_executor(None, function)


async def in_anyios_thread_of_another_task(function: Callable[[], object]) -> None:
    await watched(anyio.to_thread.run_sync(function))


async def abandoned_by_anyio(function: Callable[[], object]) -> None:
    await anyio.to_thread.run_sync(function, abandon_on_cancel=True)


async def abandoned_by_trio(function: Callable[[], object]) -> None:
    await trio.to_thread.run_sync(function, abandon_on_cancel=True)


async def cancel_and_check(harness: Harness, claim: Callable, work: Callable, job: Job) -> None:
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(claim, await harness.client(), work)
        await job.has_begun()
        tasks.cancel_scope.cancel()
    assert job.held.is_lost
    assert await job.keeps_claim(harness.admin)
    await job.return_and_lose_claim(harness.admin)


@any_claim
@pytest.mark.parametrize(
    "wrap", [directly, *WRAPS, shielded, watched, as_completed, in_a_managers_group, in_anyios_group]
)
def test_a_claim_stays_however_its_job_is_awaited(run: Run, job: Job, claim: Callable, wrap: Callable) -> None:
    run(lambda harness: cancel_and_check(harness, claim, lambda held: wrap(asyncio.to_thread(job, held)), job))


_ASYNCIOS_WAYS = [asyncio.to_thread, in_an_executor, in_own_pool, in_anyios_thread_of_another_task, abandoned_by_anyio]


@pytest.mark.parametrize(
    ("loop", "submit"),
    [
        *[(loop, submit) for loop in ("asyncio", "uvloop") for submit in _ASYNCIOS_WAYS],
        ("trio", abandoned_by_anyio),
        ("trio", abandoned_by_trio),
    ],
)
def test_each_way_to_a_thread_passes_a_wrapped_function(run: Run, job: Job, loop: str, submit: Callable) -> None:
    """If this fails after an upgrade, a function that `asyncio_hooks` or `trio_hooks` wraps has moved."""
    run(lambda harness: cancel_and_check(harness, lock, lambda held: submit(partial(job, held)), job), loop)


def test_a_partition_moves_after_its_thread(run: Run, caplog: pytest.LogCaptureFixture, job: Job) -> None:
    running: list[Held] = []
    overlaps: list[bool] = []

    def work(held: Held) -> None:
        running.append(held)
        job(held)
        running.remove(held)

    async def take_over(_: int, held: Held) -> None:
        overlaps.append(any(each.path == held.path for each in running))

    async def test(harness: Harness) -> None:
        async with anyio.create_task_group() as members:
            members.start_soon(harness.admin.partitioner("/p", 2).run, lambda _, held: asyncio.to_thread(work, held))
            await until(lambda: len(running) == 2)
            members.start_soon((await harness.client()).partitioner("/p", 2).run, take_over)
            await until(lambda: overlaps or caplog.text.count("the next holder waits") >= 2)
            assert sorted(held.is_lost for held in running) == [False, True]
            job.may_return.set()
            await until(lambda: overlaps)
            members.cancel_scope.cancel()

    run(test)
    assert overlaps == [False]
    assert "held.fence" not in caplog.text


@pytest.mark.parametrize(("loop", "submit"), [("asyncio", asyncio.to_thread), ("trio", abandoned_by_trio)])
def test_a_job_whose_wait_has_timed_out_keeps_the_claim_after_a_normal_end(
    run: Run, job: Job, loop: str, submit: Callable
) -> None:
    async def test(harness: Harness) -> None:
        async with harness.admin.lock("/claim") as held, anyio.create_task_group() as tasks:
            tasks.start_soon(submit, partial(job, held))
            await job.has_begun()
            tasks.cancel_scope.cancel()
        assert held.is_lost
        assert await job.keeps_claim(harness.admin)
        await job.return_and_lose_claim(harness.admin)

    run(test, loop)


@pytest.mark.parametrize("submit", [asyncio.to_thread, anyio.to_thread.run_sync])
@pytest.mark.parametrize("is_cancelled", [False, True])
@pytest.mark.parametrize("wrap", [directly, *WRAPS, in_a_managers_group])
def test_after_a_normal_end_a_background_job_keeps_the_claim_only_if_it_was_cancelled(
    run: Run, job: Job, submit: Callable, is_cancelled: bool, wrap: Callable
) -> None:
    async def test(harness: Harness) -> None:
        try:
            raise OSError("an error that was handled before the block began")
        except OSError:
            async with harness.admin.lock("/claim") as held:
                task = asyncio.create_task(wrap(submit(job, held)))
                await job.has_begun()
                if is_cancelled:
                    task.cancel()
        assert held.is_lost == is_cancelled
        assert await job.keeps_claim(harness.admin) == is_cancelled
        await job.return_and_lose_claim(harness.admin)

    run(test)


def test_a_job_of_another_context_keeps_no_claim(run: Run, job: Job) -> None:
    async def test(harness: Harness) -> None:
        with suppress(OSError):
            async with harness.admin.lock("/claim") as held:
                task = asyncio.create_task(asyncio.to_thread(job, held), context=contextvars.Context())
                await job.has_begun()
                raise OSError
        assert not await job.keeps_claim(harness.admin)
        task.cancel()

    run(test)


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_a_job_that_a_callback_submits_keeps_no_claim(run: Run, job: Job, loop: str) -> None:
    async def test(harness: Harness) -> None:
        running = asyncio.get_running_loop()
        with suppress(OSError):
            async with harness.admin.lock("/claim") as held:
                running.call_soon(running.run_in_executor, None, job, held)
                await job.has_begun()
                raise OSError
        assert not await job.keeps_claim(harness.admin)

    run(test, loop)


@pytest.mark.parametrize(("width", "depth"), [(1, 1200), (2, 100)])
@pytest.mark.parametrize("is_cancelled", [False, True])
def test_any_number_of_tasks_may_wait_for_a_background_job(
    run: Run, job: Job, width: int, depth: int, is_cancelled: bool
) -> None:
    async def test(harness: Harness) -> None:
        async with harness.admin.lock("/claim") as held:
            stage = [asyncio.create_task(asyncio.to_thread(job, held))]
            for _ in range(depth):
                stage = [asyncio.create_task(asyncio.wait(stage)) for _ in range(width)]
            await job.has_begun()
            if is_cancelled:
                stage[0].cancel()
        assert await job.keeps_claim(harness.admin) == is_cancelled
        await job.return_and_lose_claim(harness.admin)
        await asyncio.wait(stage)

    run(test)


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
@pytest.mark.parametrize(
    ("submit", "name"),
    [(asyncio.to_thread, "Job"), (abandoned_by_anyio, "Job"), (in_an_executor, "a job of in_an_executor")],
)
def test_the_warning_names_the_job(
    run: Run, job: Job, caplog: pytest.LogCaptureFixture, loop: str, submit: Callable, name: str
) -> None:
    async def test(harness: Harness) -> None:
        holder = asyncio.create_task(lock(await harness.client(), lambda held: submit(partial(job, held))))
        await job.has_begun()
        holder.cancel()
        await until(lambda: f"a thread with {name} still runs" in caplog.text, lambda: caplog.text)
        await job.return_and_lose_claim(harness.admin)

    run(test, loop)


def test_an_acquire_that_never_began_leaves_nothing_in_its_context(run: Run) -> None:
    async def test(harness: Harness) -> None:
        for _ in range(10):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(harness.admin.lock("/claim").acquire(), 0)
        assert len(counting._entered.get()) == 1

    run(test)


def test_a_missing_private_function_is_named_and_leaves_no_claim(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(harness: Harness) -> None:
        client = await harness.client()
        with monkeypatch.context() as patch:
            patch.setattr(asyncio_hooks, "install", asyncio_hooks.install.__wrapped__)
            patch.delattr(asyncio.futures, "_chain_future")
            with pytest.raises(ClientError, match=r"asyncio\.futures\._chain_future is missing"):
                await lock(client, directly)
        await lock(harness.admin, lambda _: anyio.sleep(0))

    run(test)


def test_a_job_that_no_thread_has_begun_keeps_no_claim(run: Run, job: Job) -> None:
    async def test(harness: Harness) -> None:
        limiter = anyio.CapacityLimiter(1)
        await limiter.acquire_on_behalf_of(job)
        async with harness.admin.lock("/claim") as held:
            with anyio.move_on_after(0.01):
                await anyio.to_thread.run_sync(job, held, limiter=limiter)
        assert await harness.admin.exists(held.znode) is None

    run(test)


def test_the_wrappers_change_no_result_and_no_error(run: Run) -> None:
    async def check() -> None:
        assert await trio.to_thread.run_sync(divmod, 7, 2) == await anyio.to_thread.run_sync(divmod, 7, 2) == (3, 1)
        with pytest.raises(ZeroDivisionError):
            await trio.to_thread.run_sync(divmod, 7, 0)

    async def test(harness: Harness) -> None:
        async with harness.admin.lock("/claim"):
            await check()
        await check()

    run(test, "trio")


def test_an_election_raises_the_loss_of_another_lock_although_its_job_runs_on(run: Run, job: Job) -> None:
    async def lead(held: Held) -> None:
        task = asyncio.create_task(asyncio.to_thread(job, held))
        await job.has_begun()
        task.cancel()
        raise LockLostError("another lock")

    async def test(harness: Harness) -> None:
        with pytest.raises(LockLostError, match="another lock"):
            await harness.admin.election("/claim").run(lead)

    run(test)


def test_a_blocking_lock_counts_the_jobs_of_a_loop_in_its_block(run: Run, job: Job) -> None:
    async def test(harness: Harness) -> None:
        with connect_blocking(f"127.0.0.1:{harness.port}{harness.chroot}") as client:
            with client.lock("/claim") as held:
                task = asyncio.create_task(asyncio.to_thread(job, held))
                await job.has_begun()
                task.cancel()
            assert held.is_lost
            assert await job.keeps_claim(harness.admin)
            await job.return_and_lose_claim(harness.admin)

    run(test)


def test_an_expiry_during_the_wait_is_logged(run: Run, job: Job, caplog: pytest.LogCaptureFixture) -> None:
    async def test(harness: Harness) -> None:
        client, proxy = await harness.proxied()
        holder = asyncio.create_task(lock(client, partial(asyncio.to_thread, job)))
        await job.has_begun()
        holder.cancel()
        await asyncio.wait([holder])
        await expire(proxy)
        await until(lambda: "only `held.fence` protects" in caplog.text)

    run(test)
