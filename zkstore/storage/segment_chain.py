"""Checks the chain that segments form: each one names the last zxid and the CRC of its predecessor.

Every reader of segments uses these checks. A gap or a mismatch raises a DamageError that names the first untrusted
zxid.
"""

from pathlib import Path
from typing import Final, NamedTuple

from zkstore.consensus.log_reader import LogPosition
from zkstore.errors import DamageError
from zkstore.protocol.segment import Segment

ADVICE: Final = "Nothing was changed. Keep the directory"

MEMBER_ADVICE: Final = (
    "A member of an ensemble gets its data from the others: while they serve, move everything but myid out of its data"
    " and log directories, and start it with its usual configuration"
)
"""The only safe way to repair one member. A restored or repaired directory would fork from its ensemble's history."""


SegmentEnd = LogPosition
"""A position in the chain: a segment's last zxid and its CRC. Both are 0 before the first segment."""


def check(previous: SegmentEnd, segment: Segment, where: Path) -> None:
    """Raise DamageError unless `segment` continues `previous`."""
    if segment.prev_zxid > previous.zxid:
        raise missing(previous.zxid, segment, where)
    if (segment.prev_zxid, segment.prev_crc) != previous:
        raise damage(
            f"the segment from {segment.first_zxid:#x} continues {segment.prev_zxid:#x},"
            f" crc {segment.prev_crc:08x}, not {previous.zxid:#x}, crc {previous.crc:08x}, which precedes it",
            segment.first_zxid,
            where,
        )


def missing(zxid: int, segment: Segment, where: Path) -> DamageError:
    """Return the error for a gap between `zxid` and `segment`."""
    return damage(f"segments are missing between {zxid:#x} and {segment.prev_zxid:#x}", zxid + 1, where)


def damage(message: str, zxid: int, where: Path) -> DamageError:
    """Return the error for a log that cannot be trusted from `zxid` on."""
    error = DamageError(message, where=where, advice=ADVICE)
    error.zxid = zxid
    return error


class RewrittenRange(NamedTuple):
    """The open range of zxids in which segments have been rewritten, and so have new CRCs."""

    after_zxid: int
    before_zxid: int

    def contains(self, zxid: int) -> bool:
        """Return whether the CRC of a segment that ends at `zxid` has changed."""
        return self.after_zxid < zxid < self.before_zxid
