"""An envelope returns its segment and the offset of the next row."""

from tests.storage.histories import History
from zkstore.storage import envelope

KEY = b"k" * 16


def test_consecutive_rows_give_back_their_segments() -> None:
    segments = History().fill(4)
    rows = b"".join(envelope.wrap(segment, KEY) for segment in segments)
    at, found = 0, []
    while at < len(rows):
        size = envelope.row_bytes(rows, at)
        found.append(envelope.unwrap(rows[at : at + size]))
        at += size
    assert found == [segment.data for segment in segments]
