"""The mirror recipe: a live copy of a subtree as a mapping, and iterators over its changes and its states.

`mirror_copy` holds the znodes. `mirror_sources` keeps them up to date, by the best means that each server offers.

A reader is an instance of `Changes`.
"""

import logging
import weakref
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Final, Self

import anyio
import anyio.lowlevel

from zkstore.client.chroot import Chroot
from zkstore.client.mistakes import AsyncOnly
from zkstore.client.recipes import mirror_sources
from zkstore.client.recipes.mirror_copy import (
    Change,
    ChangeKind,
    LiveMapping,
    MirrorCopy,
    MirrorSnapshot,
    Znode,
    mark_last_changes,
)
from zkstore.client.recipes.protected import RecipeClient, children_or_empty
from zkstore.client.retrying import SESSION_ERRORS
from zkstore.client.session.session import Session
from zkstore.client.session_lease import SessionLease
from zkstore.errors import (
    ClientError,
    ConnectionLossError,
    MirrorOverflowError,
    NoAuthError,
    NoNodeError,
    RequestError,
    SessionLostError,
    SystemFailureError,
    ThrottledOpError,
)
from zkstore.model.text_paths import child_of
from zkstore.protocol.mirror import ALL_LEVELS
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import PathRequest

HOLD_BYTES = 4 << 20
"""Backpressure: while a reader has more than this unread, the mirror requests no new changes."""
UNREAD_BYTES_MAX = 64 << 20

_CHANGE_BYTES: Final = 400  # Python's memory overhead for one change, without its data
_YIELD_EVERY: Final = 256
_READY_CHANGES_MAX: Final = 256
_PAUSE_S: Final = 0.05
_TRANSIENT: Final = (ConnectionLossError, *SESSION_ERRORS)
_OVERLOADED: Final = (SystemFailureError, ThrottledOpError)
_PAUSE_S_MAX: Final = 5.0

_log = logging.getLogger("zkstore.client.mirror")


