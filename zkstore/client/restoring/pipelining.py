"""Many requests of one client, some of them under way at a time."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from typing import Final, TypeVar

import anyio

from zkstore.errors import ZkStoreError

T = TypeVar("T")

_AT_ONCE_MAX: Final = 64


async def answers(paths: Sequence[str], ask: Callable[[str], Awaitable[T]]) -> AsyncGenerator[tuple[str, T], None]:
    """Each path, in their order, with what `ask` gives for it. Raises what it raises for the first that fails."""
    for first in range(0, len(paths), _AT_ONCE_MAX):
        part = paths[first : first + _AT_ONCE_MAX]
        results: dict[str, T | ZkStoreError] = {}
        async with anyio.create_task_group() as group:
            for path in part:
                group.start_soon(_ask_one, ask, path, results)
        for path in part:
            answer = results.pop(path)
            if isinstance(answer, ZkStoreError):
                raise answer
            yield path, answer


async def subtree(
    top: str, ask: Callable[[str], Awaitable[tuple[T, list[str]] | None]], is_wanted: Callable[[str], bool]
) -> AsyncGenerator[tuple[str, T], None]:
    """A znode and the wanted ones below it, level by level. `ask` gives what is to be had of one and its children's
    names; None for one that is gone."""
    level = [top]
    while level:
        below: list[str] = []
        async with aclosing(answers(level, ask)) as answered:
            async for path, answer in answered:
                if answer is not None:
                    value, names = answer
                    yield path, value
                    below += [("" if path == "/" else path) + "/" + name for name in names]
        level = list(filter(is_wanted, below))


async def _ask_one(ask: Callable[[str], Awaitable[T]], path: str, results: dict[str, T | ZkStoreError]) -> None:
    try:
        results[path] = await ask(path)
    except ZkStoreError as error:
        results[path] = error
