"""Lists deleted znodes, newest first and grouped by subtree. Only super may see them.

A subtree is deleted bottom-up, with up to one txn per znode. A znode deleted within a minute of its parent is grouped
with the parent, so one row represents the whole subtree as it was before the first of these txns. A znode deleted
before something else was created in that subtree is listed separately, because the two never existed together.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from zkstore.common.slicing import sorted_in_steps
from zkstore.errors import NoAuthError
from zkstore.history.walk import BackwardScan
from zkstore.model import zxid as zxids
from zkstore.model.paths import ROOT, is_at_or_below, parent_of
from zkstore.model.txns import CreateTxn, DeleteTxn, parts_of
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.web import values
from zkstore.web.history import who
from zkstore.web.reading import UserView

_SCANNED_MAX: Final = 200_000
_FOUND_MAX: Final = 5_000
_GROUP_WINDOW_MS: Final = 60_000


class _Deletion(NamedTuple):
    """One deleted znode. `top` is the root of the subtree that it is grouped with."""

    zxid: int
    time_ms: int
    session_id: int
    top: bytes


def gone(reader: UserView, below: bytes, before: str) -> dict[str, Any]:
    """Return a batch of the znodes at or below a path that were deleted before the zxid `before` and do not exist now.

    Ephemeral znodes that ended with their sessions are omitted. Raises NoAuthError unless the reader is super.
    """
    if not reader.access.is_super:
        raise NoAuthError(below)
    walk = BackwardScan(reader.trees, before, _SCANNED_MAX)
    until = walk.last - 1
    today = reader.trees.current()
    found: dict[bytes, _Deletion] = {}
    last_create: dict[bytes, int] = {}  # the zxid of the last create at or below each path
    for zxid, txn in walk:
        for part in reversed(parts_of(txn)):
            path = part.path if isinstance(part, CreateTxn | DeleteTxn) else b""
            if not path or not is_at_or_below(path, below) or today.get(path) is not None:
                continue
            if isinstance(part, DeleteTxn):
                found.setdefault(path, _Deletion(zxid, txn.time_ms, txn.session_id, path))
            elif path in found and found[path].zxid == zxid:
                del found[path]  # created and deleted by one txn, so it was never visible
            else:
                while path not in last_create and path != ROOT:
                    last_create[path] = zxid
                    path = parent_of(path)
        if len(found) >= _FOUND_MAX:
            break
    origins = walk.origins({deletion.session_id for deletion in found.values()})
    return {
        "gone": _grouped(reader, found, last_create, origins),
        "before": zxids.text(walk.last),
        "until": zxids.text(until),
        "is_all": walk.is_exhausted,
    }


def _grouped(
    reader: UserView, found: dict[bytes, _Deletion], last_create: dict[bytes, int], origins: OriginNotes
) -> list[dict[str, Any]]:
    groups: dict[bytes, list[_Deletion]] = {}
    for path in sorted_in_steps(found):  # parents come before their children
        deletion = found[path]
        parent = found.get(parent_of(path)) if path != ROOT else None
        is_soon = parent is not None and abs(parent.time_ms - deletion.time_ms) <= _GROUP_WINDOW_MS
        if parent is not None and is_soon and deletion.zxid > last_create.get(parent.top, 0):
            deletion = found[path] = deletion._replace(top=parent.top)
        groups.setdefault(deletion.top, []).append(deletion)
    tops = sorted(groups, key=lambda path: found[path].zxid, reverse=True)
    return [
        {
            "path": values.text(path),
            "zxid": zxids.text(found[path].zxid),
            "time_ms": found[path].time_ms,
            "as_of": zxids.text(min(deletion.zxid for deletion in groups[path]) - 1),
            "count": len(groups[path]),
            **who(reader, found[path].zxid, found[path].session_id, origins),
        }
        for path in tops
    ]
