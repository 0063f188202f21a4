"""Locks, semaphores and elections on a real server, under asyncio and trio."""

import asyncio
import functools
import itertools
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import anyio
import anyio.lowlevel
import pytest

from tests.client.recipes.harness import Harness, cut, expire, opcodes
from tests.client.recipes.running import both_loops, port, queue_up, until_watches, with_harness  # noqa: F401
from tests.waiting import until
from zkstore.client import Acl, Held, Stat, connect
from zkstore.errors import (
    BadArgumentsError,
    BadVersionError,
    ConfigError,
    LockLostError,
    LockTimeoutError,
    NoAuthError,
    NoNodeError,
    SessionLostError,
)
from zkstore.protocol.opcodes import Opcode

# --- whose turn it is -----------------------------------------------------------------------------


@both_loops
async def test_waiters_get_the_lock_in_order_and_each_release_wakes_one(harness: Harness) -> None:
    clients = [await harness.proxied() for _ in range(4)]
    async with anyio.create_task_group() as group:
        users = await queue_up(harness, group, *(c.lock("/lock", name=f"ü{n}") for n, (c, _) in enumerate(clients)))
        listed = await harness.admin.lock("/lock").contenders()
        assert [(each.name, each.is_holder) for each in listed] == [(f"ü{n}", n == 0) for n in range(4)]
        assert await (await users[0].holds()).waiting() == listed[1:]
        for number, user in enumerate(users):
            assert (await user.holds()).fence == listed[number].fence
            assert not any(later.held for later in users[number + 1 :])
            assert not any(proxy.events for _, proxy in clients[number + 1 :])
            await user.leave()
    assert await harness.contenders() == []


@both_loops
async def test_a_waiter_that_gives_up_does_not_let_the_next_one_pass(harness: Harness) -> None:
    async with anyio.create_task_group() as group:
        first, second, third = await queue_up(harness, group, *[harness.admin.lock("/lock")] * 3)
        await until_watches(harness, 3)
        await second.leave()
        await anyio.sleep(0.03)
        assert third.held is None
        await first.leave()
        await third.holds()
        await third.leave()


@both_loops
async def test_readers_share_and_do_not_pass_a_waiting_writer(harness: Harness) -> None:
    read, write = harness.admin.read_lock("/lock"), harness.admin.write_lock("/lock")
    async with anyio.create_task_group() as group:
        users = await queue_up(harness, group, read, read, write, read, read, write)
        for holders in ([1, 0], [2], [3, 4], [5]):
            for number in holders:
                await users[number].holds()
            assert [each.is_holder for each in await read.contenders()].count(True) == len(holders)
            for number in holders:
                assert not any(later.held for later in users[max(holders) + 1 :])
                await users[number].leave()


@both_loops
async def test_a_semaphore_hands_on_any_lease_and_leaves_the_far_waiters_asleep(harness: Harness) -> None:
    last, proxy = await harness.proxied()
    shared = harness.admin.semaphore("/lock", 3)
    async with anyio.create_task_group() as group:
        users = await queue_up(harness, group, *[shared] * 6, last.semaphore("/lock", 3))
        for leaving, coming in ((0, 3), (2, 4)):
            assert not any(later.held for later in users[coming:])
            await users[leaving].leave()
            await users[coming].holds()
        assert proxy.events == 0
        users[1].scope.cancel()
        users[4].scope.cancel()
        await users[5].holds()
        await users[6].holds()
        group.cancel_scope.cancel()
    assert await harness.contenders() == []
    await until_watches(harness, 0)


@both_loops
async def test_users_of_a_semaphore_must_agree_on_its_leases(harness: Harness) -> None:
    other = await harness.client()
    async with harness.admin.semaphore("/lock", 2):
        for lock, asked in ((other.semaphore("/lock", 3), "leases=3"), (other.lock("/lock"), "a lock")):
            with pytest.raises(ConfigError, match=f"in use as a semaphore with leases=2, .*{asked}"):
                async with lock:
                    pass
        assert len(await harness.contenders()) == 1
    async with other.semaphore("/lock", 3, timeout_ms=0):
        pass


