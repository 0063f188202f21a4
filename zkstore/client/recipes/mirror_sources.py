"""Keeps a mirror's copy up to date on one connection: by a zkstore server's stream, or else by watches and reads.

The stream is the sequence of changes that a zkstore server sends to a mirror. Other servers do not offer it, and an
ensemble may mix both kinds of server, so each new connection is probed. All requests are then pinned to that
connection. Otherwise a request could reach a server that does not know it, and that server would close the connection.
"""

import logging
import math
import struct
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Final

import anyio
import msgpack

from zkstore.client.chroot import Chroot
from zkstore.client.recipes.mirror_copy import Change, MirrorCopy, Znode
from zkstore.client.recipes.protected import RecipeClient
from zkstore.client.reply_errors import error_for
from zkstore.client.session.frames import PlannedRequest, Reply
from zkstore.client.session.session import Session
from zkstore.client.session_lease import SessionLease
from zkstore.client.transaction import in_batches
from zkstore.client.watch_table import PathWatch, WatchEvent
from zkstore.errors import (
    AuthFailedError,
    BadArgumentsError,
    ClientError,
    MarshallingError,
    NoAuthError,
    NoNodeError,
    NotReadOnlyError,
    RequestError,
    UnimplementedError,
)
from zkstore.model.text_paths import parent_of
from zkstore.model.watches import EventType, WatchKind
from zkstore.protocol import mirror as wire
from zkstore.protocol.mirror import HEAD, MIRROR, MirrorRequest, Status, Verb
from zkstore.protocol.multi import MultiRequest, MultiResponse, Op
from zkstore.protocol.opcodes import AddWatchMode, Opcode
from zkstore.protocol.records import AddWatchRequest, PathRequest, PathWatchRequest, RemoveWatchesRequest
from zkstore.protocol.responses import ChildrenResponse, DataResponse, StatResponse

_POLL_INTERVAL_S: Final = 0.25
# No server reports an unreadable znode's deletion, and no watch reports a new ACL, so both need polling.
_HIDDEN_INTERVAL_S: Final = 0.5
_ACL_INTERVAL_S: Final = 5.0
_POLLED_PATHS_MAX: Final = 50  # A `_WatchSource` checks this many znodes in each interval, besides the top one.
_READS_IN_FLIGHT_MAX: Final = 250
_PASSES_MAX: Final = 4  # After this many passes of reads, a `_WatchSource` publishes even an inconsistent view.
_DUE_MANY: Final = 100  # It publishes such a view earlier only if more paths than this have to be read again.
_ABSENT: Final = (NoNodeError.code, NoAuthError.code)
_NO_PERSISTENT_WATCH: Final = (
    UnimplementedError.code,
    NoAuthError.code,
    MarshallingError.code,  # Apache's WatchManagerOptimized
)
_numbers: Final = count()

_log = logging.getLogger("zkstore.client.mirror")


class Notifier:
    """Wakes all tasks that wait for something to change."""

    def __init__(self) -> None:
        self._event: anyio.Event | None = None

    def notify(self) -> None:
        """Wake the tasks that are waiting now."""
        event, self._event = self._event, None
        if event is not None:
            event.set()

    async def wait(self) -> None:
        """Wait for the next `notify`."""
        if self._event is None:
            self._event = anyio.Event()
        await self._event.wait()


async def while_worth_waiting(client: RecipeClient, wait: Callable[[], Awaitable[object]]) -> bool:
    """Await `wait()`, which needs a server, and return True.

    If the client has the option `wait=False` and no server is reachable, cancel the call and return False.
    """
    while client._is_worth_waiting:
        with anyio.move_on_after(_POLL_INTERVAL_S):
            await wait()
            return True
    return False


def check(reply: Reply, path: str) -> None:
    """Raise the error of a reply, if it has one."""
    if reply.code:
        raise error_for(reply.code, path)


