"""The view of the log from which a leader reads segments for learners that are catching up."""

from __future__ import annotations

from collections.abc import Callable

from zkstore.common import failpoints
from zkstore.errors import DamageError
from zkstore.protocol.segment import Segment
from zkstore.storage.log import Log
from zkstore.storage.segment_chain import SegmentEnd


class CatchUpLog:
    """Implements `consensus.log_reader.SegmentChain` on a log that other threads append to and purge concurrently.

    A damaged segment, and everything before it, is treated as purged. A learner that needs those segments gets a
    snapshot instead, which has its own checksum and does not depend on them. Shutting down would not help: this server
    would be elected again, and fail again. `on_damage` is called once for each damaged position.
    """

    def __init__(self, log: Log, on_damage: Callable[[str], None]) -> None:
        self._log = log
        self._on_damage = on_damage
        self._damaged_zxid = 0  # the newest zxid at which damage was found

    @property
    def start(self) -> SegmentEnd:
        """The zxid and CRC that precede the oldest segment."""
        return self._log.start

    @property
    def end(self) -> SegmentEnd:
        """The last zxid and the CRC of the newest segment."""
        return self._log.end

    def end_at_or_before(self, zxid: int) -> SegmentEnd | None:
        """Like `Log.end_at_or_before`, but return None if the learner needs a snapshot.

        That is the case if the log is damaged after `zxid`, or if `forget` has changed the CRC at that position.
        """
        if zxid < self._damaged_zxid:
            return None
        try:
            segment_end = self._log.end_at_or_before(zxid)
            renewed = self._log.rewritten
            return (
                None
                if segment_end is not None and renewed is not None and renewed.contains(segment_end.zxid)
                else segment_end
            )
        except DamageError as error:
            if zxid >= self._log.stored_start().zxid:  # Otherwise the segment has just been purged.
                self._report_damage(error)
            return None

    def read(self, after_zxid: int, bytes_max: int) -> list[Segment]:
        """Like `Log.read_some`, but return an empty list if the next segment is purged or damaged."""
        failpoints.hit("sync.history_read")
        try:
            return self._log.read_some(after_zxid, bytes_max)
        except DamageError as error:
            if after_zxid >= self._log.stored_start().zxid:
                self._report_damage(error)
            return []

    def _report_damage(self, error: DamageError) -> None:
        damaged_zxid = error.zxid or 0
        if damaged_zxid > self._damaged_zxid:
            self._damaged_zxid = damaged_zxid
            self._on_damage(
                f"{error.where}: the history is damaged at zxid {damaged_zxid:#x}. The served data is intact; servers"
                " that need this part get a snapshot. `zkstore verify` lists all damage. It disappears when"
                " the history is purged, or when this server starts with an empty directory and syncs from the others"
            )