@both_loops
async def test_the_fence_grows_although_the_parent_was_removed(harness: Harness) -> None:
    lock, fences = harness.admin.lock("/a/lock"), []
    for _ in range(3):
        async with lock as held:
            fences.append(held.fence)
            assert 0 < held.time_left_s <= 10
        for container in ("/a/lock", "/a"):
            with suppress(NoNodeError):  # The server may be quicker.
                await harness.admin.delete(container)
    assert fences == sorted(set(fences))
    assert (held.is_lost, held.time_left_s, await lock.contenders()) == (False, 0, [])
    with pytest.raises(LockLostError, match="was released"):
        held.transaction()


@both_loops
async def test_a_timeout_leaves_no_znode_and_no_watch(harness: Harness) -> None:
    other = await harness.client()
    async with harness.admin.lock("/lock"):
        for timeout_ms in (0, 40):
            with pytest.raises(LockTimeoutError, match="/lock") as raised:
                async with other.lock("/lock", timeout_ms=timeout_ms):
                    pass
            assert isinstance(raised.value, TimeoutError)
            assert len(await harness.contenders()) == 1
        await until_watches(harness, 1)


@both_loops
async def test_a_task_that_would_wait_for_itself_gets_an_error(harness: Harness) -> None:
    client = harness.admin
    lock, read, two = client.lock("/lock"), client.read_lock("/lock"), client.semaphore("/two", 2)
    async with two, two:
        with pytest.raises(RuntimeError, match="not reentrant"):
            await two.__aenter__()
    for outer, inner in ((lock, lock), (lock, client.lock("/lock")), (lock, read), (read, lock), (read, read)):
        async with outer:
            with pytest.raises(RuntimeError, match="not reentrant"):
                await inner.__aenter__()
    async with anyio.create_task_group() as group, read, client.read_lock("/lock"):
        await queue_up(harness, group, lock)
        with pytest.raises(RuntimeError, match="not reentrant"):
            await client.read_lock("/lock").__aenter__()
        group.cancel_scope.cancel()