class MirrorUpdater:
    """Updates a mirror's copy, with one source per connection. `publish` gets the changes after each update.

    Attributes:
        is_held: returns whether the mirror must pause, because a reader has too many unread changes.
        notifier: wakes the current source.
        lease: the session in which the copy is being updated. Zxids can be safely compared only within one session.
        top_unknown_zxid: from this zxid on, it is not known whether a top znode that the stream omits is missing or
            unreadable. It is 0 if that must be checked at once, and infinite if it is never needed.
        checked_zxid: up to this zxid, the copy also has the changes that fired no watch event. It is -1 before the
            first check, and infinite with a stream, which misses no change.
        checks_each_change: whether to look for such changes after each event.
    """

    def __init__(
        self,
        session: Session,
        chroot: Chroot,
        copy: MirrorCopy,
        publish: Callable[[list[Change]], None],
        is_held: Callable[[], bool],
    ) -> None:
        self.session = session
        self.chroot = chroot
        self.copy = copy
        self.publish = publish
        self.is_held = is_held
        self.top = copy.levels.top
        self.notifier = Notifier()
        self.lease: SessionLease | None = None
        self._wanted_lease: SessionLease | None = None
        self._wanted_zxid = -1
        self.top_unknown_zxid = math.inf
        self.checked_zxid = math.inf
        self.checks_each_change = False
        self.is_current = False
        self.is_of_one_moment = True
        self._source: _Source | None = None

    @property
    def wanted_zxid(self) -> int:
        """The zxid that a caller is waiting for the copy to reach, or -1."""
        return self._wanted_zxid if self._wanted_lease is self.lease else -1

    def want(self, lease: SessionLease, zxid: int) -> None:
        """Ask for the copy to advance to a zxid seen in the session of `lease`, even if none of its znodes change."""
        if not lease.is_over:
            self._wanted_zxid = max(self._wanted_zxid, zxid) if self._wanted_lease is lease else zxid
            self._wanted_lease = lease
        self.notifier.notify()

    def has_reached(self, zxid: int) -> bool:
        """Return whether the copy, with its `is_unreadable`, is as of `zxid` or later."""
        is_top_known = zxid < self.top_unknown_zxid or not self.copy.lacks_top
        return is_top_known and zxid <= min(self.copy.zxid, self.checked_zxid)

    def close(self) -> None:
        """Stop updating the copy."""
        if self._source is not None:
            self._source.lose()

    async def follow(self, host: RecipeClient, lease: SessionLease) -> None:
        """Keep the copy up to date until the connection is lost, or the source has to restart."""
        session = self.session
        connections = []  # gets the number of the connection on which the reply arrives
        # Only a server that offers the stream says that this path exists.
        request = PathWatchRequest(wire.DETECTION_PATH, watch=False).encode()
        reply = await session.request(Opcode.EXISTS, request, lambda _: connections.append(session.connections))
        if reply.code not in (0, BadArgumentsError.code, *_ABSENT):
            check(reply, self.copy.top)
        if session.connections != connections[0] or not session.state.is_connected or lease.is_over:
            return

        self.lease = lease
        has_stream = reply.code == 0
        source_class = _StreamSource if has_stream else _WatchSource
        self.top_unknown_zxid = 0 if has_stream and self.copy.keeps_hidden else math.inf
        self.checked_zxid = math.inf if has_stream else -1
        source = self._source = source_class(self, connections[0])
        session.stream_receivers[source.number] = source
        try:
            await source.run()
        finally:
            source.lose()
            del session.stream_receivers[source.number]
            if source.needs_undoing and session.connections == source.connection and session.state.is_connected:
                host.in_background(source.undo)


