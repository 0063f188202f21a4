"""Watches: which clients watch which paths, and which of them to notify of a change.

As in ZooKeeper, there are two tables. getData and exists register in the *data* table, and getChildren in the *child*
table. A persistent watch is in both. A recursive watch is in the data table, and also covers all descendants. A
standard watch is removed when it fires.

A watcher is any hashable object; the server uses its connections. The layout is optimised for two common cases. A
change that nobody watches costs one or two lookups. And because many paths have exactly one watcher, the table stores a
sole watcher directly, without a container.

Two kinds of work would grow with the number of watches, and are avoided. A dropped watcher gets no more events, but its
entries stay in the index by path until `sweep` removes them. And many persistent or recursive watchers of one path form
a *crowd*, which a notification refers to instead of listing its members.
"""

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterator
from enum import IntEnum
from typing import Final, NamedTuple, final

from zkstore import limits
from zkstore.errors import MarshallingError
from zkstore.model.acl import Acl
from zkstore.model.path_table import PathTable
from zkstore.model.path_trie import PathTrie
from zkstore.native import compiled, i64, use_compiled


class EventType(IntEnum):
    """The type of a watch event. Servers send those whose names begin with `NODE_`; the client makes the others.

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
    """The kind of watches to check or remove.

    await client.remove_watches("/jobs", WatchKind.CHILDREN)
    """

    CHILDREN = 1
    DATA = 2
    ANY = 3
    PERSISTENT = 4
    PERSISTENT_RECURSIVE = 5


class Notification[W: Hashable](NamedTuple):
    """An event and its watchers.

    Attributes:
        watchers: the distinct watchers that are in none of the crowds. Those of the path itself come first, in order of
            registration.
        crowds: further watchers. These are the index's own dicts, so they change as watches come and go. They may
            overlap, and may contain dropped watchers.
    """

    event_type: EventType
    path: bytes
    watchers: list[W]
    crowds: list[dict[W, None]]


_CREATED: Final = EventType.NODE_CREATED
_DELETED: Final = EventType.NODE_DELETED
_DATA_CHANGED: Final = EventType.NODE_DATA_CHANGED
_CHILDREN_CHANGED: Final = EventType.NODE_CHILDREN_CHANGED

# The *modes* of a watch. They are bits, because one watcher can watch a path in several modes.
_STANDARD_MODE: Final = 1
_PERSISTENT_MODE: Final = 2
_RECURSIVE_MODE: Final = 4
_ALL: Final = _STANDARD_MODE | _PERSISTENT_MODE | _RECURSIVE_MODE

_SHORT_PATH_BYTES: Final = 64
_PATH_ENTRY_BYTES: Final = 180  # a short path, and its entry in the table by path
_RECURSIVE_BYTES: Final = 720  # a recursive watch's entries in `recursive_at` and `recursive_paths`
_SWEPT_AT_ONCE: Final = 16  # Most watchers have no more watches than this, and so need no later sweep.

WATCH_BYTES: Final = 240
"""The approximate memory of one watch, not counting its path."""
RECURSIVE_WATCH_BYTES: Final = WATCH_BYTES + _RECURSIVE_BYTES

# kind -> modes in the data table, modes in the child table
_MODES_OF_KIND: Final[dict[int, tuple[int, int]]] = {
    WatchKind.CHILDREN: (0, _STANDARD_MODE),
    WatchKind.DATA: (_STANDARD_MODE, 0),
    WatchKind.ANY: (_ALL, _ALL),
    WatchKind.PERSISTENT: (_PERSISTENT_MODE, _PERSISTENT_MODE),
    WatchKind.PERSISTENT_RECURSIVE: (_RECURSIVE_MODE, 0),
}


@compiled
@final
class _Table[W: Hashable]:
    """One watch table, indexed by path (`at`) and by watcher (`of`). Only the second index holds the modes."""

    __slots__ = (
        "at",
        "crowd_at",
        "crowd_min",
        "dropped",
        "has_many",
        "more_bytes",
        "of",
        "pairs",
        "recursive_at",
        "recursive_paths",
    )

    def __init__(self, crowd_min: i64) -> None:
        self.crowd_min = crowd_min
        self.at: PathTable[W | dict[W, None]] = PathTable()
        # A watcher keeps its entry after its last watch has fired, and still counts as watching.
        self.of: dict[W, PathTable[int]] = {}
        # The recursive watches, so that a change checks its ancestors only if there are any.
        self.recursive_at: dict[bytes, dict[W, None]] = {}
        self.recursive_paths: PathTrie = PathTrie()
        # The large entries of `at` that are known to have no standard watch, so that firing leaves them unchanged.
        self.crowd_at: dict[bytes, dict[W, None]] = {}
        # The watches of dropped watchers that are still to be swept. None of these dicts is empty.
        self.dropped: list[tuple[W, dict[bytes, int]]] = []
        # Each watcher's extra memory for long paths and recursive watches. Ordinary watches have a fixed cost.
        self.more_bytes: Counter[W] = Counter()
        # The number of (path, watcher) pairs. A pair in several modes counts once.
        self.pairs: i64 = 0
        # Whether some path may have `crowd_min` watchers, in any mode.
        self.has_many: bool = False

    @compiled
    def add(self, path: bytes, watcher: W, mode: i64) -> None:
        """Add a watch in a single `mode`, keeping the watcher's other modes on that path."""
        paths: PathTable[int] | None = self.of.get(watcher)
        if paths is None:
            paths = self.of[watcher] = PathTable()
        held: dict[bytes, int] = paths.shard_for_adding(path)
        modes: i64 = held.get(path, 0)
        if modes & mode:
            return
        if self.dropped:
            # Each new watch frees a dropped one, so that those cannot pile up however fast clients reconnect.
            self.sweep(1)
        held[path] = modes | mode
        if mode == _RECURSIVE_MODE:
            if path not in self.recursive_at:
                self.recursive_paths.add(path)
            self.recursive_at.setdefault(path, {})[watcher] = None
            self.more_bytes[watcher] += _RECURSIVE_BYTES + len(path)
        elif mode == _STANDARD_MODE and self.crowd_at:
            self.crowd_at.pop(path, None)
        if modes:
            return
        self.pairs += 1
        if len(path) > _SHORT_PATH_BYTES:
            self.more_bytes[watcher] += len(path)
        at: dict[bytes, W | dict[W, None]] = self.at.shard_for_adding(path)
        there = at.setdefault(path, watcher)
        if isinstance(there, dict):
            there[watcher] = None
            self.has_many = self.has_many or len(there) >= self.crowd_min
        elif there is not watcher:
            # A sole watcher that has been dropped is simply replaced.
            at[path] = {there: None, watcher: None} if there in self.of else watcher

    @compiled
    def watchers(self, path: bytes) -> list[W]:
        """Return the watchers registered at exactly `path`, in any mode."""
        at: dict[bytes, W | dict[W, None]] = self.at.shard(path)
        if path not in at:
            return []
        there = at[path]
        return self.without_dropped(list(there) if isinstance(there, dict) else [there])

    @compiled
    def watchers_above(self, path: bytes, crowds: list[dict[W, None]]) -> list[W]:
        """Return the recursive watchers of the ancestors of `path`, nearest first. Crowds go to `crowds`."""
        found: dict[W, None] = {}
        top: bytes
        for top in reversed(self.recursive_paths.at_or_above(path)):
            above: dict[W, None] = self.recursive_at[top]
            if len(top) == len(path):  # This is `path` itself, whose watchers `fire` returns.
                continue
            if len(above) >= self.crowd_min:
                crowds.append(above)
            else:
                found.update(above)
        return self.without_dropped(list(found))

    @compiled
    def without_dropped(self, watchers: list[W]) -> list[W]:
        """Return those watchers that have not been dropped."""
        return [watcher for watcher in watchers if watcher in self.of] if self.dropped else watchers

    @compiled
    def fire(self, path: bytes, crowds: list[dict[W, None]]) -> list[W]:
        """Return the watchers at exactly `path`, and remove their standard watches. A crowd goes to `crowds`."""
        if self.crowd_at and path in self.crowd_at:
            crowds.append(self.crowd_at[path])
            return []
        fired = self.watchers(path)
        if not fired:
            return fired
        left: dict[W, None] = {}
        for watcher in fired:
            paths: PathTable[int] = self.of[watcher]
            held: dict[bytes, int] = paths.shard(path)
            modes: i64 = held.get(path, 0)
            if modes == _STANDARD_MODE:
                del held[path]
                self.pairs -= 1
                if len(path) > _SHORT_PATH_BYTES:
                    self.more_bytes[watcher] -= len(path)
            elif modes:
                held[path] = modes & ~_STANDARD_MODE
                left[watcher] = None
        at: dict[bytes, W | dict[W, None]] = self.at.shard(path)
        if not left:
            del at[path]
        elif len(left) >= self.crowd_min:
            at[path] = self.crowd_at[path] = left
        elif len(left) < len(fired):
            at[path] = left
        return fired

    @compiled
    def modes(self, path: bytes, watcher: W) -> i64:
        paths: PathTable[int] | None = self.of.get(watcher)
        return 0 if paths is None else paths.shard(path).get(path, 0)

    def paths_of(self, watcher: W) -> Iterator[bytes]:
        paths = self.of.get(watcher)
        return iter(()) if paths is None else paths.paths()

    def clear(self, path: bytes, watcher: W, modes: int) -> bool:
        """Remove the watcher's watches at `path` in these modes. Return whether there were any."""
        before = self.modes(path, watcher)
        if not before & modes:
            return False
        held = self.of[watcher].shard(path)
        if before & ~modes:
            held[path] = before & ~modes
        else:
            del held[path]
            self.pairs -= 1
            self.leave(path, watcher)
            if len(path) > _SHORT_PATH_BYTES:
                self.more_bytes[watcher] -= len(path)
        if before & modes & _RECURSIVE_MODE:
            self.more_bytes[watcher] -= _RECURSIVE_BYTES + len(path)
            self._leave_recursive(path, watcher)
        return True

    @compiled
    def drop(self, watcher: W) -> None:
        """Remove a watcher, and leave its watches to `sweep` unless they are few. An unknown watcher is ignored."""
        paths = self.of.pop(watcher, None)
        if paths is not None:
            self.more_bytes.pop(watcher, None)
            self.pairs -= paths.count()
            self.has_many = self.has_many and self.pairs >= self.crowd_min
            self.dropped += [(watcher, held) for held in paths.shards if held]
            # If more entries are waiting, a sweep is due anyway. Sweeping here would then be slow, because thousands of
            # watchers may be dropped in one step.
            if len(self.dropped) == 1:
                self.sweep(_SWEPT_AT_ONCE)

    @compiled
    def sweep(self, count: i64) -> i64:
        """Remove up to `count` dropped watches from the index by path, and return how many."""
        swept: i64 = 0
        held: dict[bytes, int]
        while self.dropped and swept < count:
            watcher, held = self.dropped[-1]
            path, modes = held.popitem()
            if not held:
                self.dropped.pop()
            self.leave(path, watcher)
            if modes & _RECURSIVE_MODE:
                self._leave_recursive(path, watcher)
            swept += 1
        return swept

    @compiled
    def weight_bytes(self, watcher: W) -> i64:
        """Estimate a watcher's memory."""
        paths: PathTable[int] | None = self.of.get(watcher)
        if paths is None:
            return 0
        return paths.size_bytes() + _PATH_ENTRY_BYTES * paths.count() + self.more_bytes.get(watcher, 0)

    @compiled
    def leave(self, path: bytes, watcher: W) -> None:
        """Remove a watcher from the index by path. A dropped one may be gone already."""
        at: dict[bytes, W | dict[W, None]] = self.at.shard(path)
        there = at.get(path)
        if isinstance(there, dict):
            there.pop(watcher, None)
            if not there:
                del at[path]
                self.crowd_at.pop(path, None)
        elif there == watcher:
            del at[path]

    def _leave_recursive(self, path: bytes, watcher: W) -> None:
        watchers = self.recursive_at.get(path)
        if watchers is not None:
            watchers.pop(watcher, None)
            if not watchers:
                del self.recursive_at[path]
                self.recursive_paths.remove(path)


