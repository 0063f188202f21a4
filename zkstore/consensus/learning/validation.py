"""A learner's checks of the leader's messages against the local log.

Most failures only close the link: the function returns the reason, or None if the message is valid. But a leader that
would discard committed txns violates a basic invariant of consensus (I4, I14), and then this server stops.
"""

from __future__ import annotations

from zkstore.consensus.core import Core
from zkstore.consensus.log_reader import BEGINNING, LogPosition
from zkstore.model.zxid import counter_of, epoch_of
from zkstore.protocol.messages import FRESH, LOST, NewEpoch, NewLeader
from zkstore.protocol.segment import Segment


def check_new_epoch(core: Core, leader: int, message: NewEpoch) -> str | None:
    """Reject a NewEpoch if a later epoch has been promised, or if the leader belongs to another ensemble."""
    if message.epoch < core.last_promise:
        return f"server {leader} wants epoch {message.epoch}, but this server has promised epoch {core.last_promise}"
    # With an empty log there is no data to mix up. The stored id came from a leader that never established itself.
    has_history = (core.adopted_epoch > 0 and core.end != BEGINNING) or core.enrolment == LOST
    if core.ensemble_id is not None and core.ensemble_id != message.ensemble_id and has_history:
        return (
            f"server {leader} belongs to ensemble {message.ensemble_id.hex()}, this one to {core.ensemble_id.hex()}:"
            " find out which is out of place, and point that one at its own ensemble, or empty its data directory"
        )
    return None


def check_segment(core: Core, leader: int, segment: Segment) -> str | None:
    """Reject a segment that does not continue this log, because the histories differ or there is a gap."""
    end, first = core.end, segment.first_zxid
    if (segment.prev_zxid, segment.prev_crc) != end:
        return (
            f"server {leader} sent the segment after {segment.prev_zxid:#x} (CRC {segment.prev_crc:#x});"
            f" the log ends at {end[0]:#x} (CRC {end[1]:#x})"
        )
    epoch = epoch_of(first)
    follows = first == end[0] + 1 or (epoch > epoch_of(end[0]) and counter_of(first) == 1)
    if not follows or epoch_of(segment.last_zxid) != epoch:
        return f"server {leader} sent zxids {first:#x} to {segment.last_zxid:#x} after {end[0]:#x}: a gap in the log"
    return None


def check_new_leader(core: Core, leader: int, message: NewLeader) -> str | None:
    """Reject a NewLeader whose position is not the end of this log."""
    if (message.last_zxid, message.last_crc) == core.end:
        return None
    return (
        f"server {leader} says that all up to {message.last_zxid:#x} (CRC {message.last_crc:#x}) was sent;"
        f" the log ends at {core.end[0]:#x} (CRC {core.end[1]:#x})"
    )


def truncation_point(core: Core, leader: int, epoch: int, zxid: int) -> LogPosition | None:
    """Return the last segment end at or before `zxid`, to truncate to.

    If that would discard committed txns, or the log is corrupt there, stop the server and return None.
    """
    point = core.history.end_at_or_before(zxid)
    if point is not None and core.known_committed <= point[0]:
        return point
    if point is None and zxid >= core.known_committed:
        reason = f"the log cannot be cut back to {zxid:#x}: the entry there is damaged"
    else:
        reason = (
            f"leader {leader} of epoch {epoch} wants the log cut back to {zxid:#x}, but all up to"
            f" {core.known_committed:#x} is committed here{_standalone_data_hint(core)}"
        )
    core.stop("I14", zxid, reason)
    return None


def stop_if_snapshot_is_stale(core: Core, leader: int, epoch: int, zxid: int) -> bool:
    """Stop the server and return True if a snapshot at `zxid` would replace newer committed state."""
    if zxid >= core.known_committed:
        return False
    core.stop(
        "I4",
        zxid,
        f"leader {leader} of epoch {epoch} sends a snapshot of {zxid:#x}, but everything"
        f" up to {core.known_committed:#x} is committed here{_standalone_data_hint(core)}",
    )
    return True


def _standalone_data_hint(core: Core) -> str:
    """Return the likely cause and the remedy if this server is not enrolled yet, else ""."""
    if core.enrolment != FRESH:
        return ""
    return (
        " (if this server wrote it while standalone, the others have started without it: to keep it, stop them, empty"
        " their data directories, and start this server first; to give it up, empty this one's)"
    )
