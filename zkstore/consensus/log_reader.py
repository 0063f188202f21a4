"""The read interface that consensus needs from the log. The server's log and the simulator's disk implement it.

A position is the (zxid, CRC) at the end of a segment, and (0, 0) is the beginning. Segments are chained by CRC, so
equal positions imply equal histories. This interface shows only what is on disk; `leading.broadcast` holds the segments
in flight.
"""

from typing import Final, NamedTuple, Protocol

from zkstore.model.zxid import epoch_of
from zkstore.protocol.segment import Segment


class LogPosition(NamedTuple):
    """A position in the log: the last zxid of a segment, and that segment's CRC."""

    zxid: int
    crc: int


BEGINNING: Final = LogPosition(zxid=0, crc=0)
"""The position before the first segment."""


class SegmentChain(Protocol):
    """The durable log: a chain of segments after `start` (a checkpoint or the beginning), up to `end`."""

    @property
    def start(self) -> LogPosition:
        """The position just before the first retained segment."""

    @property
    def end(self) -> LogPosition:
        """The end of the last segment, or `start` if the log is empty."""

    def prefetch(self, zxid: int, bytes_max: int) -> bool:
        """Start to load what `end_at_or_before` and `read` need for `zxid`. Return True once they will not block."""

    def end_at_or_before(self, zxid: int) -> LogPosition | None:
        """Return the last segment end at or before `zxid`, counting `start`. Return None if `zxid` is before that."""

    def read(self, after_zxid: int, bytes_max: int) -> list[Segment]:
        """Return the segments after `after_zxid` in order, up to `bytes_max`, but at least one if any exists."""


class RecoveredLog(Protocol):
    """The log as a starting server finds it."""

    def last(self) -> Segment | None:
        """Return the newest segment, or None if the log is empty."""

    def crc_at(self, zxid: int) -> int | None:
        """Return the CRC at `zxid`, or None if `zxid` is neither the end of a segment nor the log's start."""


def commit_point(log: RecoveredLog, clean_zxid: int, marked_zxid: int) -> int:
    """Return the zxid up to which a starting member applies its log.

    `clean_zxid` is from the file `clean`, which a clean shutdown writes. `marked_zxid` is from the file `committed`, in
    which a running member notes what it has applied. Each is 0 if its file is missing.

    Each segment names a zxid, `digest_zxid`, that was already committed when the segment was proposed. So the log
    itself proves the commits up to there.

    `marked_zxid` may be ahead of the log, if the disk was slow. If the log ends in the same epoch, it is a prefix of
    that leader's log, and so all of it is committed. If it ends in an earlier epoch, its last txns may be ones that the
    next leader has dropped. Applying those would corrupt the tree, so the marker is then ignored.
    """
    newest = log.last()
    if newest is None:
        return clean_zxid
    known_zxid = max(newest.digest_zxid, clean_zxid)
    if marked_zxid <= known_zxid:
        return known_zxid
    fits = epoch_of(marked_zxid) == epoch_of(newest.last_zxid) or log.crc_at(marked_zxid) is not None
    return marked_zxid if fits else known_zxid
