"""A power cut at any sync of the storage loses nothing, and a cut after an operation does not undo it."""

import errno
import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest

from tests.storage.histories import History, create, lower_count, set_data
from tests.waiting import wait_until
from tools.crash.powercut import loads, startup
from tools.crash.powercut.campaign import Campaign
from tools.crash.powercut.operations import power_cuts
from tools.crash.powercut.oracle import RecoveredState, content_of
from zkstore.common import system
from zkstore.errors import DamageError
from zkstore.model.forget_requests import ForgetRequest
from zkstore.model.forgetting import ForgetTarget
from zkstore.storage import backup_markers, directory_moves, history_archive, quarantine
from zkstore.storage.directory import DataDirectory, locate
from zkstore.storage.durable_files import replace_file
from zkstore.storage.forgetting import forget_offline
from zkstore.storage.lmdb_env import Environment
from zkstore.storage.lmdb_file import undo_record
from zkstore.storage.lmdb_rewrite import LOG_DATABASES, put_metadata
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.marker_writer import MarkerWriter
from zkstore.storage.store import Store

SECRET = b"a password that was stored by mistake"


@pytest.fixture(autouse=True)
def _without_probe() -> Iterator[None]:
    with startup.without_probe():
        yield


def opened(root: Path, *, has_own_log_directory: bool = False) -> Store:
    store, _ = startup.open_recovered(root, {"has_own_log_directory": has_own_log_directory})
    return store


def write_store(root: Path, *, has_snapshot: bool = True, has_own_log_directory: bool = False) -> History:
    history = History()
    with closing(opened(root, has_own_log_directory=has_own_log_directory)) as store:
        store.append([history.add(create(b"/secret", SECRET))])
        history.checkpoint(store)
        if has_snapshot:
            store.take_snapshot()
        store.append([history.add(set_data(b"/secret", b"", 1)), *history.fill(2)])
    return history


def started(root: Path, history: History | None = None) -> RecoveredState:
    """Start on the data, which must work, and must give the tree of `history` if there is one."""
    found = startup.start(root, {})
    assert not found.error
    assert history is None or found.content == content_of(history.tree)
    return found


def files_in(folder: Path) -> dict[str, bytes]:
    files = (path for path in folder.rglob("*") if path.is_file() and path.name != "lock")
    return {str(path.relative_to(folder)): path.read_bytes() for path in files}


def write_files(folder: Path, files: dict[str, bytes]) -> None:
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


# --- a running store ------------------------------------------------------------------------------


@pytest.mark.parametrize("load", ["each write", "copied checkpoints", "repairs", loads.DAMAGED_MEMBER])
def test_a_load_loses_nothing(tmp_path: Path, load: str) -> None:
    recording = loads.record(load, 1, tmp_path / "recorded")
    with tempfile.TemporaryDirectory(dir=startup.MEMORY) as scratch:
        assert next(Campaign(recording, Path(scratch, "image")).sweep(), None) is None


@pytest.mark.parametrize("is_macos", [False, True])
def test_a_small_file_is_replaced_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_macos: bool) -> None:
    if is_macos:  # There, only F_FULLFSYNC gets past the disk's cache.
        flush = os.fsync
        monkeypatch.setattr(system, "fcntl", SimpleNamespace(F_FULLFSYNC=51, fcntl=lambda file, _: flush(file)))
        monkeypatch.setattr(os, "fsync", lambda _: None)
        monkeypatch.setattr(os, "fdatasync", lambda _: None)
    (tmp_path / "file").write_bytes(b"old")
    for cut in power_cuts(tmp_path, lambda: replace_file(tmp_path / "file", b"new")):
        assert (cut.root / "file").read_bytes() in ([b"new"] if cut.is_done else [b"old", b"new"])


def test_a_new_lmdb_file_opens_and_has_its_first_batch(tmp_path: Path) -> None:
    def create_and_write() -> None:
        with closing(Environment(tmp_path, LOG_DATABASES)) as env:
            put_metadata(env, {b"key": b"value"})

    for cut in power_cuts(tmp_path, create_and_write):
        with closing(Environment(cut.root, LOG_DATABASES)) as env, env.view() as view:
            assert view.get(b"key", db=env.databases[b"meta"]) == b"value" or not cut.is_done


def test_a_truncated_log_is_not_taken_for_one_that_has_lost_its_end(tmp_path: Path) -> None:
    *_, kept, dropped = write_store(tmp_path).segments
    with closing(opened(tmp_path)) as store:
        for cut in power_cuts(tmp_path, lambda: store.log.truncate_after(kept.last_zxid)):
            zxid = started(cut.root).tree_zxid
            assert zxid == kept.last_zxid or (zxid == dropped.last_zxid and not cut.is_done)


def test_a_removed_snapshot_is_whole_or_gone(tmp_path: Path) -> None:
    history = write_store(tmp_path)
    with closing(opened(tmp_path)) as store:
        (snapshot,) = store.snapshots.all()
        for cut in power_cuts(tmp_path, lambda: store.snapshots.remove(snapshot.zxid)):
            assert all(content is not None for _, content in started(cut.root, history).snapshots)


