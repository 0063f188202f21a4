"""The checkpoint is exact, incremental and atomic."""

import shutil
from pathlib import Path
from unittest.mock import Mock

import lmdb
import msgpack
import pytest

from tests.storage.checkpoint_steps import STAT, changed, loaded, record, write
from tests.storage.histories import flip_in_file
from zkstore.common import failpoints
from zkstore.errors import DamageError, DiskFullError, FormatTooNewError
from zkstore.model.record import make
from zkstore.model.tree import SessionRecord, Tree
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.tree_image import FORMAT_VERSION, ImageMark


def test_there_is_nothing_to_load_before_the_first_checkpoint(tmp_path: Path) -> None:
    checkpoint = Checkpoint(tmp_path / "tree")
    assert (checkpoint.load(), checkpoint.mark()) == (None, None)
    assert not (tmp_path / "tree").exists()


def test_a_checkpoint_gives_back_the_tree(tmp_path: Path) -> None:
    tree = Tree.new()
    tree.open_session(-5, SessionRecord(30_000, b"p" * 16))
    write(Checkpoint(tmp_path), tree, changed(tree, {b"/a": record(b"x"), b"/b": record(None)}, 9))
    found = Checkpoint(tmp_path).load()
    assert found is not None
    assert (found[0].records, found[0].sessions, found[0].zxid) == (tree.records, tree.sessions, 9)
    assert found[1] == ImageMark(9, tree.digest, 7, restarts_log=False)


def test_only_what_changed_is_written(tmp_path: Path) -> None:
    tree = Tree.new()
    checkpoint = Checkpoint(tmp_path)
    write(checkpoint, tree, changed(tree, {b"/n%d" % number: record(b"x") for number in range(300)}, 1))
    second = changed(tree, {b"/n7": record(b"y"), b"/n8": None, b"/new": record(b"z")}, 2)
    assert len(second) == 3
    write(checkpoint, tree, second)
    assert loaded(checkpoint).records == tree.records


@pytest.mark.parametrize("length", [510, 511, 512, 513, 3_000])
def test_paths_longer_than_a_key_come_change_and_go(tmp_path: Path, length: int) -> None:
    path = b"/" + b"p" * (length - 1)
    sibling = path[:-1] + b"q"
    tree = Tree.new()
    checkpoint = Checkpoint(tmp_path)
    write(checkpoint, tree, changed(tree, {path: record(b"1"), sibling: record(b"2")}, 1))
    assert loaded(checkpoint).records == tree.records
    write(checkpoint, tree, changed(tree, {path: record(b"3"), sibling: None}, 2))
    assert loaded(checkpoint).records == tree.records


def test_an_abandoned_checkpoint_leaves_the_one_before(tmp_path: Path) -> None:
    tree = Tree.new()
    checkpoint = Checkpoint(tmp_path)
    write(checkpoint, tree, changed(tree, {b"/a": record(b"1")}, 1))
    before = dict(tree.records)
    checkpoint.begin()
    checkpoint.put(changed(tree, {b"/a": record(b"2")}, 2))
    checkpoint.abandon()
    checkpoint.abandon()
    assert loaded(checkpoint).records == before
    assert checkpoint.mark() == ImageMark(1, loaded(checkpoint).digest, 7)


def test_an_unfinished_checkpoint_counts_as_missing(tmp_path: Path) -> None:
    checkpoint = Checkpoint(tmp_path)
    checkpoint.begin()
    checkpoint.put([(b"/a", record(b"1"))])
    checkpoint.abandon()
    assert checkpoint.load() is None


@pytest.mark.parametrize("made", ["the file", "the environment"])
def test_a_checkpoint_whose_creation_was_interrupted_counts_as_missing(tmp_path: Path, made: str) -> None:
    checkpoint = Checkpoint(tmp_path / "tree")
    checkpoint.path.mkdir()
    if made == "the file":
        (checkpoint.path / "data.mdb").touch()
    else:
        lmdb.open(str(checkpoint.path)).close()
    assert (checkpoint.load(), checkpoint.mark()) == (None, None)
    tree = Tree.new()
    write(checkpoint, tree, changed(tree, {b"/a": record(b"a")}, zxid=1))
    assert loaded(checkpoint).records == tree.records


