"""A learner's checks of the leader's messages against the local log.

Most failures only close the link: the function returns the reason, or None if the message is valid. A leader that
would discard committed txns has another history, although `consensus.forks` has not detected that. A server with a vote
then elects another leader, because it may be one of a healthy majority. Any other server stops, and names the violated
invariant by its number in the manual, I4 or I14.
"""

from zkstore.consensus.core import Core
from zkstore.consensus.log_reader import BEGINNING, LogPosition
from zkstore.consensus.reasons import Reason
from zkstore.model.zxid import counter_of, epoch_of
from zkstore.native import compiled, use_compiled
from zkstore.protocol.messages import LOST, NewEpoch, NewLeader
from zkstore.protocol.segment import Segment


def check_new_epoch(core: Core, leader: int, message: NewEpoch) -> str | None:
    """Reject a NewEpoch if a later epoch has been promised, or if the leader has another history."""
    if core.is_forked_from(leader, message.lineage):
        return f"the histories of servers {core.server_id} and {leader} have forked"
    if message.epoch < core.last_promise:
        return f"server {leader} wants epoch {message.epoch}, but this server has promised epoch {core.last_promise}"
    # A server without a history may take another ensemble id, because it has no data to mix up. Its stored id came from
    # a leader that never established itself. A LOST server has set its damaged data aside, and keeps its ensemble.
    has_history = (core.adopted_epoch > 0 and core.end != BEGINNING) or core.enrolment == LOST
    if core.ensemble_id is not None and core.ensemble_id != message.ensemble_id and has_history:
        return (
            f"server {leader} belongs to ensemble {message.ensemble_id.hex()}, this one to {core.ensemble_id.hex()}"
            " (see `zkstore manual recovery`)"
        )
    return None


@compiled
def check_segment(core: Core, leader: int, segment: Segment) -> str | None:
    """Reject a segment that does not continue this log, because the histories differ or there is a gap."""
    end = core.end
    first = segment.first_zxid
    if (segment.prev_zxid, segment.prev_crc) != end:
        return (
            f"server {leader} sent the segment after {segment.prev_zxid:#x} (CRC {segment.prev_crc:#x});"
            f" the log ends at {end.zxid:#x} (CRC {end.crc:#x})"
        )
    epoch = epoch_of(first)
    follows = first == end.zxid + 1 or (epoch > epoch_of(end.zxid) and counter_of(first) == 1)
    if not follows or epoch_of(segment.last_zxid) != epoch:
        return f"server {leader} sent zxids {first:#x} to {segment.last_zxid:#x} after {end.zxid:#x}: a gap in the log"
    return None


def check_new_leader(core: Core, leader: int, message: NewLeader) -> str | None:
    """Reject a NewLeader whose position is not the end of this log."""
    if (message.last_zxid, message.last_crc) == core.end:
        return None
    return (
        f"server {leader} says that all up to {message.last_zxid:#x} (CRC {message.last_crc:#x}) was sent;"
        f" the log ends at {core.end.zxid:#x} (CRC {core.end.crc:#x})"
    )


def truncation_point(core: Core, leader: int, epoch: int, zxid: int) -> LogPosition | None:
    """Return the last segment end at or before `zxid`, to truncate to.

    If that would discard committed txns, end the role or stop the server, and return None. Damage on disk is no
    obstacle, because `core.history` also has the uncommitted segments in memory.
    """
    point = core.history.end_at_or_before(zxid)
    if point is not None and core.known_committed <= point.zxid:
        return point
    if point is None and zxid >= core.known_committed:
        core.stop("I14", zxid, f"the log cannot be cut back to {zxid:#x}: the entry there is damaged")
    else:
        _refuse(core, leader, "I14", zxid, f"leader {leader} of epoch {epoch} wants the log cut back to {zxid:#x}")
    return None


def refuses_snapshot(core: Core, leader: int, epoch: int, zxid: int) -> bool:
    """Return whether a snapshot at `zxid` would replace newer commits. If so, end the role or stop the server."""
    if zxid >= core.known_committed:
        return False
    _refuse(core, leader, "I4", zxid, f"leader {leader} of epoch {epoch} sends a snapshot of {zxid:#x}")
    return True


def _refuse(core: Core, leader: int, invariant: str, zxid: int, demand: str) -> None:
    reason = f"{demand}, but all up to {core.known_committed:#x} is committed here"
    if core.is_enrolled and core.is_voter(core.server_id):
        core.forked.add_diverged(leader, core.running_ms)
        core.leave(Reason.BAD_MESSAGE, reason)
    else:
        core.stop(invariant, zxid, f"{reason} (the histories have forked: see `zkstore manual recovery`)")


use_compiled(__name__)
