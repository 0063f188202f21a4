"""Holding a lock: how a loss is signalled, `acquire` and decorators, and the cost of a long wait queue."""

import asyncio
import logging
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext, suppress
from typing import Any

import anyio
import pytest

from tests.client.recipes.harness import Harness, expire, opcodes
from tests.client.recipes.running import both_loops, port, queue_up, until_watches, with_harness  # noqa: F401
from tests.waiting import until
from zkstore.client import Acl, Held, connect_blocking
from zkstore.client.recipes.body import new_body
from zkstore.errors import ConfigError, ConnectionLossError, LockLostError, LockTimeoutError, NoAuthError
from zkstore.protocol.opcodes import Opcode

under_asyncio = with_harness("asyncio")


@asynccontextmanager
async def cleaning_up(harness: Harness, done: list[str], name: str = "clean") -> AsyncIterator[None]:
    """A `finally` that waits for many turns of the loop, as a rollback does."""
    try:
        yield
    finally:
        for _ in range(5):
            await harness.admin.sync()
        done.append(name)


class Log(logging.Handler):
    """What the client logs within a block, as "LEVEL message"."""

    def __enter__(self) -> list[str]:
        self._lines: list[str] = []
        self._logger = logging.getLogger("zkstore.client.recipes")
        self._logger.addHandler(self)
        self._logger.setLevel(logging.INFO)
        return self._lines

    def __exit__(self, *_: object) -> None:
        self._logger.removeHandler(self)
        self._logger.setLevel(logging.NOTSET)

    def emit(self, record: logging.LogRecord) -> None:
        self._lines.append(f"{record.levelname} {record.getMessage()}")


# --- asyncio's habits -----------------------------------------------------------------------------


@under_asyncio
async def test_clean_up_runs_however_a_body_learns_of_its_loss(harness: Harness) -> None:
    async def waits(held: Held) -> None:
        await harness.admin.delete(held.znode)
        await anyio.sleep_forever()

    async def commits(held: Held) -> None:
        await harness.admin.delete(held.znode)
        await held.transaction().check("/").commit()

    async def commits_in_a_task(held: Held) -> None:
        await asyncio.gather(commits(held))

    async def ignores_the_first_error(held: Held) -> None:
        await harness.admin.delete(held.znode)
        while True:
            with suppress(LockLostError):
                await held.transaction().check("/").commit()
            await asyncio.sleep(0)

    for body in (waits, commits, commits_in_a_task, ignores_the_first_error):
        await harness.admin.queue("/jobs").put(b"")
        for block in (harness.admin.lock("/lock"), harness.admin.queue("/jobs", tries_max=1).take()):
            done: list[str] = []
            with pytest.raises(LockLostError, match="was deleted"):
                async with block as held, cleaning_up(harness, done):
                    await body(held)
            assert done == ["clean"]
    task = asyncio.current_task()
    assert task is not None and task.cancelling() == 0


