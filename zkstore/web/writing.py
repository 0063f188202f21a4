"""Writes from the web UI. Each user has a client session with the server, under that user's identities.

So ACLs, quotas and limits apply as for any client, a follower forwards writes to its leader, and history records the
author. The session and its ephemeral znodes live as long as the user has a tab open.

`bytes_max` is the size limit for one request. The server would close the connection on a larger request, so such a
write raises RequestTooLargeError before it is sent.
"""

from __future__ import annotations

import socket
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import aclosing, contextmanager
from functools import partial
from typing import Any, Final

import trio

from zkstore import errors
from zkstore.client.chroot import Chroot
from zkstore.client.client import Client, connect
from zkstore.client.restoring import executor, pipelining, planner, subtrees
from zkstore.client.restoring.planner import RecordChange
from zkstore.client.session.connection import dial_in_process
from zkstore.client.session.state import SessionState
from zkstore.client.transaction import create_operation, in_batches
from zkstore.history.tree_at import TreeAt
from zkstore.model import record as records_
from zkstore.model.acl import OPEN_ACL, Acl, Identity, has_super
from zkstore.model.paths import is_at_or_below, is_reserved, parent_of
from zkstore.model.record import acl_of
from zkstore.model.stat import Stat
from zkstore.net.http import memory
from zkstore.offline.backup import jsonlines_reader
from zkstore.protocol.records import DeleteRequest, SetAclRequest, SetDataRequest
from zkstore.web.users import WebUser


class ConflictError(errors.ZkStoreError):
    """The tree differs from what the user saw when submitting the request."""


Adopt = Callable[[socket.socket, tuple[str, int], Sequence[Identity]], None]
"""Makes the server serve an in-process socket, as a client with the given address and identities."""

_SERVER: Final = "page:1"  # a placeholder address; the socket is already connected
_TIMEOUT_MS: Final = 10_000
_CONNECT_TIMEOUT_MS: Final = 3_000
_FINAL: Final = (SessionState.EXPIRED, SessionState.AUTH_FAILED, SessionState.CLOSED)
_IDLE_CHECK_S: Final = 5.0
_CLOSING_S: Final = 0.01
_LINGER_S: Final = 30.0
_LISTED_MAX: Final = 10_000
PLANNED_ZNODE_BYTES: Final = 1_500  # memory per copied or imported znode, for its record and its step in the plan
_COPIES: Final = 4  # copies of a value in memory at once: as read, as wanted, in the plan and in the request
_COPIED_BYTES_MAX: Final = 64 << 20  # the server holds the whole subtree in memory while it copies
_ADVANCED_AT_ONCE_MAX: Final = 1_000
_DELETED_MAX: Final = 500  # deletes per multi request
IMPORTED_BYTES_MAX: Final = 32 << 20
"""The size limit for an imported file, which is held in memory until its znodes are created."""
_WRITE_BYTES: Final = 50
"""The overhead of each znode in a request, besides its path and data."""
_HEADER_BYTES: Final = 8  # a request's xid and opcode


