"""Runs tests of recipes against a server, in trio and in asyncio."""

from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import anyio
import anyio.lowlevel
import pytest
from anyio.abc import TaskGroup

from tests.client.recipes.harness import Harness, open_harness
from tests.waiting import DEADLINE_S, until
from zkstore.client import Held, Lock
from zkstore.errors import ConfigError, LockLostError, SessionLostError
from zkstore.testing.servers import Server


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    with Server(tick_ms=100, session_timeout_ms_max=60_000, four_letter_words="*") as server:
        yield server.port


def with_harness(*backends: str, chroot: str | None = None) -> Callable[[Callable[[Harness], Awaitable[None]]], Any]:
    def decorate(test: Callable[[Harness], Awaitable[None]]) -> Any:
        @pytest.mark.parametrize("backend", backends)
        def run(port: int, backend: str) -> None:
            async def main() -> None:
                with anyio.fail_after(DEADLINE_S):
                    async with open_harness(port, chroot) as harness:
                        await test(harness)

            anyio.run(main, backend=backend)

        return run

    return decorate


both_loops = with_harness("asyncio", "trio")
one_loop = with_harness("asyncio")


class User:
    """A task that takes `lock`, and keeps it until `leave`."""

    def __init__(self, group: TaskGroup, lock: Lock) -> None:
        self.held: Held | None = None
        self.error: Exception | None = None
        self.scope = anyio.CancelScope()
        self.ended = anyio.Event()
        group.start_soon(self._run, lock)

    async def _run(self, lock: Lock) -> None:
        try:
            with self.scope:
                async with lock as self.held:
                    await anyio.sleep_forever()
        except (LockLostError, ConfigError, SessionLostError) as error:
            self.error = error
        self.ended.set()

    async def holds(self) -> Held:
        await until(lambda: self.held)
        assert self.held is not None
        return self.held

    async def leave(self) -> None:
        self.scope.cancel()
        await self.ended.wait()


async def queue_up(harness: Harness, group: TaskGroup, *locks: Lock) -> list[User]:
    users = []
    for count, lock in enumerate(locks, len(await harness.contenders()) + 1):
        users.append(User(group, lock))
        await harness.until_contenders(count)
    return users


async def until_watches(harness: Harness, count: int) -> None:
    async def reached() -> bool:
        return await harness.watch_count() == count

    await until(reached)
