"""Counters on a real server."""

from typing import NoReturn

import anyio
import pytest
import trio.testing

from tests.client.recipes.harness import Harness, cut
from tests.client.recipes.queue_steps import assert_nothing_is_left
from tests.client.recipes.running import both_loops, port  # noqa: F401
from tests.waiting import until
from zkstore.client import Client, connect
from zkstore.client.recipes.counter import _add_locks
from zkstore.errors import ConfigError, ConnectionLossError


@both_loops
async def test_each_addition_returns_a_value_of_its_own(harness: Harness) -> None:
    values = []

    async def add(client: Client) -> None:
        values.append(await client.counter("/a/n").add())

    assert await harness.admin.counter("/a/n").get() == 0
    async with anyio.create_task_group() as group:
        for client in [harness.admin, await harness.client()] * 5:
            group.start_soon(add, client)
    assert sorted(values) == list(range(1, 11))
    await harness.admin.set("/a/n", b"many")
    with pytest.raises(ConfigError, match="/a/n is not a counter: it holds b'many'"):
        await add(harness.admin)
    await assert_nothing_is_left(harness, harness.admin)


def test_additions_without_a_server_wait_side_by_side() -> None:
    async def refuse(*_: object) -> NoReturn:
        raise ConnectionRefusedError

    async def add(client: Client) -> None:
        with pytest.raises(ConnectionLossError):
            await client.counter("/n").add()

    async def main() -> None:
        async with connect("127.0.0.1", dial=refuse, wait=False, connect_timeout_ms=1000) as client:
            with anyio.fail_after(1.5):
                async with anyio.create_task_group() as group:
                    group.start_soon(add, client)
                    group.start_soon(add, client)

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))


@both_loops
async def test_an_addition_whose_session_ends_before_its_turn_blocks_no_other(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    turn = _add_locks[client, "/n"] = anyio.Lock()
    async with anyio.create_task_group() as group:
        async with turn:
            group.start_soon(client.counter("/n").add)
            await until(lambda: turn.statistics().tasks_waiting)
            lease = await client.session_lease()
            lease.on_end(lambda: cut(proxy))
            proxy.expire()
            await until(lambda: lease.is_over)
        async with turn:
            proxy.is_down = False
    assert await client.counter("/n").get() == 1