def test_the_map_grows_in_the_middle_of_a_checkpoint(tmp_path: Path) -> None:
    tree = Tree.new()
    checkpoint = Checkpoint(tmp_path, map_bytes=1 << 16)
    write(checkpoint, tree, changed(tree, {b"/n%d" % number: record(bytes(2_000)) for number in range(500)}, 1))
    assert loaded(checkpoint).records == tree.records
    tree.sessions = {number: SessionRecord(number, b"p" * 16) for number in range(20_000)}
    write(checkpoint, loaded(checkpoint), [])


def test_the_map_grows_for_the_sessions_alone(tmp_path: Path) -> None:
    tree = Tree.new()
    checkpoint = Checkpoint(tmp_path, map_bytes=1 << 16)
    for number in range(20_000):
        tree.open_session(number, SessionRecord(30_000, b"p" * 16))
    write(checkpoint, tree, changed(tree, {b"/a": record(b"1")}, 1))
    assert loaded(checkpoint).sessions == tree.sessions
    assert loaded(checkpoint).records == tree.records


def test_a_full_disk_leaves_the_checkpoint_as_it_was(small_disk: Path) -> None:
    tree = Tree.new()
    checkpoint = Checkpoint(small_disk / "tree")
    write(checkpoint, tree, changed(tree, {b"/a": record(b"1")}, 1))
    before = dict(tree.records)
    with pytest.raises(DiskFullError):
        write(checkpoint, tree, changed(tree, {b"/n%d" % number: record(bytes(3_000)) for number in range(3_000)}, 2))
    assert loaded(checkpoint).records == before
    for number in range(3_000):
        tree.remove(b"/n%d" % number, b"/")
    write(checkpoint, tree, changed(tree, {b"/a": record(b"2")}, 3))
    assert loaded(checkpoint).records == tree.records


def test_a_changed_record_is_found_by_the_digest(tmp_path: Path) -> None:
    tree = Tree.new()
    checkpoint = Checkpoint(tmp_path)
    write(checkpoint, tree, changed(tree, {b"/a": record(b"precious content")}, 5))
    flip_in_file(tmp_path / "data.mdb", b"precious content")
    with pytest.raises(DamageError, match="digest") as caught:
        checkpoint.load()
    assert caught.value.zxid == 5


def test_a_corrupt_file_is_damage(tmp_path: Path) -> None:
    checkpoint = Checkpoint(tmp_path)
    write(checkpoint, Tree.new(), [])
    (tmp_path / "data.mdb").write_bytes(b"not LMDB's" * 2_000)
    with pytest.raises(DamageError, match="this is not an LMDB file"):
        checkpoint.load()


def test_a_newer_format_is_refused(tmp_path: Path) -> None:
    checkpoint = Checkpoint(tmp_path)
    write(checkpoint, Tree.new(), [])
    env = lmdb.open(str(tmp_path), max_dbs=4)
    with env.begin(write=True, db=env.open_db(b"meta")) as batch:
        batch.put(b"mark", msgpack.packb({"format_version": FORMAT_VERSION + 1, "zxid": 1}))
    env.close()
    with pytest.raises(FormatTooNewError):
        checkpoint.mark()


# --- with little memory ---------------------------------------------------------------------------


