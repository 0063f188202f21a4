"""Remembers where sessions wrote from, between one query of the newest txns and the next.

An origin note is a record in the log that says where a session's client is (`offline.inspection.origins`). It may lie
thousands of segments before the session's txn. A web page that follows a busy log would read all of those again every
few seconds. With the notes kept, it reads only the segments that are new.
"""

from collections.abc import Collection, Sequence
from itertools import islice
from typing import Final

from zkstore.limits import ORIGINS_REPEAT_BYTES
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.source import Source
from zkstore.protocol.segment import Segment

_OLDER_SEGMENTS_MAX: Final = 5_000
_NOTES_MAX: Final = 20_000


class RecentOrigins:
    """The origin notes of one stretch of a log."""

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        """Drop all notes."""
        self._notes = OriginNotes()
        self._zxids = range(0)  # the txns for which `_notes` has every note that a search would find

    def find(self, source: Source, segments: Sequence[Segment], session_ids: Collection[int]) -> OriginNotes:
        """Return where these sessions wrote from in `segments`, which must be consecutive and ordered newest first."""
        first_zxid = segments[-1].first_zxid
        older: list[Segment] = []
        continues_known = first_zxid in self._zxids
        if not continues_known:
            older, continues_known = self._read_older(source, segments[-1])
        if not continues_known:
            self.clear()

        notes = self._notes
        known = self._zxids
        self._zxids = range(known.start if continues_known else first_zxid, max(known.stop, segments[0].last_zxid + 1))
        for segment in reversed([*segments, *older]):
            source.follow(notes, segment)
            if notes.count > _NOTES_MAX:
                # There are too many notes to cache. Track only the wanted sessions for the rest of this query, and
                # start the next query with an empty cache.
                notes.track_only(session_ids)
                self.clear()
        return notes

    def _read_older(self, source: Source, after: Segment) -> tuple[list[Segment], bool]:
        """Return some segments that precede `after`, newest first, and whether they reach the known range of zxids."""
        older = list[Segment]()
        size = 0
        for segment in islice(source.segments_back(after.prev_zxid), _OLDER_SEGMENTS_MAX):
            if segment.last_zxid in self._zxids:
                return older, True
            older.append(segment)
            size += len(segment.data)
            # A session's origin is logged again after this many bytes, so the search need not go further back.
            if size > ORIGINS_REPEAT_BYTES:
                break
        return older, False
