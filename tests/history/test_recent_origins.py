"""The origins that one query has found serve the next one."""

from collections.abc import Iterator
from typing import cast

import pytest

from zkstore.history import recent_origins
from zkstore.history.recent_origins import RecentOrigins
from zkstore.model.origins import Origin, OriginNote
from zkstore.model.txns import CLOSE_SESSION, CloseSessionTxn
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.source import Source
from zkstore.protocol.segment import Segment, encode

NOTES = {1: (1, "first"), 2: (2, "other"), 60: (1, "moved")}
"""A session and its address, by the zxid of the note."""


class Log:
    """A hundred segments of one txn each."""

    def __init__(self) -> None:
        self.reads = 0
        self._origins = RecentOrigins()

    def segments_back(self, from_zxid: int) -> Iterator[Segment]:
        for zxid in range(from_zxid, 0, -1):
            self.reads += 1
            notes = [OriginNote(zxid, NOTES[zxid][0], Origin(NOTES[zxid][1], ()))] if zxid in NOTES else []
            txn = CloseSessionTxn(CLOSE_SESSION, 9, 0, 0, ())
            yield encode([txn], prev_zxid=zxid - 1, first_zxid=zxid, digest_zxid=0, digest=0, prev_crc=0, notes=notes)

    def follow(self, origins: OriginNotes, segment: Segment) -> None:
        origins.follow(segment)

    def address(self, session_id: int, zxid: int) -> str | None:
        segment = next(self.segments_back(zxid))
        origin = self._origins.find(cast(Source, self), [segment], {session_id}).at(session_id, zxid)
        return None if origin is None else origin.address


def test_a_later_query_reads_only_the_new_segments() -> None:
    log = Log()
    assert log.address(1, 50) == "first"
    log.reads = 0
    assert [log.address(1, 70), log.address(2, 70), log.address(1, 55)] == ["moved", "other", "first"]
    assert log.reads < 25


@pytest.mark.parametrize(("name", "most"), [("_NOTES_MAX", 0), ("_NOTES_MAX", 1), ("_OLDER_SEGMENTS_MAX", 45)])
def test_the_origins_are_right_in_any_order_and_within_the_bounds(
    monkeypatch: pytest.MonkeyPatch, name: str, most: int
) -> None:
    monkeypatch.setattr(recent_origins, name, most)
    log = Log()
    assert [log.address(1, zxid) for zxid in (5, 100, 10, 61)] == ["first", "moved", "first", "moved"]
    assert log.address(2, 30) == "other"
