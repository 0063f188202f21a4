"""One entry in a lock's wait queue, from the create of its znode to the delete, within one session.

A background task of the client sends all requests. The user's task only waits for it, and withdraws the claim without
an `await`. So no cancellation can interrupt a request, not even asyncio's own, which ignores shields.

A waiter whose predecessor is gone usually has to list the contenders again, because the predecessor may have given up
instead of holding the lock. That makes a long queue quadratic. So a holder that waited in a long queue creates a marker
znode as it releases, and its successor watches for it. The marker proves that nobody else was ahead. Without a marker,
the successor lists the contenders.

A contender of the kind "lease" uses a semaphore, and `leases` is how many holders that semaphore allows. A
`SessionLease` is unrelated: it tells how long the session is certain to last.
"""

import logging
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

import anyio

from zkstore.client.recipes.contenders import blocker_of, in_order
from zkstore.client.recipes.detection import ContenderName
from zkstore.client.recipes.held import Held
from zkstore.client.recipes.protected import OneShotWatch, ProtectedZnode, children_or_empty, mark_of, retry
from zkstore.client.session_lease import SessionLease
from zkstore.errors import ConfigError, NoNodeError, SessionLostError, ZkStoreError
from zkstore.model.acl import Acl
from zkstore.model.text_paths import child_of
from zkstore.model.watches import EventType

_WATCH_OWN_AFTER_S: Final = 0.02
"""A contender watches its own znode only after this delay.

If it waits or holds the lock for less time, its next listing or its own delete shows whether the znode was deleted.
"""

_LONG_LINE: Final = 8
"""The queue position from which release markers are used. Shorter queues are cheap to list."""

_log = logging.getLogger(__name__)


class _TurnProof(NamedTuple):
    """The watch and the event, if any, that prove that a waiter's turn has come, without another listing."""

    watch: OneShotWatch | None = None
    event: EventType | None = None

    @property
    def has_fired(self) -> bool:
        return self.watch is not None and self.watch.event_type == self.event


def _leaves_mark(place: ContenderName, position: int) -> bool:
    """Return whether the contender at this position must create a marker when it releases the lock.

    A contender's position only decreases. So if its successor expects a marker, the contender has also been at a
    position that obliges it to create one.
    """
    return place.kind == "exclusive" and position >= _LONG_LINE


