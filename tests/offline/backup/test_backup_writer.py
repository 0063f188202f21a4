"""Backups can be inspected and restored at any point in time that they cover, and damage is reported."""

from io import BytesIO
from pathlib import Path

import pytest

from tests.storage.histories import History, create, delete, open_session, same, set_data
from tests.trials import trials
from zkstore.errors import DamageError, DirectoryUnusableError, FormatTooNewError, StorageError
from zkstore.model.tree import Tree
from zkstore.offline.backup import backup_writer
from zkstore.offline.backup.backup_writer import BackupSummary
from zkstore.offline.backup.restore import restore
from zkstore.offline.inspection.backup_format import BLOCK_BYTES, MAGIC, NAME
from zkstore.offline.inspection.checking import check
from zkstore.offline.inspection.source import open_source
from zkstore.storage.store import Store

pytestmark = pytest.mark.thorough


@pytest.fixture
def history(tmp_path: Path) -> History:
    """A data directory at `data` with two snapshots, a checkpoint, later txns of all kinds, and several blocks."""
    history = History()
    store = Store.open(tmp_path / "data")
    store.recover()
    store.append([history.add(open_session(), create(b"/app", b"one"))])
    for part in (b"first", b"second", b"third"):
        store.append(history.fill(3, part * (BLOCK_BYTES // 8)))
        history.checkpoint(store)
        store.take_snapshot()
    store.append(
        [history.add(set_data(b"/app", b"two", 1), create(b"/app/x" + b"y" * 600)), history.add(delete(b"/n4"))]
    )
    store.close()
    return history


def written(
    tmp_path: Path, name: str = "backup", *, zxid: int | None = None, with_history: bool = False
) -> BackupSummary:
    with open_source(tmp_path / "data") as source, (tmp_path / name).open("wb") as file:
        return backup_writer.write(source, file, zxid=zxid, with_history=with_history)


def restored(tmp_path: Path, name: str, zxid: int | None = None) -> Tree:
    with open_source(tmp_path / name) as source:
        restore(source, tmp_path / "restored", zxid)
    store = Store.open(tmp_path / "restored")
    try:
        return store.recover().tree
    finally:
        store.close()


def test_a_backup_restores_the_newest_tree(tmp_path: Path, history: History) -> None:
    found = written(tmp_path)
    assert (found.zxid, found.digest, found.znodes) == (
        history.tree.zxid,
        history.tree.digest,
        len(history.tree.records),
    )
    assert found.size_bytes == (tmp_path / "backup").stat().st_size
    assert same(restored(tmp_path, "backup"), history.tree)


def test_a_backup_can_be_of_an_earlier_point_in_time(tmp_path: Path, history: History) -> None:
    at = history.segments[-2].prev_zxid
    assert written(tmp_path, zxid=at).zxid == at
    tree = restored(tmp_path, "backup")
    assert (tree.zxid, b"/n4" in tree.records, b"two" in tree.records[b"/app"]) == (at, True, False)


def test_a_backup_with_history_restores_every_point_in_time(tmp_path: Path, history: History) -> None:
    found = written(tmp_path, with_history=True)
    assert (found.first_zxid, found.segments) == (0, len(history.segments))
    at = history.segments[5].last_zxid
    tree = restored(tmp_path, "backup", at)
    with open_source(tmp_path / "data") as source:
        assert (tree.zxid, tree.digest) == (at, source.view(at).digest)


def test_a_backup_with_history_can_end_inside_a_segment(tmp_path: Path, history: History) -> None:
    at = history.segments[-2].first_zxid
    assert at < history.segments[-2].last_zxid
    written(tmp_path, zxid=at, with_history=True)
    with open_source(tmp_path / "backup") as ours, open_source(tmp_path / "data") as source:
        assert (ours.info.end.zxid, ours.info.last_time_ms) == (at, source.time_ms_at(at))
        assert max(zxid for zxid, _ in ours.txns()) == at
    tree = restored(tmp_path, "backup")
    assert (tree.zxid, b"two" in tree.records[b"/app"], len(tree.children.get(b"/app", ()))) == (at, True, 0)


def test_a_backup_with_history_holds_nothing_after_its_zxid(tmp_path: Path, history: History) -> None:
    at = history.segments[-2].first_zxid
    written(tmp_path, zxid=at, with_history=True)
    with open_source(tmp_path / "backup") as source:
        *_, last = source.segments()
        assert last.last_zxid == at
        assert b"/app/x" not in last.data
        assert not check(source, lambda _: None).findings


def test_a_backup_can_be_inspected_like_a_directory(tmp_path: Path, history: History) -> None:
    written(tmp_path, with_history=True)
    with open_source(tmp_path / "backup") as ours, open_source(tmp_path / "data") as source:
        assert (ours.info.kind, ours.info.end, ours.info.epochs) == ("backup", source.info.end, source.info.epochs)
        assert [zxid for zxid, _ in ours.txns()] == [zxid for zxid, _ in source.txns()]
        for zxid in (0, history.segments[3].last_zxid, history.tree.zxid):
            assert list(ours.view(zxid).znodes()) == list(source.view(zxid).znodes())
        view = ours.view()
        assert [name for name, _ in view.children(b"/app")] == [b"x" + b"y" * 600]
        assert (view.get(b"/n4"), view.get(b"/never")) == (None, None)
        first = history.segments[0].first_zxid
        assert ours.time_ms_at(first) == source.time_ms_at(first)


def test_each_part_of_a_backup_is_reported_with_its_own_size(tmp_path: Path, history: History) -> None:
    written(tmp_path, with_history=True)
    with open_source(tmp_path / "backup") as source:
        info = source.info
    assert info.total_bytes - info.history_bytes == len(MAGIC)
    assert min(info.log_used_bytes, *(image.size_bytes for image in info.snapshots)) > 0


def test_a_backup_of_a_backup_is_the_same(tmp_path: Path, history: History) -> None:
    written(tmp_path, with_history=True)
    copy = BytesIO()
    with open_source(tmp_path / "backup") as source:
        found = backup_writer.write(source, copy, with_history=True)
    assert (found.zxid, found.digest, found.segments) == (history.tree.zxid, history.tree.digest, len(history.segments))


def test_a_truncated_or_foreign_file_is_reported(tmp_path: Path, history: History) -> None:
    written(tmp_path)
    whole = (tmp_path / "backup").read_bytes()
    (tmp_path / "cut").write_bytes(whole[:-100])
    with pytest.raises(DamageError, match=r"was cut off: its .* bytes lack the end marker"):
        open_source(tmp_path / "cut")
    (tmp_path / "typed").write_bytes(whole.replace(b"\n", b"\r\n"))
    with pytest.raises(DamageError, match="line ends of this backup were changed"):
        open_source(tmp_path / "typed")
    for version in (1, 9):
        (tmp_path / "other").write_bytes(NAME + b"%d\n" % version + whole[len(MAGIC) :])
        with pytest.raises(FormatTooNewError, match=f"has the format {version}; this zkstore reads 2"):
            open_source(tmp_path / "other")


def test_a_backup_records_which_txns_of_a_member_may_be_uncommitted(tmp_path: Path) -> None:
    history, store = History(), Store.open(tmp_path / "data")
    store.recover()
    store.log.set_ensemble_id(bytes(range(16)))
    store.append(history.fill(4))
    store.close()
    end = history.tree.zxid
    for with_history in (False, True):
        found = written(tmp_path, "newest", with_history=with_history)
        assert (found.zxid, found.committed_zxid) == (end, end - 1)
        with open_source(tmp_path / "newest") as source:
            assert (source.info.committed_zxid, source.info.is_committed) == (end - 1, False)
    committed = written(tmp_path, "committed", zxid=end - 1)
    assert committed.committed_zxid == committed.zxid
    with open_source(tmp_path / "committed") as source:
        assert source.info.is_committed


def test_everything_that_a_standalone_server_has_written_is_committed(tmp_path: Path, history: History) -> None:
    assert written(tmp_path).committed_zxid == history.tree.zxid
    with open_source(tmp_path / "backup") as source:
        assert source.info.is_committed


def test_a_flipped_bit_anywhere_is_found_before_the_data_is_used(tmp_path: Path, history: History) -> None:
    written(tmp_path, with_history=True)
    whole = bytearray((tmp_path / "backup").read_bytes())
    step = len(whole) // trials(60)
    for at in range(0, len(whole), step):
        whole[at] ^= 0x10
        (tmp_path / "bad").write_bytes(whole)
        whole[at] ^= 0x10
        try:
            with open_source(tmp_path / "bad") as source:
                view = source.view()
                rows = list(view.znodes())
                segments = list(source.segments())
                assert source.damage or (dict(rows) == history.tree.records and segments == history.segments)
        except StorageError as error:
            assert "bad" in str(error)


def test_damage_in_the_source_is_not_backed_up(tmp_path: Path, history: History) -> None:
    written(tmp_path)
    whole = bytearray((tmp_path / "backup").read_bytes())
    whole[len(MAGIC) + 100] ^= 1  # in the first block of znodes
    (tmp_path / "bad").write_bytes(whole)
    with open_source(tmp_path / "bad") as source, pytest.raises(StorageError):
        backup_writer.write(source, BytesIO())
    with open_source(tmp_path / "bad") as source, pytest.raises(StorageError):
        restore(source, tmp_path / "new")
    assert not (tmp_path / "new").exists()


def test_a_restore_never_overwrites_existing_data(tmp_path: Path, history: History) -> None:
    written(tmp_path)
    with open_source(tmp_path / "backup") as source, pytest.raises(DirectoryUnusableError, match="is not empty"):
        restore(source, tmp_path / "data")
