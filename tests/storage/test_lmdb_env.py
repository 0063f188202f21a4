"""An LMDB environment's file: unwritten pages at its end, missing pages, a removed file, and read views."""

import errno
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from random import Random
from threading import Event, Thread
from typing import Any

import pytest

from zkstore.errors import DamageError, StorageError
from zkstore.storage import lmdb_version
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.lmdb_env import Environment, lmdb_error
from zkstore.storage.lmdb_file import structure
from zkstore.storage.tree_image import ImageMark

DATABASE = b"rows"


def put_and_delete(path: Path, *, is_lengthened: bool) -> tuple[int, int]:
    """Make an environment whose last pages one batch allocated and freed. Return the file's and the pages' sizes."""
    env = Environment(path, (DATABASE,))
    random = Random(5)
    for _ in range(60):
        env.write(lambda batch: change(batch, env.databases[DATABASE], random))
        found, needed = (path / "data.mdb").stat().st_size, env._needed_bytes()
        if found < needed:
            break
    env.close()
    if not is_lengthened:
        os.truncate(path / "data.mdb", found)  # A crash before the end leaves this.
    return found, needed


def change(batch: Any, database: Any, random: Random) -> None:
    """Insert many rows, and occasionally delete them all again."""
    keys = [b"%05d" % random.randrange(800) for _ in range(random.randrange(1, 600))]
    for key in keys:
        if random.random() < 0.5:
            batch.put(key, bytes(random.choice((10, 300, 1_500, 9_000))), db=database)
        else:
            batch.delete(key, db=database)
    if random.random() < 0.6:
        for key in keys:
            batch.delete(key, db=database)
    batch.put(b"kept", b"value", db=database)


@pytest.mark.parametrize("is_lengthened", [True, False])
@pytest.mark.parametrize("read_only", [True, False])
def test_pages_that_were_freed_before_they_were_written_are_not_missed(
    tmp_path: Path, is_lengthened: bool, read_only: bool
) -> None:
    found, needed = put_and_delete(tmp_path / "env", is_lengthened=is_lengthened)
    assert found < needed
    structure.check(tmp_path / "env" / "data.mdb")
    env = Environment(tmp_path / "env", (DATABASE,), read_only=read_only)
    with env.view() as view:
        assert view.get(b"kept", db=env.databases[DATABASE]) == b"value"
    env.close()
    file_bytes = (tmp_path / "env" / "data.mdb").stat().st_size
    assert file_bytes == (found if read_only and not is_lengthened else needed)


def test_pages_in_use_that_are_missing_are_named(tmp_path: Path) -> None:
    checkpoint = Checkpoint(tmp_path)
    checkpoint.begin()
    checkpoint.put([(b"/n%04d" % number, bytes(900)) for number in range(500)])
    checkpoint.finish(ImageMark(1, 0, 0), {})
    file = tmp_path / "data.mdb"
    needed = file.stat().st_size
    os.truncate(file, needed // 2)
    with pytest.raises(DamageError, match=f"the file has {needed // 2} bytes where {needed} were written"):
        checkpoint.mark()


def test_nothing_is_written_into_a_file_that_was_removed(tmp_path: Path) -> None:
    env = Environment(tmp_path / "env", (DATABASE,))
    env.write(lambda batch: batch.put(b"a", b"1", db=env.databases[DATABASE]))
    shutil.rmtree(tmp_path / "env")

    with pytest.raises(StorageError, match=r"data\.mdb: the file was removed while it was in use"):
        env.write(lambda batch: batch.put(b"b", b"2", db=env.databases[DATABASE]))
    env.close()
    assert not (tmp_path / "env").exists()


# --- read views ---------------------------------------------------------------------------------------

KEYS = [b"%04d" % number for number in range(300)]


@pytest.fixture
def env(tmp_path: Path) -> Iterator[Environment]:
    env = Environment(tmp_path, (b"rows",), shared=True)
    yield env
    env.close()


def put(env: Environment, number: int) -> None:
    """Rewrite every row in one batch, which frees all pages of the previous batch."""

    def put_all(batch: Any) -> None:
        for key in KEYS:
            batch.put(key, b"%08d" % number * 30, db=env.databases[b"rows"])

    env.write(put_all)


def rows(env: Environment, view: Any) -> set[bytes]:
    return {view.get(key, db=env.databases[b"rows"]) for key in KEYS}


def test_a_view_is_of_one_whole_batch_however_many_are_written_meanwhile(env: Environment) -> None:
    put(env, 0)
    seen: list[set[bytes]] = []
    is_over = Event()

    def read() -> None:
        while not is_over.is_set():
            with env.view() as view:
                seen.append(rows(env, view))

    readers = [Thread(target=read) for _ in range(2)]
    for reader in readers:
        reader.start()
    for number in range(1, 100):
        put(env, number)
    is_over.set()
    for reader in readers:
        reader.join()

    assert {len(values) for values in seen} == {1}
    assert len(set(map(frozenset, seen))) > 1, "readers see what is written"


def test_a_batch_waits_only_for_views_of_before_the_last_one(env: Environment) -> None:
    put(env, 1)
    with env.view() as view:
        put(env, 2)
        later = Thread(target=put, args=(env, 3))
        later.start()
        later.join(0.05)
        assert later.is_alive()
        assert rows(env, view) == {b"00000001" * 30}
    later.join()
    with env.view() as view:
        assert rows(env, view) == {b"00000003" * 30}


def test_nothing_is_mapped_that_others_could_write_to(env: Environment, tmp_path: Path) -> None:
    """On a full copy-on-write file system, the next access would kill the process."""
    put(env, 1)
    assert [file.name for file in tmp_path.iterdir()] == ["data.mdb"]
    mapped = [line for line in Path("/proc/self/maps").read_text().splitlines() if str(tmp_path) in line]
    assert mapped
    assert all(" r--s " in line for line in mapped)


@pytest.mark.parametrize("is_new", [True, False])
@pytest.mark.parametrize(
    ("code", "advice"), [(errno.EINVAL, "mmap.*local"), (errno.ENODEV, "mmap.*local"), (errno.EIO, "Check the disk")]
)
def test_a_file_system_without_mmap_is_not_taken_for_a_bad_disk(
    code: int, advice: str, is_new: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_arguments: object, **_options: object) -> None:
        raise lmdb_error(code)

    if not is_new:
        Environment(tmp_path, (DATABASE,)).close()
    monkeypatch.setattr(lmdb_version, "open_environment", refuse)
    with pytest.raises(StorageError, match=advice):
        Environment(tmp_path, (DATABASE,))
