"""Writes: each visitor has its own session with the server, with the identities that it has proved.

So ACLs, quotas and limits hold as for every client, a follower hands on to its leader, and history tells who it was.
The session lives as long as the page is open somewhere, and with it the ephemeral znodes that were made there.

`bytes_max` is the limit for one request. The server would close the session's connection at a longer one, so such a
write is refused before it is sent, by RequestTooLargeError.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import aclosing, contextmanager
from typing import Any, Final

import trio

from zkstore.client.chroot import Chroot
from zkstore.client.client import Client, connect
from zkstore.client.restoring import executor, pipelining, planner, subtrees
from zkstore.client.restoring.planner import RecordChange
from zkstore.client.session.connection import dial_within
from zkstore.client.session.state import SessionState
from zkstore.client.transaction import create_operation, in_parts
from zkstore.errors import (
    BadVersionError,
    ClientError,
    NodeExistsError,
    NoNodeError,
    RequestTooLargeError,
    ZkStoreError,
)
from zkstore.exchange import jsonlines_reader
from zkstore.model import record as records_
from zkstore.model.acl import OPEN_ACL, Acl, Identity, has_super
from zkstore.model.paths import is_at_or_below, is_zookeepers, parent_of
from zkstore.model.record import acl_of
from zkstore.model.stat import Stat
from zkstore.net.http import memory
from zkstore.page.visitors import Visitor
from zkstore.past.tree_at import TreeAt
from zkstore.wire.records import DeleteRequest, SetAclRequest, SetDataRequest


class ConflictError(ZkStoreError):
    """The tree is not as the visitor saw it when it gave the order."""


Adopt = Callable[[socket.socket, tuple[str, int], Sequence[Identity]], None]
"""Has the server serve a socket of this process: for a client with this address and these identities."""

_SERVER: Final = "page:1"  # what stands for an address; the socket is there already
_TIMEOUT_MS: Final = 10_000
_OPENING_MS: Final = 3_000
_FINAL: Final = (SessionState.EXPIRED, SessionState.AUTH_FAILED, SessionState.CLOSED)
_LOOK_S: Final = 5.0
_CLOSING_S: Final = 0.01
_LINGER_S: Final = 30.0
_LISTED_MAX: Final = 10_000
PLANNED_ZNODE_BYTES: Final = 1_500  # what a znode of a copy or an import needs as a record and as a step of the plan
_COPIES: Final = 4  # of a copied value at once: as it was read, as it is wanted, in the plan and in its request
_COPIED_BYTES_MAX: Final = 64 << 20  # the server holds them in memory while it copies
_ADVANCED_AT_ONCE_MAX: Final = 1_000
_DELETED_MAX: Final = 500  # by one request
IMPORTED_BYTES_MAX: Final = 32 << 20
"""The limit for a file, which is held in memory until its znodes are made."""
_WRITE_BYTES: Final = 50
"""What each znode adds to a request, beside its path and data."""
_HEADER_BYTES: Final = 8  # a request's xid and opcode


class Sessions:
    """The visitors' sessions, at most `count_max`: each takes descriptors. `run` has to be running."""

    def __init__(self, adopt: Adopt, count_max: int) -> None:
        self._adopt = adopt
        self._count_max = count_max
        self._count = 0
        self._forgotten: dict[Client, trio.Event] = {}
        self._nursery: trio.Nursery | None = None
        self._clients: dict[Visitor, Client] = {}
        self._opening: dict[Visitor, trio.Lock] = {}
        self._at_work: list[Client] = []

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            await trio.sleep_forever()

    async def client(self, visitor: Visitor, peer: tuple[str, int]) -> Client:
        """The visitor's client. Raises ClientError where the server does not serve now."""
        async with self._opening.setdefault(visitor, trio.Lock()):
            client = self._clients.get(visitor)
            if client is None or client.state in _FINAL:
                assert self._nursery is not None, "nobody runs the visitors' sessions"
                try:
                    client = await self._nursery.start(self._keep, visitor, peer)
                finally:
                    if visitor not in self._clients:
                        self._opening.pop(visitor, None)
            return client

    @contextmanager
    def at_work(self, client: Client) -> Iterator[None]:
        """While it does something long, its session stays, though nothing else may be heard of the visitor."""
        self._at_work.append(client)
        try:
            yield
        finally:
            self._at_work.remove(client)

    def forget(self, visitor: Visitor) -> None:
        """End a visitor's session. Its next write begins another one."""
        if (client := self._clients.pop(visitor, None)) is not None:
            self._forgotten[client].set()

    async def _make_room(self) -> None:
        """Wait until fewer sessions than allowed are open, opening or closing. End the one that is missed least."""
        while self._count >= self._count_max:
            if len(self._clients) >= self._count_max:
                self.forget(min(self._clients, key=self._worth))
            await trio.sleep(_CLOSING_S)

    def _worth(self, visitor: Visitor) -> tuple[bool, bool, bool, float]:
        """Even a session at work may have to go: a stranger could keep all of them waiting for the rest of a file."""
        is_at_work = self._clients[visitor] in self._at_work
        return has_super(visitor.identities), is_at_work, bool(visitor.streams), visitor.seen_s

    async def _keep(self, visitor: Visitor, peer: tuple[str, int], *, task_status: trio.TaskStatus[Client]) -> None:
        dial = dial_within(lambda server_end: self._adopt(server_end, peer, visitor.identities))
        own = None
        await self._make_room()
        self._count += 1
        try:
            async with connect(_SERVER, timeout_ms=_TIMEOUT_MS, connect_timeout_ms=_OPENING_MS, dial=dial) as client:
                self._clients[visitor] = own = client
                self._forgotten[client] = forgotten = trio.Event()
                task_status.started(client)
                while self._clients.get(visitor) is client and client.state not in _FINAL:
                    if client not in self._at_work and not self._is_here(visitor):
                        break
                    with trio.move_on_after(_LOOK_S):
                        await forgotten.wait()
        except ClientError:
            if own is None:
                raise
        finally:
            self._count -= 1
            if own is not None:
                del self._forgotten[own]
            if self._clients.get(visitor) is own:  # else the visitor has another one already
                self._clients.pop(visitor, None)
            if visitor not in self._clients and not self._is_opening(visitor):
                self._opening.pop(visitor, None)

    def _is_opening(self, visitor: Visitor) -> bool:
        lock = self._opening.get(visitor)
        return lock is not None and lock.locked()

    def _is_here(self, visitor: Visitor) -> bool:
        return bool(visitor.streams) or trio.current_time() - visitor.seen_s < _LINGER_S


