"""Warns of txns that a member has logged, but that its ensemble may have dropped."""

import time
from typing import Final

from zkstore.model import zxid as zxids
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.storage import backup_markers

_POLLS: Final = 40
_POLL_S: Final = 0.05


def warn_of_uncommitted(info: SourceInfo, zxid: int, at_syntax: str = "--at ") -> None:
    """Add a warning to the source's report unless all txns up to `zxid` are known to be committed.

    `at_syntax` is what the command's user writes before a zxid to choose an earlier tree.
    """
    if info.is_committed or not info.committed_zxid < zxid <= info.end.zxid or _commits_soon(info, zxid):
        return
    known = f"{info.committed_zxid:#x}"
    advice = "A running server gives only committed txns"
    if info.is_member:  # This is set only for the files of an Apache server.
        advice = "Apache logs no commits; if this member crashed or was cut off, compare the log of another"
    elif any(reach.first_zxid <= info.committed_zxid <= reach.last_zxid for reach in info.reach):
        advice += f", and so does {at_syntax}{known}"
    info.report.warn(
        f"{info.path}: what comes after {known} is not known to be committed: this member wrote it, but its ensemble"
        f" may have dropped it. {advice}"
    )


def _commits_soon(info: SourceInfo, zxid: int) -> bool:
    """Return whether a running member commits this txn in a moment. A busy one always has some txns in flight."""
    if not info.holder:
        return False
    for _ in range(_POLLS):
        applied_zxid = backup_markers.read_committed(info.path) or 0
        if applied_zxid >= zxid:  # A commit of a later leader proves nothing: that leader may have dropped the txn.
            return zxids.epoch_of(applied_zxid) == zxids.epoch_of(zxid)
        time.sleep(_POLL_S)
    return False
