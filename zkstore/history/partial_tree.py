"""Finds a few past znodes without rebuilding the whole tree, so that the web UI's time slider responds quickly.

`PartialTree` tries three methods, the cheapest first:

1. `ChildCreationIndex`. Most znodes have only gained children, and each child's czxid says when it was created. The
   parent's Stat shows whether any child was deleted, because cversion counts both creations and deletions, while
   numChildren counts the children that are left.
2. A `ZnodeTracer` reads the txns since the last checkpoint or snapshot once, for many points in time.
3. The whole tree at that zxid is rebuilt.

A `TracedView` would be too slow for the slider: it scans the log again to confirm each changed znode by the digests,
and it lists a znode's children by reading the whole subtree.

A znode is *opened* if the names of its children are wanted too. `info.reach` lists the ranges of zxids in which the
history has no gap, oldest first. `with_children` takes a record, the offset at which its Stat ends (`image_end`), the
increases of cversion and of numChildren, and the new pzxid.
"""

from array import array
from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from zkstore.common.slicing import sorted_in_steps
from zkstore.errors import StorageError
from zkstore.history.tree_at import TreeAt
from zkstore.model import paths as paths_
from zkstore.model import record as records_
from zkstore.model.quota_paths import QUOTA_ROOT, STATS_NAME
from zkstore.model.stat import Stat
from zkstore.native.primitives import with_children
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.offline.inspection.tracer import TRACE_ERRORS, ZnodeTracer, can_trace
from zkstore.storage.lmdb_file.page_file import Rows

_PREFETCHED_CHILDREN_MAX: Final = 1000  # How many children of a listed znode are prefetched.
_CACHED_CZXIDS_MAX: Final = 2_000_000  # The number of czxids that `ChildCreationIndex` may cache.


class PartialTree:
    """A `TreeAt` for `zxid` that computes only the znodes that are requested."""

    is_now = False

    def __init__(
        self,
        zxid: int,
        now: Callable[[], TreeAt],
        tree_at: Callable[[int], TreeAt],
        index: ChildCreationIndex,
        tracer: ZnodeTracer,
    ) -> None:
        """`tree_at` builds a complete tree, which may be slow. `tracer` must start at or before `zxid`."""
        self.zxid = zxid
        self._now = now
        self._tree_at = tree_at
        self._index = index
        self._tracer = tracer
        self._known: dict[bytes, bytes | None] = {}
        self._grown: set[bytes] = set()  # the paths that the index resolved: they have only gained children
        self._names: dict[bytes, list[bytes]] = {}

    def get(self, path: bytes) -> bytes | None:
        """Return a znode's record, or None."""
        self.prefetch((path,))
        return self._known[path]

    def get_many(self, paths: Collection[bytes]) -> dict[bytes, bytes | None]:
        """Return the result of `get` for each path."""
        self.prefetch(paths)
        return {path: self._known[path] for path in paths}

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

    def _whole(self) -> TreeAt:
        return self._tree_at(self.zxid)

    def _base(self) -> TreeAt:
        return self._tree_at(self._tracer.base().zxid)

    def _resolve_by_index(self, paths: Iterable[bytes]) -> list[bytes]:
        """Look up the paths in the `ChildCreationIndex`, and return those for which it has no answer."""
        missing = [path for path in paths if path not in self._known]
        if plain := [path for path in missing if not _is_quota_stats(path)]:
            # The tree from which the tracer starts may have been purged, although the tree at `zxid` is still
            # available.
            with suppress(StorageError):
                grown = self._index.records(plain, self.zxid, self._now(), self._base())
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
        tracer = self._tracer
        followed = list(filter(can_trace, wanted))
        listed = list(filter(can_trace, opened))
        with suppress(*TRACE_ERRORS):  # Building the whole tree either works around the problem or reports it.
            tracer.trace(followed, self.zxid, opened=listed)
            self._known.update((path, tracer.record(path, self.zxid)) for path in followed)
            self._names.update((path, tracer.names(path, self.zxid, self._base().names)) for path in listed)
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
    images = [image.zxid for image in info.images]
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
