"""An error of the system or of LMDB reaches the caller as the right StorageError, and harms nothing that is stored."""

import errno
import os
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import lmdb
import pytest

from tests.storage.checkpoint_steps import record
from tests.storage.histories import History, send
from tests.storage.sample_stores import add_snapshot, failing, os_error, running, set_free_space
from zkstore.errors import DamageError, DirectoryUnusableError, DiskFullError, MissingFileError, StorageError
from zkstore.protocol.messages import EpochStart
from zkstore.storage import backup_markers, directory, history_archive, journal_reader, quarantine, snapshots
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.damage import Part, Place
from zkstore.storage.durable_files import replace_file
from zkstore.storage.lmdb_env import Environment, from_lmdb_error, lmdb_error
from zkstore.storage.log import Log
from zkstore.storage.paced_io import Urgency


@pytest.fixture
def env(tmp_path: Path) -> Iterator[Environment]:
    with closing(Environment(tmp_path, (b"rows",))) as env:
        yield env


def fail_to_rename(monkeypatch: pytest.MonkeyPatch, target_name: str, code: str) -> None:
    really = Path.rename

    def rename(source: Path, target: Path) -> Path:
        if target.name == target_name:
            raise os_error(code)
        return really(source, target)

    monkeypatch.setattr(Path, "rename", rename)


# --- LMDB -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("error", "with_room", "without_room"),
    [
        (lmdb_error(errno.ENOSPC), DiskFullError, DiskFullError),
        (lmdb_error(errno.EDQUOT), DiskFullError, DiskFullError),
        (lmdb_error(errno.EIO), StorageError, DiskFullError),
        (lmdb_error(errno.EROFS), StorageError, StorageError),
        (lmdb_error(errno.ENOENT), MissingFileError, MissingFileError),
        (lmdb_error(errno.EFAULT), DamageError, DamageError),
        (lmdb.CorruptedError("a page"), DamageError, DamageError),
    ],
)
def test_only_a_short_write_is_blamed_on_the_lack_of_free_space(
    monkeypatch: pytest.MonkeyPatch, error: lmdb.Error, with_room: type, without_room: type
) -> None:
    for free_bytes, kind in ((1 << 20, with_room), (0, without_room)):
        set_free_space(monkeypatch, free_bytes)
        assert type(from_lmdb_error(error, Path("log"))) is kind


def test_an_environment_opens_again_after_a_lack_of_descriptors(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    env.close()
    with monkeypatch.context() as patch, pytest.raises(StorageError, match="Too many open files"):
        patch.setattr(os, "open", Mock(side_effect=os_error("EMFILE")))
        Environment(env.path, (b"rows",))
    Environment(env.path, (b"rows",)).close()


def test_a_reader_creates_neither_a_table_nor_a_file(env: Environment) -> None:
    env.close()
    with pytest.raises(DamageError):
        Environment(env.path, (b"other",), read_only=True)
    (env.path / "data.mdb").unlink()
    with pytest.raises(MissingFileError):
        Environment(env.path, (b"rows",), read_only=True)
    assert not (env.path / "data.mdb").exists()


@pytest.mark.parametrize(("cause", "kind"), [(None, SystemError), (lmdb.CorruptedError("a page"), DamageError)])
def test_an_error_of_the_interpreter_is_damage_only_if_lmdb_has_caused_it(
    env: Environment, cause: Exception | None, kind: type[Exception]
) -> None:
    error = SystemError()
    error.__cause__ = cause
    with pytest.raises(kind):
        env.write(Mock(side_effect=[error, None]))


def test_a_read_of_a_corrupt_page_is_damage(env: Environment) -> None:
    with pytest.raises(DamageError), env.view():
        raise lmdb.CorruptedError("a page")


def test_a_map_that_cannot_grow_fails_the_write(env: Environment) -> None:
    with failing("environment.grow=fail(ENOMEM)"), pytest.raises(StorageError, match="no memory"):
        env.write(Mock(side_effect=[lmdb.MapFullError(), None]))


def test_a_copy_that_lmdb_breaks_off_gets_no_checksum(env: Environment) -> None:
    with failing("snapshot.copy=fail(ENOSPC)"), pytest.raises(DiskFullError):
        env.copy_to(env.path / "copy", Urgency())


def test_a_file_that_was_cut_short_is_not_read_or_written_or_padded(env: Environment) -> None:
    file, size_bytes = env.path / "data.mdb", env.size_bytes - 1
    os.truncate(file, size_bytes)
    with pytest.raises(DamageError, match="cut short"), env.view():
        pass
    with pytest.raises(DamageError, match="cut short"):
        env.write(Mock())
    env.close()
    assert file.stat().st_size == size_bytes


@pytest.mark.parametrize("batch", [1, 2, 3])
def test_a_checkpoint_stays_as_it_was_if_one_of_its_batches_cannot_begin(tmp_path: Path, batch: int) -> None:
    history, checkpoint = History(), Checkpoint(tmp_path / "tree")
    history.fill(1)
    checkpoint.begin()
    mark = send(history, checkpoint)
    checkpoint.batch_bytes_max = 1 << 20
    with failing(f"environment.begin=fail(ENOMEM)@{batch}"), pytest.raises(StorageError, match="no memory"):
        checkpoint.begin()
        checkpoint.put([(b"/large", record(bytes(1 << 20)))])
    assert checkpoint.load()[1] == mark
    assert list(tmp_path.iterdir()) == [checkpoint.path]


# --- the log ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("setter", "value", "other"),
    [
        (Log.set_epoch_starts, (EpochStart(1, 0, 5, sets_members=True),), ()),
        (Log.set_overridden_members_crc, 7, 8),
        (Log.set_committed_epoch, 7, 8),
        (Log.set_budget, 7, 8),
    ],
)
def test_metadata_that_stays_the_same_needs_no_room_on_the_disk(tmp_path: Path, setter, value, other) -> None:
    with closing(Log(tmp_path)) as log:
        setter(log, value)
        with failing("log.facts.before_write=fail(ENOSPC)"):
            setter(log, value)
            with pytest.raises(DiskFullError):
                setter(log, other)