def before_many_changes(path: Path) -> tuple[Checkpoint, Tree, dict[bytes, bytes], list[tuple[bytes, bytes | None]]]:
    """Return a checkpoint with a batch limit of 1 MiB, its tree and records, and 4 MB of changes."""
    tree, checkpoint = Tree.new(), Checkpoint(path, map_bytes=1 << 20)
    checkpoint.batch_bytes_max = 1 << 20
    write(checkpoint, tree, changed(tree, {b"/n%d" % number: record(b"1") for number in range(300)}, 1))
    before = dict(tree.records)
    changes = {b"/n%d" % number: record(bytes(20_000)) if number % 3 else None for number in range(300)}
    return checkpoint, tree, before, changed(tree, changes, 2)


def test_changes_too_large_for_one_batch_go_into_a_copy_that_takes_the_checkpoints_place(tmp_path: Path) -> None:
    checkpoint, tree, _, changes = before_many_changes(tmp_path / "tree")
    file = checkpoint.path / "data.mdb"
    first = file.stat()
    write(checkpoint, tree, changes)
    second = file.stat()
    assert (second.st_ino != first.st_ino, second.st_mode) == (True, first.st_mode)
    assert loaded(checkpoint).records == tree.records
    write(checkpoint, tree, changed(tree, {b"/n1": None}, 3))
    assert file.stat().st_ino == second.st_ino, "a few changes need no copy"
    assert loaded(checkpoint).records == tree.records
    assert list(tmp_path.iterdir()) == [checkpoint.path]


def test_a_copy_is_committed_in_small_batches_although_a_larger_one_would_fit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkstore.storage.checkpoint._COMMIT_BYTES", 100_000)
    checkpoint, _, _, changes = before_many_changes(tmp_path / "tree")
    checkpoint.begin()
    checkpoint.put(changes)
    commits = Mock(wraps=checkpoint._commit_partial)
    monkeypatch.setattr(checkpoint, "_commit_partial", commits)
    checkpoint.put([(b"/more%d" % number, record(bytes(20_000))) for number in range(25)])
    checkpoint.abandon()
    assert commits.call_count >= 5


def test_a_crash_while_the_copy_is_written_leaves_the_checkpoint_before(tmp_path: Path) -> None:
    checkpoint, _, before, changes = before_many_changes(tmp_path / "now" / "tree")
    checkpoint.begin()
    checkpoint.put(changes)
    crashed = shutil.copytree(tmp_path / "now", tmp_path / "crashed")
    checkpoint.abandon()
    assert len(list(crashed.iterdir())) == 2
    found = Checkpoint(crashed / "tree")
    found.roll_back()
    for each in (found, checkpoint):
        assert loaded(each).records == before
        assert list(each.path.parent.iterdir()) == [each.path]


@pytest.mark.parametrize("place", ["checkpoint.put", "incoming.rows.before_commit", "checkpoint.finish.before_sync"])
def test_a_full_disk_under_the_copy_leaves_the_checkpoint_before(tmp_path: Path, place: str) -> None:
    checkpoint, tree, before, changes = before_many_changes(tmp_path / "tree")
    failpoints.arm(f"{place}=fail(ENOSPC)" + ("@4" if place == "checkpoint.put" else ""))
    try:
        with pytest.raises(DiskFullError):
            write(checkpoint, tree, changes)
    finally:
        failpoints.arm("")
    assert loaded(checkpoint).records == before
    assert list(tmp_path.iterdir()) == [checkpoint.path]
    write(checkpoint, tree, changes)
    assert loaded(checkpoint).records == tree.records


def test_a_finished_checkpoint_frees_its_znodes_a_step_at_a_time(tmp_path: Path) -> None:
    class Znodes(list):
        def __del__(self) -> None:
            steps_left.append(len(checkpoint._steps))

    tree, checkpoint, steps_left = Tree.new(), Checkpoint(tmp_path / "checkpoint"), []
    znodes = changed(tree, {b"/a": make(b"", STAT)}, 1)
    checkpoint.begin()
    for _ in range(3):
        checkpoint.put(Znodes(znodes))
    checkpoint.finish(ImageMark(tree.zxid, tree.digest, crc=7), tree.sessions)
    assert steps_left == [2, 1, 0]
