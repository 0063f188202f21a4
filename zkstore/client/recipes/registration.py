"""The registration recipe: an ephemeral znode that is recreated when it is lost, and never exists twice.

A background task of the client reconciles the znode with the desired state. The user's task only sets that state and
waits, so no cancellation can interrupt a request.

The task never deletes a znode of another session, not even of its own former one: between the read and the delete, that
session could end and another process take the name. The task waits instead, and the client closes the former session.
"""

import logging
import math
import re
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final, NamedTuple, Self

import anyio

from zkstore.client import arguments
from zkstore.client.chroot import Chroot
from zkstore.client.mistakes import AsyncOnly
from zkstore.client.operations import Operations
from zkstore.client.parents import make_parents
from zkstore.client.recipes.mirror_sources import Notifier, while_worth_waiting
from zkstore.client.recipes.protected import OneShotWatch, RecipeClient, children_or_empty, retry
from zkstore.client.recipes.sequence_numbers import NUMBER, oldest_first
from zkstore.client.session_lease import SessionLease
from zkstore.errors import (
    BadVersionError,
    ClientError,
    ConfigError,
    ConnectionLossError,
    InvalidAclError,
    MarshallingError,
    NoAuthError,
    NodeExistsError,
    NoNodeError,
    RequestError,
    SessionLostError,
    ZkStoreError,
)
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.integers import hex_text
from zkstore.model.stat import Stat
from zkstore.model.text_paths import child_of, parent_of

_DATA_BYTES_MAX: Final = 1_000_000  # By default, a server closes the connection on a longer request.
_DATA_BYTES_SAFE: Final = 1024  # Data up to this size is never blamed for a lost connection.
# If writing the same large data loses the connection this many times in a row, assume that the data exceeds the
# server's request size limit.
_WRITES_MAX: Final = 5
_LEAVE_S_MAX: Final = 2.0
_RETRY_AFTER_ERROR_S: Final = 1.0

_log = logging.getLogger("zkstore.client.registration")

_creating: weakref.WeakValueDictionary[tuple[SessionLease, str], anyio.Lock] = weakref.WeakValueDictionary()
"""Locks that allow each session only one create in flight per path.

Otherwise, after a lost reply, `_search` could mistake another registration's znode for its own.
"""


class _Attempt(NamedTuple):
    """A create that has no reply yet. Its znode would have a czxid above `after_zxid`."""

    session_id: int
    after_zxid: int
    data: bytes


class _WatchedPath(NamedTuple):
    path: str
    receiver: OneShotWatch


def _data_of(given: bytes) -> bytes:
    data = arguments.data_of(given) or b""
    if len(data) > _DATA_BYTES_MAX:
        raise ConfigError(f"a registration's data has {len(data)} bytes; give at most {_DATA_BYTES_MAX}")
    return data


