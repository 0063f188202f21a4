"""Watches: which clients watch which paths, and which of them to notify of a change.

As in ZooKeeper, there are two tables. getData and exists register in the *data* table, and getChildren in the *child*
table. A persistent watch is in both. A recursive watch is in the data table, and also covers all descendants. A
standard watch is removed when it fires.

A watcher is any hashable object; the server uses its connections. The layout is optimised for two common cases. A
change that nobody watches costs one or two lookups. And because many paths have exactly one watcher, the table stores a
sole watcher directly, without a container.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator
from enum import IntEnum
from typing import Final, Generic, NamedTuple, TypeVar, final

from zkstore.errors import MarshallingError
from zkstore.model.paths import ROOT, parent_of
from zkstore.native import compiled, i64, use_compiled

W = TypeVar("W", bound=Hashable)


class EventType(IntEnum):
    """The type of a WatcherEvent. Servers send the first four, and clients generate the others locally.

    is_gone = (await watch.receive()).type is EventType.NODE_DELETED
    """

    NODE_CREATED = 1
    NODE_DELETED = 2
    NODE_DATA_CHANGED = 3
    NODE_CHILDREN_CHANGED = 4
    DATA_WATCH_REMOVED = 5
    CHILD_WATCH_REMOVED = 6
    PERSISTENT_WATCH_REMOVED = 7


class WatchKind(IntEnum):
    """The watches that a checkWatches or removeWatches request refers to, in its `type` field.

    await client.remove_watches("/jobs", WatchKind.CHILDREN)
    """

    CHILDREN = 1
    DATA = 2
    ANY = 3
    PERSISTENT = 4
    PERSISTENT_RECURSIVE = 5


class Notification(NamedTuple, Generic[W]):
    """An event and its distinct watchers. Those of the path itself come first, in order of registration."""

    event_type: EventType
    path: bytes
    watchers: list[W]


_CREATED: Final = EventType.NODE_CREATED
_DELETED: Final = EventType.NODE_DELETED
_DATA_CHANGED: Final = EventType.NODE_DATA_CHANGED
_CHILDREN_CHANGED: Final = EventType.NODE_CHILDREN_CHANGED

_STANDARD: Final = 1
_PERSISTENT: Final = 2
_RECURSIVE: Final = 4
_ALL: Final = _STANDARD | _PERSISTENT | _RECURSIVE

_SHORT_PATH_BYTES: Final = 64
_WATCH_BYTES: Final = 180  # a short path, and its entry in the table by path
_RECURSIVE_BYTES: Final = 320

WATCH_BYTES: Final = 240
"""The approximate memory of one watch, not counting its path."""

# kind -> modes in the data table, modes in the child table
_MODES_OF_KIND: Final[dict[int, tuple[int, int]]] = {
    WatchKind.CHILDREN: (0, _STANDARD),
    WatchKind.DATA: (_STANDARD, 0),
    WatchKind.ANY: (_ALL, _ALL),
    WatchKind.PERSISTENT: (_PERSISTENT, _PERSISTENT),
    WatchKind.PERSISTENT_RECURSIVE: (_RECURSIVE, 0),
}


@compiled
@final
class _Table(Generic[W]):
    """One watch table, indexed by path (`at`) and by watcher (`of`). Only the second index holds the modes."""

    __slots__ = ("at", "more_bytes", "of", "recursive_at")

    def __init__(self) -> None:
        self.at: dict[bytes, W | dict[W, None]] = {}
        # A watcher keeps its entry after its last watch has fired, and still counts as watching.
        self.of: dict[W, dict[bytes, int]] = {}
        # The recursive watches, so that a change checks its ancestors only if there are any.
        self.recursive_at: dict[bytes, dict[W, None]] = {}
        # Each watcher's extra memory for long paths and recursive watches. Ordinary watches have a fixed cost.
        self.more_bytes: Counter[W] = Counter()

    @compiled
    def add(self, path: bytes, watcher: W, mode: i64) -> None:
        """Add a watch in a single `mode`, keeping the watcher's other modes on that path."""
        held: dict[bytes, int] | None = self.of.get(watcher)
        if held is None:
            held = self.of[watcher] = {}
        modes: i64 = held.get(path, 0)
        if modes & mode:
            return
        held[path] = modes | mode
        if mode == _RECURSIVE:
            self.recursive_at.setdefault(path, {})[watcher] = None
            self.more_bytes[watcher] += _RECURSIVE_BYTES + len(path)
        if modes:
            return
        if len(path) > _SHORT_PATH_BYTES:
            self.more_bytes[watcher] += len(path)
        there = self.at.setdefault(path, watcher)
        if isinstance(there, dict):
            there[watcher] = None
        elif there is not watcher:
            self.at[path] = {there: None, watcher: None}

    @compiled
    def watchers(self, path: bytes) -> list[W]:
        """Return the watchers registered at exactly `path`, in any mode."""
        if path not in self.at:
            return []
        there = self.at[path]
        return list(there) if isinstance(there, dict) else [there]

    @compiled
    def fire(self, path: bytes) -> list[W]:
        """Return the watchers registered at exactly `path`, and remove their standard watches."""
        fired = self.watchers(path)
        if not fired:
            return fired
        left: dict[W, None] = {}
        for watcher in fired:
            held: dict[bytes, int] = self.of[watcher]
            modes: i64 = held[path]
            if modes == _STANDARD:
                del held[path]
                if len(path) > _SHORT_PATH_BYTES:
                    self.more_bytes[watcher] -= len(path)
            else:
                held[path] = modes & ~_STANDARD
                left[watcher] = None
        if not left:
            del self.at[path]
        elif len(left) < len(fired):
            self.at[path] = left
        return fired

    def modes(self, path: bytes, watcher: W) -> int:
        held = self.of.get(watcher)
        return 0 if held is None else held.get(path, 0)

    def clear(self, path: bytes, watcher: W, modes: int) -> bool:
        """Remove the watcher's watches at `path` in these modes. Return whether there were any."""
        before = self.modes(path, watcher)
        if not before & modes:
            return False
        if before & ~modes:
            self.of[watcher][path] = before & ~modes
        else:
            del self.of[watcher][path]
            self._leave(path, watcher)
            if len(path) > _SHORT_PATH_BYTES:
                self.more_bytes[watcher] -= len(path)
        if before & modes & _RECURSIVE:
            self.more_bytes[watcher] -= _RECURSIVE_BYTES + len(path)
            self._leave_recursive(path, watcher)
        return True

    def drop(self, watcher: W) -> None:
        """Remove a watcher and all of its watches. An unknown watcher is ignored."""
        self.more_bytes.pop(watcher, None)
        for path, modes in self.of.pop(watcher, {}).items():
            self._leave(path, watcher)
            if modes & _RECURSIVE:
                self._leave_recursive(path, watcher)

    def weight_bytes(self, watcher: W) -> int:
        """Estimate a watcher's memory. Its dict is measured, because it does not shrink when watches fire."""
        held = self.of.get(watcher)
        return 0 if held is None else held.__sizeof__() + _WATCH_BYTES * len(held) + self.more_bytes.get(watcher, 0)

    def pairs(self) -> int:
        """Return the number of (path, watcher) pairs. A pair in several modes counts once."""
        return sum(map(len, self.of.values()))

    def _leave(self, path: bytes, watcher: W) -> None:
        there = self.at[path]
        if isinstance(there, dict):
            del there[watcher]
            if there:
                return
        del self.at[path]

    def _leave_recursive(self, path: bytes, watcher: W) -> None:
        del self.recursive_at[path][watcher]
        if not self.recursive_at[path]:
            del self.recursive_at[path]


