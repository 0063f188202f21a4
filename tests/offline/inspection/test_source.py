"""`Source`: its summary, its txns, points in time, and paths that are not a source."""

import errno
import gzip
import shutil
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, BinaryIO
from unittest.mock import Mock

import msgpack
import pytest

from tests.offline.inspection.directories import EPOCH, OTHER_SESSION, START_MS, Made, make
from tests.storage.histories import History, create, rewrite_segment
from zkstore.cli.main import main
from zkstore.cli.shell.formatting import java_date
from zkstore.errors import FormatTooNewError, StorageError
from zkstore.model.txns import CLOSE_SESSION, CloseSessionTxn
from zkstore.offline.inspection import backup_format, directory_info
from zkstore.offline.inspection.source import Source, open_source
from zkstore.offline.inspection.source_info import ZxidRange
from zkstore.protocol import segment as segments_
from zkstore.storage import checked_json
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.store import Store
from zkstore.storage.tree_image import ImageMark


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Made:
    return make(tmp_path_factory.mktemp("source") / "data")


def files(root: Path) -> dict[Path, tuple[bytes, int]]:
    return {path: (path.read_bytes(), path.stat().st_mtime_ns) for path in root.rglob("*") if path.is_file()}


def test_the_info_of_a_directory(made: Made) -> None:
    with open_source(made.root) as source:
        info = source.info
        assert info.kind == "data directory"
        assert info.report.findings == []
        assert (info.start.zxid, info.end.zxid) == (0, made.end)
        assert info.reach == [ZxidRange(0, made.end)]
        assert info.has_segments
        assert info.checkpoint is not None
        assert info.checkpoint.znodes == len(made.states[info.checkpoint.zxid])
        assert [snapshot.zxid for snapshot in info.snapshots] == sorted(snapshot.zxid for snapshot in info.snapshots)
        assert info.clean is not None
        assert info.clean.zxid == made.end
        assert info.holder == ""
        assert info.first_time_ms == START_MS
        assert info.formats == {"directory": 1, "log": 4, "segment": 2, "image": 2}
        assert 0 < info.log_used_bytes <= info.log_file_bytes < info.total_bytes


def test_inspection_changes_nothing_and_needs_no_write_permission(tmp_path: Path) -> None:
    made = make(tmp_path / "data")
    before = files(made.root)
    for path in [made.root, *made.root.rglob("*")]:
        path.chmod(0o500 if path.is_dir() else 0o400)
    try:
        with open_source(made.root) as source:
            assert dict(source.view().znodes()) == made.states[made.end]
            assert list(source.txns())
    finally:
        for path in [made.root, *made.root.rglob("*")]:
            path.chmod(0o700)
    assert files(made.root) == before


def test_a_directory_in_use_is_shown_and_its_holder_named(tmp_path: Path) -> None:
    make(tmp_path / "data")
    store = Store.open(tmp_path / "data")
    recovered = store.recover()
    with open_source(tmp_path / "data") as source:
        assert "pid" in source.info.holder
        assert dict(source.view().znodes()) == recovered.tree.records
    store.close()


def test_txns_come_with_their_zxids_from_and_to_any_place(made: Made) -> None:
    expected = [
        (zxid, txn)
        for segment in made.history.segments
        for zxid, txn in enumerate(segments_.txns(segment), segment.first_zxid)
    ]
    with open_source(made.root) as source:
        assert list(source.txns()) == expected
        for after in (0, EPOCH + 1, EPOCH + 6, EPOCH + 20, 2 * EPOCH, 2 * EPOCH + 3, made.end):
            up_to = after + 30
            assert list(source.txns(after, up_to)) == [row for row in expected if after < row[0] <= up_to]
        wanted = msgpack.packb(OTHER_SESSION)
        found = list(source.txns(containing=wanted))
        assert [row for row in expected if row[1].session_id == OTHER_SESSION] == [
            row for row in found if row[1].session_id == OTHER_SESSION
        ]
        assert list(source.txns(containing=b"/such/a/path/is/nowhere")) == []


