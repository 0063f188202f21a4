"""A call that returns has happened, whichever request was lost, and whatever another program did before the reconnect.

The faults are the sweep's. All cases share one server, which is many times faster than a forked run for each.
"""

import asyncio
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from typing import Any, NamedTuple

import pytest

from tests.client.recipes.harness import Harness, open_harness
from tests.client.recipes.running import port  # noqa: F401
from tests.waiting import DEADLINE_S, until
from zkstore.client import Acl, Client, Held, connect, connect_blocking, dial_tcp
from zkstore.errors import BarrierBrokenError, ConnectionLossError, LockLostError, NoNodeError, NotEmptyError
from zkstore.testing.proxy import Proxy
from zkstore.testing.requests import Fault
from zkstore.testing.sweep.cases import Case, Plan, Run, name_of

Tree = dict[str, bytes]

LOSSES = (Fault.REQUEST_LOST, Fault.REPLY_LOST)
LOSSES_WHILE_WAITING = (*LOSSES, Fault.DISCONNECTED_IDLE)
each_gap = pytest.mark.parametrize("gap", ["writes", "deletes", "deletes and writes"])


def sweep(server_port: int, run_case: Callable[[Harness, Case], Awaitable[Run]], faults: tuple[Fault, ...]) -> None:
    async def run(case: Case) -> Run:
        async with asyncio.timeout(DEADLINE_S), open_harness(server_port) as harness:
            return await run_case(harness, case)

    cases = Plan(faults=faults).cases_after(asyncio.run(run(())))
    assert cases
    for case in cases:
        try:
            asyncio.run(run(case))
        except Exception as error:
            error.add_note(name_of(case))
            raise


class FrameByFrame:
    """A stream that lets the client act on each watch event before it gets the next."""

    def __init__(self, stream: Any) -> None:
        self.send_all, self.aclose, self._stream, self._unread = stream.send_all, stream.aclose, stream, b""

    async def receive_some(self, max_bytes: int) -> bytes:
        for _ in range(20 if self._unread else 0):
            await asyncio.sleep(0)
        while len(self._unread) < (end := 4 + int.from_bytes(self._unread[:4])):
            if not (data := await self._stream.receive_some(max_bytes)):
                return b""
            self._unread += data
        frame, self._unread = self._unread[:end], self._unread[end:]
        return frame


@asynccontextmanager
async def faulty(
    harness: Harness, case: Case, in_gap: Callable[[], Awaitable[object]]
) -> AsyncIterator[tuple[Client, Proxy]]:
    """Yield a client that meets the case's fault, and reconnects only after `in_gap`."""
    dials = 0

    async def dial(address: Any) -> Any:
        nonlocal dials
        if (dials := dials + 1) == 2:
            await in_gap()
            return FrameByFrame(await dial_tcp(address))
        return await dial_tcp(address)

    with Proxy(f"127.0.0.1:{harness.port}{harness.chroot}") as proxy:
        for fault, point in case:
            proxy.inject(fault, point, is_required=False)
        async with connect(proxy.address, dial=dial, timeout_ms=60_000) as client:
            yield client, proxy


async def tree_of(client: Client, path: str = "") -> Tree:
    tree: Tree = {}
    with suppress(NoNodeError):
        for name in await client.children(path or "/"):
            with suppress(NoNodeError):
                tree[f"{path}/{name}"] = (await client.get(f"{path}/{name}"))[0] or b""
                tree |= await tree_of(client, f"{path}/{name}")
    return tree


async def delete_all(client: Client) -> None:
    """Delete /r in one txn, so that nobody sees a part of it."""
    while await client.exists("/r"):
        transaction = client.transaction()
        for path in [*reversed(await tree_of(client, "/r")), "/r"]:
            transaction.delete(path)
        with suppress(NoNodeError, NotEmptyError):
            await transaction.commit()
            return