class _Source:
    """The base class for following a subtree on one connection.

    Attributes:
        needs_undoing: whether the server may still have a stream or a watch that must be removed.
    """

    def __init__(self, updater: MirrorUpdater, connection: int) -> None:
        self.number = next(_numbers) & 0x7FFFFFFF  # the stream's id, which must fit into a signed 32-bit int
        self.connection = connection
        self.closed = self.needs_undoing = False
        self._updater = updater
        self._copy = updater.copy
        self._session = updater.session
        self._polled_s = anyio.current_time()

    async def run(self) -> None:
        raise NotImplementedError

    async def _undo(self) -> None:
        raise NotImplementedError

    async def undo(self) -> None:
        with suppress(ClientError, RequestError, AuthFailedError):
            await self._undo()

    def take(self, zxid: int, frame: bytes) -> None:
        """Called by the session with each frame of the stream."""

    def lose(self) -> None:
        """Called by the session when the connection is lost."""
        if not self.closed:
            self.closed = True
            self._updater.is_current = False
            self._updater.notifier.notify()

    async def _request(self, opcode: int, body: bytes, on_reply: Callable[[int], None] | None = None) -> Reply:
        return await self._session.request(opcode, body, on_reply, connection=self.connection)

    async def _sync(self) -> None:
        """Let the server catch up with its leader. A read-only server has no leader, and may lag behind the copy."""
        copy = self._copy
        zxids = []
        with suppress(NotReadOnlyError):
            body = PathRequest(b"/").encode()
            check(await self._request(Opcode.SYNC, body, lambda _: zxids.append(self._session.last_zxid)), copy.top)
            if zxids[0] < copy.zxid:
                _log.warning(
                    "the copy of %s is as of zxid %#x, and the servers only have %#x: their data was wiped or restored;"
                    " going on with what they have now",
                    copy.top,
                    copy.zxid,
                    zxids[0],
                )
                copy.zxid = 0
                copy.ticket = b""
                copy.is_exact = False

    async def _wait_for_work(self, *, is_held: bool, timeout_s: float | None = None) -> bool:
        """Wait for work. Return False if `timeout_s` has passed instead.

        While a slow reader pauses the mirror, poll. That reader may be garbage-collected, which sends no notification.
        """
        with anyio.move_on_after(_POLL_INTERVAL_S if is_held else timeout_s) as scope:
            await self._updater.notifier.wait()
        return is_held or not scope.cancelled_caught

    @property
    def _poll_in_s(self) -> float:
        interval_s = _HIDDEN_INTERVAL_S if self._copy.is_hidden else _ACL_INTERVAL_S
        return max(0, self._polled_s + interval_s - anyio.current_time())

    async def _stat_top(self) -> Reply:
        reply = await self._request(Opcode.EXISTS, PathWatchRequest(self._updater.top, watch=False).encode())
        if reply.code not in _ABSENT:
            check(reply, self._copy.top)
        return reply