def test_points_in_time_resolve_to_zxids(made: Made) -> None:
    with open_source(made.root) as source:
        assert source.resolve("0x100000002") == EPOCH + 2
        assert source.resolve(str(EPOCH + 7)) == EPOCH + 7
        for segment in made.history.segments:
            time_ms = segments_.txns(segment)[0].time_ms
            assert source.zxid_at(time_ms) == segment.last_zxid
            assert source.zxid_at(time_ms + 999) == segment.last_zxid
            assert source.time_ms_at(segment.first_zxid) == time_ms
        assert source.resolve("2023-11-14T22:13:20Z") == made.history.segments[0].last_zxid
        assert source.resolve("now") == made.end
        assert source.zxid_at(START_MS - 1) is None
        with pytest.raises(StorageError, match="is before the start of the history: history covers 0x0 to"):
            source.resolve("2001-01-01")
        with pytest.raises(StorageError, match="is not a time or a zxid"):
            source.resolve("some day")
        assert source.time_ms_at(made.end + 1) is None
        assert source.time_ms_at(2 * EPOCH - 1) is None


def test_a_time_given_in_seconds_means_the_end_of_that_second(made: Made) -> None:
    with open_source(made.root) as source:
        time_ms = source.time_ms_at(made.end) or 0
        assert source.resolve(java_date(time_ms)) == made.end
        assert source.resolve(datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="seconds")) == made.end


def test_a_future_time_is_reported_and_may_only_end_a_range(made: Made) -> None:
    with open_source(made.root) as source:
        ahead = datetime.fromtimestamp(time.time() + 3600, UTC).isoformat()
        with pytest.raises(StorageError, match="is in the future: it is"):
            source.resolve(ahead)
        with pytest.raises(StorageError, match="is in the future: it is"):
            source.resolve_since(ahead)
        assert source.resolve_until(ahead) == source.resolve("now") == source.info.end.zxid


def test_now_is_the_newest_txn_though_a_clock_was_years_ahead_at_first(made: Made) -> None:
    with open_source(made.root) as source:
        source.info.first_time_ms = START_MS * 2
        assert source.resolve("now") == made.end


def test_a_span_may_begin_before_the_first_txn_ever(made: Made, tmp_path: Path) -> None:
    with open_source(made.root) as source:
        assert source.resolve_since("2001-01-01") == 0
        assert source.resolve_since("0x7") == 7
        assert source.resolve_since("now") == made.end
    purged = make(tmp_path / "purged", purges=True)
    with open_source(purged.root) as source, pytest.raises(StorageError, match="is before the start of the history"):
        source.resolve_since("2001-01-01")