async def until_nothing_is_left(client: Client) -> None:
    """Wait until the session has no ephemeral znodes. A recipe's clean-up may go on in the background."""

    async def has_none() -> bool:
        return not await client.retry(client.ephemerals, "/")

    await until(has_none)


# --- writes ---------------------------------------------------------------------------------------


class Call(NamedTuple):
    """A method, its rival's write, and how often its effect shows in a tree. Everything happens below /r."""

    run: Callable[[Client], Awaitable[object]]
    rival: Callable[[Client], Awaitable[object]]
    effects: Callable[[Tree], int]
    prepare: Callable[[Client], Awaitable[object]] = lambda client: client.sync()


async def on_setting(client: Client, method: str, argument: Any) -> None:
    async with client.setting("/r/flags", dict[str, int], default={}) as flags:
        await getattr(flags, method)(argument)


async def beat_twice(client: Client) -> None:
    for _ in range(2):
        await on_setting(client, "update", lambda old: old | {"beat": old.get("beat", 0) + 1})


async def update(client: Client) -> None:
    await on_setting(client, "update", lambda old: old | {f"mine{len(old)}": 1})


async def finish(client: Client) -> None:
    with suppress(TimeoutError):
        async with client.queue("/r").take(timeout_ms=0) as item:
            item.transaction().create("/out/", b"mine", sequential=True)
        return
    raise NoNodeError("/r/items")


async def steal_and_put(client: Client) -> None:
    with suppress(NoNodeError):
        for name in await client.children("/r/claims"):
            await client.delete(f"/r/claims/{name}")
    with suppress(TimeoutError):
        async with client.queue("/r").take(timeout_ms=0):
            pass
    await client.queue("/r").put(b"theirs")


async def kill_an_item(client: Client) -> None:
    await client.queue("/r").put(b"mine")
    with suppress(ZeroDivisionError):
        async with client.queue("/r", tries_max=1).take():
            raise ZeroDivisionError
    while not await client.queue("/r").dead():
        await client.sync()


async def on_dead(client: Client, method: str) -> None:
    if not (dead := await client.queue("/r").dead()):
        raise NoNodeError("/r/dead")
    await getattr(client.queue("/r"), method)(dead[0])


async def commit(client: Client) -> None:
    async with client.lock("/r") as held:
        await held.transaction().create("/out/", b"mine", sequential=True).commit()


async def register(client: Client) -> None:
    registration = await client.register("/r/worker").__aenter__()  # It ends with its client.
    await registration.update(b"mine")


def mine(below: str) -> Callable[[Tree], int]:
    return lambda tree: sum(data.count(b"mine") for path, data in tree.items() if path.startswith(below))


def put(client: Client, data: bytes = b"theirs") -> Awaitable[None]:
    return client.queue("/r").put(data)


CALLS = {
    "setting.set": Call(lambda client: on_setting(client, "set", {"mine": 1}), beat_twice, mine("/r"), beat_twice),
    "first setting.set": Call(lambda client: on_setting(client, "set", {"mine": 1}), beat_twice, mine("/r")),
    "setting.update": Call(update, beat_twice, mine("/r"), beat_twice),
    "first setting.update": Call(update, beat_twice, mine("/r")),
    "counter.add": Call(
        lambda client: client.counter("/r").add(100),
        lambda client: client.counter("/r").add(1),
        lambda tree: int(tree.get("/r") or 0) // 100,
    ),
    "queue.put": Call(lambda client: put(client, b"mine"), put, mine("/r/items"), put),
    "queue.take": Call(finish, steal_and_put, mine("/out"), lambda client: put(client, b"old")),
    "queue.put_back": Call(lambda client: on_dead(client, "put_back"), put, mine("/r/items"), kill_an_item),
    "queue.discard": Call(
        lambda client: on_dead(client, "discard"), put, lambda tree: not mine("/r/dead")(tree), kill_an_item
    ),
    "barrier.set": Call(
        lambda client: client.barrier("/r/gate").set(),
        lambda client: client.barrier("/r/gate").lift(),
        lambda tree: "/r/gate" in tree,
    ),
    "barrier.lift": Call(
        lambda client: client.barrier("/r/gate").lift(),
        lambda client: client.barrier("/r/gate").set(),
        lambda tree: "/r/gate" not in tree,
        lambda client: client.barrier("/r/gate").set(),
    ),
    "transaction.commit": Call(commit, lambda client: client.create("/r/other", makepath=True), mine("/out")),
    "registration.update": Call(register, lambda client: client.create("/r/other", makepath=True), mine("/r")),
}
MAY_REPEAT = ("barrier.set", "barrier.lift", "queue.discard", "registration.update")


