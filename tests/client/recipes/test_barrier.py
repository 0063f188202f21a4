"""Barriers and double barriers on a real server."""

import anyio
import pytest

from tests.client.recipes.harness import Harness, cut, expire
from tests.client.recipes.queue_steps import assert_nothing_is_left
from tests.client.recipes.running import both_loops, one_loop, port  # noqa: F401
from tests.waiting import until
from zkstore.client import BarrierBrokenError
from zkstore.errors import ConfigError


@both_loops
async def test_a_waiter_passes_a_barrier_that_was_lifted_and_set_again_while_it_was_away(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    barrier = harness.admin.barrier("/a/gate")
    await barrier.wait()
    await barrier.set()
    await barrier.set()
    with pytest.raises(TimeoutError, match="/a/gate was not lifted"):
        await barrier.wait(timeout_ms=0)
    await assert_nothing_is_left(harness, harness.admin)
    async with anyio.create_task_group() as group:
        group.start_soon(client.barrier("/a/gate").wait)
        await until(lambda: client._watches.is_watched(f"{harness.chroot}/a/gate".encode()))
        cut(proxy)
        assert [await barrier.lift(), await barrier.lift()] == [True, False]
        await barrier.set()
        proxy.is_down = False
    await assert_nothing_is_left(harness, client)


@both_loops
async def test_members_begin_and_end_together_round_after_round(harness: Harness) -> None:
    steps: list[str] = []

    async def member() -> None:
        barrier = harness.admin.double_barrier("/d", 3)
        for _ in range(3):
            async with barrier:
                steps.append("work")
            steps.append("left")

    async with anyio.create_task_group() as group:
        for _ in range(3):
            group.start_soon(member)
    assert steps == (["work"] * 3 + ["left"] * 3) * 3
    await assert_nothing_is_left(harness, harness.admin)


@one_loop
async def test_a_members_death_breaks_its_round(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    dying, other = client.double_barrier("/d", 2), harness.admin.double_barrier("/d", 2)
    async with anyio.create_task_group() as group:
        group.start_soon(dying.enter)
        await harness.until_contenders(1, "/d")
        with pytest.raises(ConfigError, match="in use with count=2, and you gave 3"):
            await harness.admin.double_barrier("/d", 3).enter()
        await other.enter()
    await expire(proxy)
    with pytest.raises(BarrierBrokenError, match="1 of its 2 members died"):
        await other.leave()
    with pytest.raises(BarrierBrokenError, match="your session ended"):
        await dying.leave()
    with pytest.raises(TimeoutError, match="did not all come within 1 ms"):
        await harness.admin.double_barrier("/d", 2, timeout_ms=1).enter()
    await assert_nothing_is_left(harness, harness.admin)