class _StreamSource(_Source):
    """Receives changes from a zkstore server (`protocol.mirror`), and applies each before any later reply."""

    def __init__(self, updater: MirrorUpdater, connection: int) -> None:
        super().__init__(updater, connection)
        self._entries: list[wire.Entry] = []
        self._taken_bytes = 0
        self._end: Status | Exception | None = None
        self._has_updated = False  # whether the stream has brought the copy to a zxid of this server
        self._entry_count = 0

    async def run(self) -> None:
        updater = self._updater
        copy = self._copy
        marked_zxid = -1
        while updater.is_held():  # Otherwise each new connection would add another window of unread changes.
            await self._wait_for_work(is_held=True)
            if self.closed:
                return

        self.needs_undoing = True
        top, depth = copy.levels
        await self._send_verb(
            MirrorRequest(Verb.OPEN, self.number, copy.zxid, path=top, ticket=copy.ticket, depth=depth)
        )
        while not self.closed:
            # The server pauses after one window of unacknowledged bytes. Send MORE to acknowledge each half window.
            is_due = self._taken_bytes >= wire.WINDOW_BYTES // 2
            if is_due and not updater.is_held():
                taken_bytes, self._taken_bytes = self._taken_bytes, 0
                await self._send_verb(MirrorRequest(Verb.MORE, self.number, taken_bytes=taken_bytes))
            elif updater.wanted_zxid > max(copy.zxid, marked_zxid):
                marked_zxid = updater.wanted_zxid
                if self._session.last_zxid < marked_zxid:  # `sync` went to another server, and this one may lag.
                    await self._sync()
                # MARK asks for a frame with the server's zxid, even if the subtree has not changed.
                await self._send_verb(MirrorRequest(Verb.MARK, self.number))
            elif self._must_check_top():
                await self._check_top()
            else:
                updater.is_current &= self._taken_bytes < wire.WINDOW_BYTES
                await self._wait_for_work(is_held=is_due, timeout_s=self._poll_in_s if self._is_polled else None)
                if self._is_polled and not self._poll_in_s:  # Another stream's poll may have included this one.
                    await (self._check_top() if copy.is_hidden else self._poll_missing_tops())

        if isinstance(self._end, Exception):
            raise self._end
        if self._end is Status.CLOSED:  # The client may not read the top znode.
            raise NoAuthError(copy.top)
        if self._end is Status.TOO_MANY:
            raise ClientError(f"a client may have {wire.MIRRORS_MAX} mirrors; mirror a parent of {copy.top} instead")
        if self._end is Status.TOO_EARLY:  # The server has not reached the copy's zxid yet.
            await self._sync()
            await anyio.sleep(_POLL_INTERVAL_S)

    @property
    def _is_polled(self) -> bool:
        """Whether the top znode is hidden or missing. The stream is silent if that is created with a closed ACL."""
        return not self.closed and self._has_updated and self._copy.keeps_hidden and self._copy.lacks_top

    async def _poll_missing_tops(self) -> None:
        """Ask for all streams of the session at once, since a program may have many settings on their defaults."""
        streams = (each for each in self._session.stream_receivers.values() if isinstance(each, _StreamSource))
        missing = [each for each in streams if each._is_polled and not each._copy.is_hidden]
        now_s = anyio.current_time()
        for each in missing:
            each._polled_s = now_s
        for batch in in_batches(missing, lambda each: len(each._updater.top), _READS_IN_FLIGHT_MAX):
            reads = tuple(Op(Opcode.GET_DATA, PathWatchRequest(each._updater.top, watch=False)) for each in batch)
            reply = await self._request(Opcode.MULTI_READ, MultiRequest(reads).encode())
            check(reply, self._copy.top)
            for each, result in zip(batch, MultiResponse.decode(reply.body).results, strict=True):
                if result.code != NoNodeError.code:
                    each._updater.top_unknown_zxid = 0
                    each._updater.notifier.notify()

    def _must_check_top(self) -> bool:
        """Return whether the top znode has just gone from the stream, or a caller waits to know why it is absent."""
        if not (self._has_updated and self._copy.lacks_top):
            return False
        unknown_zxid = self._updater.top_unknown_zxid
        has_just_gone = unknown_zxid == 0
        return has_just_gone or unknown_zxid <= min(self._updater.wanted_zxid, self._copy.zxid)

    async def _check_top(self) -> None:
        """Ask whether the top znode, which the stream does not show, is missing or unreadable."""
        updater = self._updater
        copy = self._copy
        zxid, entry_count = copy.zxid, self._entry_count
        code = (await self._stat_top()).code
        self._polled_s = anyio.current_time()
        if self.closed or entry_count != self._entry_count:
            return  # The reply may be older than what the stream has sent since.
        updater.top_unknown_zxid = zxid + 1
        changes = []
        if code == NoAuthError.code:
            copy.is_hidden = copy.is_unreadable = True
        elif code and copy.is_hidden:
            changes = copy.compare(dict.fromkeys(copy.znodes), copy.zxid, is_exact=not copy.znodes)
            copy.is_hidden = copy.is_unreadable = False
        updater.publish(changes)  # Without a code, the znode is readable by now, and the stream will bring it.

    async def _send_verb(self, request: MirrorRequest) -> None:
        check(await self._request(MIRROR, request.encode()), self._copy.top)

    async def _undo(self) -> None:
        await self._send_verb(MirrorRequest(Verb.CLOSE, self.number))

    def take(self, zxid: int, frame: bytes) -> None:
        if self.closed:
            return
        try:
            self._take(zxid, frame)
        # This ends the mirror, but not the session.
        except (LookupError, ValueError, TypeError, struct.error) as error:
            self._end = ClientError(f"the server sent changes that do not fit the mirror of {self._copy.top}")
            self._end.__cause__ = error
            self.lose()

    def _take(self, zxid: int, frame: bytes) -> None:
        updater = self._updater
        copy = self._copy
        entries = self._entries
        _, status, ticket = HEAD.unpack_from(frame)
        if status >= Status.OVERRUN:  # This status and all higher ones end the stream.
            self._end = Status(status)
            self.needs_undoing = False
            self.lose()
            return

        for entry in msgpack.unpackb(frame[HEAD.size :]):
            kind = entry[0]
            if kind == wire.REPLACED:
                entries.append([*entry, {}])  # This dict collects the ROWS that follow.
            elif kind == wire.ROWS:
                *_, replaced_rows = entries[-1]  # the dict that was appended to the last REPLACED
                replaced_rows.update(copy.rows(paths=entry[1], images=entry[2]))
            else:
                entries.append(entry)

        self._taken_bytes += len(frame)
        updater.is_current = status == Status.CURRENT
        if status != Status.PARTIAL:  # After PARTIAL, more entries of the same zxid follow.
            self._entries = []
            changes = copy.apply(entries)
            copy.zxid = zxid
            copy.ticket = ticket
            updater.is_of_one_moment = self._has_updated = True
            self._entry_count += len(entries)
            if copy.keeps_hidden and copy.lacks_top:
                if entries:
                    updater.top_unknown_zxid = 0
                updater.notifier.notify()
            updater.publish(changes)
        if self._taken_bytes >= wire.WINDOW_BYTES // 2:
            updater.notifier.notify()


