"""A queue delivers and finishes each item once, despite failures and lost connections."""

from contextlib import nullcontext
from typing import Any

import anyio
import pytest

from tests.client.recipes.harness import Harness, expire
from tests.client.recipes.queue_steps import assert_nothing_is_left, drain, fail_once
from tests.client.recipes.running import both_loops, one_loop, port  # noqa: F401
from tests.waiting import until
from zkstore.client import LockLostError, digest_acl
from zkstore.client.recipes.queue_layout import Cursor
from zkstore.client.recipes.queue_search import ItemSearch
from zkstore.errors import BadVersionError, ConnectionLossError, NoAuthError, NoNodeError


@both_loops
async def test_an_item_returns_to_its_place_until_it_is_dead_and_can_be_put_back(harness: Harness) -> None:
    queue = harness.admin.queue("/q", tries_max=2, retry_delay_ms=0)
    for data in (b"a", b"b", b"c"):
        await queue.put(data)
    await harness.admin.create("/q/items/foreign")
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
    await assert_nothing_is_left(harness, harness.admin)


@one_loop
async def test_lost_requests_and_replies_duplicate_no_put_take_finish_or_addition(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    queue = client.queue("/q")
    await queue.put(b"first")
    await drain(queue)
    for number, loss in enumerate(("lose_reply", "lose_request"), 1):
        getattr(proxy, loss)("multi")
        await queue.put(b"a")
        getattr(proxy, loss)("multi")
        async with queue.take() as item:
            item.transaction().create("/result-", sequential=True)
            getattr(proxy, loss)("multi")
        assert (item.tries, await queue.size()) == (1, 0)
        getattr(proxy, loss)("multi")
        assert await client.counter("/n").add(5) == 5 * number
    assert sum(name.startswith("result-") for name in await client.children("/")) == 2
    await assert_nothing_is_left(harness, client)


@one_loop
async def test_a_put_without_a_reply_is_not_repeated_after_its_item_is_finished(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    queue = harness.admin.queue("/q")
    await queue.put(b"first")
    await drain(queue)

    async def put(outcome: Any) -> None:
        with outcome:
            await client.queue("/q").put(b"a")

    for expires in (False, True):
        await client.counter("/q").get()
        proxy.lose_reply("multi")
        proxy.is_down = True
        async with anyio.create_task_group() as group:
            group.start_soon(put, pytest.raises(ConnectionLossError, match="once or not") if expires else nullcontext())
            async with queue.take():
                pass
            if expires:
                await expire(proxy)
            proxy.is_down = False
        assert await queue.size() == 0


@one_loop
async def test_a_consumer_that_lost_its_claim_is_cancelled_and_writes_nothing(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    queue = client.queue("/q", tries_max=3)
    await queue.put(b"a")

    async def consume(how: str) -> None:
        async with queue.take() as item:
            item.transaction().create("/result")
            await (expire(proxy) if how == "expired" else harness.admin.delete(item.znode))
            if how != "quick":
                await anyio.sleep_forever()

    for how in ("quick", "slow", "expired"):
        with pytest.raises(LockLostError, match="claim on item-0000000000 of the queue /q"):
            await consume(how)
    await harness.until_contenders(0, "/q/claims")
    assert await drain(queue) == []
    assert await harness.admin.exists("/result") is None
    await queue.discard(*await queue.dead())
    assert await queue.dead() == []


@one_loop
async def test_a_write_that_fails_keeps_the_item_in_the_queue(harness: Harness) -> None:
    queue = harness.admin.queue("/q", retry_delay_ms=0)
    await queue.put(b"a")
    with pytest.raises(BadVersionError):
        async with queue.take() as item:
            item.transaction().set("/q", b"", version=7)
    assert await drain(queue) == [(b"a", 2)]


@both_loops
async def test_a_take_that_is_cancelled_before_its_body_uses_no_try(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    queue = client.queue("/q", tries_max=1)
    with pytest.raises(TimeoutError, match="no item from /q within 50 ms"):
        await queue.take(timeout_ms=50).__aenter__()
    for folder in ("/q/claims", "/q/waiting"):  # A slow take has not made them, and the first claim has to succeed.
        await harness.admin.ensure_path(folder)
    await queue.put(b"a")
    proxy.lose_reply("multi")
    proxy.is_down = True
    async with anyio.create_task_group() as group:
        group.start_soon(drain, queue)
        await harness.until_contenders(1, "/q/claims")
        group.cancel_scope.cancel()
    proxy.is_down = False
    await assert_nothing_is_left(harness, client)
    assert await drain(queue) == [(b"a", 1)]


@one_loop
async def test_a_requeued_item_is_finished_at_once_after_a_restore_has_reset_its_version(harness: Harness) -> None:
    queue = harness.admin.queue("/q")
    await queue.put(b"a")
    await harness.admin.create("/q/items/item-0000000000/unseen-1")
    assert await drain(queue) == [(b"a", 1)]


@one_loop
async def test_the_marker_of_an_items_transaction_has_the_acl_of_the_queue(harness: Harness) -> None:
    client, proxy = await harness.proxied(auth=[("digest", b"u:p")])
    queue = client.queue("/q", acl=digest_acl("u", "p"))
    await queue.put(b"a")
    async with queue.take() as item:
        proxy.lose_reply("multi", f"{harness.chroot}/done")  # Only then does the marker outlast the commit.
        await item.transaction().create("/done").commit()
        (marker,) = (name for name in await client.children("/q") if name.startswith("ticket-"))
        with pytest.raises(NoAuthError):
            await harness.admin.set(f"/q/{marker}", b"aborted")


@one_loop
async def test_a_restored_item_that_is_requeued_again_gets_its_delay(harness: Harness) -> None:
    queue = harness.admin.queue("/q")
    await queue.put(b"a")
    await harness.admin.create("/q/items/item-0000000000/unseen-1")
    async with queue.take() as item:
        item.requeue(delay_ms=600_000)
    await assert_nothing_is_left(harness, harness.admin)
    assert await drain(queue) == []


@both_loops
async def test_a_take_that_ends_during_its_listing_leaves_a_cursor_for_the_next(harness: Harness) -> None:
    client = harness.admin
    queue = client.queue("/q")
    await queue.put(b"a")

    async def cancel_the_take(_: ItemSearch) -> dict[str, int]:
        scope.cancel()
        await anyio.lowlevel.checkpoint()
        return {}

    with pytest.MonkeyPatch.context() as patch, anyio.CancelScope() as scope:
        patch.setattr(ItemSearch, "_read_delays", cancel_the_take)
        async with queue.take():
            pytest.fail("the take was not cancelled")
    await until(lambda: client.exists("/q/waiting"))
    data, _ = await client.get("/q/waiting")
    cursor = Cursor.decode(data)
    assert cursor is not None and cursor.free == [[0, 0]]
    assert await drain(queue) == [(b"a", 1)]