class Mirror(AsyncOnly, LiveMapping[Znode]):
    """A live, in-memory copy of the znodes at and below one path, keyed by their full paths.

    The mirror shows the subtree as it was at one zxid, which is in the attribute `zxid`. It changes only while your
    code is at an `await`. It returns to an older state only if the servers' data is wiped or restored. The client keeps
    the mirror up to date even after lost connections and sessions. The path need not exist. The mirror omits znodes
    that you may not read, and everything below them.

    Entering the block waits until the subtree is loaded, and raises NoAuthError if you may not read the path itself. If
    you passed `wait=False` to `connect` and no server is reachable, entering does not wait. The mirror is then empty,
    and `is_behind` is true, until a server answers.

    A mirror does not see changes of the usage counts in `/zookeeper/quota`, because the servers update those without a
    transaction.

    A zkstore server sends every change, including those made while the client was disconnected. With other servers,
    such as Apache ZooKeeper, the mirror rereads znodes after each watch event, and may miss intermediate values. See
    `is_exact` and `is_of_one_moment`.

    Example:
        async with client.mirror("/services") as services:
            print(services["/services/api"].data)
            async for change in services.changes():
                print(change.kind, change.path)
    """

    _noun = "mirror"  # what errors and the log call this object

    def __init__(self, client: RecipeClient, session: Session, chroot: Chroot, path: str) -> None:
        self.path = path
        self._client = client
        self._session = session
        self._copy = MirrorCopy(path, chroot)
        self._znodes = self._copy.znodes
        self._updater = mirror_sources.MirrorUpdater(session, chroot, self._copy, self._publish, self._is_held_back)
        self._readers: weakref.WeakSet[Changes] = weakref.WeakSet()
        self._moved = mirror_sources.Notifier()  # wakes the tasks that wait for an update of the copy, or for its end
        self._syncs = 0  # how many calls wait for the copy to reach a zxid; the mirror must not pause meanwhile
        self._change_count = 0
        self._scope: anyio.CancelScope | None = None
        self._is_used = self._is_entered = self._is_closed = False
        self._lease: SessionLease | None = None  # the session in which the copy was last updated
        self._problem = ""  # the problem that was last logged, until the mirror has caught up
        self._failure: Exception | None = None

    def __repr__(self) -> str:
        return f"<mirror of {self.path}: {len(self._znodes)} znodes as of {self.zxid:#x}>"

    # --- the mapping ------------------------------------------------------------------------------

    def _entered(self) -> dict[str, Znode]:
        if not self._is_entered:
            raise RuntimeError("this mirror is not open; use it inside its `async with` or `with` block")
        return self._znodes

    def __getitem__(self, path: str) -> Znode:
        return self._entered()[path]

    def __contains__(self, path: object) -> bool:
        return path in self._entered()

    def __len__(self) -> int:
        return len(self._entered())

    def snapshot(self) -> dict[str, Znode]:
        """Copy the current znodes into a dict, parents first. `keys`, `values` and `items` also use such a copy.

        Example:
            for path, znode in mirror.snapshot().items():
                await publish(path, znode.data)  # The mirror may move on meanwhile.
        """
        return self._entered().copy()

    _now = snapshot  # `LiveMapping` builds its views and iterators from `_now`.

    @property
    def zxid(self) -> int:
        """The zxid up to which the mirror includes all changes, or -1 until the subtree is first loaded.

        Example:
            has_my_write = mirror.zxid >= stat.mzxid
        """
        return self._copy.zxid

    @property
    def is_behind(self) -> bool:
        """Whether the mirror may be out of date.

        This is true while the mirror is disconnected, catching up or closed, and while it waits for you to read from a
        `changes()` iterator that has fallen behind.

        If the server stops responding, this stays false until the connection times out. If you must be sure, call
        `sync`.

        Example:
            if services.is_behind:
                log.warning("the list of services may be old")
        """
        return not self._updater.is_current or self._copy.is_hidden or self._copy.is_unreadable

    @property
    def is_exact(self) -> bool:
        """Whether the mirror has seen every change since you entered its block.

        This becomes false once the mirror has had to reread znodes to find out what changed, as with Apache ZooKeeper.

        Example:
            if not mirror.is_exact:
                log.warning("some versions may be missing from the audit trail")
        """
        return self._copy.is_exact

    @property
    def is_of_one_moment(self) -> bool:
        """Whether the mirror shows all znodes as they were at one and the same zxid, the one in the attribute `zxid`.

        With zkstore's servers, this is always true. With other servers, it is false while the subtree changes faster
        than the mirror can read it. Some znodes may then be newer than `zxid`, but none is older.

        Example:
            if accounts.is_of_one_moment:
                total = sum(int(znode.data or 0) for znode in accounts.values())
        """
        return self._updater.is_of_one_moment

    # --- waiting ----------------------------------------------------------------------------------

    def changes(self) -> Changes:
        """Yield a change for each current znode, parents first. Then yield each later change, once and in order.

        Each call returns an independent iterator, which ends when the mirror is closed. The iterator reports a znode
        when it is created, set or deleted. If a znode only gets a new child, or a new ACL that still lets you read it,
        no change is reported for that znode. The mirror still updates that znode's Stat. The mirror may already include
        changes that the iterator has not yielded yet.

        The mirror stops updating while any iterator has 4 MiB of unread changes. The exception is a call of `sync`,
        during which the mirror keeps updating, so more changes can pile up. An iterator with 64 MiB of unread changes
        raises MirrorOverflowError.

        Example:
            async for change in mirror.changes():
                if change.kind is ChangeKind.DELETED:
                    pool.remove(change.path)
        """
        reader = Changes(self)
        self._readers.add(reader)
        return reader

    def snapshots(self) -> MirrorSnapshots:
        """Yield a consistent view of the subtree now, and a new view whenever the subtree has changed.

        If you read slowly, the iterator skips to the newest view, and the mirror keeps updating. A change of a znode's
        Stat alone also produces a new view. The iterator waits until the subtree is first loaded, and ends when the
        mirror is closed.

        With servers other than zkstore's, you get no view while the subtree changes faster than the mirror can read it.
        Calling this method also adds load on such servers: from then on, the mirror requests the Stat of every znode
        after each change. It needs these Stats to detect znodes that you may not read, since they cause no watch
        events.

        Example:
            async for snapshot in mirror.snapshots():
                if snapshot.is_complete:
                    reconfigure(snapshot.znodes)
        """
        self._entered()
        self._updater.checks_each_change = True
        return MirrorSnapshots(self)

    async def unreadable(self) -> list[str]:
        """Return the sorted paths of the znodes that the mirror omits because you may not read them.

        The descendants of those znodes are not listed. The call sends requests to the server, and so may raise
        ConnectionLossError.

        Example:
            for path in await mirror.unreadable():
                log.warning("no right to read %s", path)
        """
        is_empty = not self._entered()
        parents = self._copy.parents_of_omitted()
        if not parents and not is_empty:
            return []
        znodes = self.snapshot()
        client = (await self._client.session_lease(is_patient=False)).client
        omitted = [self.path] if is_empty else []
        refused = []
        for parent in parents:
            try:
                omitted += [child_of(parent, name) for name in await children_or_empty(client, parent)]
            except NoAuthError:
                refused.append(parent)
        for path in omitted:
            try:
                if path not in znodes:
                    with suppress(NoNodeError):
                        await client.get(path)  # Before 3.8.4, Apache lets everybody call `exists`.
            except NoAuthError:
                refused.append(path)
        return sorted(refused)

    async def sync(self) -> None:
        """Wait until the mirror includes every write that was committed before this call, even if it has to reconnect.

        With servers other than zkstore's, this requests the Stat of every znode, to find changes that caused no watch
        event.

        Example:
            await client.set("/config/limit", b"5")
            await config.sync()
            assert config["/config/limit"].data == b"5"
        """
        self._entered()
        session = self._session
        body = PathRequest(b"/").encode()
        zxids = []
        while True:
            self._check_open()
            lease = await self._client.session_lease(is_patient=False)
            with suppress(*_TRANSIENT, ThrottledOpError):
                # The callback records the zxid as this reply arrives, before later replies can raise it.
                reply = await session.request(Opcode.SYNC, body, lambda _: zxids.append(session.last_zxid))
                mirror_sources.check(reply, self.path)
                if await self._reach(lease, zxids[-1]):
                    return
            await anyio.sleep(_PAUSE_S)

    async def _reach(self, lease: SessionLease, zxid: int) -> bool:
        """Wait until the copy has reached `zxid`, which was seen in the session of `lease`.

        Returns False if that session ends first, because the next one may be with servers that have other data.
        """
        undo = lease.on_end(self._moved.notify)
        self._syncs += 1
        try:
            self._updater.want(lease, zxid)
            while not lease.is_over:
                if self._lease is lease and self._updater.has_reached(zxid):
                    return True
                self._check_open()
                if self._copy.is_unreadable and self.zxid < 0:
                    raise NoAuthError(self.path)
                await self._moved.wait()
            return False
        finally:
            self._syncs -= 1
            undo()

    async def _first_copy(self) -> None:
        while self.zxid < 0:
            self._check_open()
            await self._moved.wait()

    def _check_open(self) -> None:
        if self._failure is not None:
            raise self._failure
        if self._is_closed:
            raise ClientError(f"the {self._noun} of {self.path} is closed")

    # --- lifecycle --------------------------------------------------------------------------------

    async def __aenter__(self) -> Mirror:
        if self._is_used:
            raise RuntimeError("this mirror was used before; call client.mirror() again")
        self._is_used = True
        # `while_worth_waiting` stops waiting, and returns False, if a client with `wait=False` reaches no server.
        await mirror_sources.while_worth_waiting(self._client, self._client.session_lease)
        self._client.in_background(self._run)
        try:
            if not await mirror_sources.while_worth_waiting(self._client, self._first_copy) and self.zxid < 0:
                self._warn("no server has answered yet")
        except BaseException:
            self._close()
            raise
        self._is_entered = True
        return self

    async def __aexit__(self, *_: object) -> None:
        self._close()

    def _close(self) -> None:
        self._is_closed = True
        self._updater.close()
        self._moved.notify()
        if self._scope is not None:
            self._scope.cancel()

    @property
    def _is_in_use(self) -> bool:
        return self._is_entered and not self._is_closed and not self._session.is_closed

    async def _run(self) -> None:
        try:
            with anyio.CancelScope() as self._scope:
                while not self._is_closed:
                    await self._follow(await self._client.session_lease())  # This raises once the client has ended.
        except Exception as error:  # noqa: BLE001
            self._failure = error  # Tasks that wait for the mirror raise it.
        finally:
            if not self._is_closed and self._failure is None:
                how = "is closed" if self._session.is_closed else f"has ended ({self._session.state.value})"
                self._failure = SessionLostError(f"the client {how}")
            if self._is_in_use:
                _log.warning("the %s of %s gets no more changes: %s", self._noun, self.path, self._failure)
            self._close()

    async def _follow(self, lease: SessionLease) -> None:
        """Keep the copy up to date during one session, across its connections."""
        pause_s = _PAUSE_S
        while not self._is_closed and not lease.is_over:
            try:
                with suppress(*_TRANSIENT):
                    await self._updater.follow(self._client, lease)
                pause_s = _PAUSE_S
            except RequestError as error:
                if not self._is_entered and not isinstance(error, _OVERLOADED):
                    raise
                if isinstance(error, NoAuthError) and self._copy.keeps_hidden and self.zxid < 0:
                    self._copy.is_unreadable = True
                    self._note_access()
                    self._moved.notify()
                pause_s = min(2 * pause_s, _PAUSE_S_MAX) if self._problem else _PAUSE_S
                self._warn(f"the server refuses it ({error})")
            await anyio.sleep(pause_s)
        if self._is_in_use:
            self._warn("its session was lost")

    def _warn(self, problem: str) -> None:
        if problem != self._problem:
            self._problem = problem
            _log.warning("the %s of %s is behind, and keeps trying: %s", self._noun, self.path, problem)

    def _publish(self, changes: list[Change]) -> None:
        # `_lease` is None until the first copy. Readers exist that early only if the mirror was entered with no server.
        if self._lease is None:
            self._change_count += 1
            changes = list(_initial(self._znodes, self.zxid, marks_last=False)) if self._readers else []
        self._lease = self._updater.lease
        self._change_count += len(changes)
        if self._readers:
            if self.is_of_one_moment:
                mark_last_changes(changes)
            data_bytes = sum([len(change.znode.data or b"") for change in changes])
            size = data_bytes + _CHANGE_BYTES * len(changes)
            for reader in self._readers:
                reader._add(changes, size)
        self._note_access()
        if self._problem and not self.is_behind:
            self._problem = ""
            _log.info("the %s of %s has caught up, at zxid %#x", self._noun, self.path, self.zxid)
        self._moved.notify()

    def _down_to(self, depth: int) -> Self:
        """Copy only `depth` levels below the top znode, with their true Stats. Call this first.

        A snapshot's `is_complete` is then false if there are deeper znodes. `unreadable` ignores those.
        """
        self._copy.levels = self._copy.levels._replace(depth=min(depth, ALL_LEVELS))
        return self

    def _keep_while_unreadable(self) -> None:
        """Keep the copy while the client may not read the top znode, as during a lost connection. Call this first."""
        self._copy.keeps_hidden = True

    def _note_access(self) -> None:
        if self._copy.is_unreadable:
            self._warn("this client may not read that znode")

    def _is_held_back(self) -> bool:
        return not self._syncs and any(reader._unread_bytes > HOLD_BYTES for reader in self._readers)


