"""What every recipe needs to outlive a lost connection: retries, a protected create, and one-shot watches.

Give them the operations of one `Term`; they raise SessionLostError when it ends.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol, TypeVar

import anyio

from zkstore.client.chroot import child_of
from zkstore.client.parents import make_within
from zkstore.client.retrying import REFUSED_FOR_NOW
from zkstore.client.watch_table import WatchEvent
from zkstore.errors import (
    ClientError,
    ConnectionLossError,
    NoAuthError,
    NoNodeError,
    QuotaExceededError,
    SessionLostError,
    ZkStoreError,
)
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.stat import Stat
from zkstore.model.watches import EventType

if TYPE_CHECKING:
    from zkstore.client.operations import Operations
    from zkstore.client.session.state import SessionState
    from zkstore.client.term import Term

T = TypeVar("T")

_PAUSE_S: Final = 0.1


class RecipeClient(Protocol):
    """What a recipe needs of its `Client`."""

    @property
    def state(self) -> SessionState: ...

    @property
    def timeout_ms(self) -> int: ...

    @property
    def failure(self) -> str: ...

    @property
    def acl(self) -> tuple[Acl, ...]: ...

    @property
    def _is_worth_waiting(self) -> bool: ...

    async def term(self, *, is_patient: bool = True) -> Term: ...

    def in_background(self, function: Callable[[], Awaitable[object]]) -> None: ...


async def retry(request: Callable[[], Awaitable[T]]) -> T:
    """Repeat `request` until a server gives a lasting answer. It must be safe to do twice."""
    while True:
        try:
            return await request()
        except ConnectionLossError:
            pass  # The next request waits for the next connection, and the session paces those.
        except REFUSED_FOR_NOW:
            await anyio.sleep(_PAUSE_S)


async def in_any_term(
    client: RecipeClient, read: Callable[[Operations], Awaitable[T]], *, is_patient: bool = False
) -> T:
    """Repeat `read` in the next session if one ends under it. Raises SessionLostError if no other will come."""
    while True:
        term = await client.term(is_patient=is_patient)
        with suppress(SessionLostError):
            return await read(term.client)


def why_gone(term: Term) -> str:
    """Why an ephemeral znode of this term is no longer there; for people."""
    if term._is_closed:
        return "the client was closed"
    return "its session ended, or no server answered in time" if term.is_over else "its znode was deleted"


async def children_or_none(ops: Operations, path: str, watch: Lookout | None = None) -> list[str]:
    """The names of the children. A parent that is missing has none: a container may vanish at any moment."""
    try:
        return await retry(partial(ops.children, path, watch=watch))
    except NoNodeError:
        return []


def mark_of(path: str) -> str:
    """A znode that exists only within the transaction that deletes `path`. Only a watch can see it."""
    return f"{path}-released"


class ProtectedZnode:
    """An ephemeral sequential znode that exists at most once, however many answers get lost.

    `prefix` is its name before the sequence number. It must hold a GUID that no other attempt or session uses.
    `home` is the recipe's path, if that is above `parent`. With `cleanup`, missing parents are made as containers.

    Attributes:
        name: the whole name, once `create` has returned.
        siblings: the parent's children just after the create, if they came with the same round trip.
        leaves_mark: whether its delete also creates and deletes the znode `mark_of(path)`, in one transaction.
    """

    def __init__(
        self,
        ops: Operations,
        session_id: int,
        parent: str,
        prefix: str,
        data: bytes,
        acl: tuple[Acl, ...] = OPEN_ACL,
        *,
        home: str | None = None,
        cleanup: bool = False,
    ) -> None:
        self.name = ""
        self.siblings: list[str] | None = None
        self.leaves_mark = False
        self._ops = ops
        self._session_id = session_id
        self._parent = parent
        self._prefix = prefix
        self._data = data
        self._acl = acl
        self._home = home or parent
        self._cleanup = cleanup
        self._lost_an_answer = False

    @property
    def path(self) -> str:
        return child_of(self._parent, self.name)

    async def create(self, is_wanted: Callable[[], bool] = lambda: True) -> Stat | None:
        """Create it and its parents. Returns None if it stops being wanted first.

        Call `delete` afterwards in every case.
        """

        async def attempt() -> Stat | None:
            if self._lost_an_answer and is_wanted():
                for name in await self._search():
                    stat = await self._ops.exists(child_of(self._parent, name))
                    if stat is not None and stat.ephemeral_owner == self._session_id:
                        self.name = name
                        return stat
            if not is_wanted():
                return None
            while True:  # Wanted or not: a server keeps a container that has never had a child.
                with suppress(NoNodeError):
                    return await self._create_and_list()
                await make_within(self._ops, self._home, self._parent, self._acl, container=self._cleanup)

        try:
            return await retry(attempt)
        except anyio.get_cancelled_exc_class():
            self._lost_an_answer = True  # The create may be under way, so `delete` has to search.
            raise

    async def _create_and_list(self) -> Stat:
        """Both requests are under way at once. The listing counts only if it shows the new znode."""
        listed: list[str] = []
        failure: ZkStoreError | None = None

        async def list_siblings() -> None:
            with suppress(ZkStoreError):
                listed.extend(await self._ops.children(self._parent))

        async with anyio.create_task_group() as group:
            group.start_soon(list_siblings)
            try:
                path, stat = await self._ops.create_with_stat(
                    child_of(self._parent, self._prefix), self._data, acl=self._acl, ephemeral=True, sequential=True
                )
            except ZkStoreError as error:
                failure = error  # Raised below, because the task group would wrap it.
                self._lost_an_answer |= isinstance(error, (ConnectionLossError, *REFUSED_FOR_NOW))
                group.cancel_scope.cancel()
        if failure is not None:
            raise failure
        self.name = path.rpartition("/")[2]
        self.siblings = listed if self.name in listed else None
        return stat

    async def _search(self) -> list[str]:
        await self._ops.sync()  # This server may lag behind the one that took the create.
        return [name for name in await children_or_none(self._ops, self._parent) if name.startswith(self._prefix)]

    async def without_twins(self, names: list[str]) -> list[str]:
        """Delete what a create left that arrived after the search for it; return the other `names`."""
        if not self._lost_an_answer:
            return names
        twins = [name for name in names if name.startswith(self._prefix) and name != self.name]
        for name in twins:
            await self._delete(name)
        return [name for name in names if name not in twins]

    async def delete(self) -> bool:
        """Delete it, by a name that never comes again. Returns False if it certainly was gone before."""
        was_there = await self._delete(self.name) if self.name else False
        if self._lost_an_answer:
            for name in await retry(self._search):
                await self._delete(name)
        return was_there

    async def _delete(self, name: str) -> bool:
        tries, path = 0, child_of(self._parent, name)

        async def attempt() -> None:
            nonlocal tries
            tries += 1
            if self.leaves_mark and name == self.name and tries == 1:
                mark = mark_of(path)
                with suppress(NoAuthError, QuotaExceededError):  # The mark only saves others some work.
                    await self._ops.transaction().create(mark, acl=self._acl).delete(mark).delete(path).commit()
                    return
            await self._ops.delete(path)

        try:
            await retry(attempt)
        except NoNodeError:
            return tries > 1
        return True


class Lookout:
    """A one-shot watch that calls `wake`. It is `closed` once it has fired, and has to be set again then.

    Attributes:
        heard: the type of the event that fired it.
    """

    def __init__(self, wake: Callable[[], None]) -> None:
        self.closed = False
        self.heard: EventType | None = None
        self._wake = wake

    def put(self, event: WatchEvent) -> None:
        self.heard = event.type
        self.closed = True
        self._wake()

    def fail(self, error: ClientError) -> None:
        self.closed = True
        self._wake()
