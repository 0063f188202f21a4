"""Helpers with which recipes survive a lost connection: retries, a protected create, and one-shot watches.

Pass them the operations of one `SessionLease`. They raise SessionLostError when that session ends.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Final, Protocol

import anyio

from zkstore.client.operations import Operations
from zkstore.client.parents import make_within
from zkstore.client.retrying import TRANSIENT_REJECTIONS
from zkstore.client.session.state import SessionState
from zkstore.client.session_lease import SessionLease
from zkstore.client.watch_table import WatchEvent
from zkstore.errors import (
    ClientError,
    ConnectionLossError,
    NoAuthError,
    NoNodeError,
    QuotaExceededError,
    SessionLostError,
    SystemFailureError,
    ZkStoreError,
)
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.stat import Stat
from zkstore.model.text_paths import child_of
from zkstore.model.watches import EventType

SERVER_IS_FULL: Final = "the server may be out of memory or disk space, which its log would show"
_PAUSE_S: Final = 0.1
_REFUSED_RELEASE_S: Final = 1.0
"""After this long, a refused release is tried once more. An ACL may be wrong for a moment, or the program may end."""
_WARN_AFTER_TRIES: Final = 10
_WARN_EVERY_TRIES: Final = 600

_log = logging.getLogger(__name__)


class RecipeClient(Protocol):
    """The part of `Client` that recipes need."""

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

    async def session_lease(self, *, is_patient: bool = True) -> SessionLease: ...

    def in_background(self, function: Callable[[], Awaitable[object]]) -> None: ...


async def retry[T](request: Callable[[], Awaitable[T]], *, waits_for_room: bool = True) -> T:
    """Repeat `request` until it succeeds or fails with a permanent error. It must be safe to send twice.

    Without `waits_for_room`, the SystemFailureError of a server that is out of memory or disk space is raised at once.
    """
    refusals = 0
    while True:
        try:
            return await request()
        except ConnectionLossError:
            pass  # No pause is needed: the next request waits for a connection, and the session paces reconnects.
        except TRANSIENT_REJECTIONS as error:
            if isinstance(error, SystemFailureError) and not waits_for_room:
                raise
            refusals += 1
            if refusals % _WARN_EVERY_TRIES == _WARN_AFTER_TRIES:
                why = SERVER_IS_FULL if isinstance(error, SystemFailureError) else error
                _log.warning("the server has refused a request %d times; still trying: %s", refusals, why)
            await anyio.sleep(_PAUSE_S)


async def release[T](lease: SessionLease, path: str, delete: Callable[[], Awaitable[T]]) -> T:
    """Call `delete`, which removes an ephemeral znode that others wait for, and must be safe to repeat.

    If an ACL keeps refusing that, as after a revoke, only the session's end can free the znode. The session is left to
    expire, and is not closed, so that the work under its other locks has time to stop.
    """

    async def try_again() -> None:
        await anyio.sleep(_REFUSED_RELEASE_S)
        try:
            await delete()
        except NoAuthError:
            if not lease.is_over:
                lease._session.expire(f"was given up, because it may not release {path}", may_live=False)

    try:
        return await delete()
    except NoAuthError as error:
        error.add_note(f"{path} cannot be released, so this client will give up its session, which frees it")
        lease._session.spawn(try_again, is_vital=False)
        raise


async def in_any_session[T](
    client: RecipeClient, read: Callable[[Operations], Awaitable[T]], *, is_patient: bool = False
) -> T:
    """Run `read`, and repeat it in the next session if its session ends. Raises SessionLostError if none follows."""
    while True:
        lease = await client.session_lease(is_patient=is_patient)
        with suppress(SessionLostError):
            return await read(lease.client)


def why_gone(lease: SessionLease) -> str:
    """Return a message that says why an ephemeral znode of this session is gone."""
    if lease._is_closed:
        return "the client was closed"
    return "its session ended, or no server answered in time" if lease.is_over else "its znode was deleted"


async def children_or_empty(ops: Operations, path: str) -> list[str]:
    """Return the children's names, or [] if the parent is missing, since a container may vanish at any time."""
    try:
        return await retry(partial(ops.children, path))
    except NoNodeError:
        return []


async def read_children_or_empty(
    ops: Operations, path: str, select: Callable[[Iterable[str]], Iterable[str]]
) -> dict[str, tuple[bytes | None, Stat]]:
    """Like `children_or_empty`, but return the data and Stat of the children that `select` returns, in its order."""
    try:
        return await retry(partial(ops._read_children, path, select))
    except NoNodeError:
        return {}


def mark_of(path: str) -> str:
    """Return the path of the marker by which a lock's holder tells the next waiter that it is its turn; see `claim`.

    The marker exists only inside the txn that deletes `path`, so only watches see it.
    """
    return f"{path}-released"


