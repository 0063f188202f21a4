"""zkstore chooses LMDB's file format regardless of py-lmdb's default, and does not treat another format as damage."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from struct import pack
from typing import Any

import lmdb
import pytest

from tests.storage.histories import History, create
from tools.crash.powercut import startup
from tools.crash.powercut.operations import power_cuts
from zkstore.errors import DamageError, DiskFullError, FormatTooNewError, StorageError
from zkstore.offline.inspection.checking import verify
from zkstore.storage import lmdb_version
from zkstore.storage.lmdb_env import Environment
from zkstore.storage.lmdb_file import structure
from zkstore.storage.lmdb_file.page_file import PageFile
from zkstore.storage.store import Store
from zkstore.storage.tree_image import TreeCounts

_NEWER: dict[str, Any] = {"lib_version": 1}


def rewrite(file: Path) -> None:
    """Rewrite the file as LMDB 1.0 would have written it."""
    new = file.with_name("new")
    old = lmdb.open(str(file), subdir=False, readonly=True, lock=False, max_dbs=4)
    with (
        lmdb.open(str(new), subdir=False, lock=False, max_dbs=4, map_size=1 << 28, **_NEWER) as env,
        old.begin() as view,
        env.begin(write=True) as batch,
    ):
        for name in list(view.cursor().iternext(values=False)):
            rows = view.cursor(db=old.open_db(name, txn=view, create=False))
            batch.cursor(db=env.open_db(name, txn=batch)).putmulti(rows)
    old.close()
    new.rename(file)


def write_store(root: Path) -> History:
    """Make a store with a checkpoint, a snapshot, and a log that continues after them."""
    history = History()
    store = Store.open(root)
    store.recover()
    first = history.add(create(b"/a", b"x" * 9_000))
    store.append([first])
    store.begin_checkpoint()
    store.put_checkpoint(list(history.tree.records.items()))
    store.finish_checkpoint(history.tree.zxid, history.tree.digest, {}, TreeCounts(1, 1, 0))
    store.take_snapshot()
    store.append([history.add(create(b"/b"))])
    store.close()
    return history


def test_new_files_are_of_our_format_whatever_the_environment_prefers(tmp_path: Path) -> None:
    code = (
        "import sys; from pathlib import Path; from zkstore.storage.lmdb_env import Environment;"
        "Environment(Path(sys.argv[1]), (b'rows',)).close()"
    )
    environment = os.environ | {"LMDB_DEFAULT_LIB_VERSION": "1"}
    subprocess.run([sys.executable, "-c", code, str(tmp_path / "env")], check=True, env=environment)
    structure.check(tmp_path / "env" / "data.mdb")


def test_a_build_without_our_engine_is_refused_before_anything_is_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def version(*, lib_version: int = 1) -> tuple[int, int, int]:
        if lib_version != 1:
            raise lmdb.Error("this build has no LMDB 0.x engine")
        return 1, 0, 2

    monkeypatch.setattr(lmdb, "version", version)
    monkeypatch.setattr("sys.executable", "/my venv/python")  # A bare `pip` may belong to another Python.
    with pytest.raises(StorageError, match=r"LMDB 1\.0\.2 alone.*'/my venv/python' .*--only-binary=lmdb .*<4'"):
        Store.open(tmp_path / "data")
    assert not (tmp_path / "data").exists()


def test_what_the_newer_lmdb_wrote_is_converted_by_a_start(tmp_path: Path) -> None:
    history = write_store(tmp_path)
    files = sorted(tmp_path.rglob("data.mdb"))
    assert len(files) == 3
    for file in files:
        rewrite(file)
        with pytest.raises(FormatTooNewError, match="intact, but has LMDB's format 3"):
            structure.check(file)
        with pytest.raises(FormatTooNewError):
            PageFile(file)
        with pytest.raises(FormatTooNewError):
            Environment(file.parent, (b"meta",), read_only=True)
    with pytest.raises(FormatTooNewError):
        verify(tmp_path)

    store = Store.open(tmp_path)
    recovered = store.recover()
    assert recovered.tree.records == history.tree.records
    assert recovered.report.source == "checkpoint"
    assert recovered.report.warnings == []
    store.close()
    assert verify(tmp_path).findings == []
    assert verify(tmp_path).images == 2


def test_where_it_cannot_be_converted_it_stays_as_it_is(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_store(tmp_path)
    file = tmp_path / "log" / "data.mdb"
    rewrite(file)
    content = file.read_bytes()

    def refuse(*arguments: object, **settings: object) -> None:
        raise lmdb.Error("LMDB data format v3 is not supported by this build")

    monkeypatch.setattr(lmdb, "open", refuse)
    with pytest.raises(FormatTooNewError, match="intact"):
        Store.open(tmp_path)
    assert file.read_bytes() == content


@pytest.mark.parametrize(
    ("at", "byte_order", "machine"),
    [(12, "<", "32 bits"), (16, ">", "big-endian"), (12, ">", "big-endian machine of 32")],
)
def test_a_file_of_another_kind_of_machine_is_named(tmp_path: Path, at: int, byte_order: str, machine: str) -> None:
    file = tmp_path / "data.mdb"
    head = (bytes(at) + pack(f"{byte_order}II", 0xBEEFC0DE, 1)).ljust(4096, b"\0")
    file.write_bytes(head * 2)
    with pytest.raises(FormatTooNewError, match=machine):
        structure.check(file)


def first_page_only(content: bytes) -> bytes:
    return content[:20] + b"\3" + content[21:]


def no_magic(content: bytes) -> bytes:
    return bytes(32) + content[32:]


@pytest.mark.parametrize("corrupt", [first_page_only, no_magic])
def test_one_corrupt_page_is_still_damage(tmp_path: Path, corrupt: Callable[[bytes], bytes]) -> None:
    Environment(tmp_path, (b"rows",)).close()
    file = tmp_path / "data.mdb"
    file.write_bytes(corrupt(file.read_bytes()))
    with pytest.raises(DamageError, match="page 0"):
        structure.check(file)


def test_a_directorys_name_need_not_be_text(tmp_path: Path) -> None:
    directory = tmp_path / os.fsdecode(b"caf\xe9")
    directory.mkdir()
    with lmdb_version.open_environment(str(directory)) as env, env.begin(write=True) as txn:
        txn.put(b"key", b"value")
    assert (directory / "data.mdb").exists()


def test_a_power_cut_during_the_conversion_or_after_it_loses_no_write(tmp_path: Path) -> None:
    history = write_store(tmp_path / "data")
    for file in list(tmp_path.rglob("data.mdb")):
        rewrite(file)
    zxid_before = history.tree.zxid

    def convert_and_append() -> None:
        store, _ = startup.open_recovered(tmp_path, {})
        store.append(history.fill(1, bytes(70_000)))
        store.close()

    with startup.without_probe():
        for cut in power_cuts(tmp_path, convert_and_append):
            found = startup.start(cut.root, {})
            assert not found.error and not found.complaints
            assert found.tree_zxid >= (history.tree.zxid if cut.is_done else zxid_before)
            assert found.snapshots or not cut.is_done


def test_a_conversion_that_fills_the_disk_keeps_the_old_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_store(tmp_path)
    file = tmp_path / "log" / "data.mdb"
    rewrite(file)
    content = file.read_bytes()

    def fill_disk(path: str, **settings: object) -> None:
        Path(path).touch()
        raise lmdb.DiskError("No space left on device")

    monkeypatch.setattr(lmdb_version, "open_environment", fill_disk)
    with pytest.raises(DiskFullError):
        Store.open(tmp_path)
    assert file.read_bytes() == content
