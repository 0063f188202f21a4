"""The all-or-nothing check of whether a caller may copy a whole past tree.

A tree is copied in slices, and the caller chooses where each slice starts. If slices were checked separately, the
errors would reveal where a hidden znode is, and the next request could skip it. So every slice is refused if the tree
contains any znode that the caller may not copy.

The tree is scanned only once. Later changes are read from the log before the next slice. A znode that is closed
while a slice is being built stops that slice only if it lies in it; otherwise it stops the next one.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, NamedTuple, Protocol

from zkstore.common.caches import drop_oldest
from zkstore.errors import DamageError, MovedOnError, StorageError
from zkstore.history.access import HistoryAccess
from zkstore.history.tree_at import RecordOf
from zkstore.model.tree import SessionRecord
from zkstore.model.txns import ReconfigTxn, SetDataTxn, parts_of, paths_of
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment

_CACHE_SIZE: Final = 16  # The number of results in the cache.


class FullTree(Protocol):
    """The complete tree at one zxid, such as a `offline.inspection.view.View`."""

    zxid: int
    digest: int
    sessions: dict[int, SessionRecord]

    def get(self, path: bytes) -> bytes | None:
        """Return a znode's record, or None if it did not exist."""

    def znodes(self, *, after: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        """Yield (path, record) for every znode in path order, starting after `after`."""

    def children(self, path: bytes, after: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        """Yield (name, record) for a znode's children in order, starting after the name `after`."""


class _Result(NamedTuple):
    """The result for one tree and caller, valid at `zxid`. `obstacle` is a znode that the caller may not copy."""

    zxid: int
    obstacle: bytes | None


class CopyCheck:
    """Checks whether a caller may copy a tree, and caches the most recent results.

    The first two arguments are methods of `HistoryFiles`. `current_record` reads the current tree.
    """

    def __init__(
        self,
        segments: Callable[[int, int], Iterator[Segment]],
        check_intact: Callable[[Any], None],
        current_record: RecordOf,
    ) -> None:
        self._segments = segments
        self._check_intact = check_intact
        self._current_record = current_record
        self._results: dict[tuple[int, HistoryAccess], _Result] = {}

    def may_copy_all(self, access: HistoryAccess, view: FullTree, end_zxid: int) -> bool:
        """Return whether the caller may copy every znode of `view`. The current tree must have reached `end_zxid`."""
        if access.is_super:
            return True
        key = view.zxid, access
        result = self._results.pop(key, None)
        obstacle = self._find_obstacle(access, view, self._candidates(view, result, end_zxid))
        if result is not None and result.obstacle is not None and obstacle is None:
            # The known obstacle is gone, but there may be others.
            obstacle = self._find_obstacle(access, view, view.znodes())
        self._check_intact(view)
        self._results[key] = _Result(end_zxid, obstacle)  # Reinserting keeps the dict in LRU order.
        drop_oldest(self._results, _CACHE_SIZE)
        return obstacle is None

    def _candidates(self, view: FullTree, result: _Result | None, end_zxid: int) -> Iterable[tuple[bytes, bytes]]:
        """Return the znodes to check: all at first, and later only the known obstacle, or else those that changed."""
        if result is None:
            return view.znodes()
        if result.obstacle is not None:
            changed = {result.obstacle}
        else:
            try:
                changed = self._changed_paths(result.zxid, end_zxid)
            except DamageError, MovedOnError:
                raise
            except StorageError:  # The log no longer reaches back that far.
                return view.znodes()
        return [(path, record) for path in changed if (record := view.get(path)) is not None]

    def _changed_paths(self, after_zxid: int, end_zxid: int) -> set[bytes]:
        """Return the paths of znodes that were created, deleted or given a new ACL."""
        return {
            path
            for segment in self._segments(after_zxid, end_zxid)
            for txn in segments_.txns(segment)
            for part in parts_of(txn)
            if not isinstance(part, SetDataTxn | ReconfigTxn)
            for path in paths_of(part)
        }

    def _find_obstacle(
        self, access: HistoryAccess, view: FullTree, znodes: Iterable[tuple[bytes, bytes]]
    ) -> bytes | None:
        current_record = self._current_record
        zxid = view.zxid
        return next((path for path, record in znodes if not access.may_copy(zxid, record, current_record(path))), None)