@under_asyncio
async def test_nested_locks_that_are_lost_together_cancel_once_and_end_the_outer_one(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    done: list[str] = []
    with pytest.raises(LockLostError, match="/outer"):
        async with client.lock("/outer"), cleaning_up(harness, done, "outer"):
            with suppress(LockLostError):
                async with client.lock("/inner"), cleaning_up(harness, done, "inner"):
                    await expire(proxy)
                    await anyio.sleep_forever()
            await anyio.sleep_forever()
    assert done == ["inner", "outer"]


def test_an_outer_body_waits_for_the_clean_up_of_an_inner_one() -> None:
    async def main() -> list[str]:
        outer, inner, done = new_body(), new_body(), []
        with outer:
            with inner:
                try:
                    inner.cancel()
                    await anyio.sleep_forever()
                finally:
                    outer.cancel()
                    for _ in range(5):
                        await asyncio.sleep(0)
                    done.append("clean")
            done.append("went on")
        return done

    assert asyncio.run(main()) == ["clean"]


def test_a_scope_that_ends_in_the_same_step_does_not_swallow_the_cancellation() -> None:
    async def main() -> None:
        body = new_body()

        def cancel_both() -> None:
            scope.cancel()
            body.cancel()

        with anyio.fail_after(60), body:
            with anyio.CancelScope() as scope:
                asyncio.get_running_loop().call_soon(cancel_both)
                await anyio.sleep_forever()
            await anyio.sleep_forever()

    asyncio.run(main())


@under_asyncio
async def test_clean_up_runs_when_a_partition_moves_is_lost_or_its_member_ends(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    begun: list[int] = []
    done: list[str] = []

    async def work(partition: int, held: Held) -> None:
        async with cleaning_up(harness, done):
            begun.append(partition)
            await anyio.sleep_forever()

    with Log() as log:
        first = asyncio.create_task(client.partitioner("/shards", 2).run(work))
        await until(lambda: len(begun) == 2)
        await expire(proxy)
        await until(lambda: len(begun) == 4)
        second = asyncio.create_task(harness.admin.partitioner("/shards", 2).run(work))
        await until(lambda: len(begun) == 5)
        assert len(done) == 3
        for task in (first, second):
            task.cancel()
        await asyncio.wait((first, second))
    assert len(done) == len(begun)
    assert [line.partition(":")[0] for line in log if "/shards " in line] == [
        "WARNING lost the membership of /shards and its partitions",
        "INFO joining /shards again",
    ]


@under_asyncio
async def test_a_block_may_be_left_in_another_task(harness: Harness) -> None:
    lock = harness.admin.lock("/lock")
    for is_lost in (False, True):
        stack = AsyncExitStack()
        held = await asyncio.create_task(stack.enter_async_context(lock))
        held.transaction().set("/lock", b"%d" % is_lost)
        if is_lost:
            await harness.admin.delete(held.znode)
            assert await held.wait_lost()
        with pytest.raises(LockLostError) if is_lost else nullcontext():
            await asyncio.create_task(stack.aclose())
        await harness.until_contenders(0)
    assert (await harness.admin.get("/lock"))[0] == b"0"


def test_a_body_is_not_cancelled_within_an_anyio_shield() -> None:
    async def main() -> list[str]:
        body, done = new_body(), []
        loop = asyncio.get_running_loop()

        def work() -> None:
            asyncio.run_coroutine_threadsafe(cancel(), loop).result()
            done.append("thread")

        async def cancel() -> None:
            body.cancel()
            for _ in range(5):
                await asyncio.sleep(0)

        with body:
            await anyio.to_thread.run_sync(work)
            await anyio.sleep_forever()
        return [*done, "body"]

    assert asyncio.run(main()) == ["thread", "body"]


# --- without a block ------------------------------------------------------------------------------


@both_loops
async def test_a_lock_is_acquired_and_released_by_calls(harness: Harness) -> None:
    lock, other = harness.admin.lock("/lock"), (await harness.client()).read_lock("/lock", timeout_ms=1)
    held = await lock.acquire()
    assert not await held.wait_lost(0)
    assert await other.acquire(blocking=False) is None
    for limit_ms, text in ((None, "within 1 ms"), (0, "is taken"), (2, "within 2 ms")):
        with pytest.raises(LockTimeoutError, match=text):
            await other.acquire(timeout_ms=limit_ms)
    with pytest.raises(RuntimeError, match="was not acquired"):
        await other.release()
    held.transaction().create("/unfinished")
    with pytest.RaisesGroup(pytest.RaisesExc(RuntimeError, match=r"under /lock were dropped: call commit\(\)")):
        async with anyio.create_task_group() as group:
            group.start_soon(lock.release)
    await harness.until_contenders(0)
    assert await harness.admin.exists("/unfinished") is None
    assert await other.acquire(blocking=False)
    await other.release()


@both_loops
async def test_dropped_writes_do_not_hide_an_error_that_is_under_way(harness: Harness) -> None:
    lock = harness.admin.lock("/lock")
    with Log() as log, pytest.raises(OSError, match="the work"):
        held = await lock.acquire()
        try:
            held.transaction().create("/unfinished")
            raise OSError("the work has failed")
        finally:
            await lock.release()
    assert log == ["WARNING writes under /lock were dropped: call commit() before release()"]


@both_loops
async def test_a_loss_cancels_nothing_after_acquire_and_release_raises_it(harness: Harness) -> None:
    lease = harness.admin.semaphore("/lock", 2)
    held = await lease.acquire()
    await harness.admin.delete(held.znode)
    assert await held.wait_lost()
    await harness.admin.sync()
    with pytest.raises(LockLostError, match="was deleted"):
        await lease.release()


@both_loops
async def test_a_lock_decorates_an_async_function(harness: Harness) -> None:
    lock = harness.admin.lock("/lock")

    @lock
    async def count(more: int) -> int:
        return len(await harness.contenders()) + more

    assert (await count(10), count.__name__) == (11, "count")
    with pytest.raises(TypeError, match="decorates async functions"):
        lock(print)  # type: ignore[arg-type]


def test_threads_acquire_release_and_decorate_too(port: int) -> None:  # noqa: F811
    with connect_blocking(f"127.0.0.1:{port}") as client, ThreadPoolExecutor(1) as pool:
        lock = client.lock("/threads")
        held = lock.acquire()
        assert pool.submit(lock.acquire, blocking=False).result() is None
        assert isinstance(pool.submit(lock.acquire, timeout_ms=1).exception(), LockTimeoutError)
        held.transaction().create("/unfinished")
        assert "were dropped" in str(pool.submit(lock.release).exception())
        with pytest.raises(OSError, match="the work"):
            try:
                lock.acquire().transaction().create("/unfinished")
                raise OSError("the work has failed")
            finally:
                lock.release()
        assert client.exists("/unfinished") is None
        with pytest.raises(RuntimeError, match="was not acquired"):
            lock.release()

        @lock
        def holders() -> int:
            return sum(each.is_holder for each in lock.contenders())

        assert holders() == 1
        with pytest.raises(TypeError, match="decorates plain functions"):
            lock(asyncio.sleep)
        held = lock.acquire()
        client.delete(held.znode)
        assert held.wait_lost()
        with pytest.raises(LockLostError):
            lock.release()


@under_asyncio
async def test_mistakes_with_acquire_and_with_leases_are_named(harness: Harness) -> None:
    lock: Any = harness.admin.lock("/lock")
    with pytest.raises(TypeError, match="timeout_ms="):
        await lock.acquire(5)
    with pytest.raises(ConfigError, match="not both"):
        await lock.acquire(False, timeout_ms=5)
    with pytest.raises(ConfigError, match="over 100 digits"):
        harness.admin.semaphore("/lock", 10**100)
    async with harness.admin.semaphore("/lock", 10**100 - 1):
        assert len(await lock.contenders()) == 1


# --- the log --------------------------------------------------------------------------------------


@both_loops
async def test_each_loss_and_each_recovery_is_logged_once(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    with Log() as log:
        async with anyio.create_task_group() as group:
            holder, waiter = await queue_up(harness, group, client.lock("/lock"), client.lock("/lock"))
            fence = (await holder.holds()).fence
            await expire(proxy)
            again = (await waiter.holds()).fence
            await waiter.leave()
    reason = "its session ended, or no server answered in time"
    assert log == [
        f"WARNING lost the lock /lock (fence {fence}): {reason}",
        f"WARNING lost the place in the queue for /lock: {reason}",
        "INFO waiting for /lock again",
        f"INFO got the lock /lock again (fence {again})",
    ]


# --- long wait queues -----------------------------------------------------------------------------


@both_loops
async def test_a_long_wait_queue_drains_without_being_listed_at_each_turn(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    async with anyio.create_task_group() as group:
        users = await queue_up(harness, group, *[client.lock("/lock")] * 30)
        await until_watches(harness, 30 + 21)  # each znode, and the marks of all that have a successor and came late
        proxy.requests.clear()
        for number, user in enumerate(users):
            await user.holds()
            assert not any(later.held for later in users[number + 1 :])
            await user.leave()
    assert opcodes(proxy).count(Opcode.GET_CHILDREN2) == 7
    await until_watches(harness, 0)


@both_loops
async def test_no_waiter_overtakes_the_holder_when_those_ahead_of_it_leave(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    async with anyio.create_task_group() as group:
        holder, *middle, last = await queue_up(
            harness, group, *[harness.admin.lock("/lock")] * 11, client.lock("/lock")
        )
        for user in reversed(middle):
            reads = opcodes(proxy).count(Opcode.GET_CHILDREN2)
            await user.leave()
            await until(lambda reads=reads: opcodes(proxy).count(Opcode.GET_CHILDREN2) > reads)  # type: ignore[misc]
        assert last.held is None
        await holder.leave()
        await last.holds()
        await last.leave()
    await until_watches(harness, 0)


# --- rights ---------------------------------------------------------------------------------------


@under_asyncio
async def test_a_counter_needs_only_the_rights_to_read_and_write(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    await client.ensure_path("/")
    with Log() as log:
        for perms in (3, 7):
            await client.create(path := f"/n{perms}", acl=(Acl(perms, "world", "anyone"),))
            assert [await client.counter(path).add(2) for _ in range(3)] == [2, 4, 6]
            assert len(await client.children(path)) <= 1
    assert log == []
    proxy.lose_request("set")
    assert await client.counter("/n3").add() == 7
    proxy.lose_reply("set")
    with pytest.raises(ConnectionLossError, match="once or not at all"):
        await client.counter("/n3").add()
    assert await client.counter("/n3").get() == 8


@under_asyncio
async def test_a_refusal_names_the_users_path(harness: Harness) -> None:
    await harness.admin.ensure_path("/")
    await harness.admin.create("/shut", acl=(Acl(1, "world", "anyone"),))
    with pytest.raises(NoAuthError, match=r"for /shut\b(?!/)"):
        await harness.admin.counter("/shut").add()
    with pytest.raises(NoAuthError, match=r"for /shut/gate: .* create and delete below /shut$"):
        await harness.admin.barrier("/shut/gate").set()
