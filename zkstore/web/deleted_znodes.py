"""Lists deleted znodes, newest first and grouped by subtree. Only super may see them."""

from __future__ import annotations

from typing import Any, Final

from zkstore.errors import NoAuthError
from zkstore.history.deletions import Deletions, writes_of
from zkstore.history.walk import BackwardScan
from zkstore.model import zxid as zxids
from zkstore.web import values
from zkstore.web.history import who
from zkstore.web.reading import UserView

_SCANNED_MAX: Final = 200_000
_FOUND_MAX: Final = 5_000


def gone(reader: UserView, below: bytes, before: str) -> dict[str, Any]:
    """Return a batch of the znodes at or below a path that were deleted before the zxid `before` and do not exist now.

    Ephemeral znodes that ended with their sessions are omitted. Raises NoAuthError unless the reader is super.
    """
    if not reader.access.is_super:
        raise NoAuthError(below)
    walk = BackwardScan(reader.trees, before, _SCANNED_MAX)
    until = walk.last - 1
    deletions = Deletions(reader.trees.current().get)
    for zxid, txn in walk:
        deletions.add(writes_of(zxid, txn, below))
        if len(deletions.found) >= _FOUND_MAX or len(deletions.paths) >= _SCANNED_MAX:
            break
    found = [each for each in deletions.found if each.znodes]
    origins = walk.origins({each.session_id for each in found})
    rows = [
        {
            "path": values.text(each.path),
            "zxid": zxids.text(each.zxid),
            "time_ms": each.time_ms,
            "as_of": zxids.text(each.whole_zxid),
            "count": len(each.znodes),
            **who(reader, each.zxid, each.session_id, origins),
        }
        for each in found
    ]
    return {"gone": rows, "before": zxids.text(walk.last), "until": zxids.text(until), "is_all": walk.is_exhausted}