def test_another_users_private_directory_gives_a_one_sentence_error(
    made: Made, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(path: Path, log_directory: Path | None) -> None:
        raise PermissionError(errno.EACCES, "Permission denied", str(path / "log" / "data.mdb"))

    monkeypatch.setattr(directory_info, "open_directory", refuse)
    with pytest.raises(
        StorageError, match=r"log/data\.mdb: cannot be read: Permission denied\. Run this as the server's user"
    ):
        open_source(made.root)


def test_a_snapshot_stands_for_itself(made: Made) -> None:
    path = sorted((made.root / "snapshots").iterdir())[0]
    zxid = int(path.name, 16)
    for place in (path, path / "data.mdb"):
        with open_source(place) as source:
            assert source.info.kind == "snapshot"
            assert source.info.reach == [ZxidRange(zxid, zxid)]
            assert dict(source.view().znodes()) == made.states[zxid]
            assert list(source.txns()) == []
            with pytest.raises(StorageError, match="no log here"):
                source.resolve("1h ago")


def test_a_log_elsewhere_is_found_where_it_is_named(tmp_path: Path, made: Made) -> None:
    shutil.copytree(made.root, tmp_path / "data")
    (tmp_path / "logs").mkdir()
    (tmp_path / "data" / "log").rename(tmp_path / "logs" / "log")
    with open_source(tmp_path / "data", log_directory=tmp_path / "logs") as source:
        assert dict(source.view().znodes()) == made.states[made.end]
    with open_source(tmp_path / "data") as source:
        assert "--log-directory" in source.report.findings[0].message
        assert dict(source.view().znodes()) == made.states[source.view().zxid]


def test_a_log_of_another_directory_is_reported(tmp_path: Path, made: Made) -> None:
    shutil.copytree(made.root, tmp_path / "data")
    make(tmp_path / "other")
    shutil.rmtree(tmp_path / "data" / "log")
    shutil.copytree(tmp_path / "other" / "log", tmp_path / "data" / "log")
    with open_source(tmp_path / "data") as source:
        assert any("belongs to another data directory" in each.message for each in source.report.findings)


def test_txns_that_are_only_in_the_journal_are_shown_beside_a_server_and_after_a_crash(tmp_path: Path) -> None:
    history, store = History(), Store.open(tmp_path)
    store.append(history.fill(3, bytes(100_000)))
    store.append(history.fill(2))

    def look() -> None:
        with open_source(tmp_path) as source:
            assert (source.info.has_segments, source.info.awaiting) == (True, 2)
            assert source.info.end.zxid == history.tree.zxid
            assert dict(source.view().znodes()) == history.tree.records
            assert [zxid for zxid, _ in source.txns()][-1] == history.tree.zxid

    look()
    store.abandon()
    look()


def test_an_installed_tree_has_no_history_in_the_log(tmp_path: Path) -> None:
    other = History()
    other.fill(5)
    store = Store.open(tmp_path)
    store.recover()
    store.append(History().fill(3))
    incoming = store.begin_incoming()
    incoming.put(list(other.tree.records.items()))
    mark = ImageMark(other.tree.zxid, other.tree.digest, other.segments[-1].crc, restarts_log=True)
    incoming.finish(mark, other.tree.sessions)
    store.log.restart(SegmentEnd(mark.zxid, mark.crc))  # The power fails before the checkpoint is replaced.
    store.close()
    with open_source(tmp_path) as source:
        assert not source.report.findings
        assert source.info.reach == [ZxidRange(mark.zxid, mark.zxid)]
        assert dict(source.view().znodes()) == other.tree.records


def test_a_purged_log_reaches_back_to_the_oldest_image_and_older_images_stand_alone(tmp_path: Path) -> None:
    made = make(tmp_path / "data", purges=True)
    store = Store.open(made.root)
    first, second = (snapshot.zxid for snapshot in store.snapshots.all())
    store.log.drop_before(second, at_most=100)
    store.close()
    with open_source(made.root) as source:
        assert source.info.reach == [ZxidRange(first, first), ZxidRange(second, made.end)]
        assert dict(source.view(first).znodes()) == made.states[first]
        with pytest.raises(StorageError, match="cannot be seen any more"):
            source.view(first + 1)


def test_a_damaged_segment_is_skipped_and_reported(tmp_path: Path) -> None:
    made = make(tmp_path / "data")
    rewrite_segment(made.root / "log", 5, b"nothing of use")
    with open_source(made.root) as source:
        found = [zxid for zxid, _ in source.txns()]
        lost = made.history.segments[5]
        assert set(range(lost.first_zxid, lost.last_zxid + 1)).isdisjoint(found)
        assert found[-1] == made.end
        assert len(source.damage) == 1
        assert source.damage[0].zxid == lost.first_zxid
    rewrite_segment(made.root / "log", 5, None)
    with open_source(made.root) as source:
        list(source.txns())
        assert "segments are missing between" in str(source.damage[0])


def test_a_newer_format_is_refused(tmp_path: Path) -> None:
    made = make(tmp_path / "data")
    file = made.root / "format"
    file.write_bytes(checked_json.encode(checked_json.decode(file.read_bytes()) | {"format_version": 9}))
    with pytest.raises(FormatTooNewError, match="newer zkstore"):
        open_source(made.root)


def test_a_path_that_is_not_a_source_is_reported(tmp_path: Path, made: Made) -> None:
    places: dict[str, str] = {
        "nowhere": "no such file or directory",
        "empty": "this directory is empty",
        "foreign": "it holds notes.txt",
        "apache": "an Apache ZooKeeper server",
        "apache/version-2": "snapshots and logs of an Apache",
        "apache/version-2/snapshot.0": "a snapshot of an Apache",
        "archive": "a gzip archive",
        "foreign/notes.txt": "a text file",
        "nothing": "this file is empty",
        "begun": "only began to make a data directory here",
        "noise": "a file of another program",
    }
    for name in ("empty", "foreign", "apache/version-2", "begun/log"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "foreign/notes.txt").write_text("hello")
    (tmp_path / "apache/version-2/snapshot.0").write_bytes(b"ZKSN\0\0\0\2")
    (tmp_path / "archive").write_bytes(gzip.compress(b"x"))
    (tmp_path / "nothing").write_bytes(b"")
    (tmp_path / "begun" / "lock").write_bytes(b"")
    (tmp_path / "noise").write_bytes(bytes(range(256)))
    for name, words in places.items():
        with pytest.raises(StorageError, match=words):
            open_source(tmp_path / name)
    with pytest.raises(StorageError, match=r"the log of a data directory.*Name the directory itself"):
        open_source(made.root / "log")
    with pytest.raises(StorageError, match="the snapshots of a data directory"):
        open_source(made.root / "snapshots")
    with open_source(made.root / "format") as source:
        assert source.info.end.zxid == made.end


def test_a_new_directory_holds_the_four_reserved_znodes(tmp_path: Path) -> None:
    store = Store.open(tmp_path)
    store.recover()
    store.close()
    with open_source(tmp_path) as source:
        assert len(dict(source.view().znodes())) == 4
        assert list(source.txns()) == []
        with pytest.raises(StorageError):
            source.resolve("1h ago")


def test_a_directory_of_which_nothing_can_be_read_says_so(tmp_path: Path) -> None:
    made = make(tmp_path / "data")
    for path in made.root.rglob("data.mdb"):
        path.write_bytes(b"")
    with pytest.raises(StorageError, match=r"nothing in this data directory can be read.*the file is empty"):
        open_source(made.root)


def test_an_image_of_an_older_zkstore_without_counts_is_read(tmp_path: Path) -> None:
    history, store = History(), Store.open(tmp_path)
    store.append([history.add(create(b"/a"))])
    history.checkpoint(store)  # This writes no counts.
    store.close()
    with open_source(tmp_path) as source:
        view = source.view()
        assert view.counts is None
        assert view.count().znodes == 5
        assert source.info.checkpoint is not None
        assert (source.info.checkpoint.znodes, source.info.checkpoint.data_bytes) == (5, None)


def test_the_possibly_uncommitted_tail_of_a_member_is_known(tmp_path: Path) -> None:
    history, store = History(), Store.open(tmp_path)
    store.recover()
    store.log.set_ensemble_id(bytes(range(16)))
    store.append(history.fill(3))
    store.close()
    with open_source(tmp_path) as source:
        assert source.info.ensemble_id == bytes(range(16)).hex()
        assert source.info.committed_zxid == history.segments[-1].digest_zxid == source.info.end.zxid - 1


def test_what_an_observer_of_apache_received_from_a_synced_leader_is_committed(tmp_path: Path) -> None:
    history, store = History(), Store.open(tmp_path)
    store.recover()
    store.log.set_ensemble_id(bytes(range(16)))
    store.log.set_epochs(Epochs(5, 5))
    store.log.set_committed_epoch(5)
    store.append(history.fill(3))
    with open_source(tmp_path) as source:
        assert source.info.is_committed
    store.log.set_epochs(Epochs(6, 5))  # What the next leader sends may still be rolled back.
    with open_source(tmp_path) as source:
        assert not source.info.is_committed
    store.close()


def test_a_query_before_a_gap_reports_where_the_gap_is(tmp_path: Path) -> None:
    purged = make(tmp_path / "data", purges=True)
    earlier = tmp_path / "data" / "past-2026-11-24T20-45-12"
    earlier.mkdir()
    with open_source(purged.root) as source:
        assert source.info.pasts == [earlier]
        with pytest.raises(StorageError, match=f"cannot be seen any more: .* is in {earlier}"):
            source.view(1)
        with pytest.raises(StorageError, match=f"is before the start of the history: .* is in {earlier}"):
            source.resolve("2001-01-01")


def test_reading_a_backup_backwards_reads_each_block_once(
    made: Made, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    backup = tmp_path / "all.zkb"
    assert main(["backup", str(made.root), str(backup), "--history"]) == 0
    read, places = backup_format.read, list[int]()

    def counted(file: BinaryIO, at: int, kind: int, path: Path) -> Any:
        places.append(at)
        return read(file, at, kind, path)

    with open_source(backup) as source:
        monkeypatch.setattr(backup_format, "read", counted)
        assert len([*source.segments_back()]) > len(places) == len(set(places)) > 0


def test_reading_backwards_needs_few_scans_even_if_each_segment_holds_many_txns() -> None:
    log = []
    for first in range(1, 20_000, 100):
        txns = [CloseSessionTxn(CLOSE_SESSION, 1, 0, 0, ())] * 100
        log.append(segments_.encode(txns, prev_zxid=first - 1, first_zxid=first, digest_zxid=0, digest=0, prev_crc=0))
    stored = Mock()
    stored.segment_at = lambda zxid: log[(zxid - 1) // 100]
    stored.segments.side_effect = lambda after, up_to, damage: log[after // 100 : up_to // 100]
    source = Source(Mock(), Mock(start=Mock(zxid=0)), [], stored)
    assert [*source.segments_back(20_000)] == log[::-1]
    assert stored.segments.call_count < 12


def test_reading_backwards_gives_the_same_segments_as_reading_forwards(made: Made) -> None:
    with open_source(made.root) as source:
        there = [*source.segments()]
        assert [*source.segments_back()] == there[::-1]
        assert [*source.segments_back(there[9].first_zxid)] == there[9::-1]