class UserSessions:
    """The users' client sessions, limited to `count_max` because each uses descriptors. `run` must be running."""

    def __init__(self, adopt: Adopt, count_max: int) -> None:
        self._adopt = adopt
        self._count_max = count_max
        self._count = 0
        self._close_events: dict[Client, trio.Event] = {}
        self._nursery: trio.Nursery | None = None
        self._clients: dict[WebUser, Client] = {}
        self._opening: dict[WebUser, trio.Lock] = {}
        self._busy: list[Client] = []

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Host the sessions' tasks until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            await trio.sleep_forever()

    async def client(self, visitor: WebUser, peer: tuple[str, int]) -> Client:
        """Return the user's client, opening a session if needed. Raises ClientError if the server is not serving."""
        async with self._opening.setdefault(visitor, trio.Lock()):
            client = self._clients.get(visitor)
            if client is None or client.state in _FINAL:
                assert self._nursery is not None, "`run` is not running"
                try:
                    client = await self._nursery.start(self._run_session, visitor, peer)
                finally:
                    if visitor not in self._clients:
                        self._opening.pop(visitor, None)
            return client

    @contextmanager
    def keep_open(self, client: Client) -> Iterator[None]:
        """Keep a client's session open during a long operation, even if its user is otherwise inactive."""
        self._busy.append(client)
        try:
            yield
        finally:
            self._busy.remove(client)

    def close(self, visitor: WebUser) -> None:
        """Close a user's session. The next write opens a new one."""
        if (client := self._clients.pop(visitor, None)) is not None:
            self._close_events[client].set()

    async def _make_room(self) -> None:
        """Wait until there is room for a session, counting those that are opening or closing. Evict one if needed."""
        while self._count >= self._count_max:
            if len(self._clients) >= self._count_max:
                self.close(min(self._clients, key=self._eviction_key))
            await trio.sleep(_CLOSING_S)

    def _eviction_key(self, visitor: WebUser) -> tuple[bool, bool, bool, float]:
        """Return the key that orders sessions for eviction, lowest first.

        Even a busy session can be evicted, because an attacker could keep every session waiting for the rest of an
        upload.
        """
        is_busy = self._clients[visitor] in self._busy
        return has_super(visitor.identities), is_busy, bool(visitor.streams), visitor.seen_s

    async def _run_session(
        self, visitor: WebUser, peer: tuple[str, int], *, task_status: trio.TaskStatus[Client]
    ) -> None:
        dial = dial_in_process(lambda server_end: self._adopt(server_end, peer, visitor.identities))
        own = None
        await self._make_room()
        self._count += 1
        try:
            async with connect(
                _SERVER, timeout_ms=_TIMEOUT_MS, connect_timeout_ms=_CONNECT_TIMEOUT_MS, dial=dial
            ) as client:
                self._clients[visitor] = own = client
                self._close_events[client] = forgotten = trio.Event()
                task_status.started(client)
                while self._clients.get(visitor) is client and client.state not in _FINAL:
                    if client not in self._busy and not self._is_active(visitor):
                        break
                    with trio.move_on_after(_IDLE_CHECK_S):
                        await forgotten.wait()
        except errors.ClientError:
            if own is None:
                raise
        finally:
            self._count -= 1
            if own is not None:
                del self._close_events[own]
            if self._clients.get(visitor) is own:  # otherwise the user already has a new session
                self._clients.pop(visitor, None)
            if visitor not in self._clients and not self._is_opening(visitor):
                self._opening.pop(visitor, None)

    def _is_opening(self, visitor: WebUser) -> bool:
        lock = self._opening.get(visitor)
        return lock is not None and lock.locked()

    def _is_active(self, visitor: WebUser) -> bool:
        return bool(visitor.streams) or trio.current_time() - visitor.seen_s < _LINGER_S


def _check_size(path: str, body: bytes, bytes_max: int) -> None:
    if (size := _HEADER_BYTES + len(body)) > bytes_max:
        raise errors.RequestTooLargeError(path, size, bytes_max)


def check_path_size(path: str, bytes_max: int) -> None:
    """Raise RequestTooLargeError if the path alone is too long for a read or delete request."""
    _check_size(path, DeleteRequest(path.encode(), -1).encode(), bytes_max)


async def create(
    client: Client, path: str, data: bytes | None, *, bytes_max: int, acl: tuple[Acl, ...] = OPEN_ACL, **kind: Any
) -> str:
    """Like `Client.create`, but check the request's size first."""
    _check_size(path, create_operation(Chroot(""), path, data, acl, **kind).request.encode(), bytes_max)
    return await client.create(path, data, acl=acl, **kind)


async def set_data(client: Client, path: str, data: bytes | None, version: int, *, bytes_max: int) -> Stat:
    """Like `Client.set`, but check the request's size first."""
    _check_size(path, SetDataRequest(path.encode(), data, version).encode(), bytes_max)
    return await client.set(path, data, version=version)


async def require_same_znode(client: Client, path: str, czxid: int | None) -> None:
    """Raise BadVersionError if the znode was recreated since the user read its `czxid`.

    A recreated znode counts its versions from 0 again, so a version check cannot detect this.
    """
    if czxid is None:
        return
    await client.sync()
    stat = await client.exists(path)
    if stat is not None and stat.czxid != czxid:
        raise errors.BadVersionError(path)


