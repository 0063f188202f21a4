"""A tree and a log are used together only if the log provably continues the tree."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from tests.storage.histories import History, flip_in_file, send
from tests.storage.sample_stores import FIRST_ZXID, add_snapshot, failing, put_row, running
from tools.crash.corruption.sample_store import content_of
from zkstore.errors import DamageError, StorageError
from zkstore.model.tree import Tree
from zkstore.protocol.segment import relink
from zkstore.storage import end_marker, recovery
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.log import Log
from zkstore.storage.replay import Replay, replay
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.snapshots import OutgoingSnapshots
from zkstore.storage.store import HistoryGauge, Store
from zkstore.storage.tree_image import ImageMark


@pytest.mark.parametrize(
    ("restarts_log", "start", "end", "expected"),
    [
        (True, (5, 7), (5, 7), True),
        (False, (5, 7), (5, 7), False),
        (True, (0, 0), (0, 0), False),
        (True, (5, 8), (5, 8), False),
        (True, (0, 0), (5, 7), False),
        (True, (5, 7), (6, 9), False),
    ],
)
def test_an_incoming_tree_is_installed_once_the_log_is_empty_at_its_mark(
    restarts_log: bool, start: tuple[int, int], end: tuple[int, int], expected: bool
) -> None:
    mark = ImageMark(zxid=5, digest=0, crc=7, restarts_log=restarts_log)
    assert recovery.is_installed(mark, SegmentEnd(*start), SegmentEnd(*end)) == expected


@pytest.mark.parametrize(
    ("restarts_log", "crc", "obsolete_zxids"), [(False, 7, [1]), (False, 8, [1]), (True, 7, [1]), (True, 8, [1, 3, 4])]
)
def test_a_checkpoint_that_may_have_the_only_copy_of_a_write_is_not_obsolete(
    restarts_log: bool, crc: int, obsolete_zxids: list[int]
) -> None:
    marks = [ImageMark(zxid, 0, crc, restarts_log) for zxid in range(1, 6)]
    log = SegmentEnd(2, 7), SegmentEnd(4, 7), lambda zxid: 7
    assert [mark.zxid for mark in marks if recovery.why_not_continued(mark, *log)] == obsolete_zxids


def test_a_log_that_ends_with_another_txn_of_the_same_zxid_does_not_continue_a_tree(tmp_path: Path) -> None:
    history = History()
    [own] = history.fill(1)
    with closing(Log(tmp_path)) as log:
        log.append(History().fill(1, b"other"))
        with pytest.raises(DamageError, match="the log ends at"):
            replay(history.tree, SegmentEnd(own.last_zxid, own.crc), log)


@pytest.mark.parametrize("in_flight", [0, 1, 50])
def test_a_wrong_digest_is_found_though_later_segments_were_in_flight(in_flight: int) -> None:
    *earlier, last = History().fill(100)
    progress = Replay(Tree.new(), SegmentEnd(0, 0))
    for segment in earlier:
        progress.apply(segment)
    assert len(progress.digests) < len(earlier)
    with pytest.raises(DamageError, match="the tree's digest at"):
        progress.apply(relink(last, digest_zxid=last.prev_zxid - in_flight, digest=1, prev_crc=last.prev_crc))


def test_an_empty_log_does_not_stand_in_for_a_damaged_checkpoint(tmp_path: Path) -> None:
    with running(tmp_path) as store:
        store.directory.tree.mkdir(exist_ok=True)
    (store.directory.tree / "data.mdb").write_bytes(b"damaged")
    with pytest.raises(DamageError, match="checkpoint cannot be used"), running(tmp_path):
        pass


def test_a_log_that_waits_for_recovery_changes_no_file(tmp_path: Path) -> None:
    log = Log(tmp_path)
    log.append(History().fill(1))
    log.abandon()
    before = content_of(tmp_path)
    Log(tmp_path, waits=True).close()
    assert content_of(tmp_path) == before


def test_the_start_and_the_end_of_a_log_are_known_without_its_segments(tmp_path: Path) -> None:
    with closing(Log(tmp_path)) as log:
        log.append(History().fill(3, b"a value"))
    with closing(Log(tmp_path)) as log:
        flip_in_file(tmp_path / "data.mdb", b"a value")
        for position in (log.start, log.end):
            assert log.end_at_or_before(position.zxid) == position
            assert log.crc_at(position.zxid) == position.crc
        assert list(log.read(log.end.zxid)) == []
        with pytest.raises(DamageError):
            log.truncate_after(FIRST_ZXID)


def test_the_crc_in_the_end_marker_does_not_count_where_the_log_was_rewritten(tmp_path: Path) -> None:
    with closing(Log(tmp_path)) as log:
        log.set_store_id(bytes(16))
        log.append(History().fill(3))
        log.rewrite(lambda segment: segment, lambda: {b"renewed": (FIRST_ZXID, FIRST_ZXID + 2)})
        markers = [end_marker.LogEnd(bytes(16), 0, 0, FIRST_ZXID + at, crc=1) for at in range(3)]
        assert [end_marker.check(marker, log, log.crc_at) is None for marker in markers] == [False, True, False]


@pytest.mark.parametrize("new_segments", [0, 3])
def test_a_rewrite_does_not_bring_back_segments_that_were_truncated_meanwhile(
    tmp_path: Path, new_segments: int
) -> None:
    old, new = History().fill(2), History().fill(new_segments, b"a new leader's")
    with closing(Log(tmp_path)) as log:
        log.append(old)
    with closing(Log(tmp_path)) as log:

        def truncate(segment):
            if segment == old[-1]:
                log.truncate_after(0)
                log.append(new)
            return segment

        with pytest.raises(StorageError, match="was truncated"):
            log.rewrite(truncate, dict)
        assert list(log.read(0)) == new


def test_a_snapshot_serves_learners_and_history_as_long_as_the_log_continues_it(tmp_path: Path) -> None:
    history = History()
    with running(tmp_path) as store:
        zxid = add_snapshot(store, history).zxid
        store.append(history.fill(2))
        history.checkpoint(store)
        store.log.drop_before(zxid, 9)
        with closing(store.open_outgoing()) as outgoing:
            assert outgoing.mark.zxid == HistoryGauge(store).measure().oldest_zxid == zxid
        store.log.drop_before(zxid + 1, 9)
        assert store.open_outgoing() is None
        assert HistoryGauge(store).measure().oldest_zxid == history.tree.zxid


def test_a_purge_reads_the_snapshot_that_it_relies_on_only_once(tmp_path: Path) -> None:
    history = History()
    with running(tmp_path, snapshots_kept=1) as store:
        *_, newest = (add_snapshot(store, history) for _ in range(3))
        with failing("snapshot.check=fail(EIO)@2+"):
            while store.purge(steps_max=1):
                pass
        assert store.snapshots.all() == [newest]


def test_a_snapshot_is_sent_only_under_the_zxid_of_its_mark(tmp_path: Path) -> None:
    with running(tmp_path) as store:
        snapshot = add_snapshot(store, History())
    with pytest.raises(DamageError, match="does not match the name"):
        OutgoingSnapshots().open(snapshot._replace(zxid=FIRST_ZXID))
    put_row(snapshot.path, b"meta", b"mark", None)
    with pytest.raises(DamageError, match="does not match the name"):
        OutgoingSnapshots().open(snapshot)


def test_a_replaced_snapshot_is_sent_only_after_the_old_one_is_closed(tmp_path: Path) -> None:
    history = History()
    with running(tmp_path) as store:
        snapshot = add_snapshot(store, history)
        with closing(store.open_outgoing()):
            store.snapshots.replace(snapshot.zxid, shutil.copytree(snapshot.path, tmp_path / "copy"))
            with pytest.raises(StorageError, match="still being sent"):
                store.open_outgoing()
        with closing(store.open_outgoing()) as outgoing:
            assert dict(outgoing.rows()) == history.tree.records


def test_a_tree_in_memory_stands_in_only_for_the_same_incoming_tree(tmp_path: Path) -> None:
    leader, other = History(), History()
    leader.fill(1)
    other.fill(1, b"other")
    with running(tmp_path) as store:
        send(leader, incoming := store.begin_incoming())
        store.expect_incoming(other.tree)
        assert store.load_incoming(incoming)[0].records == leader.tree.records
        store.expect_incoming(leader.tree)
        assert store.load_incoming(incoming)[0] is leader.tree


@pytest.mark.parametrize("reason", ["member", "purged"])
def test_the_crc_in_the_end_marker_counts_neither_for_a_member_nor_for_a_purged_txn(
    tmp_path: Path, reason: str
) -> None:
    with running(tmp_path) as store:
        store.append(History().fill(3))
        log = store.log
        outdated = end_marker.read(tmp_path)._replace(zxid=FIRST_ZXID)
        assert end_marker.check(outdated, log, log.crc_at)
        if reason == "member":
            log.set_ensemble_id(bytes(16))
        else:
            log.drop_before(FIRST_ZXID, 9)
        assert end_marker.check(outdated, log, log.crc_at) is None


def test_an_end_marker_says_nothing_about_another_log() -> None:
    marker = end_marker.LogEnd(b"own", 0, 0, zxid=5, crc=0)
    assert [marker.is_ahead_of(store_id, 4) for store_id in (b"own", None, b"other")] == [True, True, False]


def test_a_shutdown_marker_that_a_crash_has_left_behind_allows_later_txns(tmp_path: Path) -> None:
    history = History()
    marker = ShutdownMarker(history.tree.zxid, history.tree.digest, 1)
    store = Store.open(tmp_path)
    store.append(history.fill(1))
    store.close(marker)
    with closing(Store.open(tmp_path)) as store:
        assert store.recover().tree.digest == history.tree.digest
