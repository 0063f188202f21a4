"""Drains queues, fails items, and checks that recipes leave nothing behind."""

from contextlib import suppress

import pytest

from tests.client.recipes.harness import Harness
from tests.waiting import until
from zkstore.client import Client, Queue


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


async def assert_nothing_is_left(harness: Harness, client: Client) -> None:
    async def is_clean() -> bool:
        return not await client.ephemerals() and not await harness.watch_count()

    await until(is_clean)
