"""A call that returns has happened, whichever request was lost, and whatever another program did before the reconnect.

The faults are the sweep's. All cases share one server, which is many times faster than a forked run for each.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from typing import Any, NamedTuple

import pytest

from tests.client.recipes.harness import Harness, open_harness
from tests.client.recipes.running import port  # noqa: F401
from tests.waiting import DEADLINE_S
from zkstore.client import Acl, Client, connect, connect_blocking, dial_tcp
from zkstore.errors import ConnectionLossError, LockLostError, NoNodeError
from zkstore.testing.proxy import Proxy
from zkstore.testing.requests import Fault
from zkstore.testing.sweep.cases import Case, Plan, Run, name_of

Tree = dict[str, bytes]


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


async def tree_of(client: Client, path: str = "") -> Tree:
    tree: Tree = {}
    with suppress(NoNodeError):
        for name in await client.children(path or "/"):
            with suppress(NoNodeError):
                tree[f"{path}/{name}"] = (await client.get(f"{path}/{name}"))[0] or b""
                tree |= await tree_of(client, f"{path}/{name}")
    return tree


async def run_case(harness: Harness, name: str, gap: str, case: Case) -> Run:
    call, rival, in_gap, dials = CALLS[name], harness.admin, list[Tree](), 0

    async def dial(address: Any) -> Any:
        nonlocal dials
        if (dials := dials + 1) == 2:
            in_gap.append(await tree_of(rival))
            if "deletes" in gap:
                with suppress(NoNodeError):
                    await rival.delete("/r", recursive=True)
            if "writes" in gap:
                await call.rival(rival)
            in_gap.append(await tree_of(rival))
        return await dial_tcp(address)

    await rival.ensure_path("/out")
    await call.prepare(rival)
    async with AsyncExitStack() as stack:
        proxy = stack.enter_context(Proxy(f"127.0.0.1:{harness.port}{harness.chroot}"))
        for fault, point in case:
            proxy.inject(fault, point, is_required=False)
        client = await stack.enter_async_context(connect(proxy.address, dial=dial, timeout_ms=60_000))
        has_returned = False
        with suppress(ConnectionLossError, LockLostError, *([NoNodeError] if case else [])):
            await call.run(client)
            has_returned = True
        requests = proxy.requests.copy()
        await client.retry(client.sync)
        end = await tree_of(rival)
    before, after = in_gap or ({}, {})
    count = (call.effects(before) + call.effects(end) - call.effects(after)) if in_gap else call.effects(end)
    story = f"{name_of(case)}, while a rival {gap}: {before} -> {after} -> {end}"
    assert has_returned or case, story
    assert not has_returned or any(map(call.effects, [*in_gap, end])), story
    assert count <= 1 or name in MAY_REPEAT, story
    assert b"old" not in [data for path, data in end.items() if after.get(path) == b"theirs"], story
    return Run(case, requests=requests)


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=pytest.mark.thorough if name == "setting.set" else pytest.mark.heavy) for name in CALLS],
)
@pytest.mark.parametrize("gap", ["writes", "deletes", "deletes and writes"])
def test_a_call_that_returns_has_happened_once(port: int, name: str, gap: str) -> None:  # noqa: F811
    async def run(case: Case) -> Run:
        async with asyncio.timeout(DEADLINE_S), open_harness(port) as harness:
            return await run_case(harness, name, gap, case)

    cases = Plan(faults=(Fault.REQUEST_LOST, Fault.REPLY_LOST)).cases_after(asyncio.run(run(())))
    assert cases
    for case in cases:
        asyncio.run(run(case))


@pytest.mark.thorough
@pytest.mark.parametrize("fault", [Fault.REQUEST_LOST, Fault.REPLY_LOST])
@pytest.mark.parametrize("point", ["create /{}/ticket-* #1", "multi /{}/items/item- #1"])
def test_a_producer_needs_no_right_to_read(port: int, fault: Fault, point: str) -> None:  # noqa: F811
    address, name = f"127.0.0.1:{port}", f"unread-{point[0]}-{fault.value}"
    with connect_blocking(address) as admin, Proxy(address) as proxy:
        admin.queue(f"/{name}").put(b"theirs")
        proxy.inject(fault, point.format(name))
        with connect_blocking(proxy.address, timeout_ms=60_000) as client:
            client.queue(f"/{name}", acl=[Acl(30, "world", "anyone")]).put(b"mine")
        assert proxy.has_fired and admin.queue(f"/{name}").size() == 2