@both_loops
async def test_a_free_lock_takes_one_create_one_listing_and_one_delete(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    await client.ensure_path("/lock")
    await client.create("/lock/1234567890")
    proxy.requests.clear()
    async with client.lock("/lock"):
        pass
    # On a slow machine, the client may also have watched the znode or probed the leader.
    assert [each for each in opcodes(proxy) if each not in (Opcode.GET_DATA, Opcode.MULTI)] == [
        Opcode.CREATE2,
        Opcode.GET_CHILDREN2,
        Opcode.DELETE,
    ]


# --- lost connections -----------------------------------------------------------------------------


@pytest.mark.thorough
@both_loops
async def test_a_lost_request_or_reply_leaves_exactly_one_znode_and_then_none(harness: Harness) -> None:
    await harness.admin.ensure_path("/lock")
    for kind, what in itertools.product(("create", "delete"), ("lose_reply", "lose_request")):
        client, proxy = await harness.proxied()
        getattr(proxy, what)(kind)
        async with client.lock("/lock") as held:
            (name,) = await harness.contenders()
            stat = await harness.admin.exists(f"/lock/{name}")
            assert stat is not None and (stat.czxid, stat.ephemeral_owner) == (held.fence, client.session_id)
        await harness.until_contenders(0)
        assert not proxy.pending
        if kind == "create":
            assert Opcode.SYNC in opcodes(proxy)


@both_loops
async def test_a_waiter_that_gives_up_before_it_knows_of_its_znode_still_deletes_it(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    await harness.admin.ensure_path("/lock")
    proxy.lose_reply("create")
    proxy.is_down = True
    async with anyio.create_task_group() as group:
        (user,) = await queue_up(harness, group, client.lock("/lock"))
        await until(lambda: not client.state.is_connected)
        await user.leave()
    session_id, proxy.is_down = client.session_id, False
    await harness.until_contenders(0)
    assert client.session_id == session_id


@with_harness("asyncio")
async def test_a_create_that_arrives_after_the_search_for_it_is_deleted_too(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    await harness.admin.ensure_path("/lock")
    proxy.lose_request("create")
    async with client.lock("/lock") as held:
        await client.create(held.znode[:-10], ephemeral=True, sequential=True)
    await harness.until_contenders(0)


@both_loops
async def test_a_release_without_a_connection_returns_and_is_completed_later(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    async with client.lock("/lock"):
        cut(proxy)
        await until(lambda: not client.state.is_connected)
    assert len(await harness.contenders()) == 1
    session_id, proxy.is_down = client.session_id, False
    await harness.until_contenders(0)
    assert client.session_id == session_id


@both_loops
async def test_a_waiter_queues_again_after_its_session_or_znode_is_gone(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    async with anyio.create_task_group() as group:
        async with harness.admin.lock("/lock") as held:
            (user,) = await queue_up(harness, group, client.lock("/lock"))
            await expire(proxy)
            await harness.until_contenders(2)
            await harness.admin.delete((await held.waiting())[0].path)
            await harness.until_contenders(2)
            assert user.held is None
        await user.holds()
        await user.leave()


@both_loops
async def test_closing_the_client_ends_holders_and_waiters_before_the_server_is_notified(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    async with anyio.create_task_group() as group:
        holder, waiter = await queue_up(harness, group, *[client.lock("/lock")] * 2)
        held = await holder.holds()
        group.start_soon(client.close)
        while not held.is_lost:
            assert Opcode.CLOSE_SESSION not in opcodes(proxy)
            await anyio.lowlevel.checkpoint()
    assert (type(holder.error), type(waiter.error), waiter.held) == (LockLostError, SessionLostError, None)


# --- lost locks -----------------------------------------------------------------------------------


@both_loops
async def test_a_holder_that_is_cut_off_is_cancelled_before_the_next_one_holds(harness: Harness) -> None:
    client, proxy = await harness.proxied(timeout_ms=600)
    async with anyio.create_task_group() as group:
        first, second = await queue_up(harness, group, client.lock("/lock"), harness.admin.lock("/lock"))
        held = await first.holds()
        cut(proxy)
        await second.holds()
        assert (held.is_lost, held.time_left_s) == (True, 0)
        await first.ended.wait()
        assert isinstance(first.error, LockLostError)
        await second.leave()


@both_loops
async def test_a_deleted_znode_ends_the_block_with_an_error_noticed_or_not(harness: Harness) -> None:
    async def in_a_group(held: Held) -> None:
        async with anyio.create_task_group() as group:
            group.start_soon(anyio.sleep_forever)

    async def unaware(held: Held) -> None:
        pass

    for body in (in_a_group, unaware):
        with pytest.raises(LockLostError, match="was deleted"):
            async with harness.admin.lock("/lock") as held:
                await harness.admin.delete(held.znode)
                await body(held)


@both_loops
async def test_an_error_and_an_outer_cancellation_come_out_as_they_are_after_a_loss(harness: Harness) -> None:
    async def lose(held: Held) -> None:
        with anyio.CancelScope(shield=True):
            await harness.admin.delete(held.znode)
            await until(lambda: held.is_lost)

    with pytest.raises(KeyError):
        async with harness.admin.lock("/lock") as held:
            await lose(held)
            raise KeyError
    with anyio.CancelScope() as outer:
        async with harness.admin.lock("/lock") as held:
            await lose(held)
            outer.cancel()
            await anyio.sleep_forever()
    assert outer.cancelled_caught


@both_loops
async def test_a_leader_runs_for_election_again_after_a_loss(harness: Harness) -> None:
    election, fences = harness.admin.election("/lock", name="one"), []

    async def lead(held: Held) -> str:
        fences.append(held.fence)
        leader = await election.leader()
        assert leader is not None and (leader.name, leader.fence) == ("one", held.fence)
        if len(fences) < 3:
            await harness.admin.delete(held.znode)
            await anyio.sleep_forever()
        return "done"

    assert await election.run(lead) == "done"
    assert len(set(fences)) == 3
    assert await election.leader() is None


# --- guarded transactions -------------------------------------------------------------------------


@both_loops
async def test_a_guarded_transaction_does_not_show_its_guard(harness: Harness) -> None:
    async with harness.admin.lock("/lock") as held:
        path, stat = await held.transaction().create("/report").set("/report", b"1").commit()
        assert path == "/report" and isinstance(stat, Stat)
        with pytest.raises(BadVersionError) as raised:
            await held.transaction().set("/report", b"2").delete("/report", version=7).commit()
        assert raised.value.__notes__ == ["write 2 of 2 in a transaction; none of them was done"]
    assert (await harness.admin.get("/report"))[0] == b"1"


@both_loops
async def test_uncommitted_writes_are_committed_only_by_a_holder_that_ends_well(harness: Harness) -> None:
    lock = harness.admin.lock("/lock")
    async with lock as held:
        held.transaction().create("/report", b"good")
    with suppress(KeyError):
        async with lock as held:
            held.transaction().set("/report", b"failed")
            raise KeyError
    with pytest.raises(LockLostError):
        async with lock as held:
            held.transaction().set("/report", b"lost")
            await harness.admin.delete(held.znode)
    assert (await harness.admin.get("/report"))[0] == b"good"


@both_loops
async def test_the_server_refuses_a_holder_that_does_not_know_of_its_loss(harness: Harness) -> None:
    with pytest.raises(LockLostError):
        async with harness.admin.lock("/lock") as held:
            late = held.transaction().create("/report")
            with anyio.CancelScope(shield=True), pytest.raises(LockLostError, match="was deleted"):
                await harness.admin.delete(held.znode)
                await late.commit()
    assert await harness.admin.exists("/report") is None


@both_loops
async def test_a_commit_without_a_reply_is_done_once_and_has_its_results(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    await client.ensure_path("/out")
    for number, lose in enumerate((proxy.lose_reply, proxy.lose_request)):
        async with client.lock("/lock") as held:
            lose("multi")
            proxy.lose_reply("multi")  # the request that asks for the outcome
            writes = held.transaction().create("/out/n-", sequential=True).create("/out/n-", sequential=True)
            results = await writes.create(f"/report{number}").set("/out", b"").commit()
        created = [f"/out/n-{2 * number + each:010}" for each in range(2)]
        assert results == [*created, f"/report{number}", await client.exists("/out")]
        await harness.until_contenders(0)
    assert len(await client.children("/out")) == 4


@with_harness("asyncio")
async def test_a_commit_works_where_its_marker_is_refused(harness: Harness) -> None:
    async with harness.admin.lock("/lock") as held:
        await harness.admin.set_acl("/lock", (Acl(31 - 4, "world", "anyone"),))
        assert await held.transaction().create("/report").commit() == ["/report"]


# --- cancellation ---------------------------------------------------------------------------------


async def cancel_at_every_step(
    harness: Harness, cancel_after: Callable[[Any, Callable[[], Any]], Awaitable[None]]
) -> None:
    """Cancel after 0, 1, 2, ... turns of the loop, until the block has run to its end; then do so with a waiter."""
    client = await harness.client()
    tasks = len(anyio.get_running_tasks())

    async def use() -> None:
        async with client.lock("/lock") as held:
            await held.transaction().check("/lock").commit()
        ended.append(True)

    async def turns(count: int) -> None:
        for _ in range(count):
            await anyio.lowlevel.checkpoint()

    async def sweep(others: int, is_enough: Callable[[], Any]) -> None:
        count = 0
        while not is_enough():
            await cancel_after(use, functools.partial(turns, count))
            await until(lambda: len(anyio.get_running_tasks()) <= tasks + others)
            assert len(await harness.contenders()) == others
            count += 1 + count // 12  # The late turns only wait for the server.
            counts.append(count)
        await until_watches(harness, others)

    ended: list[bool] = []
    counts: list[int] = []
    await sweep(0, lambda: ended)
    async with harness.admin.lock("/lock"):
        steps = len(counts)
        await sweep(1, lambda: len(counts) == 2 * steps)


@pytest.mark.thorough
@both_loops
async def test_a_cancel_scope_at_any_step_leaves_nothing_behind(harness: Harness) -> None:
    async def cancel_after(use: Any, turns: Callable[[], Any]) -> None:
        async with anyio.create_task_group() as group:
            group.start_soon(use)
            await turns()
            group.cancel_scope.cancel()

    await cancel_at_every_step(harness, cancel_after)


@with_harness("asyncio")
async def test_cancelling_an_asyncio_task_again_and_again_at_any_step_leaves_nothing_behind(harness: Harness) -> None:
    async def cancel_after(use: Any, turns: Callable[[], Any]) -> None:
        task = asyncio.create_task(use())
        await turns()
        was_running = not task.done()
        while task.cancel():
            await asyncio.sleep(0)
        assert task.cancelled() == was_running

    await cancel_at_every_step(harness, cancel_after)


@with_harness("asyncio")
async def test_asyncio_timeouts_and_task_groups_work_around_and_inside_a_lock(harness: Harness) -> None:
    lock = harness.admin.lock("/lock")
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.03), lock:
            await asyncio.Event().wait()
    with pytest.raises(LockLostError):
        async with lock as held, asyncio.timeout(30), asyncio.TaskGroup() as group:
            group.create_task(asyncio.Event().wait())
            await harness.admin.delete(held.znode)
            await asyncio.gather(asyncio.sleep(30))
    task = asyncio.current_task()
    assert task is not None and task.cancelling() == 0
    assert await harness.contenders() == []


# --- others, and mistakes -------------------------------------------------------------------------


@with_harness("asyncio")
async def test_kazoo_and_this_lock_exclude_each_other(harness: Harness) -> None:
    kazoo = pytest.importorskip("kazoo.client").KazooClient(f"127.0.0.1:{harness.port}{harness.chroot}")
    await harness.admin.ensure_path("/")
    kazoo.start()
    try:
        write, read = harness.admin.write_lock, harness.admin.read_lock
        pairs = [(harness.admin.lock, kazoo.Lock), *itertools.product((write, read), (kazoo.WriteLock, kazoo.ReadLock))]
        for ours, theirs in pairs:
            is_shared = (ours, theirs) == (read, kazoo.ReadLock)
            async with ours("/lock", name="we"):
                lock = theirs("/lock")
                assert lock.acquire(blocking=False) == is_shared
                lock.release()
            with theirs("/lock", "they"):
                assert [each.name for each in await ours("/lock").contenders()] == ["they"]
                held = None
                with suppress(LockTimeoutError):
                    async with ours("/lock", timeout_ms=0) as held:
                        pass
                assert (held is not None) == is_shared
    finally:
        kazoo.stop()
        kazoo.close()


@with_harness("asyncio")
async def test_a_lock_with_curators_names_and_one_with_kazoos_exclude_each_other(harness: Harness) -> None:
    async with harness.admin.lock("/lock", naming="curator") as held:
        assert re.fullmatch(r"/lock/_c_[-0-9a-f]{36}-lock-0000000000", held.znode)
        with pytest.raises(LockTimeoutError):
            await harness.admin.lock("/lock", timeout_ms=0).__aenter__()


@both_loops
async def test_a_refusal_of_the_server_comes_out_as_it_is(harness: Harness) -> None:
    await harness.admin.ensure_path("/")
    await harness.admin.create("/lock", acl=(Acl(1, "world", "anyone"),))
    with pytest.raises(NoAuthError):
        await harness.admin.lock("/lock").__aenter__()


@pytest.mark.parametrize(
    ("make", "error", "text"),
    [
        (lambda client: client.lock("lock"), BadArgumentsError, "lock"),
        (lambda client: client.lock("/lock/"), BadArgumentsError, "/lock/"),
        (lambda client: client.lock(b"/lock"), TypeError, "a path is a str"),
        (lambda client: client.lock("/lock", name=7), TypeError, "name is a str"),
        (lambda client: client.lock("/lock", name="x" * 70_000), ConfigError, "70,000 bytes"),
        (lambda client: client.lock("/lock", timeout_ms=-1), ConfigError, "timeout_ms=-1"),
        (lambda client: client.lock("/lock", timeout_ms="1"), TypeError, "timeout_ms is a number"),
        (lambda client: client.lock("/lock", naming="go"), ConfigError, "naming='go'"),
        (lambda client: client.lock("/lock", acl="world"), TypeError, "acl is a tuple or list"),
        (lambda client: client.semaphore("/lock", 0), ConfigError, "leases=0"),
        (lambda client: client.semaphore("/lock", 2.5), TypeError, "leases is a whole number"),
    ],
)
def test_a_bad_argument_is_refused_in_the_call_that_has_it(make: Any, error: type[Exception], text: str) -> None:
    with pytest.raises(error, match=text):
        make(connect("127.0.0.1:1"))
