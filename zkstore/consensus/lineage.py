"""A log's lineage: where each of its epochs starts. It outlives the log's purge, like Kafka's leader epoch cache.

Within one history, an epoch has one leader and one first txn. So two lineages show whether a txn of one log is in the
other. Each entry of a lineage is true independently of the others. A missing entry can leave the answer unknown, but
never makes it wrong.

For example, let 4:7 be the seventh txn of epoch 4. The entry "epoch 6 starts after 4:7" proves that the log has neither
4:8 nor any txn of epoch 5. If another server knows that 4:8 is committed, the two histories have forked.
"""

from collections.abc import Iterable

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

type EpochStarts = tuple[EpochStart, ...]
"""The known starts of a log's epochs, oldest first."""


def first_zxid(start: EpochStart) -> int:
    """Return the zxid of the epoch's first txn."""
    return zxids.make(start.epoch, 1)


def with_segment(starts: EpochStarts, segment: Segment) -> EpochStarts:
    """Add the epoch that begins with this segment."""
    epoch = epoch_of(segment.first_zxid)
    try:
        txn = segments.txns(segment)[0]
        # A membership's version is the start of its epoch only if it is the ensemble's first membership, or if an
        # operator has forced it.
        sets_members = isinstance(txn, ReconfigTxn) and membership.parse(txn.data).version == zxids.make(epoch, 0)
    except ConfigError, DamageError, FormatTooNewError:
        return starts  # The state machine reports such a segment.
    return _newest([*starts, EpochStart(epoch, segment.prev_zxid, txn.time_ms, sets_members)])


def up_to(starts: Iterable[EpochStart], zxid: int) -> EpochStarts:
    """Return the starts of a log that is cut after `zxid`."""
    return tuple([start for start in starts if first_zxid(start) <= zxid])


def recover(stored: EpochStarts, log: SegmentChain, after_zxid: int = 0) -> EpochStarts:
    """Return the stored starts, and the newer ones that are still in the log after `after_zxid`."""
    zxid = log.end.zxid
    starts = up_to(stored, zxid)
    known_zxid = max(after_zxid, log.start.zxid, first_zxid(starts[-1]) if starts else 0)
    # Walk backwards. The first segment of an epoch names the last zxid of the epoch before it.
    for _ in range(limits.EPOCH_STARTS_MAX):
        wanted_zxid = zxids.make(epoch_of(zxid), 1)
        if not known_zxid < wanted_zxid <= zxid:
            break
        found = log.read(wanted_zxid - 1, 0)  # A limit of 0 bytes reads one segment.
        if not found or found[0].first_zxid != wanted_zxid:
            break
        starts = with_segment(starts, found[0])
        zxid = found[0].prev_zxid
    return starts


def _newest(starts: Iterable[EpochStart]) -> EpochStarts:
    return tuple(sorted(starts)[-limits.EPOCH_STARTS_MAX :])


def has_commits_of(log: Lineage, other: Lineage) -> bool | None:
    """Return whether `log` has all that `other` knows to be committed, or None if the lineages do not show it."""
    zxid = other.committed_zxid
    if not zxid:
        return True
    is_between_epochs = any(start.prev_zxid < zxid < zxids.make(start.epoch, 0) for start in log.starts)
    if zxid > log.last_zxid or is_between_epochs:
        return False

    # An epoch that starts differently in the two logs belongs to two histories.
    ours = {start.epoch: start for start in log.starts}
    theirs = up_to(other.starts, zxid)
    if any(ours.get(start.epoch, start) != start for start in theirs):
        return False

    # Nothing shows that `log` lacks the txn. To prove that it has the txn, its lineage must show both the start and the
    # end of the txn's epoch.
    epoch = epoch_of(zxid)
    shares_epoch = epoch in ours and ours[epoch] in theirs
    knows_end = epoch in (epoch_of(log.last_zxid), *(epoch_of(each.prev_zxid) for each in log.starts if each.epoch))
    return True if shares_epoch and knows_end else None


def shared_zxid(one: Lineage, other: Lineage) -> int:
    """Return the last zxid up to which two logs are known to be the same, or 0."""
    for restored, member in ((one, other), (other, one)):
        # A restored server is an outsider (it has data, but no ensemble) without epoch starts. Until it adopts an
        # epoch, it has acknowledged no new txn. So its whole log is presumed shared, unless the member's disproves it.
        is_unused = restored.is_outsider and not restored.starts and restored.adopted_epoch < restored.promised_epoch
        if is_unused and has_commits_of(member, restored) is not False:
            return restored.last_zxid
    ends, other_ends = _ends(one), _ends(other)
    shared_starts = set(one.starts) & set(other.starts)
    epochs = {start.epoch for start in shared_starts} & ends.keys() & other_ends.keys()
    return max((min(ends[epoch], other_ends[epoch]) for epoch in epochs), default=0)


def txns_after(log: Lineage, zxid: int) -> int:
    """Return how many txns follow `zxid`, as far as the lineage shows."""
    known = {start.epoch for start in log.starts} | {epoch_of(zxid)}
    count = 0
    for epoch, end_zxid in _ends(log).items():
        if end_zxid > zxid:
            count += zxids.txns_between(zxid, end_zxid)
            if epoch not in known:
                count += 1  # Unknown epochs may precede this one. Count one txn for all of them.
    return count


def _ends(log: Lineage) -> dict[int, int]:
    """Return the last zxid of each epoch for which the lineage shows it."""
    return {epoch_of(zxid): zxid for zxid in (*(start.prev_zxid for start in log.starts), log.last_zxid) if zxid}


def has_skipped_commits_of(log: Lineage, other: Lineage) -> bool:
    """Return whether `log` has gone on without a txn that `other` knows to be committed. Consensus never does that.

    Adopting a later epoch counts as going on, even without a txn. The exception is if `other` has promised a still
    later epoch, in which the txn may have been committed.
    """
    zxid = other.committed_zxid
    has_later_epoch = log.adopted_epoch > epoch_of(zxid) and log.adopted_epoch >= other.promised_epoch
    return (log.last_zxid >= zxid or has_later_epoch) and has_commits_of(log, other) is False
