"""Tracks where each session wrote from, using the origin notes in the log (`model.origins`).

An *origin note* is an entry in a segment that names the address and the identities of a session's client.
"""

from collections.abc import Collection
from typing import Final

from zkstore.model.origins import AS_BEFORE, Origin, without_passwords
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment

_NOTHING: Final = -1  # the end zxid before any segment has been read


class OriginNotes:
    """Collects the origin notes of segments, which must be passed in order from the start of the log.

    After a gap in the log, a session's origin is unknown until a note repeats it, because it may have changed in the
    gap.

    Attributes:
        count: the number of notes that were kept.
    """

    def __init__(self, wanted: Collection[int] | None = None) -> None:
        """Track only the sessions in `wanted`, or all sessions if it is None."""
        self._wanted = wanted
        # For each session: (since which zxid, origin), oldest first. The origin is None after a gap.
        self._known: dict[int, list[tuple[int, Origin | None]]] = {}
        self._end_zxid = _NOTHING
        self._whole_from_zxid = 0  # The log has had no gap since this zxid.
        self.count = 0

    def track_only(self, wanted: Collection[int]) -> None:
        """From now on, ignore the notes of all other sessions."""
        self._wanted = wanted

    def follow(self, segment: Segment) -> None:
        """Read the next segment's notes, unless it has been seen before. Raises DamageError if they are corrupt."""
        if segment.last_zxid <= self._end_zxid:
            return
        if self._end_zxid not in (_NOTHING, segment.prev_zxid):
            self._whole_from_zxid = segment.first_zxid
            for known in self._known.values():
                known.append((segment.first_zxid, None))
        self._end_zxid = segment.last_zxid
        if not segments_.has_notes(segment):
            return
        for zxid, session_id, stored in segments_.notes(segment):
            if self._wanted is not None and session_id not in self._wanted:
                continue
            origin = without_passwords(stored)
            known = self._known.setdefault(session_id, [])
            latest = None
            if known:
                _, latest = known[-1]
            # An `AS_BEFORE` note repeats an earlier note. If the earlier note was not read, the origin applies from the
            # last gap in the log onwards.
            if zxid == AS_BEFORE:
                zxid = self._whole_from_zxid if latest is None else segment.first_zxid
            if latest != origin:
                known.append((zxid, origin))
                self.count += 1

    def at(self, session_id: int, zxid: int) -> Origin | None:
        """Return the session's origin at `zxid`, or None if the log does not say."""
        for since, origin in reversed(self._known.get(session_id, ())):
            if since <= zxid:
                return origin
        return None
