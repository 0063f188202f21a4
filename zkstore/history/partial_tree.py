"""Finds a few past znodes without rebuilding the whole tree, so that the web UI's time slider responds quickly.

`PartialTree` tries three methods, the cheapest first:

1. `ChildCreationIndex`. Most znodes have only gained children, and each child's czxid says when it was created. The
   parent's Stat shows whether any child was deleted, because cversion counts both creations and deletions, while
   numChildren counts the children that are left.
2. `ZnodeTracer` reads the txns since the last checkpoint or snapshot once, for many points in time, and records the
   changes of each wanted znode in an `Incarnation`.
3. The whole tree at that zxid is rebuilt.

A znode is *opened* if the names of its children are wanted too. `info.reach` lists the ranges of zxids in which the
history has no gap, oldest first. `with_children` takes a record, the offset at which its Stat ends (`image_end`), the
increases of cversion and of numChildren, and the new pzxid.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from operator import attrgetter, itemgetter
from typing import Any, Final, NamedTuple

from zkstore.common.slicing import sorted_in_steps
from zkstore.errors import StorageError
from zkstore.history.tree_at import TreeAt
from zkstore.model import apply, txns
from zkstore.model import paths as paths_
from zkstore.model import record as records_
from zkstore.model.paths import CONFIG, ROOT
from zkstore.model.quota_paths import QUOTA_ROOT, STATS_NAME
from zkstore.model.stat import Stat
from zkstore.native.primitives import with_children
from zkstore.offline.inspection.overlay import partial_tree
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage.lmdb_file.page_file import Rows

_PREFETCHED_CHILDREN_MAX: Final = 1000  # How many children of a listed znode are prefetched.
_CACHED_CZXIDS_MAX: Final = 2_000_000  # The number of czxids that `ChildCreationIndex` may cache.
_TRACED_MAX: Final = 4000  # Above this many znodes, a tracer drops those of earlier queries.
KEPT_BYTES_MAX: Final = 64 << 20  # The memory limit for tracers. The next three constants are size estimates.
_CHILD_CHANGE_BYTES: Final = 16
_CHANGE_BYTES: Final = 100
_INCARNATION_BYTES: Final = 600
_BEGIN: Final = attrgetter("begin_zxid")
_PLACEHOLDER: Final = records_.make(b"", Stat(0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0))
"""A placeholder record for znodes that must exist, but whose contents do not matter."""
_ZXID: Final = itemgetter(0)

# Indexes into a txn as a plain tuple. Scanning plain tuples is faster than building `Txn` objects.
_KIND: Final = 0
_PATH: Final = 4  # A multi has its changes here, and a closeSession its paths.
_DATA_OR_ACL: Final = 5


class PartialTree:
    """A `TreeAt` for `zxid` that computes only the znodes that are requested."""

    is_now = False

    def __init__(
        self,
        zxid: int,
        now: Callable[[], TreeAt],
        whole: Callable[[], TreeAt],
        index: ChildCreationIndex,
        tracer: ZnodeTracer,
    ) -> None:
        """`whole` builds the complete tree at `zxid`, which is slow. `tracer` must start at or before `zxid`."""
        self.zxid = zxid
        self._now = now
        self._whole = whole
        self._index = index
        self._tracer = tracer
        self._known: dict[bytes, bytes | None] = {}
        self._grown: set[bytes] = set()  # the paths that the index resolved: they have only gained children
        self._names: dict[bytes, list[bytes]] = {}

    def get(self, path: bytes) -> bytes | None:
        """Return a znode's record, or None."""
        self.prefetch((path,))
        return self._known[path]

    def prefetch(self, paths: Iterable[bytes]) -> None:
        """Look up these znodes in one batch, because they will be requested next."""
        if left := self._resolve_by_index(paths):
            self._find_in_log(left, opened=())

    def names(self, path: bytes) -> list[bytes]:
        """Return the sorted names of a znode's children."""
        if path not in self._names:
            self._resolve_by_index((path,))
            record = self._known.get(path)
            names = self._names_from_current(path, record) if record is not None and path in self._grown else None
            if names is None:
                # The caller will request these children next, so find them in the same scan of the log.
                likely = [paths_.join(path, name) for name in self._now().names(path)[:_PREFETCHED_CHILDREN_MAX]]
                self._find_in_log([path, *self._resolve_by_index(likely)], (path,))
                names = self._names[path] if path in self._names else self._whole().names(path)
            self._names[path] = names
        return self._names[path]

    def children(self, path: bytes) -> Iterable[tuple[bytes, bytes]]:
        """Return (name, record) for each child of a znode."""
        return self._whole().children(path)

    def slices(self, below: bytes) -> Iterator[Rows]:
        """Yield a znode and its descendants in batches."""
        return self._whole().slices(below)

    def _resolve_by_index(self, paths: Iterable[bytes]) -> list[bytes]:
        """Look up the paths in the `ChildCreationIndex`, and return those for which it has no answer."""
        missing = [path for path in paths if path not in self._known]
        if plain := [path for path in missing if not _is_quota_stats(path)]:
            # The tree from which the tracer starts may have been purged, although the tree at `zxid` is still
            # available.
            with suppress(StorageError):
                grown = self._index.records(plain, self.zxid, self._now(), self._tracer.base())
                self._known.update(grown)
                self._grown.update(grown)
        return [path for path in missing if path not in self._known]

    def _names_from_current(self, path: bytes, record: bytes) -> list[bytes] | None:
        """Return the children's names of a znode that has only gained children, or None if some were deleted since."""
        now = self._now()
        names = now.names(path)
        current_record = now.get(path)
        if current_record is None or records_.stat_of(current_record).pzxid > self.zxid:
            names = sorted_in_steps(name for name, child in now.children(path) if records_.czxid_of(child) <= self.zxid)
        return names if len(names) == records_.stat_of(record).num_children else None

    def _find_in_log(self, wanted: list[bytes], opened: tuple[bytes, ...]) -> None:
        """Scan the log for the `wanted` znodes, and for the children's names of the `opened` ones."""
        # The config and quota znodes can change without a txn that names them, so they need the whole tree.
        followed = [path for path in wanted if path != CONFIG and not path.startswith(QUOTA_ROOT + b"/")]
        try:
            self._tracer.trace(followed, self.zxid, opened=[path for path in opened if path in followed])
            self._known.update((path, self._tracer.record(path, self.zxid)) for path in followed)
            self._names.update((path, self._tracer.names(path, self.zxid)) for path in opened if path in followed)
        except (StorageError, LookupError):
            pass  # The log is damaged. Building the whole tree either works around that or reports it.
        if left := [path for path in wanted if path not in self._known]:
            whole = self._whole()
            self._known.update((path, whole.get(path)) for path in left)


