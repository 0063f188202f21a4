"""When the log is not continued, the old history is archived as a data directory of its own."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.storage.histories import History, create, set_data
from tests.storage.sample_stores import add_snapshot, running, set_free_space
from zkstore.errors import DirectoryInUseError, DiskFullError
from zkstore.limits import HISTORY_BYTES_MAX
from zkstore.storage import history_archive
from zkstore.storage.directory import locate
from zkstore.storage.durable_files import disk_usage_bytes
from zkstore.storage.store import Store


def begin(root: Path, log_root: Path | None = None) -> Store:
    store = Store.open(root, log_directory=log_root)
    store.recover()
    history = History()
    store.append([history.add(create(b"/a")), history.add(set_data(b"/a", b"new", 1))])
    return store


def newest_data(root: Path) -> bytes:
    store = Store.open(root)
    try:
        return store.recover().tree.records[b"/a"][4:7]
    finally:
        store.close()


@pytest.mark.parametrize("log_directory", [None, "log-disk"])
def test_the_history_of_a_running_server_can_be_copied(tmp_path: Path, log_directory: str | None) -> None:
    log_root = None if log_directory is None else tmp_path / log_directory
    store = begin(tmp_path / "data", log_root)

    kept = history_archive.copy(store.directory, HISTORY_BYTES_MAX)
    store.append([])
    store.close()

    assert newest_data(kept) == b"new"
    assert kept.parent == tmp_path / "data"


def test_every_file_and_directory_of_a_copy_is_synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store = begin(tmp_path)
    snapshot = store.directory.snapshots / "0000000000000001"
    snapshot.mkdir(parents=True)
    (snapshot / "data.mdb").write_bytes(b"image")
    synced: list[Path] = []
    monkeypatch.setattr(history_archive, "sync_file", synced.append)
    monkeypatch.setattr(history_archive, "sync_directory", synced.append)

    kept = history_archive.copy(store.directory, HISTORY_BYTES_MAX)
    store.close()

    assert {kept / "log" / "data.mdb", kept / "snapshots" / snapshot.name / "data.mdb"} <= set(synced)
    assert set(synced) == {kept, *kept.rglob("*")}


def test_the_oldest_copies_are_removed_to_fit_the_history_budget(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    days = iter("12345")
    monkeypatch.setattr(history_archive.time, "strftime", lambda _: next(days))
    store = begin(tmp_path)
    one_bytes = disk_usage_bytes(history_archive.copy(store.directory, HISTORY_BYTES_MAX))
    for _ in range(3):
        history_archive.copy(store.directory, round(2.5 * one_bytes))
    assert sorted(path.name for path in tmp_path.glob("past-*")) == ["past-3", "past-4"]
    history_archive.copy(store.directory, 0)
    assert [path.name for path in tmp_path.glob("past-*")] == ["past-5"]
    store.close()


def test_archives_made_in_the_same_second_do_not_overwrite_each_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(history_archive.time, "strftime", lambda _: "now")
    store = begin(tmp_path)
    copies = [history_archive.copy(store.directory, HISTORY_BYTES_MAX) for _ in range(3)]
    store.close()
    moved = [history_archive.move(store.directory)]
    begin(tmp_path).close()
    moved.append(history_archive.move(store.directory))
    kept = [path for path in (*copies, *moved) if path is not None]
    assert len(set(kept)) == 5
    assert [newest_data(path) for path in kept] == [b"new"] * 5


@pytest.mark.parametrize("log_directory", [None, "log-disk"])
def test_a_move_leaves_an_empty_data_directory(tmp_path: Path, log_directory: str | None) -> None:
    log_root = None if log_directory is None else tmp_path / log_directory
    begin(tmp_path / "data", log_root).close()
    directory = locate(tmp_path / "data", log_root)

    kept = history_archive.move(directory)

    assert kept is not None
    assert newest_data(kept) == b"new"
    assert history_archive.move(directory) is None
    store = Store.open(tmp_path / "data", log_directory=log_root)
    assert store.recover().tree.zxid == 0
    store.close()


def test_nothing_is_moved_while_a_server_runs(tmp_path: Path) -> None:
    store = begin(tmp_path)
    with pytest.raises(DirectoryInUseError):
        history_archive.move(store.directory)
    store.close()
    assert newest_data(tmp_path) == b"new"


def test_only_a_full_copy_has_the_checkpoint_and_it_must_leave_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with running(tmp_path) as store:
        assert not (history_archive.copy_all(store.directory) / "tree").exists()
        add_snapshot(store, History())
        assert (history_archive.copy_all(store.directory) / "tree").exists()
        assert not (history_archive.copy(store.directory, HISTORY_BYTES_MAX) / "tree").exists()
        set_free_space(monkeypatch, store.sizes().log_file_bytes)
        with pytest.raises(DiskFullError, match="too little room"):
            history_archive.copy_all(store.directory)


@pytest.mark.parametrize("is_link", [False, True])
def test_a_log_that_is_a_volume_is_archived_on_that_volume(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_link: bool
) -> None:
    directory = locate(tmp_path / "data")
    begin(directory.root).close()
    if is_link:
        directory.log.symlink_to(directory.log.rename(tmp_path / "volume"))
    else:
        monkeypatch.setattr(Path, "is_mount", lambda path: path == directory.log)
    archive = history_archive.move(directory)
    assert [entry.name for entry in directory.log.iterdir()] == [archive.name]
    assert newest_data(archive) == b"new"


def test_an_interrupted_move_is_completed_into_the_same_archive(tmp_path: Path) -> None:
    begin(tmp_path).close()
    archive = history_archive.move(locate(tmp_path))
    assert history_archive.move(locate(tmp_path)) is None
    (archive / "log-end").rename(tmp_path / "log-end")
    assert history_archive.move(locate(tmp_path)) == archive
    begin(tmp_path).close()
    assert history_archive.move(locate(tmp_path)) != archive


def test_a_name_is_taken_even_if_only_the_log_directory_has_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history_archive, "time", Mock(strftime=lambda _: "now"))
    (tmp_path / "logs" / "former-now").mkdir(parents=True)
    directory = locate(tmp_path / "data", tmp_path / "logs")
    assert history_archive.new_archive_path(directory, "former-").name == "former-now-2"
