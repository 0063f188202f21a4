"""Recipes at znodes whose counter of sequential names is about to pass 2147483647."""

import json
import re
from collections.abc import Iterator

import anyio
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.client.recipes.harness import Harness
from tests.client.recipes.queue_steps import drain, fail_once
from tests.client.recipes.running import with_harness
from tests.waiting import until
from zkstore.cli.main import main as zkstore
from zkstore.client import Held
from zkstore.client.recipes.sequence_numbers import NUMBER, oldest_first
from zkstore.testing.servers import Server

OLD_PARENTS = ("/old/queue/items", "/old/barrier", "/old/shards/members", "/old/workers", "/old/lock")


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """A server at which the next name below each of `OLD_PARENTS` ends with 2147483646."""
    home = tmp_path_factory.mktemp("old")
    lines = [{"format": "zkstore tree", "version": 1, "zxid": "0x10"}]
    lines += [{"path": path} for path in ("/", "/old", "/old/queue", "/old/shards")]
    lines += [{"path": path, "stat": {"cversion": -4}} for path in OLD_PARENTS]
    (home / "tree.jsonl").write_text("\n".join(map(json.dumps, lines)))
    assert zkstore(["import", str(home / "tree.jsonl"), str(home / "data")]) == 0
    with Server(home / "data") as server:
        yield server.port


at_old_parents = with_harness("asyncio", chroot="/old")


@given(
    st.integers(0, 2**32) | st.integers(2**31 - 9, 2**31) | st.integers(2**32 - 9, 2**32),
    st.sets(st.integers(0, 20) | st.integers(0, 2**30 - 1)),
    st.booleans(),
)
def test_names_are_put_in_the_order_of_their_creation(first: int, later: set[int], starts_again_at_0: bool) -> None:
    counts = [first + each for each in sorted(later)]
    numbers = [each % 2**31 if starts_again_at_0 else (each + 2**31) % 2**32 - 2**31 for each in counts]
    created = {f"n-{number:010d}": number for number in numbers}
    found = oldest_first([*sorted(created), "n-7", "other"], re.compile(f"n-(?P<number>{NUMBER})"))
    assert list(found.items()) == list(created.items())


@at_old_parents
async def test_a_queue_keeps_its_order_and_its_dead_items(harness: Harness) -> None:
    queue = harness.admin.queue("/queue", tries_max=1)
    for data in b"abcdef":
        await queue.put(bytes([data]))
    for _ in range(4):
        await fail_once(queue)
    assert await drain(queue) == [(b"e", 1), (b"f", 1)]
    assert [dead.data for dead in await queue.dead()] == [b"a", b"b", b"c", b"d"]


@at_old_parents
async def test_a_round_at_a_double_barrier_may_span_the_overflow(harness: Harness) -> None:
    passed = []

    async def member() -> None:
        async with harness.admin.double_barrier("/barrier", 4):
            passed.append(len(await harness.contenders("/barrier")))

    async with anyio.create_task_group() as group:
        for _ in range(4):
            group.start_soon(member)
    assert passed == [4] * 4


@at_old_parents
async def test_members_on_both_sides_of_the_overflow_get_their_partitions(harness: Harness) -> None:
    holders: dict[int, int] = {}

    async def member(number: int) -> None:
        async def work(partition: int, held: Held) -> None:
            holders[partition] = number

        await harness.admin.partitioner("/shards", 4).run(work)

    async with anyio.create_task_group() as group:
        for number in range(4):
            group.start_soon(member, number)
        await until(lambda: sorted(holders.values()) == [0, 1, 2, 3])
        group.cancel_scope.cancel()


@at_old_parents
async def test_a_registration_whose_reply_was_lost_is_not_duplicated(harness: Harness) -> None:
    for _ in range(2):
        await harness.admin.create("/workers/w-", sequential=True)
    client, proxy = await harness.proxied()
    proxy.lose_reply("multi")
    async with client.register("/workers/w-", sequential=True) as registration:
        assert not proxy.pending
        assert await client.ephemerals() == [registration.path] == ["/workers/w--2147483648"]


@at_old_parents
async def test_a_lock_stays_fair(harness: Harness) -> None:
    order = []

    async def user(number: int) -> None:
        async with harness.admin.lock("/lock"):
            order.append(number)

    async with anyio.create_task_group() as group, harness.admin.lock("/lock"):
        for number in range(4):
            group.start_soon(user, number)
            await harness.until_contenders(number + 2)
    assert order == [0, 1, 2, 3]