def base_zxid_for(info: SourceInfo, zxid: int) -> int | None:
    """Return the zxid of the latest checkpoint or snapshot from which the log leads to `zxid`.

    Return None if the tree at `zxid` is not available.
    """
    reach = next((reach for reach in info.reach if reach.first_zxid <= zxid <= reach.last_zxid), None)
    if reach is None:
        return None
    images = [image.zxid for image in (info.checkpoint, *info.snapshots) if image is not None]
    return max(at for at in (reach.first_zxid, *images) if reach.first_zxid <= at <= zxid)


def _is_quota_stats(path: bytes) -> bool:
    """Return whether this is a quota's stats znode, whose data the server changes without updating its Stat."""
    return path.endswith(STATS_NAME) and path.startswith(QUOTA_ROOT)


class _ChildCzxids(NamedTuple):
    """The sorted czxids of the children that a znode had at `zxid`. `czxid` is the znode's own."""

    czxid: int
    zxid: int
    czxids: array[int]


class ChildCreationIndex:
    """Caches the czxids of some znodes' children, so that only the first query about each parent is slow."""

    def __init__(self, children_max: int) -> None:
        """A query reads at most `children_max` children, and skips the znodes that would need more."""
        self._children_max = children_max
        self._by_parent: dict[bytes, _ChildCzxids] = {}
        self._size = 0

    def records(self, paths: Collection[bytes], zxid: int, now: TreeAt, base: TreeAt) -> dict[bytes, bytes]:
        """Return the records at `zxid` of those znodes that have only gained children since the earlier tree `base`."""
        now.prefetch(paths)
        found = {path: record for path in paths if (record := now.get(path)) is not None}
        base.prefetch(found)
        left = self._children_max
        for path, current_record in list(found.items()):
            stat = records_.stat_of(current_record)
            start = _start(stat, base, path)
            added = stat.num_children - start.num_children
            has_new_acl = stat.aversion != start.aversion
            has_lost_children = stat.cversion - start.cversion != added
            if max(stat.czxid, stat.mzxid) > zxid or has_new_acl or has_lost_children:
                del found[path]
            elif stat.pzxid > zxid:
                child_czxids = self._child_czxids(path, stat, zxid, now, left)
                if child_czxids is None or records_.counter_has_overflowed(current_record):
                    del found[path]
                    continue
                left -= len(child_czxids)
                first, end = bisect_right(child_czxids, base.zxid), bisect_right(child_czxids, zxid)
                # Go back to the children of `base`, and add those that were created up to `zxid`.
                past = stat._replace(cversion=start.cversion, num_children=start.num_children, pzxid=start.pzxid)
                found[path] = record = records_.with_stat(current_record, past)
                if created := end - first:
                    found[path] = with_children(
                        record, records_.image_end(record), created, created, child_czxids[end - 1]
                    )
        return found

    def _child_czxids(self, path: bytes, stat: Stat, zxid: int, now: TreeAt, left: int) -> array[int] | None:
        """Return the sorted czxids of a znode's children, or None if that means reading more than `left` of them.

        Also return None if children were deleted while they were read.
        """
        known = self._by_parent.get(path)
        if known is not None and known.czxid == stat.czxid and known.zxid >= zxid:
            return known.czxids  # Children created later do not matter, and none was deleted.
        if stat.num_children > left:
            return None
        as_of = now.zxid
        czxids = array("q", sorted_in_steps(records_.czxid_of(record) for _, record in now.children(path)))
        if bisect_right(czxids, stat.pzxid) != stat.num_children:
            return None  # The running server has deleted some in the meantime.
        self._size += len(czxids) - (0 if known is None else len(known.czxids))
        self._by_parent[path] = _ChildCzxids(stat.czxid, as_of, czxids)
        while self._size > _CACHED_CZXIDS_MAX and len(self._by_parent) > 1:
            self._size -= len(self._by_parent.pop(next(iter(self._by_parent))).czxids)  # the oldest entry
        return czxids


