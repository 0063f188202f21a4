"""Replays segments onto a tree, for a start and for every offline reader.

A segment must continue its predecessor, and the digest that it carries for an earlier zxid must be the tree's.
"""

from pathlib import Path
from struct import error as StructError
from typing import Final

from zkstore.errors import DamageError
from zkstore.model.apply import apply_segment
from zkstore.model.tree import Tree
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage import segment_chain
from zkstore.storage.log import Log
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.tree_image import gc_paused

BAD_TXN_ERRORS: Final = (LookupError, ValueError, TypeError, AttributeError, OverflowError, AssertionError, StructError)
"""What applying a malformed or misplaced txn raises. Compiled code and Python may raise different ones."""

_DIGESTS_KEPT: Final = 64
"""How many recent digests are kept to compare with those in later segments. A segment's digest lags by the segments
that were in flight when it was proposed, which is only a handful.
"""


class Replay:
    """A replay in progress. For error messages, `where` is the log's path, and `name` says where the tree came from.

    Attributes:
        position: the end of the last segment that was applied.
        digests: the tree's most recent digests by zxid.
        segments, txns: how many were applied.
    """

    def __init__(
        self,
        tree: Tree,
        start: SegmentEnd,
        where: Path | None = None,
        *,
        name: str = "tree",
        digests: dict[int, int] | None = None,
    ) -> None:
        self._tree = tree
        self._where = where
        self._name = name
        self.position = start
        self.digests = {} if digests is None else digests
        self.digests[start.zxid] = tree.digest
        self.segments = self.txns = 0

    def is_next(self, segment: Segment) -> bool:
        """Return whether the segment continues the tree."""
        return (segment.prev_zxid, segment.prev_crc) == self.position

    def digest_matches(self, segment: Segment) -> bool | None:
        """Return whether the tree had the digest that the segment carries, or None if that is not known."""
        digest = self.digests.get(segment.digest_zxid)
        return None if digest is None else digest == segment.digest

    def apply(self, segment: Segment, up_to_zxid: int | None = None) -> None:
        """Check the next segment, and apply its txns up to `up_to_zxid`. Raises DamageError."""
        if not self.is_next(segment):
            raise self._damage(
                f"the log does not continue the {self._name}: the segment from {segment.first_zxid:#x} continues"
                f" {segment.prev_zxid:#x}, crc {segment.prev_crc:08x}; the tree is of {self.position.zxid:#x},"
                f" crc {self.position.crc:08x}",
                segment.first_zxid,
            )
        if self.digest_matches(segment) is False:
            raise self._damage(
                f"the tree's digest at {segment.digest_zxid:#x} is {self.digests[segment.digest_zxid]:016x},"
                f" the log says {segment.digest:016x}",
                segment.digest_zxid,
            )
        try:
            txns = segments_.txns(segment)
            if up_to_zxid is not None:
                txns = txns[: up_to_zxid - segment.first_zxid + 1]
            apply_segment(self._tree, segment.first_zxid, txns)
        except BAD_TXN_ERRORS as error:
            message = f"a txn of this segment does not fit the tree ({error!r})"
            raise self._damage(message, segment.first_zxid) from error
        self.txns += len(txns)
        self.note_applied(segment)

    def note_applied(self, segment: Segment) -> None:
        """Move on to the end of a segment whose txns are in the tree."""
        self.segments += 1
        self.position = SegmentEnd(self._tree.zxid, segment.crc)
        self.digests[self._tree.zxid] = self._tree.digest
        if len(self.digests) > _DIGESTS_KEPT:
            oldest_zxid = next(iter(self.digests))
            del self.digests[oldest_zxid]

    def _damage(self, message: str, zxid: int) -> DamageError:
        error = DamageError(message, where=self._where, advice=segment_chain.ADVICE if self._where else None)
        error.zxid = zxid
        return error


def replay(tree: Tree, start: SegmentEnd, log: Log, *, up_to_zxid: int | None = None) -> Replay:
    """Apply the log's segments after `start`, the tree's position, up to the end of the log or to `up_to_zxid`.

    Raises a DamageError that names the first untrusted zxid. The tree is unusable after that.
    """
    if log.end.zxid < start.zxid or (log.end.zxid == start.zxid and log.end.crc != start.crc):
        message = f"the log ends at {log.end.zxid:#x} and not at or after the tree's {start.zxid:#x}"
        raise segment_chain.damage(message, start.zxid, log.path)
    progress = Replay(tree, start, log.path)
    with gc_paused():
        for segment in log.read(start.zxid):
            if up_to_zxid is not None and segment.last_zxid > up_to_zxid:
                break
            progress.apply(segment)
    return progress
