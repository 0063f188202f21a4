"""Erases versions of znodes from the log, without changing the end of its CRC chain.

Every segment contains its predecessor's CRC and a tree digest, and erasing changes both. But the end of the chain must
not change, because the checkpoint refers to it and other servers compare it. So the chain is rebuilt from the first
affected segment up to the *joint*, a segment that the checkpoint already covers. The joint gets an origin note for a
fake session, whose id is chosen to restore the joint's original CRC.

An *origin note* normally records who is behind a session's txns (see `model.origins`). It does not affect the tree.

For example, the log has the segments A to E, the data is in B, and D is the joint. B loses the data, so B and C get new
CRCs. D links to the new C, and its note restores D's old CRC. A and E stay as they are.

Two things could still leak the erased data:

- The digests of trees that contained it. Each is replaced by the last unaffected digest.
- The joint's CRC, which depends on all earlier data, and so could confirm a guess. To prevent that, a scratch znode of
  random data is created and deleted beforehand, and erased as well. Nobody can test a guess against the CRC without
  that random data.

A server that was down, and whose log ends within the rewritten range, has different CRCs there. That is not a fork:
`RewrittenRange` records the range, and such a server gets a snapshot.
"""

import operator
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from zkstore.errors import StorageError
from zkstore.model.forgetting import SupersededVersions
from zkstore.model.origins import AS_BEFORE, Origin, OriginNote
from zkstore.model.tree import Tree
from zkstore.model.txns import Txn
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage.segment_chain import RewrittenRange, SegmentEnd

_CRC_BITS: Final = 32
_FAKE_SESSION_BASE: Final = 1 << 62
"""A fake session id is this base plus a 32-bit number, so its bits 32 to 55 are zero.

No real id matches, because a real id has the upper part of a timestamp there.
"""

_NOTE_ORIGIN: Final = Origin("", (("zkstore", "no session: this number keeps the log's CRC as it was"),))


def collect_versions(versions: SupersededVersions, segments: Iterable[Segment]) -> SupersededVersions:
    """Feed `versions` the txns of all segments that may concern its znodes, and return it."""
    for segment in segments:
        if segment.first_zxid > versions.as_of_zxid:
            break
        if versions.wanted.may_occur_in(segment.data):
            for zxid, txn in enumerate(segments_.txns(segment), segment.first_zxid):
                versions.scan(zxid, txn)
    versions.finish()
    return versions


class Rechainer:
    """A callable that takes each segment of a log, oldest first, and returns its replacement.

    Attributes:
        rewritten: the range that has been rewritten, or None if nothing has changed.
    """

    def __init__(self, versions: SupersededVersions, joint: SegmentEnd) -> None:
        self.rewritten: RewrittenRange | None = None
        self._versions = versions
        self._joint = joint
        self._safe_digest = (0, Tree.new().digest)  # the last digest that reveals no erased data
        self._prev_crc: int | None = None  # the previous segment's CRC, if it has changed

    def __call__(self, segment: Segment) -> Segment:
        is_digest_affected = self._versions.present_at(segment.digest_zxid)
        if segment.first_zxid > self._joint.zxid:
            if is_digest_affected:
                raise StorageError("the log's newest digests still cover the data to be erased; try again")
            return segment
        if not is_digest_affected:
            self._safe_digest = segment.digest_zxid, segment.digest
        changed = self._erase(segment)
        if changed is segment and not is_digest_affected and self._prev_crc is None:
            return segment
        if self.rewritten is None:
            self.rewritten = RewrittenRange(segment.prev_zxid, self._joint.zxid)
        digest_zxid, digest = self._safe_digest
        prev_crc = segment.prev_crc if self._prev_crc is None else self._prev_crc
        changed = segments_.relink(changed, digest_zxid=digest_zxid, digest=digest, prev_crc=prev_crc)
        if segment.last_zxid == self._joint.zxid:
            return with_crc(changed, self._joint.crc)
        self._prev_crc = changed.crc
        return changed

    def _erase(self, segment: Segment) -> Segment:
        """Return the segment without the erased versions. The caller still has to relink it."""
        if not self._versions.wanted.may_occur_in(segment.data):
            return segment
        txns = segments_.txns(segment)
        left = [self._versions.forget(zxid, txn) for zxid, txn in enumerate(txns, segment.first_zxid)]
        if all(map(operator.is_, txns, left, strict=False)):
            return segment
        return with_content(segment, left, segments_.notes(segment))


def with_content(segment: Segment, txns: Sequence[Txn], notes: Sequence[OriginNote]) -> Segment:
    """Return a segment with other txns and notes, which follows the same predecessor."""
    return segments_.encode(
        txns,
        prev_zxid=segment.prev_zxid,
        first_zxid=segment.first_zxid,
        digest_zxid=segment.digest_zxid,
        digest=segment.digest,
        prev_crc=segment.prev_crc,
        notes=notes,
    )


def with_crc(segment: Segment, crc: int) -> Segment:
    """Return the segment with an extra origin note that gives it the CRC `crc`."""
    txns, notes = segments_.txns(segment), segments_.notes(segment)

    def with_number(number: int) -> Segment:
        """Return the segment with `number` in the low bits of the note's session id."""
        return with_content(segment, txns, [*notes, OriginNote(AS_BEFORE, _FAKE_SESSION_BASE | number, _NOTE_ORIGIN)])

    joined = with_number(_number_for(crc, lambda number: with_number(number).crc))
    assert joined.crc == crc, "four consecutive bytes can produce any CRC"
    return joined


def _number_for(wanted: int, crc_of: Callable[[int], int]) -> int:
    """Return the 32-bit number for which `crc_of(number) == wanted`. The number is part of a fixed-length message.

    A CRC is linear: each bit of the number flips a fixed set of CRC bits, whatever the other bits are. So this solves
    32 equations over GF(2) by Gaussian elimination.
    """
    unset = crc_of(0)
    # highest flipped bit -> (flipped CRC bits, bits of the number that flip them)
    rows: dict[int, tuple[int, int]] = {}
    for bit in range(_CRC_BITS):
        flips, number = _reduced(crc_of(1 << bit) ^ unset, 1 << bit, rows)
        rows[flips.bit_length()] = flips, number
    _, solution = _reduced(wanted ^ unset, 0, rows)
    return solution


def _reduced(flips: int, number: int, rows: dict[int, tuple[int, int]]) -> tuple[int, int]:
    """Reduce `flips` by the rows. Return the remaining flips, and the updated bits of the number."""
    for length in range(_CRC_BITS, 0, -1):
        if flips.bit_length() == length and length in rows:
            row_flips, row_number = rows[length]
            flips ^= row_flips
            number ^= row_number
    return flips, number