@compiled
@final
class Watches[W: Hashable]:
    """All watches on one server, like ZooKeeper's WatchManager. Adding is idempotent, and modes coexist on a path.

    Attributes:
        listeners: a callback for each watcher whose long request is still setting watches as of an earlier zxid. The
            callback gets every notification, with the znode's ACL and the zxid. While there are listeners, even a
            change that nobody watches produces notifications.
    """

    __slots__ = ("_child", "_data", "listeners")

    def __init__(self, crowd_min: int = limits.CROWD_WATCHERS_MIN) -> None:
        self._data: _Table[W] = _Table(crowd_min)
        self._child: _Table[W] = _Table(crowd_min)
        self.listeners: dict[W, Callable[[Notification[W], tuple[Acl, ...], int], None]] = {}

    # --- registering ------------------------------------------------------------------------------

    @compiled
    def watch_data(self, path: bytes, watcher: W) -> None:
        """Notify `watcher` once when the znode is created, deleted or set. The znode need not exist."""
        self._data.add(path, watcher, _STANDARD_MODE)

    @compiled
    def watch_children(self, path: bytes, watcher: W) -> None:
        """Notify `watcher` once when a child is created or deleted, or the znode itself is deleted."""
        self._child.add(path, watcher, _STANDARD_MODE)

    def add_persistent(self, path: bytes, watcher: W, recursive: bool) -> None:
        """Notify `watcher` of every event at `path` or, if `recursive`, of every data event at and below it."""
        if recursive:
            self._data.add(path, watcher, _RECURSIVE_MODE)
        else:
            self._data.add(path, watcher, _PERSISTENT_MODE)
            self._child.add(path, watcher, _PERSISTENT_MODE)

    # --- triggering -------------------------------------------------------------------------------

    @compiled
    def concerns(self, path: bytes, parent: bytes | None) -> bool:
        """Return whether a change may have watchers. Most have none. `parent` is given for a create or a delete."""
        data: _Table[W] = self._data
        if self.listeners or (data.pairs and (data.recursive_at or path in data.at.shard(path))):
            return True
        if parent is None or not self._child.pairs:
            return False
        return parent in self._child.at.shard(parent) or path in self._child.at.shard(path)

    @compiled
    def has_many(self) -> bool:
        """Return whether a change of some znode's data may notify many watchers."""
        return self._data.has_many

    @compiled
    def count_listed(self, path: bytes) -> i64:
        """Estimate how many watchers a change of this znode's data would notify one by one."""
        there = self._data.at.shard(path).get(path)  # A sole watcher is stored without a dict, and counts as 0.
        return len(there) if isinstance(there, dict) and path not in self._data.crowd_at else 0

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
        crowds: list[dict[W, None]] = []
        watchers = self._fire(event_type, path, crowds)
        for crowd in crowds:
            watchers = [watcher for watcher in watchers if watcher not in crowd]
        return [Notification(event_type, path, watchers, crowds)] if watchers or crowds or self.listeners else []

    @compiled
    def _fire(self, event_type: EventType, path: bytes, crowds: list[dict[W, None]]) -> list[W]:
        if event_type is _CHILDREN_CHANGED:
            return self._child.fire(path, crowds)  # Recursive watches are not in this table, so they never get this.
        watchers = self._data.fire(path, crowds)
        if self._data.recursive_at:
            watchers = _united(watchers, self._data.watchers_above(path, crowds))
        if event_type is _DELETED:
            watchers = _united(watchers, self._child.fire(path, crowds))
        return watchers

    # --- removing ---------------------------------------------------------------------------------

    @compiled
    def drop(self, watcher: W) -> bool:
        """Remove a watcher for good, in constant time.

        Return True if `sweep` had no work before this call, and has work now.
        """
        was_swept = not (self._data.dropped or self._child.dropped)
        self._data.drop(watcher)
        self._child.drop(watcher)
        return was_swept and bool(self._data.dropped or self._child.dropped)

    def sweep(self, count: int) -> int:
        """Free up to `count` watches of dropped watchers. Return how many, which is 0 once none are left."""
        return self._data.sweep(count) or self._child.sweep(count)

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
        if path in table.crowd_at:
            return []
        return [watcher for watcher in table.watchers(path) if table.modes(path, watcher) & _STANDARD_MODE]

    def held(self, watcher: W) -> list[bytes]:
        """Return the paths whose data or children this watcher watches."""
        return list(dict.fromkeys([*self._data.paths_of(watcher), *self._child.paths_of(watcher)]))

    def held_by(self, watcher: W) -> list[tuple[int, Collection[bytes]]]:
        """Return the watcher's number of watches in each table, with their paths.

        If the watcher has very many watches, the paths are only a sample.
        """
        tables = self._data.of.get(watcher), self._child.of.get(watcher)
        return [(paths.count(), paths.shards[0]) for paths in tables if paths is not None]

    @compiled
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
        """The number of paths with at least one watch. It can be too high while dropped watches await `sweep`."""
        return min(self._data.at.count(), self._data.pairs)

    @property
    def total(self) -> int:
        """The number of (path, watcher) pairs."""
        return self._data.pairs

    @property
    def watch_count(self) -> int:
        """The number of (path, watcher) pairs in both tables."""
        return self._data.pairs + self._child.pairs

    def by_watcher(self) -> Iterator[tuple[W, Iterator[bytes]]]:
        """Yield each watcher that has watches, with their paths. These are read lazily, because they may be many."""
        return ((watcher, paths.paths()) for watcher, paths in list(self._data.of.items()) if paths.count())

    def by_path(self) -> Iterator[tuple[bytes, list[W]]]:
        """Yield each path with its watchers, also lazily."""
        watched = ((path, self._data.watchers(path)) for path in self._data.at.paths())
        return ((path, watchers) for path, watchers in watched if watchers)


@compiled
def _united[W: Hashable](first: list[W], more: list[W]) -> list[W]:
    """Join two lists of distinct watchers, in order and without duplicates."""
    if first and more:
        return list(dict.fromkeys(first + more))
    return first or more


def _modes_of_kind(path: bytes, kind: int) -> tuple[int, int]:
    modes = _MODES_OF_KIND.get(kind)
    if modes is None:
        raise MarshallingError(path)
    return modes


use_compiled(__name__)
