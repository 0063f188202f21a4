"""Finds a few past znodes without rebuilding the whole tree, so that the web UI's time slider responds quickly.

A `ZnodeTracer` reads the txns since the last checkpoint or snapshot once, for many points in time. Where it has no
answer, the whole tree at that zxid is rebuilt. A `TracedView` would be too slow for the slider: it scans the log again
to confirm each changed znode by the digests, and it lists a znode's children by reading the whole subtree.
A znode is *opened* if the names of its children are wanted too. `info.reach` lists the ranges of zxids in which the
history has no gap, oldest first.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from typing import Final

from zkstore.history.tree_at import TreeAt
from zkstore.model import paths as paths_
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.offline.inspection.tracer import TRACE_ERRORS, ZnodeTracer, can_trace
from zkstore.storage.lmdb_file.page_file import Rows

_PREFETCHED_CHILDREN_MAX: Final = 1000  # How many children of a listed znode are prefetched.


class PartialTree:
    """A `TreeAt` for `zxid` that computes only the znodes that are requested."""

    is_now = False

    def __init__(
        self, zxid: int, now: Callable[[], TreeAt], tree_at: Callable[[int], TreeAt], tracer: ZnodeTracer
    ) -> None:
        """`tree_at` builds a complete tree, which may be slow. `tracer` must start at or before `zxid`."""
        self.zxid = zxid
        self._now = now
        self._tree_at = tree_at
        self._tracer = tracer
        self._known: dict[bytes, bytes | None] = {}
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
        if left := self._unknown(paths):
            self._find_in_log(left, opened=())

    def names(self, path: bytes) -> list[bytes]:
        """Return the sorted names of a znode's children."""
        if path not in self._names:
            # The caller will request these children next, so find them in the same scan of the log.
            likely = [paths_.join(path, name) for name in self._now().names(path)[:_PREFETCHED_CHILDREN_MAX]]
            self._find_in_log([path, *self._unknown(likely)], (path,))
        if path not in self._names:
            self._names[path] = self._whole().names(path)
        return self._names[path]

    def slices(self, below: bytes) -> Iterator[Rows]:
        """Yield a znode and its descendants in batches."""
        return self._whole().slices(below)

    def _whole(self) -> TreeAt:
        return self._tree_at(self.zxid)

    def _unknown(self, paths: Iterable[bytes]) -> list[bytes]:
        return [path for path in paths if path not in self._known]

    def _find_in_log(self, wanted: list[bytes], opened: tuple[bytes, ...]) -> None:
        """Scan the log for the `wanted` znodes, and for the children's names of the `opened` ones."""
        tracer = self._tracer
        followed = list(filter(can_trace, wanted))
        listed = list(filter(can_trace, opened))
        with suppress(*TRACE_ERRORS):  # Building the whole tree either works around the problem or reports it.
            tracer.trace(followed, self.zxid, opened=listed)
            self._known.update((path, tracer.record(path, self.zxid)) for path in followed)
            for path in listed:
                self._names[path] = tracer.names(path, self.zxid, self._tree_at(tracer.base().zxid).names)
        if left := self._unknown(wanted):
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