def test_the_old_journal_stays_in_use_if_its_replacement_vanishes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log, segments = Log(tmp_path), History().fill(1)
    fail_to_rename(monkeypatch, "journal", "ENOENT")
    with pytest.raises(MissingFileError):
        log.replace_journal()
    log.append(segments)
    log.abandon()
    with closing(Log(tmp_path)) as log:
        assert list(log.read(0)) == segments


@pytest.mark.parametrize("name", ["journal", "generation", "data.mdb"])
def test_a_log_takes_no_writes_once_it_is_unknown_which_file_a_start_finds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    log = Log(tmp_path)
    replace = log.table_file.restore_file if name == "data.mdb" else log.replace_journal
    fail_to_rename(monkeypatch, name, "EIO")
    with pytest.raises(StorageError, match="the disk refused"):
        replace()
    with pytest.raises(StorageError, match="writes are disabled"):
        log.append(History().fill(1))
    log.close()
    Log(tmp_path).close()


def test_a_log_is_not_truncated_if_its_generation_cannot_end(tmp_path: Path) -> None:
    segments = History().fill(2)
    with closing(Log(tmp_path)) as log:
        log.append(segments)
        with failing("log.generation.before_write=fail(EIO)"), pytest.raises(StorageError, match="the disk refused"):
            log.truncate_after(0)
        assert list(log.read(0)) == segments


def test_a_journal_that_cannot_be_opened_is_not_taken_for_an_empty_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch, pytest.raises(StorageError, match="Too many open files"):
        patch.setattr(Path, "read_bytes", Mock(side_effect=os_error("EMFILE")))
        journal_reader.read(tmp_path)


# --- other files ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("step", ["file.replace.before_write", "file.replace.before_rename"])
def test_a_small_file_stays_as_it_was_on_a_full_disk(tmp_path: Path, step: str) -> None:
    replace_file(tmp_path / "file", b"old")
    with failing(f"{step}=fail(ENOSPC)"), pytest.raises(DiskFullError):
        replace_file(tmp_path / "file", b"new")
    assert [file.read_bytes() for file in tmp_path.iterdir()] == [b"old"]


@pytest.mark.parametrize(("code", "is_lost"), [("EIO", True), ("EMFILE", False), ("EACCES", False)])
def test_an_unreadable_snapshot_is_damaged_only_if_its_data_is_lost(tmp_path: Path, code: str, is_lost: bool) -> None:
    with running(tmp_path) as store:
        snapshot = add_snapshot(store, History())
        with failing(f"snapshot.check=fail({code})"):
            with pytest.raises(StorageError):
                store.open_outgoing()
            with pytest.raises(StorageError) as raised:
                snapshots.load(snapshot)
        assert (Place(Part.SNAPSHOT, snapshot.zxid) in store.damage) == is_lost
        assert isinstance(raised.value, DamageError) == is_lost


def test_half_a_copy_of_the_history_is_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shutil, "copy2", Mock(side_effect=os_error("ENOSPC")))
    with running(tmp_path) as store, pytest.raises(DiskFullError):
        history_archive.copy(store.directory, 1 << 30)
    assert history_archive.copies(store.directory) == []


def test_a_quarantine_that_fails_can_be_resumed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    layout = directory.locate(tmp_path)
    Log(layout.log).close()
    with monkeypatch.context() as patch, pytest.raises(StorageError, match="the disk refused"):
        fail_to_rename(patch, "log", "EIO")
        quarantine.begin(layout, DamageError("damage"))
    quarantined = quarantine.resume(layout)
    assert (quarantined.log / "log" / "data.mdb").exists()
    with closing(Log(layout.log)) as log, monkeypatch.context() as patch, pytest.raises(StorageError):
        patch.setattr(Path, "unlink", Mock(side_effect=os_error("EIO")))
        quarantine.finish(quarantined, log)
    assert quarantine.resume(layout) == quarantined


def test_a_directory_that_cannot_be_listed_is_not_taken_for_an_empty_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch, pytest.raises(DirectoryUnusableError, match="Permission denied"):
        patch.setattr(Path, "iterdir", Mock(side_effect=os_error("EACCES")))
        directory.prepare(directory.locate(tmp_path))


def test_a_backup_that_cannot_be_recorded_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "lock").touch()
    fail_to_rename(monkeypatch, backup_markers.LAST_BACKUP, "ENOSPC")
    with pytest.raises(DiskFullError):
        backup_markers.write_last_backup(tmp_path)
    assert [file.name for file in tmp_path.iterdir()] == ["lock"]
