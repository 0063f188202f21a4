"""The tree at any point in time: the current one from a running server's memory, and all others from files.

Worker threads call this while the server keeps running. So the in-memory tree is read only in steps that are atomic
under the GIL, and only one thread at a time reads files (`TreeHistory.file_lock`).
"""

import re
import threading
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path
from typing import Final

from zkstore.common.caches import drop_oldest
from zkstore.common.slicing import batches, sorted_in_steps
from zkstore.errors import NoAuthError
from zkstore.history.departures import RecentDepartures
from zkstore.history.files import Guard, HistoryFiles
from zkstore.history.partial_tree import ChildCreationIndex, PartialTree, base_zxid_for
from zkstore.history.past import PastTree
from zkstore.history.recent_origins import RecentOrigins
from zkstore.history.tree_at import TreeAt, zxid_of
from zkstore.model import record as records_
from zkstore.model.large_table import parts_of
from zkstore.model.paths import ROOT
from zkstore.model.tree import Tree
from zkstore.model.txns import Txn
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.traced_view import TracedView
from zkstore.offline.inspection.tracer import ZnodeTracer
from zkstore.offline.inspection.view import View
from zkstore.storage.lmdb_file.page_file import Rows
from zkstore.storage.log_metadata import ErasureRecord

_BATCH_SIZE: Final = 1000  # The number of znodes in a batch.
_SHORT_LIST_NAMES_MAX: Final = 1000  # Only a longer list of the in-memory tree's names is cached.
_LISTS_MAX: Final = 32  # The number of cached lists of names.
_TIME_MS: Final = re.compile("@[0-9]{1,19}")  # milliseconds since 1970, as in "@1700000000000"
_PARTIAL_TREES_MAX: Final = 8
_TRACED_BYTES_MAX: Final = 64 << 20  # The memory that the tracers of partial trees may keep.
_RESOLVED_TIMES_MAX: Final = 8  # The number of points in time whose zxids are cached.
_CHILDREN_IN_FILES_MAX: Final = 3_000  # How many children one query may read from files.
_CHILDREN_IN_MEMORY_MAX: Final = 1_000_000


