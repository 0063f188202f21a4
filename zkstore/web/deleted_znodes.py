"""Lists deletions, newest first. Only the super user may see them."""

from itertools import islice
from typing import Any, Final

from zkstore.errors import NoAuthError
from zkstore.history import deletions, floods
from zkstore.history.trees import CachedHistory
from zkstore.history.walk import BackwardScan
from zkstore.model import zxid as zxids
from zkstore.web import values
from zkstore.web.history import who
from zkstore.web.reading import UserView

_SCANNED_MAX: Final = 200_000
_FOUND_MAX: Final = 5_000
_ROUTINE_MAX: Final = 200
_FLOODS_MAX: Final = 200
_TOPS_MAX: Final = 10  # how many roots of deleted subtrees a row names


def gone(reader: UserView, below: bytes, before: str, *, folds: bool) -> dict[str, Any]:
    """Return a batch of the deletions at or below a path. All of them ended before the zxid `before`.

    With `folds`, floods and routine deletions are summed up in "folded", and are not in "gone". For scripts, "routine"
    has the newest routine deletions. Raises NoAuthError unless the reader is super.
    """
    if not reader.access.is_super:
        raise NoAuthError(below)

    source = reader.trees.source()
    walk = BackwardScan(reader.trees, before, _SCANNED_MAX)
    until_zxid = walk.last - 1
    walk.skip()  # This moves `walk.last` back to the oldest txn of the batch.
    history = CachedHistory(reader.trees)
    found = deletions.between(history, below, walk.last - 1, until_zxid, history.end_zxid)

    found = [each for each in found if each.last.zxid <= until_zxid]
    listed, folded = floods.fold(found) if folds else (found, [])
    page = deletions.page_of(listed, _FOUND_MAX)
    is_cut = len(page) < len(listed)
    oldest_zxid = page[-1].last.zxid if is_cut else walk.last
    routine = [each for each in found if each.is_routine and each.last.zxid >= oldest_zxid]

    origins = walk.origins({each.last.session_id for each in page + routine[:_ROUTINE_MAX]})
    now = history.view()

    def row(deletion: deletions.Deletion) -> dict[str, Any]:
        return {
            **_extent(deletion),
            "path": values.text(deletion.path),
            "as_of": zxids.text(deletion.first.zxid - 1),
            "recreated": deletion.count_in(now),
            **who(reader, deletion.last.zxid, deletion.last.session_id, origins),
        }

    return {
        "gone": [row(each) for each in page],
        "folded": [_folded_row(flood) for flood in folded[:_FLOODS_MAX]],
        "folded_count": len(folded),
        "routine": [row(each) for each in routine[:_ROUTINE_MAX]],
        "routine_count": len(routine),
        "before": zxids.text(oldest_zxid),
        "until": zxids.text(until_zxid),
        "is_all": walk.is_exhausted and not is_cut,
        "is_damaged": bool(source.damage),
    }


def _folded_row(flood: floods.Flood) -> dict[str, Any]:
    return {**_extent(flood.whole), "path": values.text(flood.parent), "deletions": len(flood.deletions)}


def _extent(deletion: deletions.Deletion) -> dict[str, Any]:
    return {
        "zxid": zxids.text(deletion.last.zxid),
        "time_ms": deletion.last.time_ms,
        "count": len(deletion.paths),
        "tops": [values.text(path) for path in islice(deletion.subtrees, _TOPS_MAX)],
        "top_count": len(deletion.subtrees),
        "is_routine": deletion.is_routine,
    }
