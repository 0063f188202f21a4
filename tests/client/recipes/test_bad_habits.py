"""Whoever has lost a lock stops, in every recipe, whatever its code does with the cancellation."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import Future
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace

import anyio
import pytest

from tests.client.recipes.bodies import WRAPS, Loop, Work, as_a_task, gathered, grouped, limited
from tests.client.recipes.harness import expire, open_harness
from tests.client.recipes.running import port  # noqa: F401
from tests.waiting import DEADLINE_S, until
from zkstore.client import Client, Held, LockLostError
from zkstore.client.recipes import asyncio_tasks, body, partitioner
from zkstore.client.recipes.jobs import asyncio_hooks
from zkstore.client.recipes.jobs.counting import Jobs


async def stubborn(work: Work, held: Held | None = None) -> None:
    for _ in range(2):
        with suppress(asyncio.CancelledError):
            await work()
    await work()


async def in_a_task_group(work: Work, held: Held) -> None:
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(stubborn(work))
        await work()


async def in_a_context_managers_group(work: Work, held: Held) -> None:
    @asynccontextmanager
    async def helped() -> AsyncIterator[None]:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(stubborn(work))
            yield

    async with helped():
        await work()


async def beside_a_task_that_ends(work: Work, held: Held) -> None:
    await asyncio.gather(work(), stubborn(work))


async def within_nested_limits(work: Work, held: Held) -> None:
    await asyncio.wait_for(asyncio.wait_for(in_a_task_group(work, held), DEADLINE_S), DEADLINE_S)


async def with_an_endless_clean_up(work: Work, held: Held) -> None:
    try:
        await work()
    finally:
        await work()


async def catches_the_error_of_check(work: Work, held: Held) -> None:
    with suppress(asyncio.CancelledError):
        await work()
    with suppress(LockLostError):
        held.check()
    await work()


async def returns(work: Work, held: Held) -> None:
    with suppress(asyncio.CancelledError):
        await work()


async def hold(client: Client, recipe: str, function: Callable[[Held], Awaitable[object]]) -> None:
    with suppress(LockLostError):
        if recipe == "election":
            await client.election("/r").run(function)
        elif recipe == "partition":
            await client.partitioner("/r", 1).run(lambda _, held: function(held))
        else:
            await client.queue("/r").put(b"")
            async with client.queue("/r").take() if recipe == "item" else client.lock("/r") as held:
                await function(held)


@pytest.fixture(autouse=True)
def short_grace(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(body, "GRACE_S", 0.01)
    monkeypatch.setattr(partitioner, "HANDOVER_S", 0.01)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("recipe", "fault"),
    [("lock", "expiry"), ("election", "deletion"), ("item", "expiry"), ("partition", "deletion"), ("partition", "end")],
)
def test_a_former_holder_stops_whatever_it_swallows(
    port: int,  # noqa: F811
    recipe: str,
    fault: str,
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def check(habit: Callable[[Work, Held], Awaitable[object]]) -> None:
        terms: list[Held] = []
        working: set[object] = set()
        is_over = asyncio.Event()

        async def work() -> None:
            working.add(task := asyncio.current_task())
            try:
                await is_over.wait()
            finally:
                working.remove(task)

        async def function(held: Held) -> None:
            terms.append(held)
            await (habit(work, held) if len(terms) == 1 else asyncio.Event().wait())

        async with open_harness(port) as harness:
            client, proxy = await harness.proxied()
            holder = asyncio.create_task(hold(client, recipe, function))
            await until(lambda: working)
            if fault == "end":
                holder.cancel()
            else:
                await (expire(proxy) if fault == "expiry" else harness.admin.delete(terms[0].znode))
            try:
                await until(lambda: not working and (holder.done() or len(terms) == 2), f"{habit.__name__} runs on")
            finally:
                is_over.set()  # Otherwise a body that runs on would hang the test instead of failing it.
            holder.cancel()
            with suppress(asyncio.CancelledError):
                await holder

    for habit in (
        stubborn,
        in_a_task_group,
        in_a_context_managers_group,
        beside_a_task_that_ends,
        within_nested_limits,
        with_an_endless_clean_up,
        catches_the_error_of_check,
        returns,
    ):
        caplog.clear()
        asyncio.run(check(habit))
        assert habit is returns or "cancelling it again" in caplog.text, habit.__name__


def test_each_cancellation_leaves_the_whole_grace_period_for_clean_up() -> None:
    async def main() -> tuple[float, int]:
        outer, inner = body.new_body(grace_s=2), body.new_body(grace_s=2)
        with outer, inner:
            inner.cancel()
            asyncio.get_running_loop().call_later(0.5, outer.cancel)
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(100)
            try:
                await asyncio.sleep(100)
            finally:
                await asyncio.sleep(1.9)
        return asyncio.get_running_loop().time(), asyncio.current_task().cancelling()

    with asyncio.Runner(loop_factory=Loop) as runner:
        assert runner.run(main()) == (pytest.approx(3.9), 0)


@pytest.mark.parametrize("wrap", [asyncio.gather, asyncio.create_task, lambda work: asyncio.wait_for(work, 60)])
@pytest.mark.parametrize("is_in_a_group", [False, True])
def test_a_shielded_clean_up_may_take_long_and_use_tasks(wrap: Callable, is_in_a_group: bool) -> None:
    async def work() -> None:
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(100)
        with anyio.CancelScope(shield=True):
            await wrap(asyncio.sleep(9))
        await asyncio.sleep(100)

    async def main() -> float:
        with (block := body.new_body(grace_s=2)):
            asyncio.get_running_loop().call_later(1, block.cancel)
            async with asyncio.TaskGroup() as tasks:
                await (asyncio.wait([tasks.create_task(work())]) if is_in_a_group else work())
        return asyncio.get_running_loop().time()

    with asyncio.Runner(loop_factory=Loop) as runner:
        assert runner.run(main()) == pytest.approx(10)


def test_a_shielded_clean_up_gets_no_warning(caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        with (block := body.new_body(grace_s=2)):
            block.cancel()
            try:
                await asyncio.sleep(100)
            finally:
                with anyio.CancelScope(shield=True):
                    await asyncio.sleep(9)

    with asyncio.Runner(loop_factory=Loop) as runner:
        runner.run(main())
    assert not caplog.records


def time_to_stop(work: Work, *, is_handover: bool = False) -> float:
    """Cancel a body after 1 s, and return when its lock could be released."""

    async def main() -> float:
        asyncio_hooks.install()
        Jobs("/lock").enter(work)
        with (block := body.new_body(grace_s=2, is_handover=is_handover)):
            asyncio.get_running_loop().call_later(1, block.cancel)
            await work()
            await asyncio.sleep(100)
        await block.wait_for_tasks(is_lost=not is_handover)
        assert not asyncio.current_task().cancelling()
        return asyncio.get_running_loop().time()

    with asyncio.Runner(loop_factory=Loop) as runner:
        return runner.run(main())


async def shielded(seconds: float, done: list[float]) -> None:
    with anyio.CancelScope(shield=True):
        await asyncio.sleep(seconds)
        done.append(asyncio.get_running_loop().time())


async def cleans_up(clean_up: Work) -> None:
    try:
        await asyncio.sleep(100)
    finally:
        await clean_up()


@pytest.mark.parametrize("outer", WRAPS)
@pytest.mark.parametrize("inner", WRAPS)
def test_a_shield_holds_in_any_task_that_the_body_awaits(outer: Callable, inner: Callable) -> None:
    done: list[float] = []
    assert time_to_stop(lambda: outer(inner(shielded(10, done)))) == 10
    assert time_to_stop(lambda: outer(inner(cleans_up(lambda: shielded(9, done))))) == 10
    assert time_to_stop(lambda: cleans_up(lambda: outer(inner(shielded(9, done))))) == 10
    assert done == [10, 10, 10]


@pytest.mark.parametrize("wrap", [grouped, gathered, as_a_task, lambda work: limited(asyncio.create_task(work))])
def test_a_loop_of_shielded_tasks_stops_after_the_current_one(wrap: Callable) -> None:
    async def work() -> None:
        for _ in range(5):
            await wrap(shielded(10, []))

    assert time_to_stop(work) == 10


@pytest.mark.parametrize("together", [grouped, gathered])
@pytest.mark.parametrize("is_handover", [False, True])
def test_a_shield_is_awaited_but_keeps_no_other_task_at_work(together: Callable, is_handover: bool) -> None:
    done: list[float] = []

    async def work() -> None:
        await together(cleans_up(lambda: shielded(0, done)), shielded(6, done), cleans_up(lambda: shielded(9, done)))

    assert time_to_stop(work, is_handover=is_handover) == 10
    assert done == [1, 6, 10]


@pytest.mark.parametrize(
    "clean_up",
    [lambda: asyncio.shield(asyncio.sleep(9)), lambda: asyncio.wait([asyncio.create_task(shielded(9, []))])],
    ids=["asyncio.shield", "asyncio.wait"],
)
def test_a_handover_waits_for_a_clean_up_that_would_run_on(clean_up: Work) -> None:
    assert time_to_stop(lambda: cleans_up(clean_up), is_handover=True) == 10


def test_a_handover_waits_for_a_clean_up_in_a_thread() -> None:
    async def clean_up() -> None:
        job = Future[None]()
        job.set_running_or_notify_cancel()
        asyncio.get_running_loop().call_later(9, job.set_result, None)
        await asyncio.wrap_future(job)  # as `to_thread` does

    assert time_to_stop(lambda: cleans_up(clean_up), is_handover=True) == 10
    assert time_to_stop(lambda: cleans_up(clean_up)) == 3


def test_the_error_of_a_shielded_task_is_not_lost() -> None:
    async def fail() -> None:
        await shielded(10, [])
        raise OSError("the flush has failed")

    with pytest.raises(OSError, match="the flush"):
        time_to_stop(lambda: as_a_task(fail()))


def test_an_anyio_that_hides_its_shields_is_named_and_costs_no_clean_up(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(asyncio_tasks, "sys", SimpleNamespace(modules={}))
    monkeypatch.setattr(asyncio_tasks, "are_scopes_visible", asyncio_tasks.are_scopes_visible.__wrapped__)
    assert time_to_stop(lambda: cleans_up(lambda: shielded(9, []))) == 10
    assert "cannot see the shields of this release of anyio" in caplog.text


@pytest.mark.parametrize("wrap", [*WRAPS, pytest.param(lambda work: work, id="directly")])
def test_a_task_that_works_on_in_shields_gets_one_warning(wrap: Callable, caplog: pytest.LogCaptureFixture) -> None:
    async def steps(*, follows_advice: bool) -> None:
        for _ in range(5):
            await shielded(2, [])
            if follows_advice:
                await asyncio.sleep(0)

    assert time_to_stop(lambda: wrap(steps(follows_advice=True))) == 2
    assert time_to_stop(lambda: wrap(cleans_up(lambda: shielded(9, [])))) == 10
    assert not caplog.records
    assert time_to_stop(lambda: wrap(steps(follows_advice=False))) == 10
    assert caplog.text.count("a shield has kept one of its tasks") == 1