def test_an_idle_member_keeps_its_commit_point(tmp_path: Path) -> None:
    backup_markers.write_committed(tmp_path, 1)
    written = []

    def write(zxid: int) -> None:
        backup_markers.write_committed(tmp_path, zxid)
        written.append(zxid)

    def commit_and_idle() -> None:
        with closing(MarkerWriter(tmp_path / backup_markers.COMMITTED, write, pauses_max=1)) as writer:
            writer.set(2)
            wait_until(lambda: len(written) > 1)  # It writes once more when it finds itself idle.

    for cut in power_cuts(tmp_path, commit_and_idle):
        assert backup_markers.read_committed(cut.root) in ([2] if cut.is_done else [1, 2])


def test_the_time_of_the_last_backup_is_kept(tmp_path: Path) -> None:
    (tmp_path / "lock").touch()
    for cut in power_cuts(tmp_path, lambda: backup_markers.write_last_backup(tmp_path)):
        assert backup_markers.read_last_backup(cut.root) or not cut.is_done


def test_forgotten_data_does_not_come_back(tmp_path: Path) -> None:
    history = write_store(tmp_path)
    request = ForgetRequest(ForgetTarget(b"/secret"), "an operator", time_ms=1)
    tried = []
    for cut in power_cuts(tmp_path, lambda: forget_offline(tmp_path / "data", None, request)):
        files = files_in(cut.root)
        revealing = [name for name, content in files.items() if SECRET in content]
        # Most images differ only in drafts, which a start does not read.
        visible = {name: hash(content) for name, content in files.items() if "/." not in name}
        if visible in tried and not cut.is_done:
            continue
        tried.append(visible)
        found = started(cut.root)
        assert found.tree_zxid >= history.tree.zxid and not found.complaints
        if cut.is_done:
            assert not revealing
            assert [content is not None for _, content in found.snapshots] == [True, True]


# --- a start that repairs -------------------------------------------------------------------------


@pytest.mark.parametrize("has_snapshot", [True, False])
def test_a_damaged_checkpoint_is_replaced_once_and_kept(tmp_path: Path, has_snapshot: bool) -> None:
    history = write_store(tmp_path, has_snapshot=has_snapshot)
    damaged = {"data/tree/data.mdb": bytes(20_000), "data/tree.damaged/data.mdb": b"from an earlier start"}
    write_files(tmp_path, damaged)
    for cut in power_cuts(tmp_path, lambda: opened(tmp_path).abandon()):
        assert not (started(cut.root, history).complaints and cut.is_done)
        assert set(damaged.values()) <= set(files_in(cut.root).values())


def test_a_torn_checkpoint_stays_rolled_back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    history = write_store(tmp_path)
    file = tmp_path / "data/tree/data.mdb"
    old = file.read_bytes()
    with closing(opened(tmp_path)) as store, monkeypatch.context() as patch:
        patch.setattr(undo_record, "remove", lambda _: None)
        history.checkpoint(store)
    new = file.read_bytes()
    meta_bytes = 2 * os.sysconf("SC_PAGE_SIZE")
    file.write_bytes((new[:meta_bytes] + old[meta_bytes:]).ljust(len(new), b"\0"))
    for cut in power_cuts(tmp_path, lambda: opened(tmp_path).abandon()):
        assert not started(cut.root, history).complaints


def test_a_corrected_count_of_free_pages_stays_corrected(tmp_path: Path) -> None:
    history = write_store(tmp_path)
    lower_count(tmp_path / "data/log/data.mdb", 0)
    for cut in power_cuts(tmp_path, lambda: opened(tmp_path).abandon()):
        assert not (started(cut.root, history).complaints and cut.is_done)


def test_an_epoch_that_a_start_has_read_from_the_page_cache_is_kept(tmp_path: Path) -> None:
    old, new = 0x11223344, 0x11223345
    store = opened(tmp_path)
    store.log.set_epochs(Epochs(old, 0))
    store.abandon()

    def promise_without_a_sync_and_start() -> None:
        with (tmp_path / "data/log/data.mdb").open("r+b", buffering=0) as file:
            os.pwrite(file.fileno(), file.read().replace(old.to_bytes(4), new.to_bytes(4)), 0)
        opened(tmp_path).abandon()

    for cut in power_cuts(tmp_path, promise_without_a_sync_and_start):
        accepted, *_ = started(cut.root).epochs
        assert accepted in ([new] if cut.is_done else [old, new])


# --- data that is set aside -----------------------------------------------------------------------


def refuse_renames(monkeypatch: pytest.MonkeyPatch, is_refused: Callable[[Path], bool]) -> None:
    """Let renames between directories fail, as overlayfs and the borders of volumes do."""
    rename = Path.rename

    def refusing(source: Path, target: Path) -> Path:
        if source.parent != target.parent and is_refused(source):
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
        return rename(source, target)

    monkeypatch.setattr(Path, "rename", refusing)


