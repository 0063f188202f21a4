"""The counter recipe. Its znode holds the value as decimal digits, like that of kazoo's Counter."""

import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final
from weakref import WeakValueDictionary

import anyio

from zkstore.client.operations import Operations
from zkstore.client.recipes.base import CommitMarker, RecipeBase
from zkstore.client.recipes.protected import RecipeClient, in_any_session, retry
from zkstore.client.transaction import Transaction
from zkstore.errors import BadVersionError, ConfigError, ConnectionLossError, NoAuthError, NoNodeError, SessionLostError
from zkstore.model.stat import Stat

_PAUSE_S_MIN: Final = 0.002
_PAUSE_S_MAX: Final = 0.1

_add_locks: Final[WeakValueDictionary[tuple[RecipeClient, str], anyio.Lock]] = WeakValueDictionary()
"""Serialises the additions of one client's tasks, since all but one of their concurrent writes would fail."""


class Counter(RecipeBase):
    """A shared integer that many clients add to. `Client.counter` creates it.

        number = await client.counter("/invoices/last").add(1)

    The counter starts at 0. It is compatible with kazoo's Counter on the same path.
    """

    async def get(self) -> int:
        """Return the value, including every addition that completed before the call."""

        async def read(ops: Operations) -> int:
            await retry(ops.sync)
            try:
                value, _ = await self._read(ops)
            except NoNodeError:
                return 0
            return value

        return await in_any_session(self._client, read)

    async def add(self, amount: int = 1) -> int:
        """Add `amount` exactly once, and return the new value. `amount` may be negative.

            left = await client.counter("/seats").add(-1)

        If the connection breaks, the client finds out whether the amount was added, and tries again only if it was not.
        It cannot find that out if the session ends or the counter is deleted before the reply arrives. The call then
        raises ConnectionLossError, and the amount was added either once or not at all. The outcome is also unknown if
        you cancel the call.

        To find out whether the amount was added, the client needs permission to create and delete children of the
        counter's znode. Without that permission, any broken connection can raise ConnectionLossError.
        """
        if not isinstance(amount, int) or isinstance(amount, bool):
            raise TypeError(f"amount is a whole number, not {amount!r}")

        # The marker is a child of the counter that the write deletes. If the reply is lost, the marker shows whether
        # the write was committed.
        async def with_marker(marker: CommitMarker) -> int:
            async def swap(data: bytes, version: int) -> None:
                def has_changed(stat: Stat | None) -> bool:
                    """After a lost reply, the write can only have been committed if the counter has a new version."""
                    return stat is not None and stat.version != version

                fill = partial(Transaction.set, path=self.path, data=data, version=version)
                await marker.commit(fill, witness=self.path, agrees=has_changed)

            return await self._add(marker.ops, amount, swap)

        async def without_marker(ops: Operations) -> int:
            await self._ensure(ops, self.path)
            return await self._add(ops, amount, partial(self._set_without_marker, ops))

        # Wait for a session outside the lock. Otherwise each addition would wait only after the one before it gave up.
        while True:
            lease = await self._client.session_lease(is_patient=False)
            async with _add_locks.setdefault((self._client, self.path), anyio.Lock()):
                if lease.is_over:
                    continue
                with suppress(NoAuthError):
                    return await self._write_once(self.path, with_marker)
                return await in_any_session(self._client, without_marker)

    async def _add(self, ops: Operations, amount: int, swap: Callable[[bytes, int], Awaitable[None]]) -> int:
        """Read, add and write until no other client interferes. `swap(data, version)` is the conditional write."""
        pause_s = _PAUSE_S_MIN
        while True:
            value, version = await self._read(ops)
            try:
                await swap(b"%d" % (value + amount), version)
            except BadVersionError:
                await anyio.sleep(random.uniform(0, pause_s))
                pause_s = min(2 * pause_s, _PAUSE_S_MAX)
            else:
                return value + amount

    async def _set_without_marker(self, ops: Operations, data: bytes, version: int) -> None:
        """Write without a commit marker.

        The version check lets only one try succeed. But if a retry fails that check, it is unknown whether the earlier
        try or another client has changed the counter.
        """
        tries = 0

        async def attempt() -> None:
            nonlocal tries
            tries += 1
            await ops.set(self.path, data, version=version)

        try:
            await retry(attempt)
        except (BadVersionError, SessionLostError) as error:
            if tries == 1 and isinstance(error, BadVersionError):
                raise
            raise ConnectionLossError(
                f"an addition to {self.path} got no reply; it was done once or not at all. With the rights to create "
                "and delete below the counter, the client finds out which"
            ) from None

    async def _read(self, ops: Operations) -> tuple[int, int]:
        data, stat = await retry(partial(ops.get, self.path))
        try:
            return int(data or b"0"), stat.version
        except ValueError:
            raise ConfigError(
                f"{self.path} is not a counter: it holds {(data or b'')[:40]!r}; "
                "set it to a whole number in decimal digits, or use another path"
            ) from None
