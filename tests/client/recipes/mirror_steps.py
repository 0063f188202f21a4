"""Connects mirrors, and reads their changes and the trees that they copy."""

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import anyio

from zkstore.client import Address, Change, ChangeKind, Client, Znode, dial_tcp
from zkstore.errors import NoAuthError, NoNodeError
from zkstore.protocol.mirror import ALL_LEVELS

CREATED, CHANGED, DELETED = ChangeKind


class Dialler:
    """A dialler whose connections a test can cut and keep down. `open` makes them."""

    def __init__(self) -> None:
        self.open = dial_tcp
        self._streams: list[Any] = []
        self._is_up = anyio.Event()
        self._is_up.set()

    async def dial(self, address: Address) -> Any:
        await self._is_up.wait()
        self._streams.append(await self.open(address))
        return self._streams[-1]

    async def cut(self) -> None:
        if self._is_up.is_set():
            self._is_up = anyio.Event()
        while self._streams:
            await self._streams.pop().aclose()

    def mend(self) -> None:
        self._is_up.set()


async def read_tree(client: Client, path: str, depth: int = ALL_LEVELS) -> dict[str, Znode]:
    try:
        found = {path: Znode(*await client.get(path))}
    except NoNodeError, NoAuthError:
        return {}
    for name in await client.children(path) if depth else ():
        found |= await read_tree(client, f"{path.rstrip('/')}/{name}", depth - 1)
    return found


async def take(changes: AsyncIterator[Change], how_many: int) -> list[tuple[ChangeKind, str, bytes | None]]:
    taken = [await anext(changes) for _ in range(how_many)]
    return [(each.kind, each.path, each.znode.data) for each in taken]


def run(main: Callable[[], Awaitable[None]], backend: str = "trio") -> None:
    anyio.run(main, backend=backend)