async def set_acl(
    client: Client, tree: TreeAt, path: str, acl: tuple[Acl, ...], version: int, *, with_subtree: bool, bytes_max: int
) -> int:
    """Set a znode's ACL if `version` matches, and optionally its descendants' ACLs. Return how many were set."""
    descendants = (await subtree_paths(client, tree, path))[:-1] if with_subtree else []
    longest = max([path, *descendants], key=lambda each: len(each.encode()))
    _check_size(longest, SetAclRequest(longest.encode(), acl, version).encode(), bytes_max)
    await client.set_acl(path, acl, version=version)

    async def set_one(each: str) -> bool:
        try:
            await client.set_acl(each, acl)
        except errors.NoNodeError:  # deleted concurrently
            return False
        return True

    return 1 + sum([is_set async for _, is_set in pipelining.pipelined(descendants, set_one)])


async def delete(client: Client, tree: TreeAt, path: str, version: int, count: int) -> int:
    """Delete a subtree, if it still has the `count` znodes that the user confirmed. Return that count."""
    paths = await subtree_paths(client, tree, path)
    if len(paths) != count:
        raise ConflictError(f"there are {len(paths)} znodes at and below {path} now, not {count}")
    if count == 1:
        await client.delete(path, version=version)
        return 1
    for part in in_batches(paths, lambda each: len(each.encode()) + _WRITE_BYTES, _DELETED_MAX):
        transaction = client.transaction()
        for each in part:
            transaction.delete(each)
        await transaction.commit()
    return len(paths)


async def subtree_paths(client: Client, tree: TreeAt, path: str) -> list[str]:
    """Return a subtree's paths, children before parents. Raises ConflictError if there are too many.

    The server's own `tree` shows which znodes are leaves. Listing each of thousands through the client would take many
    seconds.
    """
    found = [path]
    at = 0
    while at < len(found):
        record = tree.get(found[at].encode()) if at else None
        if record is not None and not records_.stat_of(record).num_children:
            at += 1
            continue
        try:
            names = await client.children(found[at])
        except errors.NoNodeError:
            if not at:
                raise
            del found[at]  # deleted concurrently
            continue
        found += [f"{'' if found[at] == '/' else found[at]}/{name}" for name in names]
        if len(found) > _LISTED_MAX:
            raise ConflictError(f"{path} has more than {_LISTED_MAX:,} znodes; use `zkstore shell` for that")
        at += 1
    return found[::-1]


@contextmanager
def explain_missing_parent(path: str) -> Iterator[None]:
    """Name the missing parent when creating `path` fails. The server's error names only the new znode."""
    try:
        yield
    except errors.NoNodeError as error:
        if error.path != path:
            raise
        above = parent_of(path.encode()).decode()
        raise ConflictError(f"{path} cannot be created because its parent {above} does not exist") from error


async def copy(
    client: Client, tree: TreeAt, path: str, target: str, *, moves: bool, bytes_max: int
) -> tuple[int, list[str]]:
    """Copy or move a subtree to a new path, or resume an interrupted copy. Return the znode count and warnings.

    `tree` identifies containers and TTL znodes, which a client cannot do. Ephemeral znodes belong to their sessions, so
    they are not copied. Raises RequestError.
    """
    if (target + "/").startswith(path.rstrip("/") + "/"):
        raise ConflictError(f"{target} is {path} itself, or is below it")
    if is_reserved(path.encode()):
        raise ConflictError(f"{path} belongs to the server, and cannot be copied or moved")
    await client.sync()
    source = await _read(client, tree, path)
    if moves and (living := next((each for each in source if planner.is_ephemeral(source[each])), None)):
        raise ConflictError(f"{living.decode()} is ephemeral: it cannot be moved")
    wanted, _ = subtrees.relocated(source.items(), path.encode(), target.encode())
    if not wanted:
        raise errors.NoNodeError(path)
    there = await _read(client, tree, target)
    leaving = [RecordChange(each, record, None) for each, record in source.items()] if moves else []
    fresh = [RecordChange(each, None, record) for each, record in (there | wanted).items()]
    whole = await trio.to_thread.run_sync(planner.plan, leaving + fresh)
    executor.check_request_sizes(whole, bytes_max)
    is_small = executor.fits(whole, bytes_max) and sum(step.counter for step in whole.steps) <= _ADVANCED_AT_ONCE_MAX
    if is_small and not there:
        with explain_missing_parent(target):
            return len(wanted), (await executor.execute(client, whole, bytes_max=bytes_max)).messages

    is_copied = moves and wanted.keys() < there.keys()  # a move that was interrupted while deleting the source
    can_be_cut_off = not is_small or any(step.acl != OPEN_ACL or step.counter for step in whole.steps)
    part, full = (wanted, there) if is_copied else (there, wanted)
    is_alike = all(each in full and planner.is_partly_restored(record, full[each]) for each, record in part.items())
    if not (can_be_cut_off and is_alike):
        raise errors.NodeExistsError(target)
    warnings: list[str] = []
    if not is_copied:  # finish the copy before deleting any source znode
        with explain_missing_parent(target):
            _, warnings = await _fill(client, there, wanted, bytes_max)
    try:
        await executor.execute(client, await trio.to_thread.run_sync(planner.plan, leaving), bytes_max=bytes_max)
    except errors.ZkStoreError as error:
        error.add_note(f"{target} is complete, but {path} is not deleted yet")
        raise
    return len(fresh), warnings


