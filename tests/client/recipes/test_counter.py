"""Counters on a real server."""

from __future__ import annotations

import anyio
import pytest

from tests.client.recipes.harness import Harness
from tests.client.recipes.queue_steps import assert_nothing_is_left
from tests.client.recipes.running import both_loops, port  # noqa: F401
from zkstore.client import Client
from zkstore.errors import ConfigError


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