async def run_write(name: str, gap: str, harness: Harness, case: Case) -> Run:
    call, rival, in_gap = CALLS[name], harness.admin, list[Tree]()

    async def interfere() -> None:
        in_gap.append(await tree_of(rival))
        if "deletes" in gap:
            await delete_all(rival)
        if "writes" in gap:
            await call.rival(rival)
        in_gap.append(await tree_of(rival))

    await rival.ensure_path("/out")
    await call.prepare(rival)
    async with faulty(harness, case, interfere) as (client, proxy):
        has_returned = False
        with suppress(ConnectionLossError, LockLostError, *([NoNodeError] if case else [])):
            await call.run(client)
            has_returned = True
        requests = proxy.requests.copy()
        await client.retry(client.sync)
        end = await tree_of(rival)
    before, after = in_gap or ({}, {})
    count = (call.effects(before) + call.effects(end) - call.effects(after)) if in_gap else call.effects(end)
    story = f"{before} -> {after} -> {end}"
    assert has_returned or case, story
    assert not has_returned or any(map(call.effects, [*in_gap, end])), story
    assert count <= 1 or name in MAY_REPEAT, story
    assert b"old" not in [data for path, data in end.items() if after.get(path) == b"theirs"], story
    return Run(case, requests=requests)


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=pytest.mark.thorough if name == "setting.set" else pytest.mark.heavy) for name in CALLS],
)
@each_gap
def test_a_call_that_returns_has_happened_once(port: int, name: str, gap: str) -> None:  # noqa: F811
    sweep(port, partial(run_write, name, gap), LOSSES)


@pytest.mark.thorough
@pytest.mark.parametrize("fault", LOSSES)
@pytest.mark.parametrize("has_writes", [False, True])
def test_a_consumer_does_not_finish_a_new_item_of_the_same_name(port: int, fault: Fault, has_writes: bool) -> None:  # noqa: F811
    async def main() -> None:
        async with asyncio.timeout(DEADLINE_S), open_harness(port) as harness:
            rival, theirs = harness.admin, harness.admin.queue("/r").take()

            async def interfere() -> None:
                await delete_all(rival)
                await put(rival)
                await theirs.__aenter__()

            await put(rival, b"old")
            async with faulty(harness, (), interfere) as (client, proxy):
                with pytest.raises(LockLostError):
                    async with client.queue("/r").take() as item:
                        if has_writes:
                            item.transaction().set("/r", b"mine")
                        lose = proxy.lose_request if fault is Fault.REQUEST_LOST else proxy.lose_reply
                        lose("multi", "*/items/item-*")
                assert await rival.queue("/r").size() == 1 and not mine("/r")(await tree_of(rival))
                with suppress(LockLostError):
                    await theirs.__aexit__(None, None, None)

    asyncio.run(main())