class Registration(AsyncOnly):
    """An ephemeral znode that exists while you are in the block. `Client.register` and `Group.join` create it.

    If the session is lost or the znode is deleted, the client creates the znode again, as soon as the old one is gone.
    With `sequential`, each new znode gets a new sequence number. If somebody changes the znode's data, the client
    writes your data again.

    Missing parents are created. With `cleanup=True`, they are created as container znodes. The server deletes a
    container, including any data in it, after its last child is gone.

    Entering the block waits until your znode exists. That takes time if another session has a znode at the same path,
    for example the old session of your own process after a crash. After `timeout_ms`, entering raises NodeExistsError,
    or ConnectionLossError if no server has answered. With 0, the client tries once and does not wait. If you passed
    `wait=False` to `connect` and give no `timeout_ms`, entering does not wait for an unreachable server.

    The registration never interrupts the code in your block. If another session takes the path or a write is rejected,
    the registration logs the problem and keeps trying.

    Suppose that somebody deletes your znode, and another process immediately creates one at the same path. Your
    registration may then overwrite or delete that process's znode, because a write cannot check who owns a znode. If
    that process uses a registration too, it restores its znode.

    Example:
        async with client.register("/workers/w1", b"idle") as registration:
            await registration.update(b"busy")
    """

    _is_replaced_on_update = False  # whether new data needs a new sequential znode

    def __init__(
        self,
        client: RecipeClient,
        path: str,
        data: bytes = b"",
        *,
        sequential: bool = False,
        timeout_ms: float | None = None,
        acl: tuple[Acl, ...] = OPEN_ACL,
        cleanup: bool = False,
    ) -> None:
        arguments.check_path(path)
        # This raises if the path is invalid. The 0 stands for the sequence number, which may follow a slash.
        Chroot("").to_server(f"{path}0" if sequential else path)
        if path == "/" and not sequential:
            raise ConfigError("the root cannot be registered; give a path such as /workers/w1")
        arguments.check_wait_ms(timeout_ms)
        arguments.check_acl(acl)
        self._client = client
        self._requested_path = self._path = path
        self._is_sequential = sequential
        self._cleanup = cleanup
        self._timeout_ms = timeout_ms
        self._acl = tuple(acl)
        self._data = _data_of(data)
        self._written: bytes | None = None  # the data that was last seen in the znode
        # The owning session and the czxid of the znode at `_path`, if it is ours. The czxid is 0 while unknown.
        self._owner = self._czxid = 0
        self._attempt: _Attempt | None = None
        self._lease: SessionLease | None = None  # the session in which the znode was last seen
        self._watch: _WatchedPath | None = None
        self._writes = 0  # writes that lost their connection since the data was last changed or seen in the znode
        self._other_owner = 0  # the other session that holds the name
        self._refusal: ZkStoreError | None = None  # the error with which a server has rejected the last step
        self._failure: Exception | None = None  # the error that has ended the background task
        self._is_used = self._is_entered = self._is_wanted = self._is_running = False
        self._is_due = True  # whether the background task has to compare the znode with the desired state again
        self._is_logged_missing = False  # whether the znode has been logged as missing
        self._woken = Notifier()  # wakes the background task
        self._moved = Notifier()  # wakes the user's tasks

    def __repr__(self) -> str:
        return f"<Registration {self._path}{'' if self.is_registered else ' (not registered)'}>"

    @property
    def path(self) -> str:
        """The path of the registered znode. If you registered it with `sequential`, this is its most recent path."""
        return self._path

    @property
    def data(self) -> bytes:
        """The data that the registration maintains in its znode."""
        return self._data

    @property
    def is_registered(self) -> bool:
        """Whether the znode exists now, as far as the client knows."""
        return self._is_wanted and self._lease is not None and not self._lease.is_over

    async def update(self, data: bytes) -> None:
        """Change the znode's data. Waits until the server has stored `data`, or newer data from a later `update`.

        If the session is lost, the call keeps waiting in a new session.

        If you cancel the call, the data is still written. If a server rejects the new data, the registration keeps the
        previous data.
        """
        data = _data_of(data)
        self._check_open()
        self._want(data)
        while not (self.is_registered and self._written == self._data and not self._is_due):
            await self._moved.wait()
            self._check_open()
            if (refusal := self._refusal) is not None:
                if self._data is data and self._written is not None:
                    self._want(self._written)
                raise refusal

    def _want(self, data: bytes) -> None:
        self._data = data
        self._refusal = None
        self._writes = 0
        self._wake()

    def _check_open(self) -> None:
        if self._failure is not None:
            raise self._failure
        if not self._is_wanted:
            raise ClientError(f"the registration of {self._path} is not open; use it inside its `async with` block")

    async def __aenter__(self) -> Self:
        if self._is_used:
            raise RuntimeError("this registration was used before; make a new one")
        self._is_used = True
        try:
            await self._enter()
        except BaseException:
            await self._withdraw()
            raise
        self._is_entered = True
        return self

    async def _enter(self) -> None:
        if self._timeout_ms is None:
            # `while_worth_waiting` stops waiting, and returns False, if a client with `wait=False` reaches no server.
            await while_worth_waiting(self._client, self._client.session_lease)
            self._start()
            if not await while_worth_waiting(self._client, self._until_decided) and not self.is_registered:
                self._log_missing("no server has answered yet")
            return
        # `timeout_ms=0` means one try, which still needs time for a reply. It may take up to the session timeout.
        limit_ms = self._timeout_ms or self._client.timeout_ms
        with anyio.move_on_after(limit_ms / 1000):
            await self._client.session_lease()
            self._start()
            await self._until_decided()
        if self.is_registered:
            return
        if self._other_owner:
            raise self._name_taken_error()
        raise ConnectionLossError(
            f"no server answered within {limit_ms:.0f} ms, so {self._requested_path} is not registered"
        )

    def _start(self) -> None:
        self._is_wanted = self._is_running = True
        self._client.in_background(self._run)

    async def _until_decided(self) -> None:
        """Wait until the znode has our data. With `timeout_ms=0`, also return if another session holds the name."""
        while not (self._timeout_ms == 0 and self._other_owner):
            self._check_open()
            if self.is_registered and self._written is not None:
                return
            if self._refusal is not None:
                raise self._refusal
            await self._moved.wait()

    async def __aexit__(self, *_: object) -> None:
        await self._withdraw()

    async def _withdraw(self) -> None:
        self._is_wanted = False
        self._wake()
        self._moved.notify()
        with anyio.move_on_after(_LEAVE_S_MAX, shield=True):
            while self._is_running and self._client.state.is_connected:
                await self._moved.wait()

    def _name_taken_error(self) -> NodeExistsError:
        error = NodeExistsError(self._path)
        holder = (
            f"the session {hex_text(self._other_owner)} holds it" if self._other_owner else "it is a persistent znode"
        )
        error.add_note(f"{holder}; register another name")
        return error

    def _log_missing(self, reason: str) -> None:
        if self._is_wanted and not self._is_logged_missing:
            self._is_logged_missing = True
            _log.warning("%s is not registered: %s", self._path, reason)

    def _wake(self) -> None:
        self._is_due = True
        self._woken.notify()

    # --- the background task ----------------------------------------------------------------------

    async def _run(self) -> None:
        try:
            while self._is_wanted:
                lease = await self._client.session_lease()  # This raises once the client has ended.
                undo = lease.on_end(self._wake)
                try:
                    with suppress(SessionLostError):
                        await self._maintain(lease)
                        await self._leave(lease)
                finally:
                    undo()
                    if self._lease is not None and lease.is_over and not lease._is_closed:
                        self._log_missing("its session was lost")
                    self._lease = self._watch = None
        except Exception as error:  # noqa: BLE001 - the user's task raises it
            self._failure = error
            if self._is_entered and not isinstance(error, SessionLostError):
                _log.warning("%s is no longer maintained, and may stay until its session ends: %s", self._path, error)
        finally:
            if self._is_wanted and self._failure is None:
                self._failure = SessionLostError("the client is closed")
            self._is_running = False
            self._moved.notify()

    async def _maintain(self, lease: SessionLease) -> None:
        if self._owner:
            await retry(lease.client.sync)  # A lagging server might not show the former session's znode.
        while self._is_wanted:
            self._is_due = False
            pause_s = math.inf
            try:
                if not await retry(partial(self._reconcile, lease)):
                    self._is_due = True
                    continue
                self._refusal = None
            except RequestError as error:
                if self._is_entered and str(error) != str(self._refusal):
                    _log.warning("cannot maintain %s, and will try again: %s", self._path, error)
                self._refusal = error
                pause_s = _RETRY_AFTER_ERROR_S
            self._moved.notify()
            if not self._is_due:
                with anyio.move_on_after(pause_s):
                    await self._woken.wait()

    async def _reconcile(self, lease: SessionLease) -> bool:
        """Take one step towards the desired state. Returns True if there is nothing to do until something changes."""
        await self._search(lease)
        found = await self._read_and_watch(lease) if self._owner or not self._is_sequential else None
        data = self._data
        other_owner, self._other_owner = self._other_owner, 0
        if not self._is_wanted:
            return True

        stored, stat = found or (None, None)
        is_own = stat is not None and self._is_own(stat)
        if self._lease is not None and not is_own:
            self._log_missing("its znode was deleted")
        if stat is None or (self._is_sequential and not is_own):
            self._lease = None
            self._owner = 0
            await self._create(lease, data)
            return False

        if not is_own:
            self._lease = None
            self._owner = 0
            self._other_owner = stat.ephemeral_owner
            if not self._other_owner:
                raise self._name_taken_error()
            if self._other_owner != other_owner and self._timeout_ms != 0:
                _log.warning("waiting for %s, which the session %s holds", self._path, hex_text(self._other_owner))
            return True

        self._czxid = stat.czxid
        if self._owner != lease.session_id:
            return True  # The znode belongs to our former session, so wait until that has ended.
        self._lease = lease
        if self._is_logged_missing:
            self._is_logged_missing = False
            _log.info("%s is registered now", self._path)

        if stored == data:
            self._written = data
            self._writes = 0
            return True
        if self._is_replaced_on_update and self._is_sequential:
            await self._create(lease, data, replaces=True)
        else:
            with suppress(NoNodeError, BadVersionError), self._writing(data):
                await lease.client.set(self._path, data, version=stat.version)
        return False

    @contextmanager
    def _writing(self, data: bytes) -> Iterator[None]:
        """Stop retrying a write on which the server keeps closing the connection, as that disrupts the whole client."""
        try:
            yield
        except ConnectionLossError:
            self._writes += 1
            if self._writes < _WRITES_MAX or len(data) <= _DATA_BYTES_SAFE:
                raise
            error = MarshallingError(self._requested_path)
            error.add_note(
                f"the server keeps closing the connection on these {len(data)} bytes; check its jute.maxbuffer"
            )
            raise error from None

    def _is_own(self, stat: Stat) -> bool:
        return self._owner != 0 and stat.ephemeral_owner == self._owner and self._czxid in (0, stat.czxid)

    async def _read_and_watch(self, lease: SessionLease) -> tuple[bytes | None, Stat] | None:
        """Read the znode, and watch it."""
        if self._watch is not None and self._watch.path != self._path:
            await self._stop_watching(lease)
        watch = OneShotWatch(self._wake) if self._watch is None or self._watch.receiver.closed else None
        try:
            found = await lease.client.get(self._path, watch=watch)
        except NoNodeError:
            return None
        if watch is not None:
            self._watch = _WatchedPath(self._path, watch)
        return found

    async def _stop_watching(self, lease: SessionLease) -> None:
        watched, self._watch = self._watch, None
        if watched is not None and not watched.receiver.closed:
            watched.receiver.closed = True
            await lease.client._drop_abandoned_watch(watched.path)

    async def _create(self, lease: SessionLease, data: bytes, *, replaces: bool = False) -> None:
        ops = lease.client
        parent = parent_of(self._requested_path)
        async with _creating.setdefault((lease, self._requested_path), anyio.Lock()):
            # After making the parent, create the znode even if it is no longer wanted, because a server never deletes a
            # container that has had no child.
            while (above := await ops.exists(parent)) is None:
                await self._make_parent(ops)
            self._attempt = _Attempt(lease.session_id, above.pzxid, data)
            writes = ops.transaction().delete(self._path) if replaces else ops.transaction()
            writes.create(self._requested_path, data, acl=self._acl, ephemeral=True, sequential=self._is_sequential)
            try:
                with self._writing(data):
                    results = await writes.commit()
                    self._path = str(results[-1])
                    self._owner = lease.session_id
                    self._czxid = 0
            except NoNodeError, NodeExistsError:
                pass
            except NoAuthError, InvalidAclError:
                self._attempt = None
                raise
            except ZkStoreError:
                await retry(partial(self._search, lease))
                raise
            self._attempt = None

    async def _make_parent(self, ops: Operations) -> None:
        await make_parents(ops, self._requested_path, self._acl, container=self._cleanup)

    async def _search(self, lease: SessionLease) -> None:
        """Find out whether a create whose reply was lost has been applied, in this session or a former one."""
        if (attempt := self._attempt) is None:
            return
        await lease.client.sync()  # This server may lag behind the one that received the create.
        paths = [self._requested_path]
        if self._is_sequential:
            parent = parent_of(self._requested_path)
            paths = [child_of(parent, name) for name in await children_or_empty(lease.client, parent)]
            paths = list(oldest_first(paths, re.compile(f"{re.escape(self._requested_path)}(?P<number>{NUMBER})")))
        for path in reversed(paths):  # newest first
            with suppress(NoNodeError, NoAuthError):
                data, stat = await lease.client.get(path)
                if stat.czxid <= attempt.after_zxid:
                    # The remaining znodes are older still, unless this one is persistent and was numbered by hand.
                    if stat.ephemeral_owner:
                        break
                elif (stat.ephemeral_owner, data) == (attempt.session_id, attempt.data):
                    self._path = path
                    self._owner = attempt.session_id
                    self._czxid = stat.czxid
                    break
        self._attempt = None

    async def _leave(self, lease: SessionLease) -> None:
        async def delete() -> None:
            await self._search(lease)
            if self._owner != lease.session_id:
                return
            # After a lost reply, a lagging server could show our deleted znode while another process has the name.
            await lease.client.sync()
            with suppress(NoNodeError):
                with suppress(NoAuthError):  # The znode's ACL may forbid reading it.
                    _, stat = await lease.client.get(self._path)
                    if not self._is_own(stat):
                        return
                await lease.client.delete(self._path)

        await retry(delete)
        await self._stop_watching(lease)