@compiled
@final
class Watches(Generic[W]):
    """All watches on one server, like ZooKeeper's WatchManager. Adding is idempotent, and modes coexist on a path."""

    __slots__ = ("_child", "_data")

    def __init__(self) -> None:
        self._data: _Table[W] = _Table()
        self._child: _Table[W] = _Table()

    # --- registering ------------------------------------------------------------------------------

    @compiled
    def watch_data(self, path: bytes, watcher: W) -> None:
        """Notify `watcher` once when the znode is created, deleted or set. The znode need not exist."""
        self._data.add(path, watcher, _STANDARD)

    @compiled
    def watch_children(self, path: bytes, watcher: W) -> None:
        """Notify `watcher` once when a child is created or deleted, or the znode itself is deleted."""
        self._child.add(path, watcher, _STANDARD)

    def add_persistent(self, path: bytes, watcher: W, recursive: bool) -> None:
        """Notify `watcher` of every event at `path` or, if `recursive`, of every data event at and below it."""
        if recursive:
            self._data.add(path, watcher, _RECURSIVE)
        else:
            self._data.add(path, watcher, _PERSISTENT)
            self._child.add(path, watcher, _PERSISTENT)

    # --- triggering -------------------------------------------------------------------------------

    @compiled
    def concerns(self, path: bytes, parent: bytes | None) -> bool:
        """Return whether a change may have watchers. Most have none. `parent` is given for a create or a delete."""
        if path in self._data.at or self._data.recursive_at:
            return True
        return parent is not None and (parent in self._child.at or path in self._child.at)

    @compiled
    def created(self, path: bytes, parent: bytes) -> list[Notification[W]]:
        """Return the notifications for a create, and remove the standard watches that fire."""
        return self._notifications(_CREATED, path) + self._notifications(_CHILDREN_CHANGED, parent)

    @compiled
    def deleted(self, path: bytes, parent: bytes) -> list[Notification[W]]:
        """Return the notifications for a delete. A watcher of both data and children gets one event."""
        return self._notifications(_DELETED, path) + self._notifications(_CHILDREN_CHANGED, parent)

    @compiled
    def changed(self, path: bytes) -> list[Notification[W]]:
        """Return the notifications for a setData."""
        return self._notifications(_DATA_CHANGED, path)

    @compiled
    def _notifications(self, event_type: EventType, path: bytes) -> list[Notification[W]]:
        watchers = self._fire(event_type, path)
        return [Notification(event_type, path, watchers)] if watchers else []

    @compiled
    def _fire(self, event_type: EventType, path: bytes) -> list[W]:
        if event_type is _CHILDREN_CHANGED:
            return self._child.fire(path)  # Recursive watches are not in this table, so they never get this event.
        watchers = self._data.fire(path)
        recursive_at, ancestor = self._data.recursive_at, path
        while recursive_at and ancestor != ROOT:
            ancestor = parent_of(ancestor)
            if ancestor in recursive_at:
                watchers = _united(watchers, recursive_at[ancestor])
        if event_type is _DELETED and path in self._child.at:
            watchers = _united(watchers, self._child.fire(path))
        return watchers

    # --- removing ---------------------------------------------------------------------------------

    def drop(self, watcher: W) -> None:
        """Remove a watcher, in time proportional to its number of watches."""
        self._data.drop(watcher)
        self._child.drop(watcher)

    def has(self, path: bytes, watcher: W, kind: int) -> bool:
        """Return whether `watcher` has a watch of this `WatchKind` at `path`. An unknown kind is a MarshallingError."""
        data_modes, child_modes = _modes_of_kind(path, kind)
        return bool(self._data.modes(path, watcher) & data_modes or self._child.modes(path, watcher) & child_modes)

    def remove(self, path: bytes, watcher: W, kind: int) -> bool:
        """Remove the watches that `has` would find, and return whether there were any."""
        data_modes, child_modes = _modes_of_kind(path, kind)
        in_data = self._data.clear(path, watcher, data_modes)
        in_child = self._child.clear(path, watcher, child_modes)
        return in_data or in_child

    def watchers(self, path: bytes) -> list[W]:
        """Return the data and child watchers of exactly this path."""
        return list(dict.fromkeys([*self._data.watchers(path), *self._child.watchers(path)]))

    @compiled
    def one_shot_watchers(self, path: bytes, kind: WatchKind) -> list[W]:
        """Return the watchers with a standard watch at exactly this path. `kind` is DATA or CHILDREN."""
        table: _Table[W] = self._data if kind == WatchKind.DATA else self._child
        return [watcher for watcher in table.watchers(path) if table.of[watcher][path] & _STANDARD]

    def held(self, watcher: W) -> list[bytes]:
        """Return the paths whose data or children this watcher watches."""
        return list({**self._data.of.get(watcher, {}), **self._child.of.get(watcher, {})})

    def weight_bytes(self, watcher: W) -> int:
        """Estimate the memory that this watcher's watches take."""
        return self._data.weight_bytes(watcher) + self._child.weight_bytes(watcher)

    # --- stats for four-letter words: as in Apache, all but `watch_count` cover only the data table ---

    @property
    def connections_watching(self) -> int:
        """The number of watchers that have ever registered, even if all their watches have fired."""
        return len(self._data.of)

    @property
    def paths_watched(self) -> int:
        """The number of paths with at least one watch."""
        return len(self._data.at)

    @property
    def total(self) -> int:
        """The number of (path, watcher) pairs."""
        return self._data.pairs()

    @property
    def watch_count(self) -> int:
        """The number of (path, watcher) pairs in both tables."""
        return self._data.pairs() + self._child.pairs()

    def by_watcher(self) -> Iterator[tuple[W, list[bytes]]]:
        """Yield each watcher with its paths. The lists are built lazily, because they may be huge."""
        return ((watcher, list(held)) for watcher, held in list(self._data.of.items()))

    def by_path(self) -> Iterator[tuple[bytes, list[W]]]:
        """Yield each path with its watchers, also lazily."""
        watched = ((path, self._data.watchers(path)) for path in list(self._data.at))
        return ((path, watchers) for path, watchers in watched if watchers)


@compiled
def _united(first: list[W], more: Iterable[W]) -> list[W]:
    return list(dict.fromkeys([*first, *more])) if first else list(more)


def _modes_of_kind(path: bytes, kind: int) -> tuple[int, int]:
    modes = _MODES_OF_KIND.get(kind)
    if modes is None:
        raise MarshallingError(path)
    return modes


use_compiled(__name__)
