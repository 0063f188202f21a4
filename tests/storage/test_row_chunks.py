"""Long rows of the log's table are split into chunks, reassembled, and found from any zxid."""

from pathlib import Path

import lmdb
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.storage.histories import History, create
from zkstore.errors import DamageError
from zkstore.offline.inspection.stored_log import StoredLog
from zkstore.storage import row_chunks
from zkstore.storage.log import Log
from zkstore.storage.row_chunks import CHUNK_BYTES
from zkstore.storage.segment_chain import SegmentEnd

EPOCH = 1 << 32
SIZES = (10, 2 * CHUNK_BYTES, 0, CHUNK_BYTES, 5 * CHUNK_BYTES, 3, CHUNK_BYTES - 200, 40)


@pytest.fixture
def history() -> History:
    """Segments of two txns each, long and short ones mixed."""
    history = History()
    for number, size in enumerate(SIZES):
        history.add(create(b"/a%d" % number, bytes(size)), create(b"/b%d" % number, b""))
    return history


@given(st.dictionaries(st.integers(0, 2**64 - 1), st.integers(0, 3 * CHUNK_BYTES), max_size=5))
def test_split_rows_are_reassembled(lengths: dict[int, int]) -> None:
    rows = {zxid: (b"%d," % zxid * length)[:length] for zxid, length in lengths.items()}
    cut = [piece for zxid in sorted(rows) for piece in row_chunks.split(zxid, rows[zxid])]
    assert cut == sorted(cut)
    assert all(len(piece) <= CHUNK_BYTES for _, piece in cut)
    assert [(row_chunks.zxid_of(key), row) for key, row in row_chunks.joined(cut)] == sorted(rows.items())
    for key, _ in cut:
        assert key < row_chunks.after(key[: row_chunks.KEY_BYTES])


def test_long_and_short_segments_are_found_from_every_zxid(tmp_path: Path, history: History) -> None:
    log = Log(tmp_path)
    log.append(history.segments)
    log.close()
    log, stored = Log(tmp_path), StoredLog(tmp_path)
    for after_zxid in range(EPOCH, log.end.zxid + 1):
        behind = [segment for segment in history.segments if segment.last_zxid > after_zxid]
        assert list(log.read(after_zxid)) == behind
        assert list(stored.segments(after_zxid, log.end.zxid)) == behind
        holding = [segment for segment in history.segments if segment.first_zxid <= after_zxid][-1:]
        assert stored.segment_at(after_zxid) == next(iter(holding), None)
    assert log.last() == stored.segment_at(1 << 62) == history.segments[-1]
    stored.close()
    log.close()


def test_long_segments_go_as_a_whole(tmp_path: Path, history: History) -> None:
    for kept in range(1, len(SIZES)):
        log = Log(tmp_path / str(kept))
        log.append(history.segments)
        zxid = history.segments[-kept].prev_zxid
        assert log.drop_before(zxid + 1, 100) == len(SIZES) - kept
        assert log.start == log.stored_start() == SegmentEnd(zxid, history.segments[-kept].prev_crc)
        assert list(log.read(zxid)) == history.segments[-kept:]
        log.truncate_after(history.segments[-kept].last_zxid)
        assert list(log.read(zxid)) == [history.segments[-kept]]
        log.close()


def test_a_key_that_is_no_zxid_is_damage(tmp_path: Path, history: History) -> None:
    log = Log(tmp_path)
    log.append(history.segments)
    log.close()
    with lmdb.open(str(tmp_path), max_dbs=4) as env, env.begin(write=True, db=env.open_db(b"segments")) as batch:
        batch.put(b"\0\0\0\2", b"anything")
    with pytest.raises(DamageError, match="which is not a zxid"):
        Log(tmp_path)
