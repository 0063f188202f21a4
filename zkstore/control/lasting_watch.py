"""A watch that lasts across lost connections and sessions, and reports what has changed meanwhile.

While it can, it follows a mirror, to which a zkstore server sends every version, also those from the time without a
connection. A mirror copies a whole subtree, so with other servers, or once that is too large or partly unreadable, it
uses a persistent watch. It then remembers each znode's Stat, and reads the znodes again after each reconnect.
A subtree has that watch from the start, so that it misses nothing below a znode that becomes unreadable.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

import trio

from zkstore.client import extensions, internals
from zkstore.client.client import Client
from zkstore.client.recipes.mirror import Changes, Mirror
from zkstore.client.recipes.mirror_copy import Change, ChangeKind, Znode
from zkstore.client.reply_errors import error_for
from zkstore.client.retrying import TRANSIENT_ERRORS
from zkstore.client.session.frames import PlannedRequest
from zkstore.client.transaction import in_batches
from zkstore.client.watch_table import WatchEvent
from zkstore.client.watching import Watch
from zkstore.control.pending_events import PendingEvents
from zkstore.errors import ClientError, NoAuthError, NoNodeError, NotReadOnlyError, WatchOverflowError
from zkstore.model.paths import is_at_or_below
from zkstore.model.stat import ZERO_STAT, Stat
from zkstore.model.text_paths import child_of
from zkstore.model.watches import EventType
from zkstore.protocol import mirror as wire
from zkstore.protocol.opcodes import AddWatchMode, Opcode
from zkstore.protocol.records import PathWatchRequest
from zkstore.protocol.responses import DataResponse, StatResponse
lazy from zkstore.restoring.preview import listed

ZNODES_MAX = 10_000
"""A watch without data keeps no copy of a larger subtree."""

_POLL_INTERVAL_S: Final = 0.2
_READS_IN_FLIGHT_MAX: Final = 100
_UNREAD: Final = ZERO_STAT
"""Stands for the Stat of a znode that was deleted before it could be read, until the deletion is told."""
_EVENT_TYPES: Final = {
    ChangeKind.CREATED: EventType.NODE_CREATED,
    ChangeKind.CHANGED: EventType.NODE_DATA_CHANGED,
    ChangeKind.DELETED: EventType.NODE_DELETED,
}


class Report(NamedTuple):
    """One change.

    Attributes:
        type: None for a znode that was there at the start, which only a watch with data reports.
        data: the new value, if the watch is with data and the change has one.
        is_reread: whether the change was found by comparing, so that others before it may be missing.
        is_unread: whether the znode was deleted before its value could be read.
    """

    type: EventType | None
    path: str
    zxid: int
    data: bytes | None = None
    is_reread: bool = False
    is_unread: bool = False


class LastingWatch:
    """Calls `tell` with each change of `top` and its list of children, or of its subtree. `warn` gets the rest."""

    def __init__(
        self,
        client: Client,
        top: str,
        tell: Callable[[Report], None],
        warn: Callable[[str], None],
        *,
        is_recursive: bool,
        with_data: bool,
    ) -> None:
        self._client = client
        self._top = top
        self._tell = tell
        self._warn = warn
        self._is_recursive = is_recursive
        self._with_data = with_data
        self._znodes_max = math.inf if with_data else ZNODES_MAX
        self._stats: dict[str, Stat] | None = None  # what has been told; None at first, and if that would be too much
        self._watch: Watch | None = None
        self._events = PendingEvents(Watch())  # those of a watch beside the mirror
        self._hidden: set[str] = set()  # the paths that have left the mirror with a warning
        self._has_begun = False
        self._connection = -1  # the connection whose events follow on what has been told
        self._told_zxid = 0  # Events up to this zxid are not told, because a mirror or a read has covered them.

    async def run(self) -> None:
        """Run until cancelled. Raises RequestError, and ClientError if the client ends."""
        client = self._client
        await client.session_lease()  # From now on, the client replaces a lost session.
        if await client.retry(self._suits_mirror, tries_max=None):
            await self._follow_mirror()
        while True:
            try:
                await self._follow_events()
            except (*TRANSIENT_ERRORS, WatchOverflowError):
                await trio.sleep(_POLL_INTERVAL_S)
                await client.session_lease()

    async def _is_too_large(self) -> bool:
        if self._is_recursive and not self._with_data:
            with suppress(NoNodeError, NoAuthError):
                return await self._client.descendant_count(self._top) + 1 > self._znodes_max
        return False

    async def _add_watch(self) -> Watch:
        mode = AddWatchMode.PERSISTENT_RECURSIVE if self._is_recursive else AddWatchMode.PERSISTENT
        self._watch = await self._client.add_watch(self._top, mode)
        return self._watch

    def _warn_of_unreadable(self, paths: Collection[str]) -> None:
        if paths:
            names = listed([path.encode() for path in sorted(paths)])
            self._warn(f"you may not read {names}, so changes at and below that may be missing")

    # --- by a mirror ------------------------------------------------------------------------------

    async def _suits_mirror(self) -> bool:
        if not await extensions.has_mirrors(internals.sender_of(self._client)):
            return False
        try:
            stat = await self._client.exists(self._top)
        except NoAuthError:
            return False
        if self._is_recursive:
            return not await self._is_too_large()
        return stat is None or not stat.num_children

    async def _follow_mirror(self) -> None:
        """Tell a mirror's changes until it holds too much or too little. Then the persistent watch takes over."""
        client = self._client
        depth = wire.ALL_LEVELS if self._is_recursive else 1
        async with internals.mirror_down_to(client, self._top, depth) as mirror:
            changes = mirror.changes()
            start_zxid = mirror.zxid
            await self._watch_beside()
            if await self._unreadable_in(mirror):
                return
            self._has_begun = True
            self._told_zxid = start_zxid
            unreadable = await self._tell_while_suitable(mirror, changes, start_zxid)
            if self._watch is None or self._watch.closed:
                await client.retry(self._add_watch, tries_max=None)
            self._connection = client.connections
            await mirror.sync()
        async for change in changes:
            await self._tell_change(change)
        await self._await_events(mirror.zxid)
        await self._tell_omitted(self._events.take_up_to(mirror.zxid))

        if not self._is_recursive:
            top = mirror.get(self._top)
            self._stats = {self._top: top.stat} if top else {}
            if top and top.stat.pzxid > max(self._told_zxid, top.stat.czxid):
                self._tell(Report(EventType.NODE_CHILDREN_CHANGED, self._top, top.stat.pzxid))
        elif len(mirror) <= self._znodes_max:
            self._stats = {path: znode.stat for path, znode in mirror.items()}
        self._warn_of_unreadable(set(unreadable) - self._hidden)
        self._told_zxid = mirror.zxid

    async def _watch_beside(self) -> None:
        """Keep a persistent watch of a subtree. Only that reports the readable znodes below an unreadable one."""
        client = self._client
        if not self._is_recursive:
            return
        if self._watch is None or self._watch.closed:
            self._events = PendingEvents(await client.retry(self._add_watch, tries_max=None))
        if (connection := client.connections) != self._events.connection:
            await client.retry(self._read, [self._top], tries_max=None)
            self._events.begin(connection, internals.last_zxid_of(client))

    async def _await_events(self, zxid: int) -> None:
        """Wait until the events up to `zxid` have arrived. They may follow the mirror's change, but never a reply."""
        if self._is_recursive and internals.last_zxid_of(self._client) < zxid:
            await self._client.retry(self._read, [self._top], tries_max=None)

    async def _tell_while_suitable(self, mirror: Mirror, changes: Changes, start_zxid: int) -> list[str]:
        """Tell the changes until the mirror has outgrown the watch, or omits znodes. Return the paths of those."""
        searched_zxid, search_at_s = start_zxid, 0.0
        while not self._has_outgrown(mirror, start_zxid):
            change, zxid = None, mirror.zxid
            with trio.move_on_after(_POLL_INTERVAL_S):  # A child that the client may not read brings no change.
                change = await anext(changes)
            if change is not None:
                await self._tell_change(change)
            else:
                await self._tell_omitted(self._events.take_up_to(zxid))
            await self._watch_beside()
            if mirror.zxid != searched_zxid and trio.current_time() >= search_at_s:
                searched_zxid = mirror.zxid
                if unreadable := await self._unreadable_in(mirror):
                    return unreadable
                # If the mirror has had to compare, that search walks the whole copy. So a large one waits longer.
                search_at_s = trio.current_time() + _POLL_INTERVAL_S * max(1, len(mirror) / ZNODES_MAX)
        return []

    async def _unreadable_in(self, mirror: Mirror) -> list[str]:
        return await self._client.retry(mirror.unreadable, tries_max=None) if self._is_recursive else []

    def _has_outgrown(self, mirror: Mirror, start_zxid: int) -> bool:
        if self._is_recursive:
            return len(mirror) > self._znodes_max
        top = mirror.get(self._top)
        return top is not None and bool(top.stat.num_children or top.stat.pzxid > max(start_zxid, top.stat.czxid))

    async def _tell_change(self, change: Change) -> None:
        kind, path, zxid = change.kind, change.path, change.zxid
        data, stat = change.znode
        has_event = await self._tell_events_before(change)
        is_by_acl = not has_event and change.is_exact and self._events.has_all(self._client.connections, zxid)
        if path != self._top and not self._is_recursive:
            if kind is not ChangeKind.CHANGED and not change.is_initial:
                self._told_zxid = zxid
                self._tell(Report(EventType.NODE_CHILDREN_CHANGED, self._top, zxid, is_reread=not change.is_exact))
        elif change.is_initial:
            if self._with_data:
                self._tell(Report(None, path, stat.mzxid, data))
        elif kind is not ChangeKind.DELETED:
            if self._with_data or not is_by_acl:  # A mirror also calls a znode created when a new ACL reveals it.
                self._tell(Report(_EVENT_TYPES[kind], path, zxid, data, not change.is_exact or stat.mzxid != zxid))
        elif has_event or (not is_by_acl and await self._is_deleted(change)):
            self._tell(Report(EventType.NODE_DELETED, path, zxid, is_reread=not change.is_exact))

    async def _tell_events_before(self, change: Change) -> bool:
        """Tell the omitted events that precede a change. Return whether the change has an event of its own."""
        omitted, has_event = self._events.take_until(change.path, change.zxid)
        if not has_event:
            await self._await_events(change.zxid)
            later, has_event = self._events.take_until(change.path, change.zxid)
            omitted += later
        await self._tell_omitted(omitted)
        return has_event

    async def _tell_omitted(self, events: list[WatchEvent]) -> None:
        """Tell events for which the mirror had no change."""
        found: dict[str, Znode] = {}
        refused: list[str] = []
        if events and self._with_data:
            paths = list({event.path for event in events})
            found, refused = await self._client.retry(self._read, paths, tries_max=None)
        hidden = set(refused)
        for event in events:
            if not self._with_data or event.type is EventType.NODE_DELETED:
                self._tell(Report(event.type, event.path, event.zxid))
            elif znode := found.get(event.path):
                self._tell(Report(event.type, event.path, event.zxid, znode.data, znode.stat.mzxid != event.zxid))
            elif event.type is EventType.NODE_CREATED and event.path not in hidden:
                self._tell(_unread_creation(event))

    async def _is_deleted(self, change: Change) -> bool:
        """Return whether a znode that has left the mirror is deleted, and not just hidden by a new ACL."""
        path = change.path
        found, refused = await self._client.retry(self._read, [path], tries_max=None)
        self._warn_of_unreadable(refused)
        self._hidden.update(refused)
        return not refused and (path not in found or found[path].stat.czxid != change.znode.stat.czxid)

    # --- by a persistent watch --------------------------------------------------------------------

    async def _follow_events(self) -> None:
        """Tell the events of one watch. Raises if a request or the watch fails."""
        client = self._client
        watch = self._watch or await self._add_watch()
        events, self._events = self._events.take_up_to(math.inf), PendingEvents(Watch())
        while True:
            # No await comes between a read and this line, so each change that `_stats` has is told before a reread.
            with suppress(trio.WouldBlock, ClientError):
                while self._connection == client.connections:
                    events.append(watch.receive_nowait())
            if watch.closed and not events:
                self._watch = None
                self._connection = -1
                return
            if self._connection != client.connections:
                await self._reread()
            elif events:
                await self._tell_events(events)
                events = []
            else:
                with trio.move_on_after(_POLL_INTERVAL_S):  # A reconnect sends no event.
                    events.append(await watch.receive())

    async def _tell_events(self, events: list[WatchEvent]) -> None:
        # Before 3.9, Apache's events have the zxid -1.
        events = [event for event in events if not 0 < event.zxid <= self._told_zxid]
        if not self._with_data:
            for event in events:
                self._tell(Report(event.type, event.path, event.zxid))
        if self._stats is None:
            return
        connection, self._connection = self._connection, -1  # If the read fails, a reread must take its place.
        found, refused = await self._read(list(dict.fromkeys(event.path for event in events)))
        if connection != self._client.connections:
            return
        self._connection = connection
        for report in self._replay(self._stats, events, found, set(refused)):
            if self._with_data:
                self._tell(report)
        if len(self._stats) > self._znodes_max:
            self._stats = None

    def _replay(
        self, stats: dict[str, Stat], events: list[WatchEvent], found: Mapping[str, Znode], refused: Collection[str]
    ) -> Iterator[Report]:
        """Apply events to `stats`, and yield the changes.

        The znodes in `found` were read after the events, so each may be a later znode of the same name.
        """
        last_events = {event.path: index for index, event in enumerate(events)}
        last_deletes = {event.path: index for index, event in enumerate(events) if event.type is EventType.NODE_DELETED}
        for index, event in enumerate(events):
            path, is_creation = event.path, event.type is EventType.NODE_CREATED
            old, znode = stats.get(path), found.get(path)
            if event.type is EventType.NODE_DELETED:
                if old and not (znode and _is_same_znode(old, znode.stat)):
                    del stats[path]
                    yield Report(event.type, path, event.zxid, is_reread=old is _UNREAD)
            elif znode and index > last_deletes.get(path, -1) and not 0 < event.zxid < znode.stat.czxid:
                if is_creation or index == last_events[path]:
                    yield from self._update(stats, {path: znode}, {})
            elif is_creation and not old and path not in refused:
                stats[path] = _UNREAD
                yield _unread_creation(event)

    async def _reread(self) -> None:
        """Read all znodes, and tell how they differ from what has been told."""
        client = self._client
        is_first = not self._has_begun
        connection = client.connections
        with suppress(NotReadOnlyError):
            await client.sync()
        zxid = internals.last_zxid_of(client)
        is_too_large = await self._is_too_large()
        found, refused = ({}, []) if is_too_large else await self._read_all()
        if is_first and self._with_data and self._top in refused:
            raise NoAuthError(self._top)
        self._warn_of_unreadable(refused)

        self._connection = connection
        self._has_begun = True
        if self._stats is not None and not is_too_large:
            self._told_zxid = zxid
            hidden = [path.encode() for path in refused]
            absent = self._stats.keys() - found.keys()
            gone = {path: zxid for path in absent if not any(is_at_or_below(path.encode(), top) for top in hidden)}
            for report in self._update(self._stats, found, gone):
                self._tell(report._replace(is_reread=True))
            return

        self._told_zxid = 0
        self._stats = None if is_too_large else {path: znode.stat for path, znode in found.items()}
        if not is_first:
            self._warn(
                f"changes may be missing: the watch was interrupted, and it keeps no copy of more than {ZNODES_MAX:,}"
                " znodes to compare with. With --data it does"
            )
        elif self._with_data:
            for path, (data, stat) in sorted(found.items()):
                self._tell(Report(None, path, stat.mzxid, data))

    def _update(self, stats: dict[str, Stat], found: Mapping[str, Znode], gone: Mapping[str, int]) -> list[Report]:
        """Bring `stats` up to date, and return the changes. `gone` has the missing znodes, each with a zxid."""
        deleted = {path: zxid for path, zxid in gone.items() if path in stats}
        for path, (_, stat) in found.items():
            if (old := stats.get(path)) and not _is_same_znode(old, stat):
                deleted[path] = stat.czxid
        for path in deleted:
            del stats[path]
        news = [report for path in sorted(found) for report in self._differences(path, stats.get(path), found[path])]
        stats.update((path, znode.stat) for path, znode in found.items())
        deletes = [Report(EventType.NODE_DELETED, path, deleted[path]) for path in sorted(deleted, reverse=True)]
        # A new znode comes at its czxid, and so before its children.
        return deletes + sorted(news, key=lambda each: _order(each, found[each.path].stat))

    def _differences(self, path: str, old: Stat | None, znode: Znode) -> Iterator[Report]:
        data, new = znode
        if old is None:
            yield Report(EventType.NODE_CREATED, path, new.mzxid, data, is_reread=new.version != 0)
        elif new.mzxid != old.mzxid:
            yield Report(EventType.NODE_DATA_CHANGED, path, new.mzxid, data, is_reread=new.version != old.version + 1)
        steps = new.cversion - (old.cversion if old else 0)
        if steps and not self._is_recursive:
            yield Report(EventType.NODE_CHILDREN_CHANGED, path, new.pzxid, is_reread=steps != 1)

    async def _read_all(self) -> tuple[dict[str, Znode], list[str]]:
        """Like `_read`, for all znodes that are watched."""
        found: dict[str, Znode] = {}
        refused: list[str] = []
        level = [self._top]
        while level:
            znodes, closed = await self._read(level)
            found |= znodes
            refused += closed
            parents = [path for path, znode in znodes.items() if self._is_recursive and znode.stat.num_children]
            level = []
            for batch in in_batches(parents, len, _READS_IN_FLIGHT_MAX):
                for parent, names in zip(batch, await self._client.children_of(batch), strict=True):
                    if isinstance(names, list):
                        level += [child_of(parent, name) for name in names]
                    elif isinstance(names, NoAuthError):
                        refused.append(parent)
                    elif not isinstance(names, NoNodeError):
                        raise names
        return found, refused

    async def _read(self, paths: list[str]) -> tuple[dict[str, Znode], list[str]]:
        """Return the znodes that exist, with their data only if the watch needs it, and the paths that are refused."""
        client = self._client
        chroot = internals.chroot_of(client)
        opcode = Opcode.GET_DATA if self._with_data else Opcode.EXISTS
        found = {}
        refused = []
        for batch in in_batches(paths, len, _READS_IN_FLIGHT_MAX):
            bodies = (PathWatchRequest(chroot.to_server(path), watch=False).encode() for path in batch)
            replies = await internals.sender_of(client).request_all([PlannedRequest(opcode, body) for body in bodies])
            for path, reply in zip(batch, replies, strict=True):
                if not reply.code and self._with_data:
                    found[path] = Znode(*DataResponse.decode(reply.body))
                elif not reply.code:
                    found[path] = Znode(None, StatResponse.decode(reply.body).stat)
                elif reply.code == NoAuthError.code:
                    refused.append(path)
                elif reply.code != NoNodeError.code:
                    raise error_for(reply.code, path)
        return found, refused


def _is_same_znode(one: Stat, other: Stat) -> bool:
    return (one.czxid, one.ctime_ms) == (other.czxid, other.ctime_ms)  # After a wipe, czxids repeat.


def _unread_creation(event: WatchEvent) -> Report:
    return Report(event.type, event.path, event.zxid, is_reread=True, is_unread=True)


def _order(report: Report, stat: Stat) -> int:
    return stat.czxid if report.type is EventType.NODE_CREATED else report.zxid
