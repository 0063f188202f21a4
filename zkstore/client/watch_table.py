"""The client's table of watches, which routes each event to its receivers.

A server drops its watches with the connection, so the table also builds the `setWatches` requests after a reconnect.
Paths in the table are the server's, as bytes. Paths in events are the user's, relative to the chroot.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from enum import Enum
from typing import NamedTuple, Protocol
from weakref import WeakSet

from zkstore.errors import ClientError
from zkstore.limits import SET_WATCHES_BYTES_MAX
from zkstore.model.path_trie import PathTrie
from zkstore.model.watches import EventType, WatchKind
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import SetWatches, SetWatches2
from zkstore.protocol.responses import WatcherEvent


class WatchEvent(NamedTuple):
    """A watch event. `zxid` identifies the write that caused it, or is -1 if the server does not report a zxid.

    event = await watch.receive()
    if event.type is EventType.NODE_DELETED:
        print(event.path, "is gone")
    """

    type: EventType
    path: str
    zxid: int


class EventReceiver(Protocol):
    """The interface of anything that receives watch events, such as a `Watch`."""

    closed: bool

    def put(self, event: WatchEvent) -> None:
        """Receive an event."""

    def fail(self, error: ClientError) -> None:
        """End the watch with `error`."""


class PathWatch(Enum):
    """The kind of watch on a path."""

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
    """All watches of one session. `to_user` converts a server path to the user's.

    Attributes:
        fragile: recursive watches, with their paths, that must fail when another kind of watch is set on the same
            znode's data. Before 3.9, Apache's servers silently replace the recursive watch with the new watch.
    """

    def __init__(self, to_user: Callable[[bytes], str]) -> None:
        self._to_user = to_user
        self.fragile: dict[EventReceiver, bytes] = {}
        self._watches: dict[PathWatch, defaultdict[bytes, set[EventReceiver]]] = {
            kind: defaultdict(set) for kind in PathWatch
        }
        self._recursive = PathTrie()  # the paths that have a recursive watch
        # every receiver, including those whose one-shot watch has fired
        self._receivers: WeakSet[EventReceiver] = WeakSet()
        # Before it replies to a `set_watches` request, the server sends the events that the client missed.
        self._set_watches_in_flight = 0
        # The paths that were reported as deleted while such a request was in flight. They serve to drop duplicates: the
        # server reports a missed deletion once for the data watch, and again for the children watch.
        self._gone: set[bytes] = set()

    def add(self, kind: PathWatch, path: bytes, watch: EventReceiver) -> None:
        """Record that the server now watches `path` for `watch`."""
        watches = self._watches[kind][path]
        if kind is PathWatch.PERSISTENT_RECURSIVE:
            self._recursive.add(path)
        # Prune closed receivers whenever the size of the set reaches a power of two. They would otherwise pile up,
        # because a caller that waits with a timeout adds a new Watch for each wait.
        if len(watches).bit_count() < 2:
            watches -= {each for each in watches if each.closed}
        watches.add(watch)
        self._receivers.add(watch)
        if self.fragile and kind not in (PathWatch.CHILD, PathWatch.PERSISTENT_RECURSIVE):
            for each in [each for each, watched in self.fragile.items() if watched == path]:
                each.fail(ClientError("another watch of the same znode may have replaced this one"))

    def paths(self) -> list[str]:
        """Return the sorted user paths that open receivers watch."""
        watched = {path for table in self._watches.values() for path in table}
        return sorted(self._to_user(path) for path in watched if self.is_watched(path))

    def discard(self, watch: EventReceiver) -> None:
        """Remove a receiver from all paths, without notifying it or the server."""
        self.fragile.pop(watch, None)
        for kind, table in self._watches.items():
            for path in [path for path, watches in table.items() if watch in watches]:
                table[path].discard(watch)
                if not table[path]:
                    self._pop(kind, path)

    def _pop(self, kind: PathWatch, path: bytes) -> set[EventReceiver]:
        if kind is PathWatch.PERSISTENT_RECURSIVE and path in self._watches[kind]:
            self._recursive.remove(path)
        return self._watches[kind].pop(path, set())

    def is_watched(self, path: bytes) -> bool:
        """Return whether any open receiver watches `path`."""
        return any(not watch.closed for table in self._watches.values() for watch in table.get(path, ()))

    def fire(self, event: WatcherEvent, zxid: int) -> None:
        """Deliver an event once to each matching receiver, and remove the one-shot watches that it fires."""
        if event.path is None or event.type not in _FIRED:
            return
        if self._set_watches_in_flight and self._is_repeated(event):
            return
        receivers: set[EventReceiver] = set()
        for kind in _FIRED[event.type]:
            receivers |= self._watches[kind].pop(event.path, set())
        receivers |= self._watches[PathWatch.PERSISTENT].get(event.path, set())
        if event.type != EventType.NODE_CHILDREN_CHANGED:
            recursive = self._watches[PathWatch.PERSISTENT_RECURSIVE]
            if recursive:
                for path in self._recursive.at_or_above(event.path):
                    receivers |= recursive.get(path, set())
        user_event = WatchEvent(EventType(event.type), self._to_user(event.path), zxid)
        for watch in receivers:
            watch.put(user_event)

    def _is_repeated(self, event: WatcherEvent) -> bool:
        """Track deletions in `_gone`, and return whether this event reports one for the second time."""
        path = event.path or b""
        if event.type != EventType.NODE_DELETED:
            self._gone.discard(path)
        elif path in self._gone:
            return True
        else:
            self._gone.add(path)
        return False

    def on_set_watches_reply(self) -> None:
        """Record the reply to one of the requests from `set_watches`."""
        self._set_watches_in_flight -= 1

    def remove(self, what: WatchKind, path: bytes) -> bool:
        """Remove the watches of kind `what` on `path`, and notify each. Returns False if there were none."""
        removals: set[tuple[EventReceiver, EventType]] = set()
        for kind in _REMOVED[what]:
            removals |= {(watch, _REMOVAL_EVENT[kind]) for watch in self._pop(kind, path)}
        for watch, event_type in sorted(removals, key=lambda pair: pair[1]):
            watch.put(WatchEvent(event_type, self._to_user(path), zxid=-1))
        return bool(removals)

    def is_abandoned(self, path: bytes, kind: WatchKind = WatchKind.DATA) -> bool:
        """Return whether the server's data or children watch on `path` has only closed receivers left."""
        found = [self._watches[each][path] for each in _REMOVED[kind] if path in self._watches[each]]
        return bool(found) and all(watch.closed for watches in found for watch in watches)

    def fail(self, error: ClientError) -> None:
        """End every watch, because the session is gone."""
        for watch in list(self._receivers):
            watch.fail(error)
        for table in self._watches.values():
            table.clear()
        self._recursive = PathTrie()

    def set_watches(self, relative_zxid: int) -> Iterator[tuple[Opcode, bytes]]:
        """Yield the requests (opcode, body), each of bounded size, that restore all watches on a new connection."""
        self._set_watches_in_flight = 0
        self._gone = set()
        for piece in self._pieces():
            self._set_watches_in_flight += 1
            persistent = (tuple(piece[PathWatch.PERSISTENT]), tuple(piece[PathWatch.PERSISTENT_RECURSIVE]))
            standard = (tuple(piece[PathWatch.DATA]), tuple(piece[PathWatch.EXIST]), tuple(piece[PathWatch.CHILD]))
            if any(persistent):
                request = SetWatches2(relative_zxid, *standard, *persistent)
                yield Opcode.SET_WATCHES2, request.encode()
            else:
                yield Opcode.SET_WATCHES, SetWatches(relative_zxid, *standard).encode()

    def _pieces(self) -> Iterator[defaultdict[PathWatch, list[bytes]]]:
        piece: defaultdict[PathWatch, list[bytes]] = defaultdict(list)
        size = 0
        for kind, table in self._watches.items():
            for path in [path for path, watches in table.items() if all(watch.closed for watch in watches)]:
                self._pop(kind, path)  # All its receivers are closed.
            for path in table:
                if size + len(path) > SET_WATCHES_BYTES_MAX and piece:
                    yield piece
                    piece = defaultdict(list)
                    size = 0
                piece[kind].append(path)
                size += len(path) + 4  # with its length prefix
        if piece:
            yield piece
