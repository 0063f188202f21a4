"""Building blocks of queues, counters, barriers and partitioners: exactly-once writes, watch groups and clean-up."""

import math
import uuid
from collections.abc import Awaitable, Callable
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from typing import Final
from weakref import WeakKeyDictionary

import anyio

from zkstore.client import arguments
from zkstore.client.chroot import Chroot
from zkstore.client.operations import Operations
from zkstore.client.parents import make_parents, make_within
from zkstore.client.recipes.protected import SERVER_IS_FULL, OneShotWatch, RecipeClient, retry
from zkstore.client.retrying import TRANSIENT_REJECTIONS
from zkstore.client.transaction import Transaction
from zkstore.errors import (
    BadVersionError,
    ConnectionLossError,
    NoAuthError,
    NodeExistsError,
    NoNodeError,
    RequestError,
    SessionLostError,
    SystemFailureError,
)
from zkstore.model.acl import Acl
from zkstore.model.stat import Stat
from zkstore.model.text_paths import child_of, parent_of
from zkstore.model.watches import WatchKind

_CLEAN_UP_S_MAX: Final = 1.0
SENDS_MAX: Final = 20
"""Resends are limited, because a request that is too large makes the server close the connection on every try."""

_undeletable: Final[WeakKeyDictionary[Operations, dict[str, str]]] = WeakKeyDictionary()
"""The commit markers that each session lacks the permission to delete, keyed by their parent's path.

They are reused, because otherwise each rejected write would leak a marker.
"""


class RecipeBase:
    """The base class of a recipe at one path."""

    def __init__(self, client: RecipeClient, path: str, acl: tuple[Acl, ...]) -> None:
        Chroot("").to_server(path)  # This raises if the path is invalid.
        arguments.check_acl(acl)
        self.path = path
        self._client = client
        self._acl = tuple(acl)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.path}>"

    def _timeout(self, text: str, limit_s: float) -> TimeoutError:
        reason = "" if self._client.state.is_connected else f" (no server: {self._client.failure})"
        return TimeoutError(f"{text} within {limit_s * 1000:.0f} ms{reason}")

    async def _ensure(self, ops: Operations, path: str) -> None:
        """Create `path`, which is the recipe's own path, one below it, or its parent."""
        if len(path) < len(self.path):
            await retry(partial(make_parents, ops, self.path, self._acl))
        else:
            await retry(partial(make_within, ops, self.path, path, self._acl))

    async def _write_once[T](self, parent: str, write: Callable[[CommitMarker], Awaitable[T]]) -> T:
        """Call `write` with a commit marker below `parent`.

        If the session is lost and `write` has certainly written nothing, try again in the next session.
        """
        while True:
            ops = (await self._client.session_lease(is_patient=False)).client
            path = _undeletable.get(ops, {}).pop(parent, None) or child_of(parent, f"ticket-{uuid.uuid4().hex}")
            marker = CommitMarker(ops, path)
            try:
                while not await marker.create(self._acl):
                    await self._ensure(marker.ops, parent)
                return await write(marker)
            except SessionLostError:
                if marker.is_in_doubt:
                    raise ConnectionLossError(
                        f"the session ended before a write to {self.path} got its reply; it was done once or not at all"
                    ) from None
            except NoNodeError as error:
                if error.path != marker.path:
                    raise
            except SystemFailureError:
                raise SystemFailureError(self.path, reason=f"nothing was written; {SERVER_IS_FULL}") from None
            except NoAuthError as error:
                if error.path != marker.path:
                    raise
                raise NoAuthError(
                    self.path, reason=f"you need the rights to create and delete below {parent}"
                ) from None
            finally:
                if not marker.is_committed:
                    await clean_up(self._client, partial(marker.discard, parent))


class WriteOutcome(Enum):
    """What became of a write. It can be unknown only if the reply was lost."""

    DONE = auto()
    NOT_DONE = auto()
    UNKNOWN = auto()


