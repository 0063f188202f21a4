"""The data directory is created safely and recognized later, and foreign directories are refused."""

import errno
import fcntl
import json
import os
import re
import shutil
import socket
import stat
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import NoReturn

import pytest

from tests.storage.histories import History
from zkstore.errors import DamageError, DirectoryInUseError, DirectoryUnusableError, FormatTooNewError, StorageError
from zkstore.offline.backup.new_directory import create_data_directory
from zkstore.storage import checked_json, durable_files
from zkstore.storage import directory as directory_
from zkstore.storage.lock import DirectoryLock, holder_of
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.store import Store


def test_a_new_directory_is_accessible_to_its_owner_only(tmp_path: Path) -> None:
    root = tmp_path / "deep" / "data"
    Store.open(root).close()
    for path in (root.parent, root, root / "log"):
        assert path.stat().st_mode & 0o777 == 0o700


def test_a_directory_is_made_in_one_that_cannot_be_listed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> NoReturn:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))

    with monkeypatch.context() as unreadable:  # A mode would not stop root.
        unreadable.setattr(os, "open", refuse)
        durable_files.make_directory(tmp_path / "data")
    assert (tmp_path / "data").is_dir()


def test_a_read_only_mount_gives_no_advice_about_ownership(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object, **__: object) -> NoReturn:
        raise OSError(errno.EROFS, os.strerror(errno.EROFS))

    advice = r"Read-only file system\. Mount its disk or volume for writing, or name another directory"
    with monkeypatch.context() as read_only:
        read_only.setattr(Path, "mkdir", refuse)
        read_only.setattr(os, "open", refuse)
        with pytest.raises(DirectoryUnusableError, match=advice):
            DirectoryLock(tmp_path)
        with pytest.raises(DirectoryUnusableError, match=advice):
            durable_files.make_directory(tmp_path / "data")


def test_a_store_knows_whether_it_is_new(tmp_path: Path) -> None:
    store = Store.open(tmp_path / "data")
    assert store.is_new
    store.close()
    store = Store.open(tmp_path / "data")
    assert not store.is_new
    store.close()


@pytest.mark.parametrize("name", [".gitignore", "myid", "zookeeper_server.pid", "zoo.cfg", "server.log", "keys"])
def test_harmless_files_do_not_make_a_directory_foreign(tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_bytes(b"1\n")
    Store.open(tmp_path).close()
    assert (tmp_path / name).read_bytes() == b"1\n"


def test_an_apache_directory_is_refused_and_left_alone(tmp_path: Path) -> None:
    (tmp_path / "version-2").mkdir()
    (tmp_path / "version-2" / "snapshot.0").write_bytes(b"ZKSN")
    with pytest.raises(DirectoryUnusableError, match=r"Apache ZooKeeper.*zkstore import"):
        Store.open(tmp_path)
    assert [entry.name for entry in tmp_path.iterdir()] == ["version-2"]


@pytest.mark.parametrize("left", [[], ["acceptedEpoch", "currentEpoch"]])
def test_an_apache_directory_that_was_only_prepared_is_as_good_as_any(tmp_path: Path, left: list[str]) -> None:
    (tmp_path / "version-2").mkdir()
    for name in left:
        (tmp_path / "version-2" / name).write_text("0")
    (tmp_path / "initialize").write_bytes(b"")
    (tmp_path / "myid").write_text("1\n")
    for _ in range(2):
        Store.open(tmp_path).close()


def test_an_apache_directory_of_another_user_is_taken_for_one_with_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_: Path) -> NoReturn:
        raise PermissionError

    (tmp_path / "version-2").mkdir()
    with monkeypatch.context() as patch:
        patch.setattr(Path, "iterdir", refuse)
        assert directory_.has_apache_data(tmp_path)
    assert not directory_.has_apache_data(tmp_path)


@pytest.mark.parametrize("name", ["snapshot.0", "snapshot.1f.gz", "snapshot.a00000001.snappy", "log.1"])
def test_the_version_2_of_an_apache_directory_is_refused_as_the_directory_is(tmp_path: Path, name: str) -> None:
    home = tmp_path / "version-2"
    home.mkdir()
    (home / name).write_bytes(b"ZKLG\0\0\0\2")
    for root, log_directory in ((home, None), (tmp_path / "data", home)):
        with pytest.raises(DirectoryUnusableError, match=rf"Apache ZooKeeper server \({name}\).*zkstore import"):
            Store.open(root, log_directory=log_directory)
    assert [entry.name for entry in home.iterdir()] == [name]


