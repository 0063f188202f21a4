"""A running server puts its missing files back, and a starting one never takes the rest for a new directory."""

import os
import shutil
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.storage.histories import History, same, send
from tests.storage.sample_stores import add_snapshot, running, set_free_space
from zkstore.errors import DamageError, GivenUpError, StorageError
from zkstore.storage import checked_json, history_archive, missing_files
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.damage import LOG
from zkstore.storage.directory import locate
from zkstore.storage.lock import DirectoryLock
from zkstore.storage.log import Log
from zkstore.storage.store import Store


@pytest.mark.parametrize("myid", [None, "1\n"])
def test_a_deleted_directory_is_put_back(tmp_path: Path, myid: str | None) -> None:
    segments, file = History().fill(2), tmp_path / "myid"
    if myid:
        file.write_text(myid)
    with running(tmp_path) as store:
        store.append(segments)
        shutil.rmtree(tmp_path)
        missing_files.restore(store)
        assert not missing_files.any_missing(store) and store.damage.places == []
    assert (file.read_text() if file.exists() else None) == myid
    with running(tmp_path) as store:
        assert list(store.log.read(0)) == segments


@pytest.mark.parametrize("name", ["format", "log/journal", "log/generation", "log/data.mdb", "lock"])
def test_one_deleted_file_is_put_back_and_an_edited_myid_stays(tmp_path: Path, name: str) -> None:
    (tmp_path / "myid").write_text("1")
    with running(tmp_path) as store:
        (tmp_path / "myid").write_text("2")
        (tmp_path / name).unlink()
        missing_files.restore(store)
        assert (tmp_path / name).exists() and store.damage.places == []
    assert (tmp_path / "myid").read_text() == "2"


@pytest.mark.parametrize("name", ["format", "log/data.mdb", "lock"])
def test_nothing_is_put_back_where_another_server_or_its_data_is(tmp_path: Path, name: str) -> None:
    with running(tmp_path) as store, ExitStack() as stack:
        shutil.rmtree(tmp_path)
        (tmp_path / name).parent.mkdir(parents=True)
        if name == "lock":
            stack.callback(DirectoryLock(tmp_path).release)
        else:
            (tmp_path / name).write_text("another server's")
        with pytest.raises(GivenUpError, match="other data stands in the place"):
            missing_files.restore(store)
        assert list(filter(Path.is_file, tmp_path.rglob("*"))) == [tmp_path / name]


def test_a_log_that_was_cut_short_is_not_repaired_by_a_copy(tmp_path: Path) -> None:
    with running(tmp_path) as store:
        os.truncate(store.log.path / "data.mdb", store.log.table_file.size_bytes - 1)
        missing_files.restore(store)
        assert store.damage.places == [LOG]


def test_a_deleted_log_is_not_copied_into_the_room_for_the_checkpoint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with running(tmp_path) as store:
        (store.log.path / "data.mdb").unlink()
        set_free_space(monkeypatch, 2 * store.log.table_file.size_bytes)
        missing_files.restore(store)
        assert store.damage.places == [LOG]


@pytest.mark.parametrize("has_new_log", [False, True])
@pytest.mark.parametrize("name", ["tree", "snapshots", "clean"])
def test_any_trace_of_txns_keeps_a_directory_from_starting_as_a_new_one(
    tmp_path: Path, name: str, has_new_log: bool
) -> None:
    history, store, root = History(), Store.open(tmp_path / "whole"), tmp_path / "rest"
    add_snapshot(store, history)
    store.close(ShutdownMarker(history.tree.zxid, history.tree.digest, 1))
    root.mkdir()
    (tmp_path / "whole" / name).rename(root / name)
    if has_new_log:
        Log(root / "log").close()
    with pytest.raises(DamageError, match="missing, though there is"):
        Store.open(root)
    assert not (root / "format").exists()
    assert (root / "log").exists() == has_new_log


def test_the_shutdown_marker_of_a_server_without_txns_is_no_such_trace(tmp_path: Path) -> None:
    marker = ShutdownMarker(0, History().tree.digest, 1)
    (tmp_path / "clean").write_bytes(checked_json.encode(marker._asdict()))
    with running(tmp_path) as store:
        assert store.is_new


def test_a_tree_that_was_just_installed_needs_no_format_file(tmp_path: Path) -> None:
    leader = History()
    leader.fill(2)
    with running(tmp_path) as store:
        send(leader, incoming := store.begin_incoming())
        store.install(incoming)
    (tmp_path / "format").unlink()
    with closing(Store.open(tmp_path)) as store:
        assert same(store.recover().tree, leader.tree)


@pytest.mark.parametrize(
    ("names", "has_data"),
    [("format", True), ("tree/data.mdb", True), ("log/data.mdb myid", True), ("log/data.mdb", False), ("myid", False)],
)
def test_what_is_left_of_a_data_directory_can_be_set_aside(tmp_path: Path, names: str, has_data: bool) -> None:
    files = [tmp_path / name for name in names.split()]
    for file in files:
        file.parent.mkdir(exist_ok=True)
        file.touch()
    assert (history_archive.move(locate(tmp_path)) is not None) == has_data
    assert files[0].exists() != has_data


def test_a_shutdown_without_the_log_is_not_clean(tmp_path: Path) -> None:
    store = Store.open(tmp_path)
    (store.log.path / "data.mdb").unlink()
    with pytest.raises(StorageError, match="the log is gone"):
        store.close(ShutdownMarker(0, History().tree.digest, 1))
    assert not store.directory.clean.exists()
