"""The view of the log from which a leader syncs its learners."""

import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.storage.histories import History, create, rewrite_segment
from tests.waiting import DEADLINE_S, wait_until
from zkstore.errors import DamageError
from zkstore.protocol.segment import Segment
from zkstore.storage import row_chunks
from zkstore.storage.catch_up_log import CatchUpLog
from zkstore.storage.damage import LOG
from zkstore.storage.log import Log
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.store import Store

EPOCH = 1 << 32


def fail(complaint: str) -> None:
    pytest.fail(complaint)


@pytest.fixture
def history() -> History:
    """Epoch 1: [1, 2] and [3]; epoch 3: [1], [2], [3]."""
    history = History()
    history.add(create(b"/a"), create(b"/b"))
    history.add(create(b"/c"))
    for name in (b"/d", b"/e", b"/f"):
        history.add(create(name), epoch=3)
    return history


@pytest.fixture
def log(tmp_path: Path, history: History) -> Iterator[Log]:
    log = Log(tmp_path)
    log.append(history.segments)
    yield log
    log.close()


def test_the_ends_of_segments_are_found_from_any_zxid(log: Log, history: History) -> None:
    found = CatchUpLog(log, fail)
    first, second, third = (SegmentEnd(segment.last_zxid, segment.crc) for segment in history.segments[:3])
    assert found.start == (0, 0)
    assert found.end == (history.segments[-1].last_zxid, history.segments[-1].crc)
    assert found.end_at_or_before(0) == (0, 0)
    assert found.end_at_or_before(EPOCH + 1) == (0, 0)
    assert found.end_at_or_before(EPOCH + 2) == first
    assert found.end_at_or_before(EPOCH + 3) == second
    assert found.end_at_or_before(EPOCH + 700) == second
    assert found.end_at_or_before(2 * EPOCH + 1) == second
    assert found.end_at_or_before(3 * EPOCH + 1) == third
    assert found.end_at_or_before(9 * EPOCH) == found.end


def test_nothing_is_known_before_the_start_of_a_log_that_was_purged(log: Log, history: History) -> None:
    log.drop_before(EPOCH + 3, 100)
    found = CatchUpLog(log, fail)
    assert found.start == (EPOCH + 3, history.segments[1].crc)
    assert found.end_at_or_before(EPOCH + 2) is None
    assert found.end_at_or_before(EPOCH + 3) == found.start


def test_segments_purged_during_a_read_count_as_missing_history(log: Log, history: History) -> None:
    found = CatchUpLog(log, fail)
    before = log.start
    log.drop_before(EPOCH + 3, 100)
    log.start = before  # Another thread sees this until the purge has returned from the disk.
    assert found.read(EPOCH + 2, 1 << 20) == []
    assert found.end_at_or_before(EPOCH + 1) is None
    assert found.read(EPOCH + 3, 0)[0].prev_zxid == EPOCH + 3


@pytest.mark.parametrize(("bytes_max", "count"), [(0, 1), (1, 1), (1 << 20, 4)])
def test_at_least_one_segment_is_read_and_then_as_many_as_fit(
    log: Log, history: History, bytes_max: int, count: int
) -> None:
    assert CatchUpLog(log, fail).read(EPOCH + 2, bytes_max) == history.segments[1 : 1 + count]
    assert CatchUpLog(log, fail).read(log.end.zxid, bytes_max) == []


def test_a_damaged_segment_and_all_before_it_count_as_purged_and_are_logged_once(
    tmp_path: Path, history: History
) -> None:
    log = Log(tmp_path)
    log.append(history.segments)
    log.close()
    rewrite_segment(tmp_path, 1, None)
    log = Log(tmp_path)
    complaints: list[str] = []
    found = CatchUpLog(log, complaints.append)
    second, third = (SegmentEnd(segment.last_zxid, segment.crc) for segment in history.segments[1:3])
    assert found.end_at_or_before(EPOCH + 1) == (0, 0)
    assert found.read(0, 1 << 20) == []
    assert found.read(EPOCH + 2, 1 << 20) == []
    assert found.end_at_or_before(EPOCH + 1) is None
    assert found.end_at_or_before(EPOCH + 3) == second
    assert found.end_at_or_before(3 * EPOCH + 1) == third
    assert found.read(3 * EPOCH + 1, 1 << 20) == history.segments[3:]
    [complaint] = complaints
    assert f"{log.path}: the history is damaged at zxid {EPOCH + 3:#x}" in complaint
    log.close()


