"""The view of the log from which a leader reads segments for learners that are catching up."""

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from zkstore.common import failpoints
from zkstore.common.background import BackgroundCall
from zkstore.errors import DamageError
from zkstore.protocol.segment import Segment
from zkstore.storage.log import Log
from zkstore.storage.segment_chain import RewrittenRange, SegmentEnd

_WAIT_S: Final = 0.02  # Enough for a read from a healthy disk. A slower one is picked up at the leader's next tick.
_FETCHES_KEPT: Final = 8

type Uncommitted = Callable[[], Iterable[tuple[Segment, object]]]
"""Returns a replica's `pending`: the segments that it holds until their commit."""

type _Key = tuple[int, int, RewrittenRange | None]


class _Fetched(NamedTuple):
    """What a background thread has read for one zxid: the answers for `end_at_or_before` and for `read`."""

    end: SegmentEnd | None
    segments: list[Segment]


class CatchUpLog:
    """Implements `consensus.log_reader.SegmentChain` on a log that other threads append to and purge concurrently.

    A damaged segment, and everything before it, is treated as purged. A learner that needs those segments gets a
    snapshot instead, which has its own checksum and does not depend on them. Shutting down would not help: this server
    would be elected again, and fail again. `on_damage` is called once for each damaged position.

    No snapshot contains the `uncommitted` segments, yet after an election the server must be able to send, commit or
    truncate them. So if one of them is damaged on disk, its copy in memory is used.

    After `prefetch(zxid)`, `end_at_or_before` and `read` answer for that zxid from memory. Otherwise they read the disk
    in the caller's thread.
    """

    def __init__(self, log: Log, on_damage: Callable[[str], None], uncommitted: Uncommitted = tuple) -> None:
        self._log = log
        self._on_damage = on_damage
        self._uncommitted = uncommitted
        # The log's generation, which a truncation changes, and the newest damaged zxid that was found in it.
        self._damage = log.generation, 0
        self._fetches: dict[_Key, BackgroundCall[_Fetched]] = {}

    @property
    def start(self) -> SegmentEnd:
        """The zxid and CRC that precede the oldest segment."""
        return self._log.start

    @property
    def end(self) -> SegmentEnd:
        """The last zxid and the CRC of the newest segment."""
        return self._log.end

    @property
    def _damaged_zxid(self) -> int:
        """The newest zxid at which damage was found, or 0. A truncation may have removed the damage."""
        generation, zxid = self._damage
        return zxid if generation == self._log.generation else 0

    def prefetch(self, zxid: int, bytes_max: int) -> bool:
        """Read the segments after `zxid` in a thread, unless they are in memory. Return whether they are ready."""
        unflushed = self._log.unflushed
        if zxid >= self._log.end.zxid or (unflushed and unflushed[0].prev_zxid <= zxid):
            return True
        key = self._key(zxid)
        fetches = self._fetches
        if key in fetches:
            return fetches[key].wait()  # Without a timeout, this only polls.

        done = [each for each, fetch in fetches.items() if fetch.wait()]
        is_disk_slow = len(done) < len(fetches)
        for abandoned in done[:-_FETCHES_KEPT]:
            del fetches[abandoned]
        fetches[key] = BackgroundCall(lambda: _Fetched(self._find_end(zxid), self._read(zxid, bytes_max)))
        return fetches[key].wait(0.0 if is_disk_slow else _WAIT_S)

    def _key(self, zxid: int) -> _Key:
        """Return a key that changes if the segments after `zxid` are replaced."""
        return zxid, self._log.generation, self._log.rewritten

    def end_at_or_before(self, zxid: int) -> SegmentEnd | None:
        """Like `Log.end_at_or_before`, but return None if the learner needs a snapshot.

        That is the case if the log is damaged after `zxid`, or if `zkstore forget` has changed the CRC there.
        """
        fetch = self._fetches.get(self._key(zxid))
        is_fetched = fetch is not None and fetch.wait() and zxid >= self._log.start.zxid
        end = fetch.result().end if fetch is not None and is_fetched else self._find_end(zxid)
        if end is None and (held := self._from_memory(zxid)):
            end = SegmentEnd(held[0].prev_zxid, held[0].prev_crc)
        rewritten = self._log.rewritten
        if end is not None and rewritten is not None and rewritten.contains(end.zxid):
            return None
        return end

    def _from_memory(self, after_zxid: int) -> list[Segment]:
        """Return a list with the log's next segment after `after_zxid` if that is uncommitted, or else []."""
        if not self.start.zxid <= after_zxid < self.end.zxid:
            return []
        return [segment for segment, _ in self._uncommitted() if segment.prev_zxid <= after_zxid < segment.last_zxid]

    def _find_end(self, zxid: int) -> SegmentEnd | None:
        if zxid < self._damaged_zxid:
            return None
        try:
            return self._log.end_at_or_before(zxid)
        except DamageError as error:
            if zxid >= self._log.stored_start().zxid:  # Otherwise the segment has just been purged.
                self._report_damage(error)
            return None

    def read(self, after_zxid: int, bytes_max: int) -> list[Segment]:
        """Like `Log.read_some`, but return an empty list if the next segment is purged or damaged."""
        fetch = self._fetches.pop(self._key(after_zxid), None)
        segments = fetch.result().segments if fetch is not None and fetch.wait() else self._read(after_zxid, bytes_max)
        return segments or self._from_memory(after_zxid)

    def _read(self, after_zxid: int, bytes_max: int) -> list[Segment]:
        failpoints.hit("sync.history_read")
        try:
            return self._log.read_some(after_zxid, bytes_max)
        except DamageError as error:
            if after_zxid >= self._log.stored_start().zxid:
                self._report_damage(error, after_zxid)
            return []

    def _report_damage(self, error: DamageError, after_zxid: int = 0) -> None:
        # A damaged page does not say which segments it held, and a damaged key may name any zxid.
        end_zxid = self._log.end.zxid
        damaged_zxid = error.zxid if error.zxid and after_zxid < error.zxid <= end_zxid else end_zxid
        if damaged_zxid > self._damaged_zxid:
            self._damage = self._log.generation, damaged_zxid
            self._on_damage(
                f"{error.where}: the history is damaged at zxid {damaged_zxid:#x}. The served data is intact; servers"
                " that need this part get a snapshot"
            )