def test_rotated_logs_of_other_programs_are_no_apache_directory(tmp_path: Path) -> None:
    (tmp_path / "log.1").write_text("started\n")
    (tmp_path / "snapshot.txt").write_text("mine")
    Store.open(tmp_path).close()


@pytest.mark.parametrize("link", ["data", "data/version-2", "disk"])
def test_a_link_to_an_unmounted_disk_is_reported_and_left_alone(tmp_path: Path, link: str) -> None:
    (tmp_path / link).parent.mkdir(exist_ok=True)
    (tmp_path / link).symlink_to("/nowhere/zookeeper")
    root = tmp_path / ("disk/data" if link == "disk" else "data")
    with pytest.raises(DirectoryUnusableError, match=r"a link to /nowhere/zookeeper, and nothing is there.*Mount"):
        Store.open(root)
    assert (tmp_path / link).is_symlink()


@pytest.mark.parametrize("name", [".git", "lost+found", "samples", "logs", "letters", "tree"])
def test_directories_of_others_stay_as_they_are_beside_ours(tmp_path: Path, name: str) -> None:
    (tmp_path / name).mkdir()
    Store.open(tmp_path).close()
    Store.open(tmp_path).close()
    assert (tmp_path / name).is_dir()


@pytest.mark.parametrize("name", ["tree", "tree.incoming", "tree.damaged", "snapshots"])
def test_foreign_data_under_one_of_our_names_is_left_alone(tmp_path: Path, name: str) -> None:
    (tmp_path / name).mkdir()
    (tmp_path / name / "oak").write_text("a tree")
    with pytest.raises(DirectoryUnusableError, match=rf"a directory {name} here.*\. Name an empty or a new directory"):
        Store.open(tmp_path)
    assert [path.name for path in tmp_path.rglob("*")] == [name, "oak"]


def test_the_root_directory_is_refused() -> None:
    with pytest.raises(DirectoryUnusableError, match="this is the root directory"):
        directory_.prepare(directory_.locate(Path("/")))


@pytest.mark.parametrize("made", [True, False])
@pytest.mark.parametrize("below", ["log", "txlog", "deep/er/logs"])
def test_the_log_directory_may_be_inside_the_data_directory(tmp_path: Path, below: str, made: bool) -> None:
    if made:
        (tmp_path / below).mkdir(parents=True)
    for _ in range(2):
        Store.open(tmp_path, log_directory=tmp_path / below).close()
    assert (tmp_path / below / "log" / "data.mdb").exists()


@pytest.mark.parametrize(("root", "log"), [(".", "tree"), (".", "snapshots/log"), (".", "damaged-1"), ("log", ".")])
def test_the_two_directories_must_not_hold_parts_of_each_other(tmp_path: Path, root: str, log: str) -> None:
    with pytest.raises(DirectoryUnusableError, match="would overlap"):
        Store.open(tmp_path / root, log_directory=tmp_path / log)


def test_naming_the_log_that_is_there_changes_nothing(tmp_path: Path) -> None:
    Store.open(tmp_path / "data").close()
    store = Store.open(tmp_path / "data", log_directory=tmp_path / "data" / "log")
    assert not store.is_new
    store.close()


