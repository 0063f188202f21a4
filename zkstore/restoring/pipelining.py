"""Runs many requests of one client, with a bounded number in flight."""

from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from itertools import batched
from typing import Final

import anyio

from zkstore.errors import ZkStoreError

_IN_FLIGHT_MAX: Final = 256

BATCH_WITH_VALUES: Final = 64
"""A batch's results are in memory together, and a znode's value may have a megabyte."""
BATCH_WITHOUT_VALUES: Final = 4_096
"""Larger batches are quicker: they share their tasks, and their writes share more disk syncs."""


async def pipelined[T](
    paths: Sequence[str], ask: Callable[[str], Awaitable[T]], batch_size: int = BATCH_WITH_VALUES
) -> AsyncGenerator[tuple[str, T]]:
    """Yield each path, in order, with the result of `ask`. Raises the error of the first path that fails.

    No call of `ask` begins after one has failed, and none is under way while the caller has a result.
    """
    for batch in batched(paths, batch_size, strict=False):
        results = await _ask_all(batch, ask)
        for index, path in enumerate(batch):
            reply = results[index]
            if isinstance(reply, ZkStoreError):
                raise reply
            yield path, reply


async def subtrees[T](
    tops: list[str],
    ask: Callable[[str], Awaitable[tuple[T, list[str]] | None]],
    is_wanted: Callable[[str], bool],
    batch_size: int = BATCH_WITH_VALUES,
) -> AsyncGenerator[tuple[str, T]]:
    """Walk some znodes and their wanted descendants, level by level.

    `ask` returns a znode's value and the names of its children, or None if the znode is gone. `is_wanted` is asked
    about a path once the caller has got the whole level above it.
    """
    level = tops
    while level:
        below: list[str] = []
        async with aclosing(pipelined(level, ask, batch_size)) as answered:
            async for path, reply in answered:
                if reply is not None:
                    value, names = reply
                    yield path, value
                    below += [("" if path == "/" else path) + "/" + name for name in names]
        level = list(filter(is_wanted, below))


async def _ask_all[T](paths: Sequence[str], ask: Callable[[str], Awaitable[T]]) -> dict[int, T | ZkStoreError]:
    """Return the results by index, at least up to the first error. Tasks are costly, so each asks for many paths."""
    results: dict[int, T | ZkStoreError] = {}
    unasked = deque(enumerate(paths))

    async def work() -> None:
        while unasked:
            index, path = unasked.popleft()
            try:
                results[index] = await ask(path)
            except ZkStoreError as error:
                results[index] = error
                unasked.clear()

    async with anyio.create_task_group() as group:
        for _ in range(min(len(paths), _IN_FLIGHT_MAX)):
            group.start_soon(work)
    return results
