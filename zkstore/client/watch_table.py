"""Watches on the client's side: the table that finds whom an event concerns.

The server forgets everything with the connection, so the table is also what `setWatches` is made of after a reconnect.
Paths in the table are the server's, in bytes; those in events are the user's, below the chroot.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from enum import Enum
from typing import NamedTuple, Protocol
from weakref import WeakSet

from zkstore.errors import ClientError
from zkstore.limits import SET_WATCHES_BYTES_MAX
from zkstore.model.paths import ancestors
from zkstore.model.watches import EventType, WatchKind
from zkstore.wire.opcodes import Opcode
from zkstore.wire.records import SetWatches, SetWatches2
from zkstore.wire.responses import WatcherEvent


class WatchEvent(NamedTuple):
    """One event. `zxid` is the change that fired it, or -1 where the server does not say.

    event = await watch.receive()
    if event.type is EventType.NODE_DELETED:
        print(event.path, "is gone")
    """

    type: EventType
    path: str
    zxid: int


class EventReceiver(Protocol):
    """What receives events; to users it is a `Watch`."""

    closed: bool

    def put(self, event: WatchEvent) -> None:
        """One more event."""

    def fail(self, error: ClientError) -> None:
        """No more events, because of `error`."""


class PathWatch(Enum):
    """How a path is watched."""

    DATA = "data"
    EXIST = "exist"
    CHILD = "child"
    PERSISTENT = "persistent"
    PERSISTENT_RECURSIVE = "persistent_recursive"


_FIRED: dict[int, tuple[PathWatch, ...]] = {
    EventType.NODE_CREATED: (PathWatch.DATA, PathWatch.EXIST),
    EventType.NODE_DELETED: (PathWatch.DATA, PathWatch.EXIST, PathWatch.CHILD),
    EventType.NODE_DATA_CHANGED: (PathWatch.DATA, PathWatch.EXIST),
    EventType.NODE_CHILDREN_CHANGED: (PathWatch.CHILD,),
}

_REMOVED: dict[int, tuple[PathWatch, ...]] = {
    WatchKind.CHILDREN: (PathWatch.CHILD,),
    WatchKind.DATA: (PathWatch.DATA, PathWatch.EXIST),
    WatchKind.ANY: tuple(PathWatch),
    WatchKind.PERSISTENT: (PathWatch.PERSISTENT,),
    WatchKind.PERSISTENT_RECURSIVE: (PathWatch.PERSISTENT_RECURSIVE,),
}

_REMOVAL_EVENT = {
    PathWatch.DATA: EventType.DATA_WATCH_REMOVED,
    PathWatch.EXIST: EventType.DATA_WATCH_REMOVED,
    PathWatch.CHILD: EventType.CHILD_WATCH_REMOVED,
    PathWatch.PERSISTENT: EventType.PERSISTENT_WATCH_REMOVED,
    PathWatch.PERSISTENT_RECURSIVE: EventType.PERSISTENT_WATCH_REMOVED,
}


class WatchTable:
    """Every watch of one session. `to_user` turns a server's path into the user's.

    Attributes:
        fragile: recursive watches, with their paths, that fail when another kind of watch is left on the same znode's
            data. Before 3.9, Apache's servers silently replace the one by the other.
    """

    def __init__(self, to_user: Callable[[bytes], str]) -> None:
        self._to_user = to_user
        self.fragile: dict[EventReceiver, bytes] = {}
        self._watches: dict[PathWatch, defaultdict[bytes, set[EventReceiver]]] = {
            kind: defaultdict(set) for kind in PathWatch
        }
        self._told_of_end: WeakSet[EventReceiver] = WeakSet()  # also those whose one event has come
        self._retold = 0  # requests of `set_watches` without an answer; until then the server tells what was missed,
        self._gone: set[bytes] = set()  # and of a znode that is gone twice: for its data and for its children

    def add(self, kind: PathWatch, path: bytes, watch: EventReceiver) -> None:
        """Note that the server now watches `path` for `watch`."""
        watches = self._watches[kind][path]
        if (
            len(watches).bit_count() < 2
        ):  # From time to time, because a caller that waits with a timeout brings a new Watch each time.
            watches -= {each for each in watches if each.closed}
        watches.add(watch)
        self._told_of_end.add(watch)
        if self.fragile and kind not in (PathWatch.CHILD, PathWatch.PERSISTENT_RECURSIVE):
            for each in [each for each, watched in self.fragile.items() if watched == path]:
                each.fail(ClientError("another watch of the same znode may have replaced this one"))

    def has(self, path: bytes) -> bool:
        """Whether an open receiver watches `path`."""
        return any(not watch.closed for table in self._watches.values() for watch in table.get(path, ()))

    def paths(self) -> list[str]:
        """The user's paths that an open receiver watches, sorted."""
        watched = {path for table in self._watches.values() for path in table}
        return sorted(self._to_user(path) for path in watched if self.is_watched(path))

    def forget(self, watch: EventReceiver) -> None:
        """Drop a receiver from all paths at once, without a word to it or to the server."""
        self.fragile.pop(watch, None)
        for table in self._watches.values():
            for path in [path for path, watches in table.items() if watch in watches]:
                table[path].discard(watch)
                if not table[path]:
                    del table[path]

    def is_watched(self, path: bytes) -> bool:
        """Whether any receiver waits for events of `path`."""
        return any(not watch.closed for table in self._watches.values() for watch in table.get(path, ()))

    def fire(self, event: WatcherEvent, zxid: int) -> None:
        """Give an event to each receiver that it concerns, once, and forget the one-shot ones among them."""
        if event.path is None or event.type not in _FIRED or (self._retold and self._is_repeated(event)):
            return
        concerned: set[EventReceiver] = set()
        for kind in _FIRED[event.type]:
            concerned |= self._watches[kind].pop(event.path, set())
        concerned |= self._watches[PathWatch.PERSISTENT].get(event.path, set())
        if event.type != EventType.NODE_CHILDREN_CHANGED:
            recursive = self._watches[PathWatch.PERSISTENT_RECURSIVE]
            if recursive:
                for path in (event.path, *ancestors(event.path)):
                    concerned |= recursive.get(path, set())
        user_event = WatchEvent(EventType(event.type), self._to_user(event.path), zxid)
        for watch in concerned:
            watch.put(user_event)

    def _is_repeated(self, event: WatcherEvent) -> bool:
        path = event.path or b""
        if event.type != EventType.NODE_DELETED:
            self._gone.discard(path)
        elif path in self._gone:
            return True
        else:
            self._gone.add(path)
        return False

    def note_retold(self) -> None:
        """One of the requests of `set_watches` is answered."""
        self._retold -= 1

    def remove(self, what: WatchKind, path: bytes) -> bool:
        """Forget the watches of `path` that `what` means, and tell each; False if there were none."""
        removals: set[tuple[EventReceiver, EventType]] = set()
        for kind in _REMOVED[what]:
            removals |= {(watch, _REMOVAL_EVENT[kind]) for watch in self._watches[kind].pop(path, set())}
        for watch, event_type in sorted(removals, key=lambda pair: pair[1]):
            watch.put(WatchEvent(event_type, self._to_user(path), -1))
        return bool(removals)

    def is_abandoned(self, path: bytes, kind: WatchKind = WatchKind.DATA) -> bool:
        """Whether the server watches the data, or the children, of `path` only for receivers that are closed."""
        found = [self._watches[each][path] for each in _REMOVED[kind] if path in self._watches[each]]
        return bool(found) and all(watch.closed for watches in found for watch in watches)

    def fail(self, error: ClientError) -> None:
        """End every watch, because the session is gone."""
        for watch in list(self._told_of_end):
            watch.fail(error)
        for table in self._watches.values():
            table.clear()

    def set_watches(self, relative_zxid: int) -> Iterator[tuple[Opcode, bytes]]:
        """The requests (opcode, body) that bring a new connection to watch all of this, in bounded pieces."""
        self._retold, self._gone = 0, set()
        for piece in self._pieces():
            self._retold += 1
            persistent = (piece[PathWatch.PERSISTENT], piece[PathWatch.PERSISTENT_RECURSIVE])
            standard = (tuple(piece[PathWatch.DATA]), tuple(piece[PathWatch.EXIST]), tuple(piece[PathWatch.CHILD]))
            if any(persistent):
                request = SetWatches2(relative_zxid, *standard, tuple(persistent[0]), tuple(persistent[1]))
                yield Opcode.SET_WATCHES2, request.encode()
            else:
                yield Opcode.SET_WATCHES, SetWatches(relative_zxid, *standard).encode()

    def _pieces(self) -> Iterator[defaultdict[PathWatch, list[bytes]]]:
        piece: defaultdict[PathWatch, list[bytes]] = defaultdict(list)
        size = 0
        for kind, table in self._watches.items():
            for path in [path for path, watches in table.items() if all(watch.closed for watch in watches)]:
                del table[path]  # the receiver is closed
            for path in table:
                if size + len(path) > SET_WATCHES_BYTES_MAX and piece:
                    yield piece
                    piece, size = defaultdict(list), 0
                piece[kind].append(path)
                size += len(path) + 4
        if piece:
            yield piece