async def run_with_namesake(method: str, harness: Harness, case: Case) -> Run:
    """The queue is recreated in the gap, or without a fault after the call. Then the call is made again."""
    rival, theirs = harness.admin, list[Tree]()

    async def recreate() -> None:
        await delete_all(rival)
        await kill_an_item(rival)
        theirs.append(await tree_of(rival, "/r/dead") | await tree_of(rival, "/r/errors"))

    await kill_an_item(rival)
    (dead,) = await rival.queue("/r").dead()
    async with faulty(harness, case, recreate) as (client, proxy):
        call = partial(getattr(client.queue("/r"), method), dead)
        with suppress(*([ConnectionLossError, NoNodeError] if case else [])):
            await call()
        requests = proxy.requests.copy()
        await client.retry(client.sync)
        if not theirs:
            await recreate()
        with pytest.raises(NoNodeError) if method == "put_back" else nullcontext():
            await call()
        await until_nothing_is_left(client)
    assert theirs == [await tree_of(rival, "/r/dead") | await tree_of(rival, "/r/errors")]
    return Run(case, requests=requests)


@pytest.mark.heavy
@pytest.mark.parametrize("method", ["discard", "put_back"])
def test_a_new_dead_item_of_the_same_name_is_left_alone(port: int, method: str) -> None:  # noqa: F811
    sweep(port, partial(run_with_namesake, method), LOSSES)


@pytest.mark.thorough
@pytest.mark.parametrize("fault", LOSSES)
@pytest.mark.parametrize("point", ["create /{}/ticket-* #1", "multi /{}/items/item- #1"])
def test_a_producer_needs_no_right_to_read(port: int, fault: Fault, point: str) -> None:  # noqa: F811
    address, name = f"127.0.0.1:{port}", f"unread-{point[0]}-{fault.value}"
    with connect_blocking(address) as admin, Proxy(address) as proxy:
        admin.queue(f"/{name}").put(b"theirs")
        proxy.inject(fault, point.format(name))
        with connect_blocking(proxy.address, timeout_ms=60_000) as client:
            client.queue(f"/{name}", acl=[Acl(30, "world", "anyone")]).put(b"mine")
        assert proxy.has_fired and admin.queue(f"/{name}").size() == 2


# --- locks ----------------------------------------------------------------------------------------

Body = Callable[[Held], Awaitable[None]]
LOCK = "/r/locks/partition-0"


async def in_block(kind: str, arguments: tuple[int, ...], client: Client, body: Body) -> None:
    async with getattr(client, kind)(LOCK, *arguments) as held:
        await body(held)


async def until_released(client: Client, body: Body) -> None:
    lock = client.write_lock(LOCK)
    try:
        await body(await lock.acquire())
    finally:
        await lock.release()


async def as_a_member(client: Client, body: Body) -> None:
    async def work(_: int, held: Held) -> None:
        await body(held)
        raise EOFError

    with suppress(EOFError):
        await client.partitioner("/r", 1).run(work)


HOLDERS: dict[str, Callable[[Client, Body], Awaitable[None]]] = {
    "lock": partial(in_block, "lock", ()),
    "read_lock": partial(in_block, "read_lock", ()),
    "semaphore": partial(in_block, "semaphore", (1,)),
    "acquire and release": until_released,
    "election.run": lambda client, body: client.election(LOCK).run(body),
    "partitioner.run": as_a_member,
}