class TreeInMemory:
    """A running server's in-memory tree, which keeps changing while it is read."""

    is_now = True

    def __init__(self, tree: Tree, known: dict[bytes, tuple[tuple[int, ...], list[bytes]]]) -> None:
        """`known` caches the most recent long lists of names, each with the Stat fields for which it is valid."""
        self._tree = tree
        self._known = known

    @property
    def zxid(self) -> int:
        """The zxid of the last txn applied."""
        return self._tree.zxid

    def prefetch(self, paths: Iterable[bytes]) -> None:
        """Do nothing: batching does not speed up lookups in memory."""

    def get(self, path: bytes) -> bytes | None:
        """Return a znode's record, or None."""
        return self._tree.records.get(path)

    def get_many(self, paths: Collection[bytes]) -> dict[bytes, bytes | None]:
        """Return the result of `get` for each path."""
        return {path: self._tree.records.get(path) for path in paths}

    def names(self, path: bytes) -> list[bytes]:
        """Return the sorted names of a znode's children. A long list is cached until the children change."""
        record = self._tree.records.get(path)
        if record is None:
            return []
        stat = records_.stat_of(record)
        version = (stat.czxid, stat.pzxid, stat.cversion, stat.num_children)
        known = self._known.get(path)
        if known is not None:
            known_version, known_names = known
            if known_version == version:
                return known_names

        name_offset = 1 if path == ROOT else len(path) + 1
        names = sorted_in_steps(child[name_offset:] for child in list(self._tree.children.get(path, ())))
        if len(names) > _SHORT_LIST_NAMES_MAX:
            self._known.pop(path, None)
            self._known[path] = version, names
            drop_oldest(self._known, _LISTS_MAX)
        return names

    def children(self, path: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield (name, record) for each child of a znode. Each record is read when it is yielded."""
        name_offset = 1 if path == ROOT else len(path) + 1
        for child in list(self._tree.children.get(path, ())):
            if (record := self._tree.records.get(child)) is not None:
                yield child[name_offset:], record

    def slices(self, below: bytes) -> Iterator[Rows]:
        """Yield a subtree in batches, and read each batch's records when it is yielded.

        A znode that is created or deleted meanwhile may or may not be included.
        """
        prefix = below + b"/"
        # A large table consists of several dicts, and a recreated path can move only out of the first one. That dict
        # is read last, so that no path is yielded twice.
        for part in parts_of(self._tree.records)[::-1]:
            paths = list(part)
            if below != ROOT:
                paths = [path for path in paths if path.startswith(prefix) or path == below]
            for batch in batches(paths, _BATCH_SIZE):
                yield [(path, record) for path in batch if (record := self._tree.records.get(path)) is not None]


class TreeInFiles:
    """The tree at one zxid, rebuilt from checkpoints, snapshots and the log."""

    def __init__(self, view: View | TracedView, known: dict[tuple[int, bytes], list[bytes]], *, is_now: bool) -> None:
        self._view = view
        self._known = known
        self.zxid = view.zxid
        self.is_now = is_now
        self._prefetched: dict[bytes, bytes | None] = {}

    def prefetch(self, paths: Iterable[bytes]) -> None:
        """Read these znodes in storage order, and cache them."""
        self._prefetched = self._view.get_many(sorted(paths))

    def get(self, path: bytes) -> bytes | None:
        """Return a znode's record, or None."""
        return self._prefetched[path] if path in self._prefetched else self._view.get(path)

    def get_many(self, paths: Collection[bytes]) -> dict[bytes, bytes | None]:
        """Return the result of `get` for each path."""
        return self._view.get_many(paths)

    def names(self, path: bytes) -> list[bytes]:
        """Return the sorted names of a znode's children."""
        key = self.zxid, path
        if key not in self._known:
            self._known[key] = [name for name, _ in self._view.children(path)]
            drop_oldest(self._known, _LISTS_MAX)
        return self._known[key]

    def children(self, path: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield (name, record) for each child of a znode, in order."""
        return self._view.children(path)

    def slices(self, below: bytes) -> Iterator[Rows]:
        """Yield a znode and its descendants in path order."""
        return self._view.slices(below)


class TreeHistory:
    """Gives access to every tree that a data directory, snapshot or backup contains.

    Attributes:
        file_lock: must be held to read anything except the in-memory tree.
        is_live: whether a running server owns `place`.
        times_ms: a cache of txns' timestamps by zxid, maintained by `web.history.reach`.
        origins: a cache of where sessions wrote from.
        departures: a cache of the hosts that have left their groups.
    """

    def __init__(
        self,
        place: Path,
        log_directory: Path | None,
        today: Callable[[], Tree] | None,
        guard: Guard | None = None,
        on_damage: Callable[[], None] = lambda: None,
        reopen: Callable[[], Source] | None = None,
    ) -> None:
        """`today` returns the running server's in-memory tree, and is None if there is no server."""
        self.file_lock = threading.Lock()
        self.is_live = today is not None
        self.times_ms: dict[int, int] = {}
        self.origins = RecentOrigins()
        self.departures = RecentDepartures()
        self.place = place
        self._live_tree = today
        # A long query may still be reading a source that has been replaced by a newer one, so sources stay open.
        self._allowed_files: HistoryFiles | None = HistoryFiles(
            place, log_directory, guard, stays_open=True, on_damage=on_damage, reopen=reopen
        )
        self._is_stale = False
        self._forgotten: list[ErasureRecord] = []
        self._names_now: dict[bytes, tuple[tuple[int, ...], list[bytes]]] = {}
        self._past_names: dict[tuple[int, bytes], list[bytes]] = {}
        self._partial_trees: dict[int, PartialTree] = {}
        self._tracers: dict[int, ZnodeTracer] = {}
        self._child_index = ChildCreationIndex(_CHILDREN_IN_FILES_MAX if today is None else _CHILDREN_IN_MEMORY_MAX)
        self._resolved: dict[str, int] = {}

    def without_past(self) -> TreeHistory:
        """Return the trees for callers who may not read history. Only the in-memory tree can be read there.

        Anything else raises NoAuthError, because the result has no files, and shares nothing that was read from them.
        """
        trees = TreeHistory(self.place, None, self._live_tree)
        trees._allowed_files = None
        trees._names_now = self._names_now
        return trees

    @property
    def has_past(self) -> bool:
        """False for the result of `without_past`."""
        return self._allowed_files is not None

    @property
    def _files(self) -> HistoryFiles:
        if self._allowed_files is None:
            raise NoAuthError
        return self._allowed_files

    @property
    def end_zxid(self) -> int:
        """The zxid of the newest tree."""
        return self._files.source_up_to(0).info.end.zxid if self._live_tree is None else self._live_tree().zxid

    def current(self) -> TreeAt:
        """Return the newest tree."""
        if self._live_tree is not None:
            return TreeInMemory(self._live_tree(), self._names_now)
        return TreeInFiles(self._files.view(self.end_zxid), self._past_names, is_now=True)

    def at(self, when: str) -> TreeAt:
        """Return the tree at a point in time (see `resolve`), or the newest one for "". Raises StorageError."""
        if not when:
            return self.current()
        return TreeInFiles(self._files.traced_view(self.resolve(when)), self._past_names, is_now=False)

    def partial_at(self, when: str) -> TreeAt:
        """Like `at`, but much faster if the same few znodes are read at many points in time. Raises StorageError."""
        if not when:
            return self.current()
        zxid = self.resolve(when)
        if zxid not in self._partial_trees:
            base_zxid = base_zxid_for(self.source().info, zxid)
            if base_zxid is None:
                return self._full_tree(zxid)  # Its error says which zxids are available.
            tracer = self._tracer(base_zxid)
            self._partial_trees[zxid] = PartialTree(zxid, self.current, self._full_tree, self._child_index, tracer)
            drop_oldest(self._partial_trees, _PARTIAL_TREES_MAX)
        return self._partial_trees[zxid]

    def _tracer(self, base_zxid: int) -> ZnodeTracer:
        tracer = self._tracers.pop(base_zxid, None) or ZnodeTracer(
            lambda: self._files.view(base_zxid), self._files.segments, _TRACED_BYTES_MAX
        )
        self._tracers[base_zxid] = tracer
        while len(self._tracers) > 1 and sum(each.kept_bytes for each in self._tracers.values()) > _TRACED_BYTES_MAX:
            del self._tracers[next(iter(self._tracers))]  # the oldest entry
        return tracer

    def _full_tree(self, zxid: int) -> TreeAt:
        return TreeInFiles(self._files.view(zxid), self._past_names, is_now=False)

    def view(self, zxid: int | None = None) -> PastTree:
        """Return the tree at `zxid`, or the newest. Raises StorageError."""
        if zxid is None and self._live_tree is not None:
            return TreeInMemory(self._live_tree(), self._names_now)
        return self._files.view(self.end_zxid) if zxid is None else self._files.traced_view(zxid)

    def current_record(self, path: bytes) -> bytes | None:
        """Return a znode's current record, which decides who may see its history."""
        return self.current().get(path)

    def source(self) -> Source:
        """Return a source that reaches at least `end_zxid`."""
        return self._files.source_up_to(0 if self._live_tree is None else self.end_zxid)

    def resolve(self, when: str) -> int:
        """Convert a point in time to a zxid, or raise StorageError.

        `when` is a zxid, `@` followed by milliseconds since 1970, or anything else that `zkstore inspect` accepts.
        """
        if when in self._resolved:
            return self._resolved[when]
        end = self.end_zxid
        if _TIME_MS.fullmatch(when):
            if not end:  # Nothing has been written yet, so there are no timestamps.
                return end
            found = self.source().zxid_at(int(when[1:]))
            if found is None:
                found = self.first_zxid
            elif found < end:  # Future txns cannot change this result.
                self._cache_resolved(when, found)
            return min(found, end)
        return zxid_of(when, end, self.source)

    def _cache_resolved(self, when: str, zxid: int) -> None:
        """Cache the zxid of a point in time.

        The web UI sends several queries per point in time, and the search for the zxid is their slowest part.
        """
        self._resolved[when] = zxid
        drop_oldest(self._resolved, _RESOLVED_TIMES_MAX)

    @property
    def first_zxid(self) -> int:
        """The oldest zxid for which its own tree and all later trees are available."""
        reach = self.source().info.reach  # the ranges of the history that have no gap, oldest first
        return reach[-1].first_zxid if reach else self.end_zxid

    def invalidate(self) -> None:
        """Make the next `refresh` drop all cached data, because `zkstore forget` has erased values."""
        self._is_stale = True

    def refresh(self) -> None:
        """Drop cached data that is out of date. Call this before reading files."""
        self._files.close_replaced()
        if not self.is_live:  # There is no server to call `invalidate` after `zkstore forget`.
            forgotten = self.source().info.forgotten
            self._is_stale = forgotten != self._forgotten
            self._forgotten = forgotten
        if self._is_stale:
            self._is_stale = False
            self.close()

    def close(self) -> None:
        """Close all files, and drop what was cached from them."""
        self._files.close()
        self._past_names.clear()
        self._partial_trees.clear()
        self._tracers.clear()
        self._resolved.clear()
        self.origins.clear()
        self.departures.clear()


class CachedHistory:
    """A `past.History` whose trees are cached, and built under the server's memory guard."""

    def __init__(self, trees: TreeHistory) -> None:
        self._trees = trees
        self.end_zxid = trees.end_zxid
        self._source = trees.source()
        self.info = self._source.info
        self.archive_hint = self._source.archive_hint

    def txns(self, after_zxid: int, up_to_zxid: int, *, containing: bytes | None = None) -> Iterator[tuple[int, Txn]]:
        """See `Source.txns`. This leaves out what a member has logged, but not yet applied."""
        return self._source.txns(after_zxid, min(up_to_zxid, self.end_zxid), containing=containing)

    def view(self, zxid: int | None = None) -> PastTree:
        """See `TreeHistory.view`."""
        return self._trees.view(zxid)

    traced_view = view
