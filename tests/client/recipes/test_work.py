"""Queues, counters, barriers and partitioners on a real server."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext, suppress
from typing import Any

import anyio
import pytest
from hypothesis import given
from hypothesis import strategies as st
from kazoo.client import KazooClient

from tests.client.recipes.stage import Stage
from tests.client.recipes.test_lock import both_loops, port, staged  # noqa: F401
from tests.waiting import until
from zkstore.client import (
    BarrierBrokenError,
    BlockingHeld,
    Client,
    Held,
    LockLostError,
    Queue,
    connect,
    connect_blocking,
)
from zkstore.client.recipes.partitioner import rebalanced
from zkstore.errors import BadVersionError, ConfigError, ConnectionLossError, NoNodeError
from zkstore.protocol.opcodes import Opcode

one_loop = staged("asyncio")


async def drain(queue: Queue) -> list[tuple[bytes, int]]:
    found = []
    with suppress(TimeoutError):
        while True:
            async with queue.take(timeout_ms=0) as item:
                found.append((item.data, item.tries))
    return found


async def fail_once(queue: Queue) -> None:
    with pytest.raises(ZeroDivisionError):
        async with queue.take():
            raise ZeroDivisionError


async def assert_nothing_is_left(stage: Stage, client: Client) -> None:
    async def is_clean() -> bool:
        return not await client.ephemerals() and not await stage.watch_count()

    await until(is_clean)


# --- queues ---------------------------------------------------------------------------------------


@both_loops
async def test_an_item_returns_to_its_place_until_it_is_dead_and_can_be_put_back(stage: Stage) -> None:
    queue = stage.admin.queue("/q", tries_max=2, retry_delay_ms=0)
    for data in (b"a", b"b", b"c"):
        await queue.put(data)
    await stage.admin.create("/q/items/foreign")
    await fail_once(queue)
    with anyio.CancelScope() as scope:
        async with queue.take() as item:
            assert (item.data, item.tries) == (b"a", 2)
            scope.cancel()
            await anyio.sleep_forever()
    (dead,) = await queue.dead()
    assert dead == (item.id, b"a")
    await queue.put_back(dead)
    with pytest.raises(NoNodeError):
        await queue.put_back(dead)
    assert await drain(queue) == [(b"b", 1), (b"c", 1), (b"a", 1)]
    await assert_nothing_is_left(stage, stage.admin)


@one_loop
async def test_lost_requests_and_answers_double_no_put_take_finish_or_addition(stage: Stage) -> None:
    client, proxy = await stage.proxied()
    queue = client.queue("/q")
    await queue.put(b"first")
    await drain(queue)
    for number, loss in enumerate(("lose_answer", "lose_request"), 1):
        setattr(proxy, loss, Opcode.MULTI)
        await queue.put(b"a")
        setattr(proxy, loss, Opcode.MULTI)
        async with queue.take() as item:
            item.transaction().create("/result-", sequential=True)
            setattr(proxy, loss, Opcode.MULTI)
        assert (item.tries, await queue.size()) == (1, 0)
        setattr(proxy, loss, Opcode.MULTI)
        assert await client.counter("/n").add(5) == 5 * number
    assert sum(name.startswith("result-") for name in await client.children("/")) == 2
    await assert_nothing_is_left(stage, client)


@one_loop
async def test_a_put_without_an_answer_is_not_repeated_after_its_item_is_finished(stage: Stage) -> None:
    client, proxy = await stage.proxied()
    queue = stage.admin.queue("/q")
    await queue.put(b"first")
    await drain(queue)

    async def put(outcome: Any) -> None:
        with outcome:
            await client.queue("/q").put(b"a")

    for expires in (False, True):
        await client.counter("/q").get()
        proxy.lose_answer, proxy.is_down = Opcode.MULTI, True
        async with anyio.create_task_group() as group:
            group.start_soon(put, pytest.raises(ConnectionLossError, match="once or not") if expires else nullcontext())
            async with queue.take():
                pass
            if expires:
                await proxy.expire()
            proxy.is_down = False
        assert await queue.size() == 0


@one_loop
async def test_a_consumer_that_lost_its_claim_is_cancelled_and_writes_nothing(stage: Stage) -> None:
    client, proxy = await stage.proxied()
    queue = client.queue("/q", tries_max=3)
    await queue.put(b"a")

    async def consume(how: str) -> None:
        async with queue.take() as item:
            item.transaction().create("/result")
            await (proxy.expire() if how == "expired" else stage.admin.delete(item.znode))
            if how != "quick":
                await anyio.sleep_forever()

    for how in ("quick", "slow", "expired"):
        with pytest.raises(LockLostError, match="claim on item-0000000000 of the queue /q"):
            await consume(how)
    await stage.until_line_has(0, "/q/claims")
    assert await drain(queue) == []
    assert await stage.admin.exists("/result") is None
    await queue.discard(*await queue.dead())
    assert await queue.dead() == []


@one_loop
async def test_a_write_that_fails_keeps_the_item_in_the_queue(stage: Stage) -> None:
    queue = stage.admin.queue("/q", retry_delay_ms=0)
    await queue.put(b"a")
    with pytest.raises(BadVersionError):
        async with queue.take() as item:
            item.transaction().set("/q", b"", version=7)
    assert await drain(queue) == [(b"a", 2)]


@both_loops
async def test_a_take_that_is_cancelled_before_its_body_uses_no_try(stage: Stage) -> None:
    client, proxy = await stage.proxied()
    queue = client.queue("/q", tries_max=1)
    with pytest.raises(TimeoutError, match="no item from /q within 50 ms"):
        await queue.take(timeout_ms=50).__aenter__()
    for folder in ("/q/claims", "/q/waiting"):  # A slow take has not made them, and the first claim has to succeed.
        await stage.admin.ensure_path(folder)
    await queue.put(b"a")
    proxy.lose_answer, proxy.is_down = Opcode.MULTI, True
    async with anyio.create_task_group() as group:
        group.start_soon(drain, queue)
        await stage.until_line_has(1, "/q/claims")
        group.cancel_scope.cancel()
    proxy.is_down = False
    await assert_nothing_is_left(stage, client)
    assert await drain(queue) == [(b"a", 1)]


# --- counters and barriers ------------------------------------------------------------------------


@both_loops
async def test_each_addition_returns_a_value_of_its_own(stage: Stage) -> None:
    values = []

    async def add(client: Client) -> None:
        values.append(await client.counter("/a/n").add())

    assert await stage.admin.counter("/a/n").get() == 0
    async with anyio.create_task_group() as group:
        for client in [stage.admin, await stage.client()] * 5:
            group.start_soon(add, client)
    assert sorted(values) == list(range(1, 11))
    await stage.admin.set("/a/n", b"many")
    with pytest.raises(ConfigError, match="/a/n is not a counter: it holds b'many'"):
        await add(stage.admin)
    await assert_nothing_is_left(stage, stage.admin)


@both_loops
async def test_a_waiter_passes_a_barrier_that_was_lifted_and_set_again_while_it_was_away(stage: Stage) -> None:
    client, proxy = await stage.proxied()
    barrier = stage.admin.barrier("/a/gate")
    await barrier.wait()
    await barrier.set()
    await barrier.set()
    with pytest.raises(TimeoutError, match="/a/gate was not lifted"):
        await barrier.wait(timeout_ms=0)
    await assert_nothing_is_left(stage, stage.admin)
    async with anyio.create_task_group() as group:
        group.start_soon(client.barrier("/a/gate").wait)
        await until(lambda: client._watches.is_watched(f"{stage.chroot}/a/gate".encode()))
        proxy.cut()
        assert [await barrier.lift(), await barrier.lift()] == [True, False]
        await barrier.set()
        proxy.is_down = False
    await assert_nothing_is_left(stage, client)


@both_loops
async def test_members_begin_and_end_together_round_after_round(stage: Stage) -> None:
    steps: list[str] = []

    async def member() -> None:
        barrier = stage.admin.double_barrier("/d", 3)
        for _ in range(3):
            async with barrier:
                steps.append("work")
            steps.append("left")

    async with anyio.create_task_group() as group:
        for _ in range(3):
            group.start_soon(member)
    assert steps == (["work"] * 3 + ["left"] * 3) * 3
    await assert_nothing_is_left(stage, stage.admin)


@one_loop
async def test_a_members_death_breaks_its_round(stage: Stage) -> None:
    client, proxy = await stage.proxied()
    dying, other = client.double_barrier("/d", 2), stage.admin.double_barrier("/d", 2)
    async with anyio.create_task_group() as group:
        group.start_soon(dying.enter)
        await stage.until_line_has(1, "/d")
        with pytest.raises(ConfigError, match="in use with count=2, and you gave 3"):
            await stage.admin.double_barrier("/d", 3).enter()
        await other.enter()
    await proxy.expire()
    with pytest.raises(BarrierBrokenError, match="1 of its 2 members died"):
        await other.leave()
    with pytest.raises(BarrierBrokenError, match="your session ended"):
        await dying.leave()
    with pytest.raises(TimeoutError, match="did not all come within 1 ms"):
        await stage.admin.double_barrier("/d", 2, timeout_ms=1).enter()
    await assert_nothing_is_left(stage, stage.admin)


# --- partitioners ---------------------------------------------------------------------------------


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
async def test_partitions_move_with_growing_fences_as_members_come_and_go(stage: Stage) -> None:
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

    await stage.admin.ensure_path("/p")
    await stage.admin.create("/p/plan", b"{broken")
    async with anyio.create_task_group() as first:
        first.start_soon(member, stage.admin, "one")
        await until(lambda: len(holders) == 4)
        with pytest.raises(ConfigError, match="share other partitions"):
            await stage.admin.partitioner("/p", 4).run(lambda *_: anyio.sleep(0))
        async with anyio.create_task_group() as second:
            second.start_soon(member, await stage.client(), "two")
            await until(lambda: Counter(holders.values()) == {"one": 2, "two": 2})
            second.cancel_scope.cancel()
        await until(lambda: Counter(holders.values()) == {"one": 4})
        first.cancel_scope.cancel()
    await assert_nothing_is_left(stage, stage.admin)


# --- all of them ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("make", "text"),
    [
        (lambda client: client.queue("/q", tries_max=0), "tries_max=0"),
        (lambda client: client.queue("/q").take(timeout_ms=-1), "timeout_ms=-1"),
        (lambda client: client.queue("/q", retry_delay_ms=-1), "retry_delay_ms=-1"),
        (lambda client: client.queue("/q", retry_delay_ms="1s"), "retry_delay_ms is a number"),
        (lambda client: client.queue("/q", retry_delay_ms_max=10), "is above retry_delay_ms_max=10"),
        (lambda client: client.barrier("/"), "never be lifted"),
        (lambda client: client.double_barrier("/d", 2.0), "count is a whole number"),
        (lambda client: client.partitioner("/p", "abc"), "not 'abc'"),
        (lambda client: client.partitioner("/p", [1, "1"]), "given twice"),
        (lambda client: client.partitioner("/p", []), "1 to 50,000"),
    ],
)
def test_a_bad_argument_is_named(make: Callable[[Client], object], text: str) -> None:
    with pytest.raises((TypeError, ConfigError), match=text):
        make(connect("127.0.0.1:1"))


def test_threads_have_them_all_and_share_a_counter_with_kazoo(port: int) -> None:  # noqa: F811
    kazoo = KazooClient(f"127.0.0.1:{port}")
    kazoo.start()
    with connect_blocking(f"127.0.0.1:{port}/threads") as client:
        client.counter("/n").add(-3)
        assert (kazoo.Counter("/threads/n") + 10).value == client.counter("/n").get() == 7
        kazoo.stop()
        kazoo.close()
        client.queue("/q").put(b"a")
        with client.double_barrier("/d", 1), client.queue("/q").take() as item:
            item.transaction().create("/result", item.data)
        assert client.get("/result")[0] == b"a"
        begun, ended = threading.Event(), threading.Event()

        def work(partition: int, held: BlockingHeld) -> None:
            if partition:
                begun.wait()
                raise ZeroDivisionError
            begun.set()
            held.wait_lost()
            ended.set()

        with pytest.raises(ZeroDivisionError):
            client.partitioner("/p", 2).run(work)
        assert ended.is_set()
        assert client.ephemerals() == []