async def _read(client: Client, tree: TreeAt, top: str) -> dict[bytes, bytes]:
    """Read a subtree with the user's rights, and add each znode's kind from `tree`."""
    found: dict[bytes, bytes] = {}
    size = 0
    async with aclosing(_walk(client, tree, top)) as znodes:
        async for path, record in znodes:
            extras = records_.extras_of(tree.get(path.encode()) or record)
            found[path.encode()] = record
            if extras is not None:
                found[path.encode()] = records_.with_extras(record, extras._replace(acl=acl_of(record)))
            size += len(path) + len(record)
            if size > _COPIED_BYTES_MAX:
                raise ConflictError(
                    f"{top} holds more than {_COPIED_BYTES_MAX >> 20} MB; use `zkstore restore --subtree` for that"
                )
    return found


async def _walk(client: Client, tree: TreeAt, top: str) -> AsyncGenerator[tuple[str, bytes], None]:
    """Yield a subtree as the user may read it, within the server's memory limit. Raises HttpError beyond it.

    Many reads are in flight at once, so each znode is paid for before it is requested, by its size in `tree`.
    """
    paid: dict[str, int] = {}

    def pay(path: str) -> None:
        paid[path] = len(tree.get(path.encode()) or b"")
        memory.borrow(PLANNED_ZNODE_BYTES + _COPIES * (len(path) + paid[path]))

    pay(top)
    async with aclosing(subtrees.read(client, top, on_found=pay)) as znodes:
        async for path, record in znodes:
            memory.borrow(_COPIES * max(0, len(record) - paid.pop(path)))  # It may have grown since.
            yield path, record


async def _fill(
    client: Client, there: dict[bytes, bytes], wanted: dict[bytes, bytes], bytes_max: int
) -> tuple[int, list[str]]:
    """Write the wanted znodes, leaving all others unchanged. Return the number of writes, and warnings."""
    changes = await subtrees.changes(client, {path: there[path] for path in there.keys() & wanted.keys()}, wanted)
    plan = await trio.to_thread.run_sync(lambda: planner.plan(changes, checks_versions=False))
    executor.check_request_sizes(plan, bytes_max)
    return len(plan.steps), (await executor.execute(client, plan, bytes_max=bytes_max)).messages


async def import_subtree(
    client: Client, tree: TreeAt, file: bytes, target: str, bytes_max: int
) -> tuple[int, list[str]]:
    """Import an export file with its root at `target`. Return the number of writes, and warnings."""
    wanted = await trio.to_thread.run_sync(_wanted_of, file, target)
    await client.sync()
    existing = {name.decode(): len(record) for name in wanted if (record := tree.get(name)) is not None}
    memory.borrow(_COPIES * sum(existing.values()))
    async with aclosing(pipelining.pipelined(list(existing), partial(subtrees.record, client))) as znodes:
        there = {path.encode(): record async for path, record in znodes if record is not None}
    with explain_missing_parent(target):
        return await _fill(client, there, wanted, bytes_max)


def _wanted_of(file: bytes, target: str) -> dict[bytes, bytes]:
    try:
        lines = file.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise ConflictError("the file is not UTF-8; save it as UTF-8 text") from None
    records = jsonlines_reader.znodes(lines, "the file")
    if not records:
        raise ConflictError("there is no znode in this file")
    top = min(records, key=len)
    if any(not is_at_or_below(path, top) for path in records):
        raise ConflictError("the znodes in this file have no common root; export one subtree")
    return subtrees.relocated(records.items(), top, target.encode())[0]