def test_the_end_of_a_damaged_segment_is_not_found(tmp_path: Path, history: History) -> None:
    log = Log(tmp_path)
    log.append(history.segments)
    log.close()
    rewrite_segment(tmp_path, 1, b"nothing of the kind")
    log = Log(tmp_path)
    complaints: list[str] = []
    found = CatchUpLog(log, complaints.append)
    assert found.end_at_or_before(EPOCH + 2) is None
    assert len(complaints) == 1
    log.close()


def test_a_read_that_stands_still_is_picked_up_later(
    log: Log, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    log.truncate_after(log.end.zxid)  # This moves all segments from memory to the table.
    found, may_read, read_some, first = CatchUpLog(log, fail), threading.Event(), log.read_some, history.segments[0]

    def read_slowly(after_zxid: int, bytes_max: int) -> list[Segment]:
        assert threading.current_thread() is not threading.main_thread() and may_read.wait(DEADLINE_S)
        return read_some(after_zxid, bytes_max)

    monkeypatch.setattr(log, "read_some", read_slowly)
    assert found.prefetch(log.end.zxid, 1 << 20) and not found.prefetch(first.last_zxid, 1 << 20)
    may_read.set()
    wait_until(lambda: found.prefetch(first.last_zxid, 1 << 20))
    assert found.end_at_or_before(first.last_zxid) == (first.last_zxid, first.crc)
    assert found.read(first.last_zxid, 1 << 20) == history.segments[1:]


def test_what_was_fetched_before_a_truncation_is_not_returned(log: Log, history: History) -> None:
    log.truncate_after(log.end.zxid)
    found = CatchUpLog(log, fail)
    wait_until(lambda: found.prefetch(0, 1 << 20))
    log.truncate_after(history.segments[1].last_zxid)
    assert found.read(0, 1 << 20) == history.segments[:2]


@pytest.mark.parametrize("damaged", [(1,), (2,), (1, 2), (1, 2, 3)])
def test_damaged_uncommitted_segments_can_be_sent_and_truncated(
    tmp_path: Path, history: History, damaged: tuple[int, ...]
) -> None:
    with closing(Log(tmp_path)) as log:
        log.append(history.segments)
    for number in damaged:
        rewrite_segment(tmp_path, number, b"nothing of the kind")
    tail, complaints = history.segments[1:], list[str]()
    with closing(Log(tmp_path)) as log:
        found = CatchUpLog(log, complaints.append, lambda: [(segment, None) for segment in tail])
        for segment in tail:
            assert found.read(segment.prev_zxid, 1 << 20)[0] == segment
            assert found.end_at_or_before(segment.last_zxid - 1) == (segment.prev_zxid, segment.prev_crc)
        assert complaints and found.read(0, 1 << 20) == []
        end = tail[0].last_zxid, tail[0].crc
        log.truncate_after(*end)
        assert found.end_at_or_before(3 * EPOCH) == end
        assert found.read(end[0], 0) == []
        log.append(tail[1:])
        assert list(log.read(tail[1].last_zxid)) == tail[2:]


def test_a_checkpoint_can_end_with_a_damaged_segment(tmp_path: Path, history: History) -> None:
    with closing(Store.open(tmp_path)) as store:
        store.append(history.segments)
    rewrite_segment(tmp_path / "log", 2, b"nothing of the kind")
    damaged = history.segments[2]
    with closing(Store.open(tmp_path)) as store:
        store.begin_checkpoint()
        store.finish_checkpoint(damaged.last_zxid, 0, {})
        assert store.checkpoint_mark.crc == damaged.crc and store.damage.places == [LOG]


def test_damage_that_names_a_zxid_beyond_the_log_spoils_no_later_segment(
    log: Log, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A flipped bit in a row's key does that. No learner could have caught up with this leader again."""
    found, end = CatchUpLog(log, lambda complaint: None), log.end
    with monkeypatch.context() as patch:
        patch.setattr(Log, "read_some", Mock(side_effect=DamageError("a key is wrong", zxid=end.zxid | 1 << 25)))
        assert found.read(0, 1 << 20) == []
    assert found.end_at_or_before(EPOCH + 3) is None
    assert found.end_at_or_before(end.zxid) == end


@pytest.mark.parametrize("bit", [0, 1, 3, 25, 32])
@pytest.mark.parametrize("number", [5, 8])
def test_each_learner_gets_segments_or_a_snapshot_if_a_key_is_damaged(tmp_path: Path, number: int, bit: int) -> None:
    history = History()
    for each in range(12):
        history.add(create(b"/%d" % each), epoch=3)
    with closing(Log(tmp_path)) as log:
        log.append(history.segments)
    file, zxid = tmp_path / "data.mdb", history.segments[number].first_zxid
    key, damaged = (bytes([row_chunks.KEY_BYTES, 0]) + row_chunks.key_of(each) for each in (zxid, zxid ^ 1 << bit))
    assert key in file.read_bytes()  # LMDB stores a key after its length.
    file.write_bytes(file.read_bytes().replace(key, damaged))
    with closing(Log(tmp_path)) as log:
        for segment in history.segments[:-1]:
            found = CatchUpLog(log, lambda complaint: None)
            assert found.read(segment.last_zxid, 1 << 20) or found.end_at_or_before(segment.last_zxid) is None


def test_only_segments_in_memory_are_ready_while_the_disk_stands_still(
    log: Log, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    flushed_zxid = log.end.zxid
    log.truncate_after(flushed_zxid)
    log.append(history.fill(2))
    found, may_read, read_some = CatchUpLog(log, fail), threading.Event(), log.read_some

    def read_unless_in_background(after_zxid: int, bytes_max: int) -> list[Segment]:
        if threading.current_thread() is threading.main_thread():
            return read_some(after_zxid, bytes_max)
        may_read.wait(DEADLINE_S)
        return history.segments

    monkeypatch.setattr(log, "read_some", read_unless_in_background)
    try:
        assert found.prefetch(flushed_zxid, 0)
        assert not found.prefetch(flushed_zxid - 1, 0)
        # A caller that cannot wait for the thread reads by itself.
        assert found.end_at_or_before(flushed_zxid - 1).zxid == flushed_zxid - 1
        assert found.read(flushed_zxid - 1, 0) == [history.segments[4]]
    finally:
        may_read.set()


def test_a_position_that_was_purged_after_it_was_fetched_needs_a_snapshot(log: Log) -> None:
    log.truncate_after(log.end.zxid)
    found = CatchUpLog(log, fail)
    wait_until(lambda: found.prefetch(EPOCH + 2, 0))
    log.drop_before(EPOCH + 3, 100)
    assert found.end_at_or_before(EPOCH + 2) is None


def test_only_a_position_whose_crc_was_rewritten_needs_a_snapshot(log: Log, history: History) -> None:
    log.begin_ensemble(bytes(16), 3 * EPOCH + 1)
    found = CatchUpLog(log, fail)
    zxids = [segment.prev_zxid for segment in history.segments]
    assert [zxid for zxid in zxids if found.end_at_or_before(zxid) is None] == [EPOCH + 2, EPOCH + 3]


def test_segments_that_fit_exactly_are_read_together(log: Log, history: History) -> None:
    size_bytes = sum(len(segment.data) for segment in history.segments[:2])
    assert CatchUpLog(log, fail).read(0, size_bytes) == history.segments[:2]
    assert CatchUpLog(log, fail).read(0, size_bytes - 1) == history.segments[:1]


def test_a_purged_position_of_a_rewritten_log_needs_a_snapshot(log: Log) -> None:
    log.begin_ensemble(bytes(16), 3 * EPOCH + 1)
    log.drop_before(EPOCH + 3, 100)
    assert CatchUpLog(log, fail).end_at_or_before(0) is None