class ProtectedZnode:
    """An ephemeral sequential znode that exists at most once, however many replies are lost.

    `prefix` is its name before the sequence number, and must contain a GUID that no other attempt or session uses.
    `home` is the recipe's path, if that is above `parent`. With `cleanup`, missing parents are created as containers.

    Attributes:
        name: the full name, once `create` has returned.
        siblings: the parent's children just after the create, if they arrived in the same round trip.
        leaves_mark: whether its delete also creates and deletes the znode `mark_of(path)`, in one transaction.
    """

    def __init__(
        self,
        lease: SessionLease,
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
        self._lease = lease
        self._ops = lease.client
        self._parent = parent
        self._prefix = prefix
        self._data = data
        self._acl = acl
        self._home = home or parent
        self._cleanup = cleanup
        self._lost_a_reply = False

    @property
    def path(self) -> str:
        return child_of(self._parent, self.name)

    async def create(self, is_wanted: Callable[[], bool] = lambda: True) -> Stat | None:
        """Create the znode and its parents. Returns None if `is_wanted` turns false first.

        Always call `delete` afterwards.
        """

        async def attempt() -> Stat | None:
            if self._lost_a_reply and is_wanted():
                for name in await self._search():
                    stat = await self._ops.exists(child_of(self._parent, name))
                    if stat is not None and stat.ephemeral_owner == self._lease.session_id:
                        self.name = name
                        return stat
            if not is_wanted():
                return None
            # From here on, create the znode even if it is no longer wanted. Otherwise a new parent could stay forever,
            # because a server never deletes a container that has had no child.
            while True:
                with suppress(NoNodeError):
                    return await self._create_and_list()
                await make_within(self._ops, self._home, self._parent, self._acl, container=self._cleanup)

        try:
            return await retry(attempt)
        except anyio.get_cancelled_exc_class():
            self._lost_a_reply = True  # The create may be in flight, so `delete` has to search for it.
            raise

    async def _create_and_list(self) -> Stat:
        """Pipeline the create and a listing of the parent. The listing is used only if it has the new znode."""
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
                self._lost_a_reply |= isinstance(error, (ConnectionLossError, *TRANSIENT_REJECTIONS))
                group.cancel_scope.cancel()
        if failure is not None:
            raise failure
        self.name = path.rpartition("/")[2]
        self.siblings = listed if self.name in listed else None
        return stat

    async def _search(self) -> list[str]:
        await self._ops.sync()  # This server may lag behind the one that received the create.
        return [name for name in await children_or_empty(self._ops, self._parent) if name.startswith(self._prefix)]

    async def without_duplicates(self, names: list[str]) -> list[str]:
        """Delete any duplicates of this znode among `names`, and return the remaining names.

        A duplicate arises if a create loses its reply, and is applied only after `_search` has looked for its znode.
        """
        if not self._lost_a_reply:
            return names
        duplicates = [name for name in names if name.startswith(self._prefix) and name != self.name]
        for name in duplicates:
            await self._delete(name)
        return [name for name in names if name not in duplicates]

    async def delete(self) -> bool:
        """Delete the znode and any duplicates. Returns False if the znode was certainly gone already.

        A delete is safe to resend, because the znode's name is never reused.
        """
        return await release(self._lease, self.path, self._delete_all)

    async def _delete_all(self) -> bool:
        was_there = await self._delete(self.name) if self.name else False
        if self._lost_a_reply:
            for name in await retry(self._search):
                await self._delete(name)
        return was_there

    async def _delete(self, name: str) -> bool:
        """Delete a znode. Return False if it was already missing at the first try."""
        path = child_of(self._parent, name)
        tries = 0

        async def attempt() -> None:
            nonlocal tries
            tries += 1
            if self.leaves_mark and name == self.name and tries == 1:
                mark = mark_of(path)
                with suppress(NoAuthError, QuotaExceededError):  # The marker is only an optimisation.
                    await self._ops.transaction().create(mark, acl=self._acl).delete(mark).delete(path).commit()
                    return
            await self._ops.delete(path)

        try:
            await retry(attempt)
        except NoNodeError:
            return tries > 1  # An earlier try may have deleted it, and lost its reply.
        return True


class OneShotWatch:
    """A one-shot watch that calls `wake`. Once it has fired it is `closed`, and a new one has to be set.

    Attributes:
        event_type: the type of the event that fired it.
    """

    def __init__(self, wake: Callable[[], None]) -> None:
        self.closed = False
        self.event_type: EventType | None = None
        self._wake = wake

    def put(self, event: WatchEvent) -> None:
        self.event_type = event.type
        self.closed = True
        self._wake()

    def fail(self, error: ClientError) -> None:
        self.closed = True
        self._wake()