def _demand_room(path: str, body: bytes, bytes_max: int) -> None:
    if (size := _HEADER_BYTES + len(body)) > bytes_max:
        raise RequestTooLargeError(path, size, bytes_max)


def demand_room_for_path(path: str, bytes_max: int) -> None:
    """Raises RequestTooLargeError where the path alone is too long to read or delete the znode."""
    _demand_room(path, DeleteRequest(path.encode(), -1).encode(), bytes_max)


async def create(
    client: Client, path: str, data: bytes | None, *, bytes_max: int, acl: tuple[Acl, ...] = OPEN_ACL, **kind: Any
) -> str:
    """As `Client.create`."""
    _demand_room(path, create_operation(Chroot(""), path, data, acl, **kind).request.encode(), bytes_max)
    return await client.create(path, data, acl=acl, **kind)


async def set_data(client: Client, path: str, data: bytes | None, version: int, *, bytes_max: int) -> Stat:
    """As `Client.set`."""
    _demand_room(path, SetDataRequest(path.encode(), data, version).encode(), bytes_max)
    return await client.set(path, data, version=version)


async def demand_same(client: Client, path: str, czxid: int | None) -> None:
    """Raises BadVersionError where the znode was made anew since the visitor read its `czxid`: it counts its versions
    from 0 again, so they do not tell."""
    if czxid is None:
        return
    await client.sync()
    stat = await client.exists(path)
    if stat is not None and stat.czxid != czxid:
        raise BadVersionError(path)


async def set_acl(
    client: Client, tree: TreeAt, path: str, acl: tuple[Acl, ...], version: int, *, with_subtree: bool, bytes_max: int
) -> int:
    """Change the ACL of a znode if it still has that version, and then of all below it. Returns of how many."""
    descendants = (await below(client, tree, path))[:-1] if with_subtree else []
    longest = max([path, *descendants], key=lambda each: len(each.encode()))
    _demand_room(longest, SetAclRequest(longest.encode(), acl, version).encode(), bytes_max)
    await client.set_acl(path, acl, version=version)

    async def set_one(each: str) -> bool:
        try:
            await client.set_acl(each, acl)
        except NoNodeError:  # gone meanwhile
            return False
        return True

    return 1 + sum([is_set async for _, is_set in pipelining.answers(descendants, set_one)])


async def delete(client: Client, tree: TreeAt, path: str, version: int, count: int) -> int:
    """Delete a znode and all below it, if that is still as many znodes as the visitor has confirmed."""
    paths = await below(client, tree, path)
    if len(paths) != count:
        raise ConflictError(f"there are {len(paths)} znodes at and below {path} now, not {count}")
    if count == 1:
        await client.delete(path, version=version)
        return 1
    for part in in_parts(paths, lambda each: len(each.encode()) + _WRITE_BYTES, _DELETED_MAX):
        transaction = client.transaction()
        for each in part:
            transaction.delete(each)
        await transaction.commit()
    return len(paths)