class CommitMarker:
    """An ephemeral znode that a transaction deletes. If the reply is lost, the znode's absence reveals the commit.

    Somebody else may delete the marker too, so `commit` also checks other znodes before it trusts the marker's absence.
    If no other znode can confirm the commit, pass the marker's data as `kept_with`. The transaction then raises the
    marker's version by two instead of deleting it, and you delete the marker afterwards. The step is two because the
    check after a lost reply raises the version by one.
    """

    def __init__(self, ops: Operations, path: str, czxid: int = 0, *, kept_with: bytes | None = None) -> None:
        self.ops = ops
        self.path = path
        self.czxid = czxid
        self.kept_with = kept_with
        self.is_committed = False
        self.is_in_doubt = False
        self._version = 0

    async def create(self, acl: tuple[Acl, ...]) -> bool:
        """Create the marker's znode. Returns False if the parent is missing."""
        stat: Stat | None = None
        try:
            _, stat = await retry(partial(self.ops.create_with_stat, self.path, acl=acl, ephemeral=True))
        except NoNodeError:
            return False
        except NodeExistsError:  # An earlier try created it, and its reply was lost.
            with suppress(NoAuthError):
                stat = await retry(partial(self.ops.exists, self.path))
        self.czxid = stat.czxid if stat else 0
        return True

    async def discard(self, parent: str) -> None:
        """Delete the marker. If an ACL forbids that, keep the marker for the session's next write below `parent`."""
        try:
            await delete_if_exists(self.ops, self.path)
        except NoAuthError:
            if not self._version:  # A write that reuses the marker expects it to have version 0.
                _undeletable.setdefault(self.ops, {})[parent] = self.path

    async def commit(
        self,
        fill: Callable[[Transaction], object],
        witness: str = "",
        agrees: Callable[[Stat | None], object] = lambda _: True,
    ) -> None:
        """Commit the writes that `fill` adds, exactly once. After a RequestError the marker can be used again.

        `witness` is the path of another znode to check if the reply is lost and the marker is gone. `agrees` gets that
        znode's Stat, and returns whether it is consistent with a commit. If the outcome is unknown, this method raises
        ConnectionLossError and leaves `is_in_doubt` set.
        """
        sends = 0
        refusal = None

        async def attempt() -> WriteOutcome:
            nonlocal sends, refusal
            if self.is_in_doubt:
                outcome = await self._outcome(witness, agrees)
                if outcome is not WriteOutcome.NOT_DONE:
                    return outcome
            self.is_in_doubt = False
            if sends == SENDS_MAX:
                return WriteOutcome.NOT_DONE

            sends += 1
            refusal = None
            transaction = self.ops.transaction()
            if self.kept_with is None:
                transaction.delete(self.path, version=self._version)
            else:
                transaction.set(self.path, self.kept_with, version=self._version).set(self.path, self.kept_with)
            fill(transaction)
            self.is_in_doubt = True
            try:
                await transaction.commit()
            except TRANSIENT_REJECTIONS as error:
                refusal = error
                raise
            return WriteOutcome.DONE

        try:
            outcome = await retry(attempt)
        except RequestError:
            self.is_in_doubt = False
            raise
        self.is_committed = outcome is WriteOutcome.DONE
        self.is_in_doubt = outcome is WriteOutcome.UNKNOWN
        if self.is_in_doubt:
            raise ConnectionLossError(
                f"a write got no reply, and somebody has deleted {self.path}, which would tell its outcome; "
                "it was done once or not at all"
            )
        if not self.is_committed:
            raise refusal or ConnectionLossError(
                f"a write with {self.path} failed {sends} times in a row, and was not done; "
                "it may be larger than the server accepts"
            )

    async def _outcome(self, witness: str, agrees: Callable[[Stat | None], object]) -> WriteOutcome:
        """Find out what became of the transaction that got no reply."""
        stat = None
        version = -1 if self.kept_with is None else self._version
        try:
            with suppress(NoNodeError):
                # The new version also makes the earlier request fail, in case it is still in flight.
                stat = await self.ops.set(self.path, self.kept_with or b"", version=version)
        except BadVersionError:
            stat = await self.ops.exists(self.path)
        # A znode with another czxid is not our marker. `self.czxid` is 0 if the marker's czxid is unknown.
        if stat is not None and self.czxid in (0, stat.czxid):
            is_committed = self.kept_with is not None and stat.version == self._version + 2
            self._version = stat.version
            return WriteOutcome.DONE if is_committed else WriteOutcome.NOT_DONE
        if self.kept_with is not None:
            return WriteOutcome.UNKNOWN

        # The marker is gone. Check that the transaction has deleted it, and not, say, a recursive delete of its parent.
        with suppress(NoAuthError):  # A writer, such as a queue's producer, may lack the right to read.
            parent = await self.ops.exists(parent_of(self.path))
            if parent is None or parent.czxid > self.czxid:
                return WriteOutcome.UNKNOWN
            if witness and not agrees(await self.ops.exists(witness)):
                return WriteOutcome.UNKNOWN
        return WriteOutcome.DONE