async def run_holder(name: str, gap: str, harness: Harness, case: Case) -> Run:
    rival, acting = harness.admin, asyncio.Lock()
    theirs: dict[str, int] = {}  # the fences of the rival's znodes that it has not begun to release
    never_first: set[int] = set()
    has_finished = False

    async def contend() -> None:
        prefix = f"{LOCK}/{uuid.uuid4().hex}{'__lease1__' if name == 'semaphore' else '__lock__'}"
        path, stat = await rival.create_with_stat(prefix, ephemeral=True, sequential=True, makepath=True)
        theirs[path] = stat.czxid

    async def behind_rival() -> list[str]:
        line = sorted((f"{LOCK}/{each}" for each in await harness.contenders(LOCK)), key=lambda path: path[-10:])
        return [path for path in line[1:] if path not in theirs] if line and line[0] in theirs else []

    async def release() -> None:
        while theirs:
            await rival.delete(theirs.popitem()[0])

    async def is_waiting() -> bool:
        """Return whether the client watches its own znode, which is the last thing that a waiter does."""
        watched = [each.paths[0] for each in proxy.requests if each.kind == "get" and each.code == 0]
        return proxy.is_healed and any(harness.chroot + path in watched for path in await behind_rival())

    async def give_way() -> None:
        while True:
            await until(is_waiting)
            async with acting:
                if await is_waiting():
                    await release()

    async def interfere() -> None:
        async with acting:
            if "deletes" in gap:
                stats = [await rival.exists(path) for path in await behind_rival()]
                never_first.update(stat.czxid for stat in stats if stat)
                theirs.clear()
                await delete_all(rival)
            if "writes" in gap:
                await release()
                await contend()

    async def body(held: Held) -> None:
        nonlocal has_finished
        assert all(fence > held.fence for fence in theirs.values()) and held.fence not in never_first
        own = [path for path in await client.retry(client.ephemerals, "/") if path.startswith(LOCK)]
        if own != [held.znode]:
            assert not own and "deletes" in gap
            await held.wait_lost()
        held.check()
        has_finished = True

    await contend()
    async with faulty(harness, case, interfere) as (client, proxy), asyncio.TaskGroup() as tasks:
        giving_way = tasks.create_task(give_way())
        with suppress(*([LockLostError] if case and "deletes" in gap else [])):
            await HOLDERS[name](client, body)
            assert has_finished
        requests = proxy.requests.copy()
        await until_nothing_is_left(client)
        giving_way.cancel()
    return Run(case, requests=requests)


@pytest.mark.heavy
@pytest.mark.parametrize("name", HOLDERS)
@each_gap
def test_a_lock_is_granted_in_turn_and_released(port: int, name: str, gap: str) -> None:  # noqa: F811
    sweep(port, partial(run_holder, name, gap), LOSSES_WHILE_WAITING)


# --- barriers -------------------------------------------------------------------------------------


async def run_waiter(gap: str, harness: Harness, case: Case) -> Run:
    barrier, acting, lifts = harness.admin.barrier("/r"), asyncio.Lock(), 0

    def has_seen_it() -> bool:
        return any(request.kind == "get" and request.code == 0 for request in proxy.requests)

    async def interfere() -> None:
        nonlocal lifts
        async with acting:
            if "deletes" in gap:
                lifts += has_seen_it() or "writes" not in gap
                await barrier.lift()
            if "writes" in gap:
                await barrier.set()
                await harness.admin.set("/r", b"theirs")

    async def lift_once() -> None:
        nonlocal lifts
        await until(lambda: has_seen_it() and proxy.is_healed)
        await client.retry(client.sync)
        await asyncio.sleep(0.03)  # This gives a wrong return its chance.
        async with acting:
            if not lifts:  # A lift in the gap has to suffice, even if the barrier is set again.
                lifts += 1
                await barrier.lift()

    await barrier.set()
    async with faulty(harness, case, interfere) as (client, proxy), asyncio.TaskGroup() as tasks:
        lifting = tasks.create_task(lift_once())
        await client.barrier("/r").wait()
        assert lifts
        lifting.cancel()
    return Run(case, requests=[each for each in proxy.requests if each.point != "sync #2"])


@pytest.mark.thorough
@each_gap
def test_a_wait_returns_if_and_only_if_the_barrier_was_lifted(port: int, gap: str) -> None:  # noqa: F811
    sweep(port, partial(run_waiter, gap), LOSSES_WHILE_WAITING)