class Changes:
    """An iterator over a mirror's changes; see `Mirror.changes`.

    When you stop reading, close the iterator or drop all references to it. Otherwise unread changes pile up, and the
    mirror eventually stops updating.

    Example:
        changes = mirror.changes()
        first = await anext(changes)
    """

    def __init__(self, mirror: Mirror) -> None:
        self._mirror = mirror
        self._batch = _initial(mirror.snapshot(), mirror.zxid, marks_last=mirror.is_of_one_moment)
        self._batches: deque[tuple[list[Change], int]] = deque()
        # The last change of an inconsistent view waits for the next update, which may need it to carry `is_last`.
        self._withheld: Change | None = None
        self._unread_bytes = 0
        self._count = 0
        self._has_overflowed = self._is_closed = False
        if not mirror.is_of_one_moment:
            self._add(list(self._batch), size=0)

    def __aiter__(self) -> Changes:
        return self

    async def __anext__(self) -> Change:
        mirror = self._mirror
        self._count += 1
        if not self._count % _YIELD_EVERY:  # Yield to the loop, or a long backlog would keep it from sending pings.
            await anyio.lowlevel.checkpoint()
        while (change := next(self._batch, None)) is None:
            if self._batches:
                changes, size = self._batches.popleft()
                self._batch = iter(changes)
                self._unread_bytes -= size
                # If this batch has brought the backlog down to the limit, the mirror may request changes again.
                if self._unread_bytes <= HOLD_BYTES < self._unread_bytes + size:
                    mirror._updater.notifier.notify()
            elif self._has_overflowed:
                raise MirrorOverflowError(
                    f"over {UNREAD_BYTES_MAX >> 20} MiB of changes to {mirror.path} were unread while sync() kept the"
                    " mirror moving; call changes() again to start from what is there now"
                )
            elif mirror._is_closed and self._withheld is not None:
                self._batch, self._withheld = iter([self._withheld]), None
            elif mirror._failure is not None and not self._is_closed:
                raise mirror._failure
            elif self._is_closed or mirror._is_closed:
                raise StopAsyncIteration
            else:
                await mirror._moved.wait()
        return change

    def _take_ready(self) -> list[Change]:
        """Return a batch of changes that have arrived. This saves a blocking caller a thread switch per change."""
        return list(islice(self._batch, _READY_CHANGES_MAX))

    async def aclose(self) -> None:
        """Stop reading, and discard unread changes."""
        self._is_closed = True
        self._batch = iter(())
        self._withheld = None
        self._batches.clear()
        self._mirror._readers.discard(self)
        self._mirror._moved.notify()
        self._mirror._updater.notifier.notify()

    def _add(self, changes: list[Change], size: int) -> None:
        mirror = self._mirror
        if (withheld := self._withheld) is not None:
            self._withheld = None
            zxid = changes[0].zxid if changes else mirror.zxid
            changes = [withheld._replace(zxid=zxid, is_last=mirror.is_of_one_moment and not changes), *changes]
        if changes and not mirror.is_of_one_moment:
            *changes, self._withheld = changes
        if not changes:
            return
        if self._unread_bytes > UNREAD_BYTES_MAX:
            self._has_overflowed = True
            self._unread_bytes = 0
            self._batches.clear()
        if not self._has_overflowed:
            self._batches.append((changes, size))
            self._unread_bytes += size


class MirrorSnapshots:
    """An iterator over the consistent views of a mirror; see `Mirror.snapshots`."""

    def __init__(self, mirror: Mirror) -> None:
        self._mirror = mirror
        self._last: dict[str, Znode] | None = None

    def __aiter__(self) -> MirrorSnapshots:
        return self

    async def __anext__(self) -> MirrorSnapshot:
        mirror = self._mirror
        await anyio.lowlevel.checkpoint()
        while not mirror._is_closed:
            if mirror.zxid >= 0 and mirror.is_of_one_moment and mirror._znodes != self._last:
                self._last = mirror.snapshot()
                return MirrorSnapshot(mirror.snapshot(), mirror.zxid)  # The caller may edit its dict.
            await mirror._moved.wait()
        if mirror._failure is not None:
            raise mirror._failure
        raise StopAsyncIteration


def _initial(znodes: dict[str, Znode], zxid: int, *, marks_last: bool) -> Iterator[Change]:
    is_initial = is_exact = True
    for number, (path, znode) in enumerate(znodes.items(), 1):
        is_last = marks_last and number == len(znodes)
        yield Change(ChangeKind.CREATED, path, znode, zxid, is_initial, is_exact, is_last)
