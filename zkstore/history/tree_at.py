"""The interface of a tree at one point in time, and the conversion of a point in time to a zxid."""

from collections.abc import Callable, Iterable
from typing import Protocol

from zkstore import time_parsing
from zkstore.errors import StorageError
from zkstore.history.past import PastTree
from zkstore.model.zxid import COUNTER_MAX
from zkstore.offline.inspection.source import Source

RecordOf = Callable[[bytes], bytes | None]
"""Returns the record at a path, or None if there is no such znode."""


class TreeAt(PastTree, Protocol):
    """A read-only tree at one point in time. Only a server's tree in memory yields its `slices` in no order."""

    @property
    def is_now(self) -> bool:
        """Whether this is the current tree, to which only the current ACLs apply."""

    def prefetch(self, paths: Iterable[bytes]) -> None:
        """Announce the znodes that will be requested next, so that the tree can fetch them in one batch."""

    def names(self, path: bytes) -> list[bytes]:
        """Return the sorted names of a znode's children."""

    def children(self, path: bytes) -> Iterable[tuple[bytes, bytes]]:
        """Return (name, record) for each child of a znode, in any order."""


def zxid_of(when: str, end_zxid: int, source: Callable[[], Source]) -> int:
    """Resolve a point in time to a zxid, or raise StorageError.

    `time_parsing` defines the syntax. `source` is called only if the point is not plainly a zxid.
    The result is never after `end_zxid`, because the log of an ensemble member may contain uncommitted txns.
    """
    zxid = time_parsing.zxid_of(when)
    epoch_start_zxid = end_zxid & ~COUNTER_MAX  # the same epoch, with the counter 0
    if zxid and time_parsing.is_decimal(when) and not epoch_start_zxid <= zxid <= end_zxid:
        # The user may have meant a time, or hex without 0x. This call raises unless the history has that zxid.
        source().zxid_of(when)
    # `zxid` is None if `when` is a time.
    return min(source().resolve(when), end_zxid) if zxid is None else check_in_history(zxid, end_zxid)


def check_in_history(zxid: int, end_zxid: int) -> int:
    """Return `zxid`, or raise StorageError if it is beyond the end of history."""
    if not 0 <= zxid <= end_zxid:
        raise StorageError(f"there is no {zxid:#x} yet: history ends at {end_zxid:#x}")
    return zxid