class _WatchSource(_Source):
    """Follows a subtree on any server, by rereading the znodes that watch events name.

    An event arrives before any reply that shows its change. So if no event is pending when the last reply of a pass
    arrives, everything that was read is consistent at that zxid.

    No event reports a new ACL, or any change of a znode while it is unreadable. The source finds those by comparing
    Stats: a few at intervals, and all of them for a caller that waits.

    The znodes of the copy's last level are never listed. So with one-shot watches, their children fire no event either.
    """

    def __init__(self, updater: MirrorUpdater, connection: int) -> None:
        super().__init__(updater, connection)
        self._is_persistent = False
        # The paths to read. True means that their children must be listed, too.
        self._due: dict[str, bool] = dict.fromkeys([updater.copy.top, *updater.copy.znodes], True)
        self._found: dict[str, Znode | None] = {}  # the znodes that were read but not yet published (None: gone)
        self._refused: set[str] = set()  # the paths that the client may not read
        self._children: dict[str, set[str]] = {path: set() for path in updater.copy.znodes}
        for path in updater.copy.znodes.keys() - {updater.copy.top}:
            self._children[parent_of(path)].add(path)
        self._consistent_zxid: int | None = None  # the zxid at which `_found` is consistent; None while reads are due
        self._unpolled: list[str] = []  # the paths that the current round of polls has yet to check
        self._checked_zxid = -1  # the updater's `checked_zxid`, once `_found` is published

    async def run(self) -> None:
        updater = self._updater
        copy = self._copy
        await self._sync()
        if self._session.last_zxid < copy.zxid:
            await anyio.sleep(_POLL_INTERVAL_S)
            return
        await self._watch_all()
        passes = 0
        while not self.closed:
            is_wanted = updater.wanted_zxid > updater.checked_zxid
            has_work = bool(self._due) or is_wanted
            if not self._poll_in_s and not passes:
                await self._poll()
                continue
            if not has_work or updater.is_held():
                if not await self._wait_for_work(is_held=has_work, timeout_s=self._poll_in_s):
                    await self._poll()
                continue
            start_zxid = self._session.last_zxid
            passes += 1
            checks_all = is_wanted or updater.checks_each_change or updater.checked_zxid < 0
            await self._read_due(checks_all=checks_all)
            if checks_all:
                self._checked_zxid = start_zxid
            # If much of what was read has changed again, more passes would only delay the update, not make it
            # consistent.
            should_stop = passes >= _PASSES_MAX or len(self._due) > max(_DUE_MANY, len(self._found) // 2)
            if not self.closed and (self._consistent_zxid is not None or should_stop):
                self._publish_found(start_zxid)
                passes = 0

    async def _poll(self) -> None:
        """Check the top znode and the next few others for changes that fired no event."""
        paths = {self._copy.top}
        if not self._copy.is_hidden:
            self._unpolled = self._unpolled or [*self._children, *self._refused]
            paths.update(self._unpolled[-_POLLED_PATHS_MAX:])
            del self._unpolled[-_POLLED_PATHS_MAX:]
        stale = await self._find_stale(paths, refused_children=Counter(map(parent_of, self._refused - {"/"})))
        self._due |= stale
        self._polled_s = anyio.current_time()  # Count from the end, or a slow server would get nothing but polls.

    async def _find_stale(self, paths: set[str], refused_children: Counter[str]) -> dict[str, bool]:
        """Return the paths that must be read again, because they were refused or the server has another Stat.

        `refused_children` says how many unreadable children each path may have. With any other number, it is stale.
        """
        stale = dict.fromkeys(paths & self._refused, True)
        asked = sorted(paths - self._refused)
        for at in range(0, len(asked), _READS_IN_FLIGHT_MAX):
            batch = asked[at : at + _READS_IN_FLIGHT_MAX]
            bodies = [PathWatchRequest(self._updater.chroot.to_server(path), watch=False).encode() for path in batch]
            requests = [PlannedRequest(Opcode.EXISTS, body, self._note_reply) for body in bodies]
            replies = await self._session.request_all(requests, connection=self.connection)
            for path, reply in zip(batch, replies, strict=True):
                if not self._is_known(path, reply, refused_children[path]):
                    stale[path] = True
                    if reply.code and path != self._copy.top:
                        stale[parent_of(path)] = True
        return stale

    def _is_known(self, path: str, reply: Reply, refused_count: int) -> bool:
        """Return whether a reply to `exists` agrees with what was read, including the number of children."""
        known = self._known(path)
        if known is None or reply.code:
            return known is None and reply.code == NoNodeError.code
        stat = StatResponse.decode(reply.body).stat
        has_children = stat.num_children == len(self._children[path]) + refused_count
        return stat == known.stat and (has_children or not self._copy.levels_below(path))

    def _known(self, path: str) -> Znode | None:
        return self._found[path] if path in self._found else self._copy.znodes.get(path)

    def _publish_found(self, start_zxid: int) -> None:
        """Merge the znodes that were read into the copy. The last pass began at `start_zxid`."""
        updater = self._updater
        copy = self._copy
        zxid = max(copy.zxid, start_zxid if self._consistent_zxid is None else self._consistent_zxid)
        changes = copy.compare(self._found, zxid, is_exact=False)
        copy.zxid = zxid
        copy.ticket = b""
        copy.is_exact = False
        copy.is_unreadable = copy.is_hidden
        self._found = {}
        updater.is_of_one_moment = self._consistent_zxid is not None
        updater.checked_zxid = self._checked_zxid
        updater.is_current = not self._due
        updater.publish(changes)

    # --- watches ----------------------------------------------------------------------------------

    async def _watch_all(self) -> None:
        """Add a persistent recursive watch, if the server supports that.

        An old server closes the connection on this request, so the session sends it alone, and remembers a refusal.
        """
        top = self._updater.top
        self.needs_undoing = True
        body = AddWatchRequest(top, AddWatchMode.PERSISTENT_RECURSIVE).encode()
        reply = await self._request(Opcode.ADD_WATCH, body, partial(self._note, PathWatch.PERSISTENT_RECURSIVE, top))
        self._is_persistent = self.needs_undoing = not reply.code
        if reply.code not in (0, *_NO_PERSISTENT_WATCH):
            check(reply, self._copy.top)

    async def _undo(self) -> None:
        watches = self._session.watches
        top = self._updater.top

        def forget(code: int) -> None:
            if not code:
                watches.remove(WatchKind.ANY, top)

        if not watches.is_watched(top):  # Before 3.9, a server removes this watch only with all others on the path.
            await self._request(Opcode.REMOVE_WATCHES, RemoveWatchesRequest(top, WatchKind.ANY).encode(), forget)

    def lose(self) -> None:
        if not self.closed:
            self._session.watches.discard(self)
        super().lose()

    def _note(self, kind: PathWatch, path: bytes, code: int) -> None:
        """Enter a watch in the client's watch table, if the request that sets it has succeeded."""
        if not code and not self.closed:
            self._session.watches.add(kind, path, self)
            if kind is PathWatch.PERSISTENT_RECURSIVE:
                # Apache before 3.9 silently replaces this watch if the client sets another on the znode's data. The
                # watch table then calls `fail` on the receivers in `fragile`.
                self._session.watches.fragile[self] = path

    def put(self, event: WatchEvent) -> None:
        """Called by the watch table with each event."""
        if self.closed:
            return
        # The higher event types report a removed watch: other code has removed it through the same client.
        if event.type > EventType.NODE_CHILDREN_CHANGED:
            self.lose()
            return
        path = event.path
        due = self._due
        left = self._copy.levels_below(path)
        is_counted = event.type in (EventType.NODE_CREATED, EventType.NODE_DELETED) and path != self._copy.top
        if left >= 0:
            due[path] = due.get(path, False) or event.type != EventType.NODE_DATA_CHANGED
        elif left < -1 or not is_counted:
            return  # A recursive watch has no depth, and this event changes no Stat of the copy.
        if is_counted:
            due.setdefault(parent_of(path), False)
        self._updater.is_current = False
        self._updater.notifier.notify()

    def fail(self, error: ClientError) -> None:
        """Called by the watch table when no more events will come."""
        self.lose()

    # --- reading ----------------------------------------------------------------------------------

    async def _read_due(self, *, checks_all: bool) -> None:
        """Do one pass: read the paths that are due, and every new znode below them. `checks_all` adds stale ones."""
        work, self._due = self._due, {}
        if checks_all:
            others = {self._copy.top, *self._children, *self._refused} - work.keys()
            # No refused child is allowed for, so each parent of one is listed again.
            work = dict.fromkeys(work, True) | await self._find_stale(others, refused_children=Counter())
        while work and not self.closed:
            wanted = sorted((path, lists and self._copy.levels_below(path) > 0) for path, lists in work.items())
            work = {}
            for at in range(0, len(wanted), _READS_IN_FLIGHT_MAX):
                batch = wanted[at : at + _READS_IN_FLIGHT_MAX]
                requests = [request for path, lists in batch for request in self._requests(path, lists=lists)]
                replies = iter(await self._session.request_all(requests, connection=self.connection))
                for path, lists in batch:
                    listing = next(replies) if lists else None
                    work |= self._take_read(path, listing, next(replies))
            if self._copy.top not in self._children and not self._is_persistent and not work:
                work = await self._watch_for_top()

    def _requests(self, path: str, *, lists: bool) -> Iterable[PlannedRequest]:
        """Yield the reads for one znode. The listing comes first, so a child added in between fires an event."""
        server_path = self._updater.chroot.to_server(path)
        body = PathWatchRequest(server_path, not self._is_persistent).encode()
        if lists:
            yield PlannedRequest(Opcode.GET_CHILDREN, body, partial(self._note_read, PathWatch.CHILD, server_path))
        yield PlannedRequest(Opcode.GET_DATA, body, partial(self._note_read, PathWatch.DATA, server_path))

    def _note_reply(self, code: int) -> None:
        self._consistent_zxid = None if self._due else self._session.last_zxid

    def _note_read(self, kind: PathWatch, path: bytes, code: int) -> None:
        self._note_reply(code)
        if not self._is_persistent:
            self._note(kind, path, code)

    async def _watch_for_top(self) -> dict[str, bool]:
        """Set a one-shot watch for the creation of the top znode. If it exists by now, return it as work."""
        top = self._updater.top

        def note(code: int) -> None:
            # `exists` sets its watch on a missing znode too, so NoNode counts as a success.
            self._note_read(PathWatch.EXIST, top, 0 if code == NoNodeError.code else code)

        reply = await self._request(Opcode.EXISTS, PathWatchRequest(top, watch=True).encode(), note)
        return {} if reply.code or self._copy.top in self._refused else {self._copy.top: True}

    def _take_read(self, path: str, listing: Reply | None, reply: Reply) -> dict[str, bool]:
        """Record the replies for one znode, and return what has to be read next."""
        top = self._copy.top
        children = self._children
        for each in (listing, reply):
            if each is not None and each.code not in _ABSENT:
                check(each, path)
        self._refused.discard(path)
        if path != top and parent_of(path) not in children:
            return {}
        if path == top and self._copy.keeps_hidden and self._copy.zxid >= 0:
            is_refused = reply.code == NoAuthError.code
            if self._copy.is_hidden and not is_refused:  # The znodes that were kept may be out of date.
                self._due |= dict.fromkeys([top, *children], True)
                self._consistent_zxid = None
            self._copy.is_hidden = is_refused
            if is_refused:
                self._refused.add(top)
                return {}
        if reply.code:
            if reply.code == NoAuthError.code:
                if path == top and self._copy.zxid < 0:
                    raise NoAuthError(path)
                self._refused.add(path)
            self._remove(path)
            return {}

        znode = Znode(*DataResponse.decode(reply.body))
        old = self._known(path)
        is_new = old is None or old.stat.czxid != znode.stat.czxid
        if is_new:
            self._remove(path)
            children[path] = set()
            if path != top:
                children[parent_of(path)].add(path)
        self._found[path] = znode

        if not self._copy.levels_below(path):
            return {}
        if listing is None:
            # List a new znode if it has children, or if it needs a one-shot watch for them.
            return {path: True} if is_new and (znode.stat.num_children or not self._is_persistent) else {}
        if listing.code:
            return {path: True}
        return self._take_listing(path, listing)

    def _take_listing(self, path: str, listing: Reply) -> dict[str, bool]:
        """Remove the children that are no longer listed, and return the new ones, which have to be read next."""
        children = self._children
        prefix = path.rstrip("/") + "/"
        named = {prefix + name.decode() for name in ChildrenResponse.decode(listing.body).children}
        for child in children[path] - named:
            self._remove(child)
        return dict.fromkeys(named - children[path], not self._is_persistent)

    def _remove(self, top: str) -> None:
        if top != self._copy.top:
            self._children[parent_of(top)].discard(top)
        paths = [top] if top in self._children else []
        for path in paths:
            paths += self._children.pop(path)
            self._found[path] = None
