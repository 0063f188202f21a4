"""A log's lineage: where each of its epochs starts. It outlives the log's purge, like Kafka's leader epoch cache.

Within one history, an epoch has one leader and one first txn. So two lineages show whether a txn of one log is in the
other. Each entry is a fact by itself: a missing one can leave the answer open, but never makes it wrong.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeAlias

from zkstore import limits
from zkstore.consensus import membership
from zkstore.consensus.log_reader import SegmentChain
from zkstore.errors import ConfigError, DamageError, FormatTooNewError
from zkstore.model import zxid as zxids
from zkstore.model.txns import ReconfigTxn
from zkstore.model.zxid import epoch_of
from zkstore.protocol import segment as segments
from zkstore.protocol.messages import EpochStart, Lineage
from zkstore.protocol.segment import Segment

EpochStarts: TypeAlias = tuple[EpochStart, ...]
"""The known starts of a log's epochs, oldest first."""


def first_zxid(start: EpochStart) -> int:
    """Return the zxid of the epoch's first txn."""
    return zxids.make(start.epoch, 1)


def with_segment(starts: EpochStarts, segment: Segment) -> EpochStarts:
    """Add the epoch that begins with this segment."""
    epoch = epoch_of(segment.first_zxid)
    try:
        txn = segments.txns(segment)[0]
        sets_members = isinstance(txn, ReconfigTxn) and membership.parse(txn.data).version == zxids.make(epoch, 0)
    except (ConfigError, DamageError, FormatTooNewError):
        return starts  # The state machine reports such a segment.
    return _newest([*starts, EpochStart(epoch, segment.prev_zxid, txn.time_ms, sets_members)])


def up_to(starts: Iterable[EpochStart], zxid: int) -> EpochStarts:
    """Return the starts of a log that is cut after `zxid`."""
    return tuple([start for start in starts if first_zxid(start) <= zxid])


def recover(stored: EpochStarts, log: SegmentChain, after_zxid: int = 0) -> EpochStarts:
    """Return the stored starts, and the newer ones that are still in the log after `after_zxid`."""
    starts, zxid = up_to(stored, log.end.zxid), log.end.zxid
    known_zxid = max(after_zxid, log.start.zxid, first_zxid(starts[-1]) if starts else 0)
    for _ in range(limits.EPOCH_STARTS_MAX):
        wanted_zxid = zxids.make(epoch_of(zxid), 1)
        found = log.read(wanted_zxid - 1, 0) if known_zxid < wanted_zxid <= zxid else []
        if not found or found[0].first_zxid != wanted_zxid:
            break
        starts, zxid = with_segment(starts, found[0]), found[0].prev_zxid
    return starts


def _newest(starts: Iterable[EpochStart]) -> EpochStarts:
    return tuple(sorted(starts)[-limits.EPOCH_STARTS_MAX :])


def has_commits_of(log: Lineage, other: Lineage) -> bool | None:
    """Return whether `log` has all that `other` knows to be committed, or None if the lineages do not show it."""
    zxid = other.committed_zxid
    if not zxid:
        return True
    if zxid > log.last_zxid or any(start.prev_zxid < zxid < zxids.make(start.epoch, 0) for start in log.starts):
        return False
    ours = {start.epoch: start for start in log.starts}
    theirs = up_to(other.starts, zxid)
    if any(ours.get(start.epoch, start) != start for start in theirs):
        return False
    epoch = epoch_of(zxid)
    shares_epoch = epoch in ours and ours[epoch] in theirs
    knows_end = epoch in (epoch_of(log.last_zxid), *(epoch_of(each.prev_zxid) for each in log.starts if each.epoch))
    return True if shares_epoch and knows_end else None


def shared_zxid(one: Lineage, other: Lineage) -> int:
    """Return the last zxid up to which two logs are known to be the same, or 0."""
    for restored, member in ((one, other), (other, one)):
        # Restored data has no lineage. Until it adopts an epoch, it has acknowledged nothing of its own either.
        is_unused = restored.is_outsider and not restored.starts and restored.adopted_epoch < restored.promised_epoch
        if is_unused and has_commits_of(member, restored) is not False:
            return restored.last_zxid
    ends, other_ends = _ends(one), _ends(other)
    epochs = {start.epoch for start in {*one.starts} & {*other.starts}} & ends.keys() & other_ends.keys()
    return max((min(ends[epoch], other_ends[epoch]) for epoch in epochs), default=0)


def txns_after(log: Lineage, zxid: int) -> int:
    """Return how many txns follow `zxid`. An epoch whose start is not known may hide others, and adds one for them."""
    known = {start.epoch for start in log.starts} | {epoch_of(zxid)}
    return sum(zxids.txns_between(zxid, end) + (epoch not in known) for epoch, end in _ends(log).items() if end > zxid)


def _ends(log: Lineage) -> dict[int, int]:
    """Return the last zxid of each epoch for which the lineage shows it."""
    return {epoch_of(zxid): zxid for zxid in (*(start.prev_zxid for start in log.starts), log.last_zxid) if zxid}


def has_skipped_commits_of(log: Lineage, other: Lineage) -> bool:
    """Return whether `log` has gone on without a txn that `other` knows to be committed. Consensus never does that.

    An epoch that was only adopted counts too, unless `other` may have learned of the commit in a still later one.
    """
    zxid = other.committed_zxid
    has_later_epoch = log.adopted_epoch > epoch_of(zxid) and log.adopted_epoch >= other.promised_epoch
    return (log.last_zxid >= zxid or has_later_epoch) and has_commits_of(log, other) is False
