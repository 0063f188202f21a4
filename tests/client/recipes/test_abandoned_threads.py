"""A partition whose call is cancelled while it awaits one of asyncio's threads."""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Iterator

import anyio
import pytest

from tests.client.recipes.bodies import WRAPS
from tests.client.recipes.harness import expire, open_harness
from tests.client.recipes.running import port  # noqa: F401
from tests.waiting import DEADLINE_S, until
from zkstore.client import Held
from zkstore.client.recipes import partitioner

type Wrap = Callable[[Awaitable[object]], Awaitable[object]]


async def directly(work: Awaitable[object]) -> None:
    await work


async def shielded(work: Awaitable[object]) -> None:
    await asyncio.shield(work)


async def watched(work: Awaitable[object]) -> None:
    await asyncio.wait([asyncio.ensure_future(work)])


async def beside_a_groups_block(work: Awaitable[object]) -> None:
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(directly(work))
        await anyio.sleep_forever()


async def in_anyios_group(work: Awaitable[object]) -> None:
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(directly, work)


class Jobs:
    """Each call awaits a thread that ignores its loss, and runs until `may_return` is set."""

    def __init__(self) -> None:
        self.wrap: Wrap = directly
        self.running: list[Held] = []
        self.may_return = threading.Event()

    async def call(self, _: int, held: Held) -> None:
        await self.wrap(asyncio.to_thread(self._work, held))

    def _work(self, held: Held) -> None:
        self.running.append(held)
        self.may_return.wait(DEADLINE_S)
        self.running.remove(held)


@pytest.fixture
def jobs(monkeypatch: pytest.MonkeyPatch) -> Iterator[Jobs]:
    monkeypatch.setattr(partitioner, "HANDOVER_S", 0.05)
    jobs = Jobs()
    yield jobs
    jobs.may_return.set()


@pytest.mark.parametrize("wrap", [directly, *WRAPS, shielded, watched, beside_a_groups_block, in_anyios_group])
def test_a_partition_moves_only_when_its_thread_has_returned(
    port: int,  # noqa: F811
    jobs: Jobs,
    wrap: Wrap,
    caplog: pytest.LogCaptureFixture,
) -> None:
    jobs.wrap = wrap
    overlaps: list[bool] = []

    async def take_over(_: int, held: Held) -> None:
        overlaps.append(any(each.path == held.path for each in jobs.running))

    async def main() -> None:
        async with open_harness(port) as harness, anyio.create_task_group() as members:
            members.start_soon(harness.admin.partitioner("/p", 2).run, jobs.call)
            await until(lambda: len(jobs.running) == 2)
            members.start_soon((await harness.client()).partitioner("/p", 2).run, take_over)
            await until(lambda: overlaps or caplog.text.count("the next member waits for it") >= 2)
            assert sorted(held.is_lost for held in jobs.running) == [False, True]
            jobs.may_return.set()
            await until(lambda: overlaps)
            members.cancel_scope.cancel()

    asyncio.run(main())
    assert overlaps == [False]
    assert "held.fence" not in caplog.text


@pytest.mark.parametrize("is_closed", [False, True])
def test_a_cancelled_member_ends_at_once_and_keeps_the_lock_while_its_session_lasts(
    port: int,  # noqa: F811
    jobs: Jobs,
    is_closed: bool,
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def main() -> None:
        async with open_harness(port) as harness:
            client, proxy = await harness.proxied()
            member = asyncio.create_task(client.partitioner("/p", 1).run(jobs.call))
            await until(lambda: jobs.running)
            member.cancel()
            await asyncio.wait([member])
            (held,) = jobs.running
            assert held.is_lost
            assert await harness.admin.exists(held.znode)
            await (client.close() if is_closed else expire(proxy))
            await until(lambda: "only `held.fence` protects" in caplog.text)
            jobs.may_return.set()

    asyncio.run(main())