def _start(stat: Stat, base: TreeAt, path: bytes) -> Stat:
    """Return the znode's Stat in `base`, or its initial Stat if it was created later."""
    before = base.get(path) if stat.czxid <= base.zxid else None
    if before is not None:
        return records_.stat_of(before)
    return stat._replace(cversion=0, aversion=0, num_children=0, pzxid=stat.czxid)


class ZnodeTracer:
    """Records the changes of selected znodes since `base`, a complete tree.

    Attributes:
        kept_bytes: an estimate of the memory in use.
    """

    def __init__(self, base: Callable[[], TreeAt], segments: Callable[[int, int], Iterable[Segment]]) -> None:
        """`segments` yields the segments between two zxids, and raises StorageError if one is missing."""
        self.base = base
        self._segments = segments
        self._opened: set[bytes] = set()
        self._incarnations: dict[bytes, list[Incarnation]] = {}
        # Each znode's newest incarnation. The root's key is b"", so that a path cut at its last slash is its parent's
        # key.
        self._current: dict[bytes, Incarnation] = {}
        self._read_to = 0
        self.kept_bytes = 0

    def trace(self, paths: Collection[bytes], zxid: int, *, opened: Collection[bytes] = ()) -> None:
        """Trace these znodes at least up to `zxid`, and also the children's names of the `opened` ones.

        Raises StorageError, or LookupError if the log does not match the tree.
        """
        if not (paths or opened):
            return
        if self.kept_bytes > KEPT_BYTES_MAX:
            self._incarnations.clear()
        if not (self._incarnations.keys() >= {*paths, *opened} and self._opened.issuperset(opened)):
            known = self._incarnations.keys() if len(self._incarnations) + len(paths) <= _TRACED_MAX else set()
            self._opened = {*opened, *(self._opened & known)}
            self._begin(sorted({*paths, *opened, *known}))
        try:
            if zxid > self._read_to:
                self._scan_log(zxid)
        except BaseException:
            self._incarnations.clear()
            raise

    def record(self, path: bytes, zxid: int) -> bytes | None:
        """Return the record of a traced znode at `zxid`."""
        return self._incarnation_at(path, zxid).record(zxid)

    def names(self, path: bytes, zxid: int) -> list[bytes]:
        """Return the sorted names of an opened znode's children at `zxid`."""
        incarnation = self._incarnation_at(path, zxid)
        before = self.base().names(path) if incarnation is self._incarnations[path][0] else []
        changed = incarnation.changed_children(zxid)
        if not changed:
            return before
        stayed = [name for name in before if name not in changed]
        return sorted_in_steps(stayed + [name for name, is_there in changed.items() if is_there])

    def _incarnation_at(self, path: bytes, zxid: int) -> Incarnation:
        incarnations = self._incarnations[path]
        return incarnations[bisect_right(incarnations, zxid, key=_BEGIN) - 1]

    # --- reading ------------------------------------------------------------------------------------

    def _begin(self, paths: Collection[bytes]) -> None:
        base = self.base()
        base.prefetch(paths)
        self._incarnations.clear()
        self._current.clear()
        self._read_to = base.zxid
        self.kept_bytes = 0
        for path in paths:
            self._start(path, base.zxid, base.get(path))

    def _start(self, path: bytes, zxid: int, start: Any) -> None:
        incarnation = Incarnation(path, zxid, start, has_names=path in self._opened)
        self._incarnations.setdefault(path, []).append(incarnation)
        self._current[b"" if path == ROOT else path] = incarnation

    def _scan_log(self, zxid: int) -> None:
        current = self._current
        read_to = self._read_to
        for segment in self._segments(read_to, zxid):
            for at, fields in enumerate(segments_.fields(segment), segment.first_zxid):
                path = fields[_PATH]
                if type(path) is bytes and path not in current and path[: path.rfind(b"/")] not in current:
                    continue  # Skip early, because most txns concern other znodes.
                if read_to < at <= zxid:
                    self._record_txn(at, fields)
        self._read_to = zxid

    def _record_txn(self, zxid: int, fields: tuple[Any, ...]) -> None:
        kind = fields[_KIND]
        path = fields[_PATH]
        if kind == txns.MULTI:
            for part in path:
                self._record_txn(zxid, part)
        elif kind == txns.CLOSE_SESSION:
            for each in path:
                self._record_child_change(zxid, each, difference=-1)
        elif kind == txns.CREATE:
            self._record_child_change(zxid, path, 1, fields)
        elif kind == txns.DELETE:
            self._record_child_change(zxid, path, difference=-1)
        elif kind in {txns.SET_DATA, txns.SET_ACL}:
            incarnation = self._current.get(b"" if path == ROOT else path)
            if incarnation is None:
                return
            txn: Any = segments_.txn(fields)
            if kind == txns.SET_DATA:
                incarnation.add_set_data(zxid, txn)
            else:
                incarnation.add_set_acl(zxid, txn)
            self.kept_bytes += _CHANGE_BYTES + len(fields[_DATA_OR_ACL] or b"")
        elif kind == txns.CREATE_OVERFLOWING:
            raise LookupError("a sequence counter has overflowed")

    def _record_child_change(
        self, zxid: int, path: bytes, difference: int, made: tuple[Any, ...] | None = None
    ) -> None:
        """Record that `path` was created (`difference` 1) by the txn `made`, or was deleted (-1)."""
        parent = self._current.get(path[: path.rfind(b"/")])
        if parent is not None:
            parent.add_child_change(zxid, path, difference)
            self.kept_bytes += _CHILD_CHANGE_BYTES if parent.names is None else _CHANGE_BYTES
        if path in self._current:
            self._start(path, zxid, None if made is None else segments_.txn(made))
            self.kept_bytes += _INCARNATION_BYTES