class Claim:
    """One attempt to get a lock. `run` contends until `withdraw` is called or the znode is lost.

    Attributes:
        decided: set when the claim is granted (`held`), fails (`error`), would have to wait (`is_busy`) or is lost.
        finished: set when nothing of it is left on the server, or its session has ended.
    """

    def __init__(
        self,
        lease: SessionLease,
        path: str,
        prefix: str,
        data: bytes,
        acl: tuple[Acl, ...],
        *,
        waits: bool,
        cleanup: bool,
    ) -> None:
        self.decided = anyio.Event()
        self.finished = anyio.Event()
        self.held: Held | None = None
        self.error: Exception | None = None
        self.is_busy = False
        self._lease = lease
        self._ops = lease.client
        self._path = path
        self._data = data
        self._acl = acl
        self._waits = waits
        self._znode = ProtectedZnode(lease, path, prefix, data, acl, cleanup=cleanup)
        self._is_wanted = True
        self._woken = anyio.Event()
        self._one_shots: dict[str, OneShotWatch] = {}  # by path; the watch on the lock's own path is a children watch
        self._czxids: dict[str, int] = {}
        self._proof: _TurnProof | None = None
        self._mark: str | None = None  # the path of the predecessor's marker, if this claim watches for one
        self._owes_mark = False  # whether this claim must create a marker when it releases the lock

    def withdraw(self) -> None:
        """Release the lock, or stop waiting for it."""
        self._is_wanted = False
        self._wake()

    def _wake(self) -> None:
        self._woken.set()

    def _end_with_session(self) -> None:
        if self.held is not None:
            self.held._lose_with_session()
        self.withdraw()
        self.decided.set()
        self.finished.set()

    async def run(self) -> None:
        undo = self._lease.on_end(self._end_with_session)
        try:
            with suppress(SessionLostError):
                try:
                    await self._contend()
                except SessionLostError:
                    raise
                except Exception as error:  # noqa: BLE001 - the user's task raises it
                    self._fail(error)
                self.decided.set()
                while self._is_wanted and self.held is not None:  # A lost holder withdraws when its work has ended.
                    self._woken = anyio.Event()
                    await self._woken.wait()
                await self._leave()
            if self.held is not None:
                self.held._lose_with_session()
        except BaseException:
            self._end_with_session()
            raise
        finally:
            undo()
            self.decided.set()
            self.finished.set()

    def _fail(self, error: Exception) -> None:
        if self.held is None:
            self.error = error
        else:
            self.held._lose(f"its znode cannot be watched ({error})")

    async def _contend(self) -> None:
        stat = await self._znode.create(lambda: self._is_wanted)
        if stat is None or not await self._wait_for_turn():
            return
        await self._lease.confirm()  # A server that is cut off from the leader would show the same contenders.
        if self._is_wanted:
            self._znode.leaves_mark = self._owes_mark
            with self._lease.relied_on():
                self.held = Held(self._lease, self._path, self._znode.path, stat.czxid, self._acl)
                self.decided.set()
                await self._guard(self.held)

    # --- waiting ----------------------------------------------------------------------------------

    async def _wait_for_turn(self) -> bool:
        """Wait for this claim's turn. Returns False if it is withdrawn or its znode is gone."""
        session = self._lease._session
        while self._is_wanted:
            self._woken = anyio.Event()
            connection = session.connections
            is_turn = await self._check_turn()
            if is_turn is not None:
                return is_turn and self._is_wanted
            if self._proof is not None and not self._proof.has_fired:
                await self._sleep()
            has_proof = self._proof is not None and self._proof.has_fired
            # After a reconnect the proof does not count. The server sends the missed events in no particular order, so
            # our own znode may have been deleted first.
            if has_proof and self._is_wanted and connection == session.connections:
                # There was no listing, so check that our znode still exists.
                return await self._watch(self._znode.path)
        return False

    async def _check_turn(self) -> bool | None:
        """Return True if it is this claim's turn, False if it never will be, and None to wait or list again."""
        # The first check can use the listing that was requested together with the create.
        names, self._znode.siblings = self._znode.siblings, None
        if names is None:
            names = await children_or_empty(self._ops, self._path)
        line = await in_order(self._ops, self._path, await self._znode.without_duplicates(names), self._czxids)
        position = next((at for at, place in enumerate(line) if place.znode == self._znode.name), None)
        if position is None:
            return False

        own = line[position]
        ahead = line[:position]
        self._check_same_leases(own, line[0])
        self._owes_mark |= _leaves_mark(own, position)
        blocker = blocker_of(own, ahead)
        if blocker is None:
            if own.kind == "lease" and own is not line[-1]:
                return await self._notify_successor()
            return True
        if not self._waits:
            self.is_busy = True
            return False
        self._proof = await self._watch_blockers(own, ahead, blocker)
        return None

    def _check_same_leases(self, own: ContenderName, first: ContenderName) -> None:
        """Raise ConfigError if `leases` differs from the first contender's. A semaphore's users must agree on it."""
        if own.leases != first.leases:
            theirs, ours = (
                f"a semaphore with leases={each.leases}" if each.leases else "a lock" for each in (first, own)
            )
            raise ConfigError(
                f"{self._path} is in use as {theirs}, and you asked for {ours}; "
                "all its users must agree, and can change it only while nobody uses it"
            )

    async def _notify_successor(self) -> bool:
        """Touch our znode, so that the next semaphore waiter, which watches it, learns that it is now the first.

        Returns False if our znode is gone.
        """
        try:
            await retry(partial(self._ops.set, self._znode.path, self._data))
        except NoNodeError:
            return False
        return True

    async def _watch_blockers(
        self, own: ContenderName, ahead: list[ContenderName], blocker: ContenderName
    ) -> _TurnProof | None:
        """Watch what must change before our turn can come. Returns None if the contenders must be listed again."""
        target = child_of(self._path, blocker.znode)
        if own.kind == "lease":
            if len(ahead) == own.leases:
                target = self._path  # Any holder may leave, so the first waiter watches them all.
            if self._is_watched(target):
                return _TurnProof()  # An empty proof: wait for the watch, and then list again.
            await self._watch(target)
            return None  # The change may have happened before the watch was set.

        is_only_blocker = blocker_of(own, [place for place in ahead if place is not blocker]) is None
        wants_mark = not is_only_blocker and _leaves_mark(blocker, ahead.index(blocker))
        mark = await self._watch_mark(mark_of(target) if wants_mark else None)
        if not await self._watch(target):
            return None
        if is_only_blocker:
            return _TurnProof(self._one_shots[target], EventType.NODE_DELETED)
        return _TurnProof(mark, EventType.NODE_CREATED)

    async def _watch_mark(self, path: str | None) -> OneShotWatch | None:
        """Watch for the marker at `path` instead of the previous one, which may never be created."""
        former, self._mark = self._mark, path
        if former is not None and former != path and self._is_watched(former):
            self._one_shots[former].closed = True
            await self._ops._drop_abandoned_watch(former)
        if path is None:
            return None
        if not self._is_watched(path):
            watch = OneShotWatch(self._wake)
            await retry(partial(self._ops.exists, path, watch=watch))
            self._one_shots[path] = watch
        return self._one_shots[path]

    async def _sleep(self) -> bool:
        """Wait until a watch fires or the claim is withdrawn. Returns False if our znode turns out to be gone."""
        if not self._is_watched(self._znode.path):
            with anyio.move_on_after(_WATCH_OWN_AFTER_S):
                await self._woken.wait()
            if not self._woken.is_set() and not await self._watch(self._znode.path):
                return False
        await self._woken.wait()
        return True

    def _is_watched(self, path: str) -> bool:
        return path in self._one_shots and not self._one_shots[path].closed

    async def _watch(self, path: str) -> bool:
        """Watch `path`, or return False if it is gone.

        This avoids `exists`, which also watches a missing znode. That watch would leak, because names are never reused.
        """
        if self._is_watched(path):
            return True
        watch = OneShotWatch(self._wake)
        read = self._ops.children if path == self._path else self._ops.get
        try:
            await retry(partial(read, path, watch=watch))
        except NoNodeError:
            return False
        self._one_shots = {each: other for each, other in self._one_shots.items() if not other.closed} | {path: watch}
        return True

    # --- holding and leaving ----------------------------------------------------------------------

    async def _guard(self, held: Held) -> None:
        """Return when the lock is released, or when somebody has deleted its znode."""
        while self._is_wanted:
            self._woken = anyio.Event()
            # After an event on our znode, only a new read shows whether it was deleted.
            has_fired = held.znode in self._one_shots and not self._is_watched(held.znode)
            if (has_fired and not await self._watch(held.znode)) or not await self._sleep():
                held._lose_with_znode()
                return

    async def _leave(self) -> None:
        try:
            if not await self._znode.delete() and self.held is not None:
                self.held._lose_with_znode()
            if self.held is not None:
                await self.held._commits.discard_markers()
            # The delete has already fired the watches on our znode and on its parent.
            for path, watch in self._one_shots.items():
                if not watch.closed and path not in (self._path, self._znode.path):
                    watch.closed = True
                    await self._ops._drop_abandoned_watch(path)
        except SessionLostError:
            raise
        except ZkStoreError as error:
            _log.warning("cannot release %s: %s", self._znode.path, error)
            self.error = self.error or error
