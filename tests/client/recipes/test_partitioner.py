"""How a partitioner assigns partitions, and moves them as members join and leave."""

from collections import Counter

import anyio
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.client.recipes.harness import Harness
from tests.client.recipes.queue_steps import assert_nothing_is_left
from tests.client.recipes.running import both_loops, port  # noqa: F401
from tests.waiting import until
from zkstore.client import Client, Held
from zkstore.client.recipes.partitioner import rebalanced
from zkstore.errors import ConfigError


@given(st.integers(1, 40), st.sets(st.integers(0, 9), min_size=1), st.integers(0, 9))
def test_only_the_share_of_a_member_that_comes_or_goes_moves(count: int, members: set[int], one: int) -> None:
    before = rebalanced([None] * count, sorted(members))
    members = members ^ {one} or members
    after = rebalanced(before, sorted(members))
    shares = [after.count(member) for member in members]
    assert sum(shares) == count
    assert max(shares) - min(shares) <= 1
    assert all(old == new or one in (old, new) for old, new in zip(before, after, strict=True))
    assert rebalanced(after, sorted(members)) == after


@both_loops
async def test_partitions_move_with_growing_fences_as_members_come_and_go(harness: Harness) -> None:
    holders: dict[str, str] = {}
    fences: dict[str, int] = {}
    partitions = ["a", "b/c", "..", "é"]

    async def member(client: Client, name: str) -> None:
        async def work(partition: str, held: Held) -> None:
            assert partition not in holders
            assert held.fence > fences.get(partition, 0)
            holders[partition], fences[partition] = name, held.fence
            try:
                await anyio.sleep_forever()
            finally:
                del holders[partition]

        await client.partitioner("/p", partitions).run(work)

    await harness.admin.ensure_path("/p")
    await harness.admin.create("/p/plan", b"{broken")
    async with anyio.create_task_group() as first:
        first.start_soon(member, harness.admin, "one")
        await until(lambda: len(holders) == 4)
        with pytest.raises(ConfigError, match="share other partitions"):
            await harness.admin.partitioner("/p", 4).run(lambda *_: anyio.sleep(0))
        async with anyio.create_task_group() as second:
            second.start_soon(member, await harness.client(), "two")
            await until(lambda: Counter(holders.values()) == {"one": 2, "two": 2})
            second.cancel_scope.cancel()
        await until(lambda: Counter(holders.values()) == {"one": 4})
        first.cancel_scope.cancel()
    await assert_nothing_is_left(harness, harness.admin)


@both_loops
async def test_a_partition_that_moves_counts_as_lost_once_its_clean_up_has_ended(harness: Harness) -> None:
    stopped: list[Held] = []
    started: list[int] = []

    async def work(partition: int, held: Held) -> None:
        started.append(partition)
        try:
            await anyio.sleep_forever()
        finally:
            held.check()
            stopped.append(held)

    async with anyio.create_task_group() as members:
        members.start_soon(harness.admin.partitioner("/p", 2).run, work)
        await until(lambda: len(started) == 2)
        members.start_soon(harness.admin.partitioner("/p", 2).run, work)
        await until(lambda: stopped and stopped[0].is_lost)
        members.cancel_scope.cancel()
    assert all(held.is_lost for held in stopped)
