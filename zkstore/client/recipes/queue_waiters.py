"""Orders a queue's waiting consumers, so that only the first one looks for items.

Unlike a lock's wait queue, this order is not needed for safety. So it can use fewer requests, and a waiter may remove
stuck waiters ahead of it.
"""

import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from zkstore.client.operations import Operations
from zkstore.client.recipes.base import delete_if_exists
from zkstore.client.recipes.protected import children_or_empty, retry
from zkstore.client.recipes.sequence_numbers import NUMBER, oldest_first
from zkstore.errors import NoNodeError
from zkstore.model.acl import Acl
from zkstore.model.text_paths import child_of

_PREFIX: Final = "waiter-"
_WAITER: Final = re.compile(f"{_PREFIX}(?P<number>{NUMBER})")


class Waiter:
    """One waiting consumer, represented by a sequential znode below `parent`.

    The znode's name has no GUID, so the next waiter can compute that name from its own without listing the children.

    `token` is unique, and is the znode's data. It shows which znode is ours after a lost reply.

    Attributes:
        name: the name of its znode; empty while it is not waiting.
    """

    def __init__(self, ops: Operations, parent: str, token: bytes, acl: tuple[Acl, ...]) -> None:
        self.name = ""
        self._ops = ops
        self._parent = parent
        self._token = token
        self._acl = acl
        self._is_in_doubt = False

    @property
    def path(self) -> str:
        return child_of(self._parent, self.name)

    async def join(self, make_parent: Callable[[], Awaitable[None]]) -> str:
        """Join as the last waiter. Returns the name of the predecessor, which may be gone already."""

        async def attempt() -> None:
            await self._search()
            if not self.name:
                self._is_in_doubt = True
                with suppress(NoNodeError):
                    prefix = child_of(self._parent, _PREFIX)
                    path = await self._ops.create(prefix, self._token, acl=self._acl, ephemeral=True, sequential=True)
                    self.name = path.rpartition("/")[2]
                self._is_in_doubt = False

        self.name = ""
        await retry(attempt)
        while not self.name:
            await make_parent()
            await retry(attempt)
        return f"{_PREFIX}{int(self.name.removeprefix(_PREFIX)) - 1:010d}"

    async def _search(self) -> None:
        """Find out whether a create whose reply was lost has been applied."""
        if not self._is_in_doubt:
            return
        await self._ops.sync()  # This server may lag behind the one that received the create.
        for name in reversed(await self._list_waiters()):
            with suppress(NoNodeError):
                data, _ = await self._ops.get(child_of(self._parent, name))
                if data == self._token:
                    self.name = name
                    break
        self._is_in_doubt = False

    async def _list_waiters(self) -> list[str]:
        return list(oldest_first(await children_or_empty(self._ops, self._parent), _WAITER))

    async def ahead(self) -> list[str] | None:
        """Return the names of the waiters ahead, in order, or None if this waiter was removed."""
        line = await self._list_waiters()
        return line[: line.index(self.name)] if self.name in line else None

    async def overtake(self) -> None:
        """Remove all waiters ahead. Each one that is still alive sees its predecessor go, and joins again."""
        for name in reversed(await self.ahead() or []):
            await delete_if_exists(self._ops, child_of(self._parent, name))

    async def leave(self) -> None:
        """Delete this waiter's znode, if it has one."""
        await retry(self._search)
        if self.name:
            await delete_if_exists(self._ops, self.path)
            self.name = ""