class Incarnation:
    """The changes of one znode from its creation, or from the tracer's base, until it is deleted.

    Attributes:
        begin_zxid: the zxid at which it starts.
        names: the children that were created or deleted, in order, or None if names are not needed.
    """

    __slots__ = ("_acls", "_child_zxids", "_counts", "_sets", "_start", "begin_zxid", "names", "path")

    def __init__(self, path: bytes, begin_zxid: int, start: bytes | txns.CreateTxn | None, *, has_names: bool) -> None:
        """`start` is the initial record or the txn that created the znode, or None if the znode did not exist."""
        self.path = path
        self.begin_zxid = begin_zxid
        self.names: list[bytes] | None = [] if has_names else None
        self._start = start
        self._sets: list[tuple[int, txns.Change]] = []
        self._acls: list[tuple[int, txns.Change]] = []
        # The zxid of each create or delete of a child. `_counts[n]` is the net gain in children after n of them.
        self._child_zxids = array("q")
        self._counts = array("q", (0,))

    def add_set_data(self, zxid: int, txn: txns.Change) -> None:
        """Record a setData."""
        self._sets.append((zxid, txn))

    def add_set_acl(self, zxid: int, txn: txns.Change) -> None:
        """Record a setACL."""
        self._acls.append((zxid, txn))

    def add_child_change(self, zxid: int, child: bytes, difference: int) -> None:
        """Record that a child was created (1) or deleted (-1)."""
        self._child_zxids.append(zxid)
        self._counts.append(self._counts[-1] + difference)
        if self.names is not None:
            self.names.append(paths_.name_of(child))

    def record(self, zxid: int) -> bytes | None:
        """Return the record at a zxid within this incarnation, or None if the znode did not exist."""
        start = self._initial_record()
        if start is None:
            return None
        changes = []  # the last setData and the last setACL up to `zxid`
        for of_one_kind in (self._sets, self._acls):
            count = bisect_right(of_one_kind, zxid, key=_ZXID)
            if count:
                changes.append(of_one_kind[count - 1])
        if changes:
            tree = partial_tree({ROOT: _PLACEHOLDER, self.path: start}, {})
            for at, txn in changes:
                apply.change(tree, at, txn)
            start = tree.records[self.path]
        child_changes = bisect_right(self._child_zxids, zxid)
        if not child_changes:
            return start
        return with_children(
            start,
            records_.image_end(start),
            child_changes,
            self._counts[child_changes],
            self._child_zxids[child_changes - 1],
        )

    def changed_children(self, zxid: int) -> dict[bytes, bool]:
        """Map the name of each child created or deleted up to `zxid` to whether it existed at `zxid`."""
        count = bisect_right(self._child_zxids, zxid)
        return {
            name: self._counts[number + 1] > self._counts[number]
            for number, name in enumerate((self.names or ())[:count])
        }

    def _initial_record(self) -> bytes | None:
        if isinstance(self._start, txns.CreateTxn):
            tree = partial_tree({ROOT: _PLACEHOLDER, paths_.parent_of(self.path): _PLACEHOLDER}, {})
            self._start = apply.create(tree, self.begin_zxid, self._start)
        return self._start