async def run_member(is_last: bool, gap: str, harness: Harness, case: Case) -> Run:
    rival, steps = harness.admin, list[str]()

    async def interfere() -> None:
        if "deletes" in gap:
            await delete_all(rival)
        if "writes" in gap:
            await rival.create("/r/other", makepath=True)

    async def take_part() -> None:
        if not is_last:
            await until(lambda: any(request.created for request in proxy.requests if request.relies_on_session))
        while True:
            steps.append("arrives")
            with suppress(*([BarrierBrokenError] if "deletes" in gap else [])):
                async with rival.double_barrier("/r", 2):
                    await asyncio.sleep(0 if is_last else 0.03)
                    steps.append("finishes")
                if "deletes" not in gap:
                    return

    async with faulty(harness, case, interfere) as (client, proxy), asyncio.TaskGroup() as tasks:
        taking_part = tasks.create_task(take_part())
        if is_last:
            await harness.until_contenders(1, "/r")
        with suppress(*([BarrierBrokenError] if case and "deletes" in gap else [])):
            async with client.double_barrier("/r", 2):
                assert "arrives" in steps
                await asyncio.sleep(0.03 if is_last else 0)
            assert "finishes" in steps
        requests = proxy.requests.copy()
        await until_nothing_is_left(client)
        if "deletes" in gap:
            taking_part.cancel()
    return Run(case, requests=requests)


@pytest.mark.heavy
@pytest.mark.parametrize("is_last", [False, True])
@each_gap
def test_members_enter_and_leave_a_double_barrier_together(port: int, is_last: bool, gap: str) -> None:  # noqa: F811
    sweep(port, partial(run_member, is_last, gap), LOSSES_WHILE_WAITING)


# --- reads ----------------------------------------------------------------------------------------


async def join_line(client: Client) -> None:
    await client.create(f"/r/{uuid.uuid4().hex}__lock__", ephemeral=True, sequential=True, makepath=True)


async def kill_another_item(client: Client) -> None:
    count = len(await client.queue("/r").dead())
    await kill_an_item(client)

    async def is_dead() -> bool:
        return len(await client.queue("/r").dead()) > count

    await until(is_dead)


async def read_dead(client: Client) -> object:
    return [(*each, each.error) for each in await client.queue("/r").dead()]


async def read_copy(open_copy: Callable[[Client], Any], read: Callable[[Any], object], client: Client) -> object:
    async with open_copy(client) as copy:
        await copy.sync()
        return read(copy)


READS: dict[str, tuple[Callable[[Client], Awaitable[object]], Callable[[Client], Awaitable[object]]]] = {
    "counter.get": (lambda client: client.counter("/r").get(), lambda client: client.counter("/r").add(1)),
    "queue.size": (lambda client: client.queue("/r").size(), put),
    "queue.dead": (read_dead, kill_another_item),
    "lock.contenders": (lambda client: client.lock("/r").contenders(), join_line),
    "election.leader": (lambda client: client.election("/r").leader(), join_line),
    "mirror.sync": (partial(read_copy, lambda client: client.mirror("/r"), dict), join_line),
    "group.sync": (partial(read_copy, lambda client: client.group("/r"), dict), join_line),
    "setting.sync": (
        partial(read_copy, lambda client: client.setting("/r/flags", dict, default={}), lambda flags: flags.value),
        beat_twice,
    ),
}
"""A read, and the write that changes its result."""


async def run_read(name: str, gap: str, harness: Harness, case: Case) -> Run:
    (read, write), rival = READS[name], harness.admin

    async def interfere() -> None:
        if "deletes" in gap:
            await delete_all(rival)
            truths.append(await read(rival))
        if "writes" in gap:
            await write(rival)
            truths.append(await read(rival))

    await write(rival)
    truths = [await read(rival)]
    async with faulty(harness, case, interfere) as (client, proxy):
        assert await read(client) in truths
    return Run(case, requests=proxy.requests)


@pytest.mark.heavy
@pytest.mark.parametrize("name", READS)
@each_gap
def test_a_read_returns_what_was_true_during_the_call(port: int, name: str, gap: str) -> None:  # noqa: F811
    sweep(port, partial(run_read, name, gap), LOSSES)
