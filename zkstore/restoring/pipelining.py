"""Runs many requests of one client, with a bounded number in flight."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from typing import Final

import anyio

from zkstore.errors import ZkStoreError

_IN_FLIGHT_MAX: Final = 64


async def pipelined[T](paths: Sequence[str], ask: Callable[[str], Awaitable[T]]) -> AsyncGenerator[tuple[str, T]]:
    """Yield each path, in order, with the result of `ask`. Raises the error of the first path that fails."""
    for first in range(0, len(paths), _IN_FLIGHT_MAX):
        part = paths[first : first + _IN_FLIGHT_MAX]
        results: dict[str, T | ZkStoreError] = {}
        async with anyio.create_task_group() as group:
            for path in part:
                group.start_soon(_ask_one, ask, path, results)
        for path in part:
            reply = results[path]
            if isinstance(reply, ZkStoreError):
                raise reply
            yield path, reply


async def subtrees[T](
    tops: list[str], ask: Callable[[str], Awaitable[tuple[T, list[str]] | None]], is_wanted: Callable[[str], bool]
) -> AsyncGenerator[tuple[str, T]]:
    """Walk some znodes and their wanted descendants, level by level.

    `ask` returns a znode's value and the names of its children, or None if the znode is gone.
    """
    level = tops
    while level:
        below: list[str] = []
        async with aclosing(pipelined(level, ask)) as answered:
            async for path, reply in answered:
                if reply is not None:
                    value, names = reply
                    yield path, value
                    below += [("" if path == "/" else path) + "/" + name for name in names]
        level = list(filter(is_wanted, below))


async def _ask_one[T](ask: Callable[[str], Awaitable[T]], path: str, results: dict[str, T | ZkStoreError]) -> None:
    try:
        results[path] = await ask(path)
    except ZkStoreError as error:
        results[path] = error