class WatchGroup:
    """A group of one-shot watches: reads set them, and `wait` returns when any fires or the session ends."""

    def __init__(self, ops: Operations) -> None:
        self._ops = ops
        self._woken = anyio.Event()
        self._one_shots: dict[tuple[str, WatchKind], OneShotWatch] = {}
        self._is_reading = False

    def wake(self) -> None:
        self._woken.set()

    async def wait(self) -> None:
        """Return once something has changed since `wait` last returned."""
        await self._woken.wait()
        self._woken = anyio.Event()

    async def children(self, path: str) -> list[str] | None:
        """List and watch the children. If the znode is missing, return None and watch nothing."""
        return await self._read(self._ops.children, path, WatchKind.CHILDREN)

    async def children_and_stat(self, path: str) -> tuple[list[str], Stat] | None:
        """Like `children`, but also return the parent's Stat."""
        return await self._read(self._ops.children_and_stat, path, WatchKind.CHILDREN)

    async def exists(self, path: str) -> Stat | None:
        """Return the Stat or None, and watch the znode even if it is missing."""
        return await self._read(self._ops.exists, path, WatchKind.DATA)

    async def get(self, path: str) -> tuple[bytes | None, Stat] | None:
        """Read and watch the znode. If it is missing, return None and watch nothing."""
        return await self._read(self._ops.get, path, WatchKind.DATA)

    async def _read[T](self, read: Callable[..., Awaitable[T]], path: str, kind: WatchKind) -> T | None:
        watch = self._one_shots.get((path, kind))
        if watch is None or watch.closed:
            watch = self._one_shots[path, kind] = OneShotWatch(self.wake)
        self._is_reading = True
        try:
            found = await retry(partial(read, path, watch=watch))
        except NoNodeError:
            found = None
            del self._one_shots[path, kind]
        self._is_reading = False
        return found

    @property
    def is_watching(self) -> bool:
        return not all(watch.closed for watch in self._one_shots.values())

    def watches(self, path: str, kind: WatchKind = WatchKind.DATA) -> bool:
        """Return whether this watch is set and has not fired."""
        return (path, kind) in self._one_shots and not self._one_shots[path, kind].closed

    async def drop(self, path: str, kind: WatchKind = WatchKind.DATA) -> None:
        """Remove one watch, unless it has fired."""
        if (path, kind) in self._one_shots:
            self._one_shots[path, kind].closed = True
            await self._ops._drop_abandoned_watch(path, kind)
            self._one_shots.pop((path, kind), None)

    async def end(self) -> None:
        """Remove the watches that have not fired."""
        if self._is_reading:
            await retry(self._ops.sync)  # A cancelled read still sets its watch when its reply arrives.
        for path, kind in list(self._one_shots):
            await self.drop(path, kind)


async def clean_up(client: RecipeClient, function: Callable[[], Awaitable[object]]) -> None:
    """Run `function` to completion in the background. The caller waits for it briefly if a server is connected."""
    done = anyio.Event()

    async def run() -> None:
        try:
            await function()
        finally:
            done.set()

    client.in_background(run)
    if client.state.is_connected:
        with anyio.move_on_after(_CLEAN_UP_S_MAX, shield=True):
            await done.wait()


async def delete_if_exists(ops: Operations, path: str) -> None:
    """Delete a znode unless it is gone. The delete may be resent, so the znode's name must never be reused."""
    with suppress(NoNodeError):
        await retry(partial(ops.delete, path))


def seconds_of(timeout_ms: float | None) -> float:
    """Validate a user's `timeout_ms`, and return it in seconds for a cancel scope."""
    arguments.check_wait_ms(timeout_ms)
    return math.inf if timeout_ms is None else timeout_ms / 1000