@pytest.mark.parametrize("name", ["tree", "tree.incoming", "snapshots"])
def test_a_foreign_file_under_one_of_our_names_is_left_alone(tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_text("mine")
    (tmp_path / name).chmod(0o644)
    with pytest.raises(DirectoryUnusableError, match=f"a file {name} here that is not zkstore's"):
        Store.open(tmp_path)
    assert ((tmp_path / name).read_text(), (tmp_path / name).stat().st_mode & 0o777) == ("mine", 0o644)


def test_one_volume_at_two_places_is_one_directory(tmp_path: Path) -> None:
    (tmp_path / "volume").mkdir()
    (tmp_path / "datalog").symlink_to("volume")
    for other in (tmp_path / "datalog", tmp_path / "volume", tmp_path / "x" / ".." / "volume"):
        Store.open(tmp_path / "volume", log_directory=other).close()
    assert (tmp_path / "volume" / "log" / "data.mdb").exists()


def test_a_foreign_log_directory_is_refused_too(tmp_path: Path) -> None:
    (tmp_path / "logs" / "version-2").mkdir(parents=True)
    (tmp_path / "logs" / "version-2" / "log.1").write_bytes(b"ZKLG")
    with pytest.raises(DirectoryUnusableError, match=r"Apache.*, or name another log directory"):
        Store.open(tmp_path / "data", log_directory=tmp_path / "logs")


def test_files_added_to_our_directory_later_do_no_harm(tmp_path: Path) -> None:
    Store.open(tmp_path).close()
    (tmp_path / "notes.txt").write_text("mine")
    Store.open(tmp_path).close()


def test_a_file_in_the_place_of_the_directory_is_refused(tmp_path: Path) -> None:
    (tmp_path / "data").write_bytes(b"")
    with pytest.raises(DirectoryUnusableError, match="not a directory"):
        Store.open(tmp_path / "data")


def test_a_directory_that_cannot_be_made_is_refused() -> None:
    with pytest.raises(DirectoryUnusableError, match="cannot be used"):
        Store.open(Path("/proc/zkstore"))


def test_a_newer_format_is_refused(tmp_path: Path) -> None:
    Store.open(tmp_path).close()
    file = tmp_path / "format"
    file.write_bytes(
        checked_json.encode(checked_json.decode(file.read_bytes()) | {"format_version": directory_.FORMAT_VERSION + 1})
    )
    with pytest.raises(FormatTooNewError, match="newer zkstore"):
        Store.open(tmp_path)


def test_a_format_file_without_its_checksum_is_damage(tmp_path: Path) -> None:
    Store.open(tmp_path).close()
    file = tmp_path / "format"
    file.write_text(json.dumps(checked_json.decode(file.read_bytes())))
    with pytest.raises(DamageError, match="its checksum does not match"):
        Store.open(tmp_path)


def test_an_unreadable_format_file_is_damage_and_not_a_permission_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    Store.open(tmp_path).close()

    def read_bytes(path: Path) -> bytes:
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(Path, "read_bytes", read_bytes)
    with pytest.raises(DamageError, match=r"format: the file cannot be read \(Input/output error\)"):
        Store.open(tmp_path)


def test_a_corrupt_format_file_is_damage(tmp_path: Path) -> None:
    Store.open(tmp_path).close()
    (tmp_path / "format").write_text("{}")
    with pytest.raises(DamageError, match="format file"):
        Store.open(tmp_path)


def test_a_second_opener_is_refused_and_the_error_names_the_lock_holder(tmp_path: Path) -> None:
    store = Store.open(tmp_path)
    script = f"from pathlib import Path\nfrom zkstore.storage.store import Store\nStore.open(Path({str(tmp_path)!r}))"
    second = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    with pytest.raises(DirectoryInUseError, match=r"in use by pid \d+ on "):
        Store.open(tmp_path)
    store.close()
    assert "DirectoryInUseError" in second.stderr
    Store.open(tmp_path).close()


def test_a_log_directory_is_locked_too(tmp_path: Path) -> None:
    store = Store.open(tmp_path / "one", log_directory=tmp_path / "logs")
    with pytest.raises(DirectoryInUseError):
        Store.open(tmp_path / "two", log_directory=tmp_path / "logs")
    store.close()


def test_an_ended_holder_leaves_no_lock_behind(tmp_path: Path) -> None:
    lock = DirectoryLock(tmp_path)
    lock.release()
    DirectoryLock(tmp_path).release()


def test_probing_finds_the_lock_holder_whatever_proc_lists_and_blocks_no_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert holder_of(tmp_path) == ""
    lock = DirectoryLock(tmp_path)
    assert re.fullmatch(r"pid \d+ on .+", holder_of(tmp_path))
    lock.release()
    (tmp_path / "lock").write_text("pid 1 on a machine that crashed")
    assert holder_of(tmp_path) == ""
    with (tmp_path / "lock").open() as looked_at:
        fcntl.flock(looked_at, fcntl.LOCK_SH)
        monkeypatch.setattr(time, "sleep", lambda _: fcntl.flock(looked_at, fcntl.LOCK_UN))
        DirectoryLock(tmp_path).release()


@pytest.fixture(params=[errno.ENOLCK, errno.ENOSYS, errno.EOPNOTSUPP, errno.EINVAL])
def _lockless(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Imitate a file system that does not support locks."""
    monkeypatch.setattr(fcntl, "flock", refusing(request.param))


def refusing(code: int) -> Callable[..., None]:
    """Return a function that fails with this error code."""

    def refuse(*_: object) -> None:
        raise OSError(code, os.strerror(code))

    return refuse


@pytest.mark.usefixtures("_lockless")
def test_a_disk_without_locks_is_warned_of_and_used(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    Store.open(tmp_path).close()
    assert "this file system has no locks" in caplog.text
    assert "did not shut down cleanly" not in caplog.text


@pytest.mark.usefixtures("_lockless")
def test_without_locks_a_server_on_the_same_machine_is_still_detected(tmp_path: Path) -> None:
    lock = tmp_path / "lock"
    holding = "import sys; file = open(sys.argv[1], 'wb'); print(flush=True); sys.stdin.read()"
    with subprocess.Popen(
        [sys.executable, "-c", holding, str(lock)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        assert holder.stdout is not None
        holder.stdout.readline()
        name = f"pid {holder.pid} on {socket.gethostname()}"
        lock.write_text(f"{name}\n")
        with pytest.raises(DirectoryInUseError, match=f"in use by {name}"):
            DirectoryLock(tmp_path)
        lock.write_text(f"{name}-elsewhere\n")  # That pid is of another machine.
        DirectoryLock(tmp_path).release()
        holder.communicate()
    lock.write_text(f"{name}\n")
    DirectoryLock(tmp_path).release()


@pytest.mark.parametrize(
    ("code", "kind", "message"),
    [
        (errno.EACCES, DirectoryInUseError, "in use by another process"),
        (errno.EAGAIN, DirectoryInUseError, "in use by another process"),
        (errno.EIO, DirectoryUnusableError, "cannot be locked: Input/output error"),
        (errno.ESTALE, DirectoryUnusableError, "cannot be locked: Stale file handle"),
    ],
)
def test_any_other_lock_error_gives_a_clear_message(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int, kind: type[StorageError], message: str
) -> None:
    monkeypatch.setattr(fcntl, "flock", refusing(code))
    with pytest.raises(kind, match=message):
        DirectoryLock(tmp_path)


@pytest.mark.parametrize("code", [errno.EINVAL, errno.EOPNOTSUPP])
def test_a_disk_that_syncs_no_directories_is_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int) -> None:
    sync = os.fsync

    def fsync(descriptor: int) -> None:
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(code, os.strerror(code))
        sync(descriptor)

    monkeypatch.setattr(os, "fsync", fsync)
    Store.open(tmp_path / "data").close()
    Store.open(tmp_path / "data").close()


def test_a_disk_that_fails_to_sync_a_directory_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "fsync", refusing(errno.EIO))
    with pytest.raises(DirectoryUnusableError, match="Input/output error"):
        Store.open(tmp_path / "data")


def test_a_replaced_file_has_all_of_its_new_content(tmp_path: Path) -> None:
    file = tmp_path / "note"
    durable_files.replace_file(file, b"old")
    durable_files.replace_file(file, b"new")
    assert file.read_bytes() == b"new"
    assert [entry.name for entry in tmp_path.iterdir()] == ["note"]


def test_a_permission_error_is_not_blamed_on_the_disk(tmp_path: Path) -> None:
    error = durable_files.to_storage_error(PermissionError(errno.EACCES, "Permission denied"), tmp_path / "log.1")
    assert str(error).endswith(
        "log.1: cannot be used: Permission denied. Run this as its owner, or give this user access to it"
    )


@pytest.mark.parametrize("name", ["format", "lock", "log/data.mdb"])
def test_the_files_of_another_user_call_for_chown_of_only_the_data_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    root, owner = tmp_path / "my data", os.geteuid()
    Store.open(root).close()
    monkeypatch.setattr(os, "geteuid", lambda: owner + 1)
    text = str(durable_files.unusable(root, PermissionError(errno.EACCES, "Permission denied", str(root / name))))
    assert f"{name} belongs to user {owner}, and this process runs as user {owner + 1}." in text
    assert f"`chown -R {owner + 1} '{root}'`" in text
    elsewhere = PermissionError(errno.EACCES, "Permission denied", str(tmp_path / "new"))
    assert "chown" not in str(durable_files.unusable(tmp_path, elsewhere))


def test_an_interrupted_import_is_given_up_as_advised(tmp_path: Path) -> None:
    (tmp_path / directory_.IMPORT_TEMP_NAME / "tree").mkdir(parents=True)
    (tmp_path / "myid").write_text("1")
    with pytest.raises(DirectoryUnusableError) as refused:
        Store.open(tmp_path)
    shutil.rmtree(str(refused.value).partition("to start with an empty tree, delete ")[2])
    Store.open(tmp_path).close()
    assert (tmp_path / "myid").exists()


@pytest.mark.parametrize("order", ["the import ends first", "a server writes first", "another import begins"])
def test_a_running_import_that_is_given_up_as_advised_costs_no_write(tmp_path: Path, order: str) -> None:
    root, imported, later, advised = tmp_path / "data", History(), History(), []
    imported.fill(3)

    def znodes() -> Iterator[tuple[bytes, bytes]]:
        with pytest.raises(DirectoryUnusableError) as refused:
            Store.open(root)
        advised.append(str(refused.value).rpartition("delete ")[2])
        if order == "a server writes first":
            shutil.rmtree(advised[0])
            with closing(Store.open(root)) as store:
                store.recover()
                store.append(later.fill(5))
        elif order == "another import begins":
            with pytest.raises(DirectoryInUseError, match="another import or restore is writing here"):
                create_data_directory(root, sorted(later.tree.records.items()), {}, 0, Epochs(1, 1))
        yield from sorted(imported.tree.records.items())

    if order != "a server writes first":
        create_data_directory(root, znodes(), {}, imported.tree.zxid, Epochs(1, 1))
        assert not Path(advised[0]).exists(), "there is nothing left to delete"
    else:
        with pytest.raises(StorageError):
            create_data_directory(root, znodes(), {}, imported.tree.zxid, Epochs(1, 1))
    with closing(Store.open(root)) as store:
        assert store.recover().tree.records == (later if later.segments else imported).tree.records


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_the_advised_chown_reaches_the_files_behind_a_link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    root, link = tmp_path / "my data", tmp_path / "link"
    history, denied = History(), PermissionError(errno.EACCES, "Permission denied", str(link / "lock"))
    link.symlink_to(root)
    with closing(Store.open(root)) as owners, monkeypatch.context() as patch:
        owners.recover()
        patch.setattr(os, "geteuid", lambda: 4711)
        text = str(durable_files.unusable(link, denied))
        patch.undo()
        owners.append(history.fill(5))  # The owner's server goes on, and makes new files.
        history.checkpoint(owners)
        owners.take_snapshot()
    subprocess.run(["sh", "-c", text.split("`")[1]], check=True)
    assert {each.stat().st_uid for each in (root, *root.rglob("*"))} == {4711}
    assert tmp_path.stat().st_uid == 0
    with closing(Store.open(link)) as store:
        assert store.recover().tree.records == history.tree.records


def test_a_file_that_the_operator_has_linked_keeps_its_permissions(tmp_path: Path) -> None:
    shared = tmp_path / "shared-id"
    shared.write_text("1\n")
    shared.chmod(0o644)
    (tmp_path / "myid").symlink_to(shared)
    Store.open(tmp_path).close()
    assert shared.stat().st_mode & 0o777 == 0o644


def test_a_directory_named_like_a_log_of_apache_and_a_working_link_are_harmless(tmp_path: Path) -> None:
    (tmp_path / "log.1").mkdir()
    (tmp_path / "version-2").symlink_to("log.1")
    with closing(Store.open(tmp_path)) as store:
        assert store.is_new


def test_a_log_in_the_data_directory_does_not_override_another_log_directory(tmp_path: Path) -> None:
    Store.open(tmp_path / "data").close()
    (tmp_path / "logs").mkdir()
    with pytest.raises(DirectoryUnusableError, match="there is a log here"):
        Store.open(tmp_path / "data", log_directory=tmp_path / "logs")


@pytest.mark.usefixtures("_lockless")
def test_without_locks_a_server_with_the_pid_of_its_crashed_predecessor_starts(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """In a container, each start has the same pid."""
    (tmp_path / "lock").write_text(f"pid {os.getpid()} on {socket.gethostname()}\n")
    DirectoryLock(tmp_path).release()
    assert "did not shut down cleanly" in caplog.text


@pytest.mark.parametrize(
    ("is_owner", "name", "is_named"), [(True, ".", False), (False, ".", True), (False, "new", False)]
)
def test_the_owner_is_named_only_if_the_path_itself_is_of_another_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_owner: bool, name: str, is_named: bool
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: tmp_path.stat().st_uid + (0 if is_owner else 1))
    advice = durable_files.advice_on(OSError(errno.EACCES, "denied", tmp_path / name), "other advice")
    assert ("belongs to user" in advice) == is_named