def test_a_copy_of_the_history_is_whole_before_the_original_may_go(tmp_path: Path) -> None:
    write_store(tmp_path)
    for cut in power_cuts(tmp_path, lambda: history_archive.copy_all(locate(tmp_path / "data"))):
        assert not cut.is_done or files_in(cut.root) == files_in(tmp_path)


def test_a_copy_of_the_log_on_its_own_volume_is_whole_without_a_link_to_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_store(tmp_path, has_own_log_directory=True)
    directory = locate(tmp_path / "data", tmp_path / startup.LOG)
    stat = Path.stat

    def on_two_volumes(path: Path, **options: bool) -> os.stat_result:
        status = stat(path, **options)
        mode, inode, device, *rest = status
        return os.stat_result((mode, inode, device + 1, *rest)) if path == directory.log else status

    monkeypatch.setattr(Path, "stat", on_two_volumes)
    monkeypatch.setattr(Path, "is_mount", lambda _: False)
    monkeypatch.setattr(Path, "symlink_to", mock.Mock(side_effect=PermissionError))
    for cut in power_cuts(tmp_path, lambda: history_archive.copy(directory, bytes_max=1 << 30)):
        if cut.is_done:
            (copy,) = cut.root.glob(f"{startup.LOG}/past-*/log")
            assert files_in(copy) == files_in(directory.log)


def reset(directory: DataDirectory) -> None:
    history_archive.move(directory)


def set_all_aside(directory: DataDirectory) -> None:
    quarantine.begin(directory, DamageError("a bit has flipped"))


def set_a_snapshot_aside(directory: DataDirectory) -> None:
    quarantine.set_aside(directory, next(directory.snapshots.iterdir()), "snapshot")


@pytest.mark.parametrize("log_place", ["data directory", "own directory", "own volume"])
@pytest.mark.parametrize("move", [reset, set_all_aside, set_a_snapshot_aside])
def test_data_that_is_set_aside_is_neither_lost_nor_back_in_use(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, move: Callable[[DataDirectory], None], log_place: str
) -> None:
    is_apart = log_place != "data directory"
    write_store(tmp_path, has_own_log_directory=is_apart)
    directory = locate(tmp_path / "data", tmp_path / startup.LOG if is_apart else None)
    if log_place == "own volume":
        rename = directory_moves.rename

        def within_a_volume(source: Path, target: Path) -> bool:
            return (startup.LOG in source.parts) == (startup.LOG in target.parts) and rename(source, target)

        monkeypatch.setattr(directory_moves, "rename", within_a_volume)
    contents = set(files_in(tmp_path).values())
    for cut in power_cuts(tmp_path, lambda: move(directory)):
        assert contents <= set(files_in(cut.root).values())
        assert not cut.is_done or files_in(cut.root) == files_in(tmp_path)


@pytest.mark.parametrize("is_refused", [Path.is_dir, Path.exists], ids=["overlayfs", "another volume"])
def test_a_directory_that_moves_file_by_file_is_whole_in_one_place(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_refused: Callable[[Path], bool]
) -> None:
    files = {"one": b"1", "below/two": b"2"}
    write_files(tmp_path / "here/tree", files)
    (tmp_path / "there").mkdir()
    refuse_renames(monkeypatch, is_refused)
    for cut in power_cuts(tmp_path, lambda: directory_moves.move(tmp_path / "here/tree", tmp_path / "there/tree")):
        source, target = cut.root / "here/tree", cut.root / "there/tree"
        if cut.is_done:
            write_files(source, {"new": b"3"})
        directory_moves.finish(cut.root / "here")
        allowed = [({"new": b"3"}, files)] if cut.is_done else [(files, {}), ({}, files)]
        assert (files_in(source), files_in(target)) in allowed


def test_a_directory_that_is_removed_file_by_file_is_whole_or_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = {"one": b"1", "two": b"2"}
    write_files(tmp_path / "snapshot", files)
    monkeypatch.setattr(directory_moves, "rename", lambda *_: False)
    for cut in power_cuts(tmp_path, lambda: directory_moves.discard(tmp_path / "snapshot", tmp_path / "trash")):
        directory_moves.finish(cut.root)
        assert not (cut.root / "snapshot").exists() or (files_in(cut.root / "snapshot") == files and not cut.is_done)


def test_a_half_moved_log_comes_back_whole(tmp_path: Path) -> None:
    write_files(tmp_path, {"logs/log/journal": b"1", "data/former-1/log/data.mdb": b"2"})
    (tmp_path / "logs/log.zkstore-move").write_text("../data/former-1/log")
    for cut in power_cuts(tmp_path, lambda: directory_moves.finish(tmp_path / "logs")):
        directory_moves.finish(cut.root / "logs")
        assert files_in(cut.root / "logs/log") == {"journal": b"1", "data.mdb": b"2"}