async def below(client: Client, tree: TreeAt, path: str) -> list[str]:
    """A znode and all below it, children before their parents. Raises ConflictError where they are too many.

    `tree`, this server's own, says which have children: to ask each of thousands for its own takes many seconds.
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
        except NoNodeError:
            if not at:
                raise
            del found[at]  # gone meanwhile
            continue
        found += [f"{'' if found[at] == '/' else found[at]}/{name}" for name in names]
        if len(found) > _LISTED_MAX:
            raise ConflictError(f"{path} has more than {_LISTED_MAX:,} znodes; use `zkstore shell` for that")
        at += 1
    return found[::-1]


@contextmanager
def making(path: str) -> Iterator[None]:
    """Say which znode is missing where one cannot be made below it: the server names the new one."""
    try:
        yield
    except NoNodeError as error:
        if error.path != path:
            raise
        above = parent_of(path.encode()).decode()
        raise ConflictError(f"{path} cannot be made before {above}, which is not there") from error


async def copy(
    client: Client, tree: TreeAt, path: str, target: str, *, moves: bool, bytes_max: int
) -> tuple[int, list[str]]:
    """Copy or move a subtree to where nothing is yet, or finish that. Returns how many znodes, and warnings.

    `tree` tells containers and znodes with a TTL, which no client can; `bytes_max` is what one request may have.
    Ephemeral znodes are their sessions', and left out. Raises RequestError.
    """
    if (target + "/").startswith(path.rstrip("/") + "/"):
        raise ConflictError(f"{target} is {path} itself, or lies below it")
    if is_zookeepers(path.encode()):
        raise ConflictError(f"{path} belongs to the server, and cannot be copied or moved")
    await client.sync()
    source = await _read(client, tree, path)
    if moves and (living := next((each for each in source if planner.is_ephemeral(source[each])), None)):
        raise ConflictError(f"{living.decode()} is ephemeral: it cannot be moved")
    wanted, _ = subtrees.placed(source.items(), path.encode(), target.encode())
    if not wanted:
        raise NoNodeError(path)
    there = await _read(client, tree, target)
    leaving = [RecordChange(each, record, None) for each, record in source.items()] if moves else []
    fresh = [RecordChange(each, None, record) for each, record in (there | wanted).items()]
    whole = await trio.to_thread.run_sync(planner.plan, leaving + fresh)
    executor.demand_room(whole, bytes_max)
    is_small = executor.fits(whole, bytes_max) and sum(step.counter for step in whole.steps) <= _ADVANCED_AT_ONCE_MAX
    if is_small and not there:
        with making(target):
            return len(wanted), await executor.carry_out(client, whole, bytes_max=bytes_max)

    is_copied = moves and wanted.keys() < there.keys()  # a move that was cut off while it deleted
    can_be_cut_off = not is_small or any(step.acl != OPEN_ACL or step.counter for step in whole.steps)
    part, full = (wanted, there) if is_copied else (there, wanted)
    is_alike = all(each in full and planner.is_begun(record, full[each]) for each, record in part.items())
    if not (can_be_cut_off and is_alike):
        raise NodeExistsError(target)
    warnings: list[str] = []
    if not is_copied:  # the copy is complete before the first of the old znodes goes
        with making(target):
            _, warnings = await _fill(client, there, wanted, bytes_max)
    try:
        await executor.carry_out(client, await trio.to_thread.run_sync(planner.plan, leaving), bytes_max=bytes_max)
    except ZkStoreError as error:
        error.add_note(f"{target} is complete, but {path} is not deleted yet")
        raise
    return len(fresh), warnings


async def _read(client: Client, tree: TreeAt, top: str) -> dict[bytes, bytes]:
    """A subtree as the visitor may read it, with the kinds of its znodes."""
    found: dict[bytes, bytes] = {}
    size = 0
    async with aclosing(subtrees.read(client, top)) as znodes:
        async for path, record in znodes:
            extras = records_.extras_of(tree.get(path.encode()) or record)
            found[path.encode()] = record
            if extras is not None:
                found[path.encode()] = records_.with_extras(record, extras._replace(acl=acl_of(record)))
            size += len(path) + len(record)
            memory.borrow(PLANNED_ZNODE_BYTES + _COPIES * (len(path) + len(record)))
            if size > _COPIED_BYTES_MAX:
                raise ConflictError(
                    f"{top} holds more than {_COPIED_BYTES_MAX >> 20} MB; use `zkstore restore --subtree` for that"
                )
    return found


async def _fill(
    client: Client, there: dict[bytes, bytes], wanted: dict[bytes, bytes], bytes_max: int
) -> tuple[int, list[str]]:
    """Make the wanted znodes, and leave all others. Returns how many writes, and warnings."""
    changes = await subtrees.changes(client, {path: there[path] for path in there.keys() & wanted.keys()}, wanted)
    plan = await trio.to_thread.run_sync(lambda: planner.plan(changes, checks_versions=False))
    executor.demand_room(plan, bytes_max)
    return len(plan.steps), await executor.carry_out(client, plan, bytes_max=bytes_max)


async def bring_in(client: Client, file: bytes, target: str, bytes_max: int) -> tuple[int, list[str]]:
    """Make the znodes of an export again, the topmost at `target`. Returns how many writes, and warnings."""
    wanted = await trio.to_thread.run_sync(_wanted_of, file, target)
    there = {name: record async for path, record in subtrees.read(client, target) if (name := path.encode()) in wanted}
    with making(target):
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
        raise ConflictError("the znodes in this file have no common top; export one subtree")
    return subtrees.placed(records.items(), top, target.encode())[0]
