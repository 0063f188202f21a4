"""A checkpoint is synced in pieces. After a power cut meanwhile, its undo record restores the previous checkpoint."""

import errno
import shutil
from pathlib import Path
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.storage.checkpoint_steps import changed, loaded, record, write
from zkstore.common import failpoints
from zkstore.errors import DamageError, DiskFullError, GivenUpError, StorageError
from zkstore.model.tree import Tree
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.lmdb_file import undo_record
from zkstore.storage.lmdb_rewrite import rewrite_checkpoint
from zkstore.storage.paced_io import Urgency
from zkstore.storage.tree_image import ImageMark

SECTOR_BYTES = 512
META_BYTES = 2 * 4096


def two_checkpoints(path: Path) -> tuple[Checkpoint, Tree, dict[bytes, bytes]]:
    """Return a checkpoint written twice, so that its file has free pages, with its tree and a copy of its records."""
    tree, checkpoint = Tree.new(), Checkpoint(path)
    write(checkpoint, tree, changed(tree, {b"/n%d" % number: record(b"1" * 99) for number in range(300)}, 1))
    write(checkpoint, tree, changed(tree, {b"/n%d" % number: record(b"2" * 99) for number in range(0, 300, 7)}, 2))
    return checkpoint, tree, dict(tree.records)


def third(tree: Tree) -> list[tuple[bytes, bytes | None]]:
    return changed(tree, {b"/n%d" % number: record(b"3" * 99) for number in range(0, 300, 3)} | {b"/n1": None}, 3)


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> tuple[bytes, bytes, bytes, dict[bytes, bytes]]:
    """The file before and after a checkpoint, the undo record in between, and the records before."""
    path = tmp_path_factory.mktemp("tree")
    checkpoint, tree, records = two_checkpoints(path)
    before = (path / "data.mdb").read_bytes()
    failpoints.arm("checkpoint.finish.before_sync=fail(EIO)")
    with pytest.raises(StorageError):
        write(checkpoint, tree, third(tree))
    failpoints.arm("")
    note = (path / undo_record.NAME).read_bytes()
    write(checkpoint, tree, [(path, tree.records.get(path)) for path in {*records, *tree.records}])
    return before, (path / "data.mdb").read_bytes(), note, records


@given(seed=st.integers(0, 1 << 32), share=st.sampled_from([0.0, 0.1, 0.5, 0.9, 1.0]), has_meta=st.booleans())
def test_the_previous_checkpoint_survives_any_power_cut_during_the_next(
    files: tuple[bytes, bytes, bytes, dict[bytes, bytes]],
    tmp_path_factory: pytest.TempPathFactory,
    seed: int,
    share: float,
    has_meta: bool,
) -> None:
    before, after, note, records = files
    random = Random(seed)
    torn = bytearray(before.ljust(len(after), b"\0"))
    for at in range(0, len(after), SECTOR_BYTES):
        if has_meta if at < META_BYTES else random.random() < share:
            torn[at : at + SECTOR_BYTES] = after[at : at + SECTOR_BYTES]
    path = tmp_path_factory.mktemp("torn")
    (path / "data.mdb").write_bytes(torn)
    (path / undo_record.NAME).write_bytes(note)
    checkpoint = Checkpoint(path)
    assert loaded(checkpoint).records == records, "as who only looks finds it"
    checkpoint.roll_back()
    assert not (path / undo_record.NAME).exists()
    assert checkpoint.mark() == ImageMark(2, loaded(checkpoint).digest, 7), "as LMDB finds it"
    tree = loaded(checkpoint)
    write(checkpoint, tree, third(tree))
    assert loaded(checkpoint).records == tree.records
    shutil.rmtree(path)


@pytest.mark.parametrize(("code", "kind"), [("ENOSPC", DiskFullError), ("EIO", StorageError)])
def test_a_checkpoint_that_cannot_be_synced_leaves_the_one_before_and_the_next_succeeds(
    tmp_path: Path, code: str, kind: type[StorageError]
) -> None:
    checkpoint, tree, records = two_checkpoints(tmp_path)
    assert hasattr(errno, code)
    failpoints.arm(f"checkpoint.finish.before_sync=fail({code})")
    with pytest.raises(kind):
        write(checkpoint, tree, changes := third(tree))
    failpoints.arm("")
    mark = checkpoint.mark()
    assert mark is not None
    assert (mark.zxid, loaded(checkpoint).records) == (2, records)
    write(checkpoint, tree, changes)
    assert loaded(checkpoint).records == tree.records
    assert not (tmp_path / undo_record.NAME).exists()


def test_a_server_that_ends_gives_up_a_checkpoint_that_is_not_on_disk(tmp_path: Path) -> None:
    checkpoint, tree, records = two_checkpoints(tmp_path)
    urgency = Urgency()
    urgency.until_s = 0.0
    checkpoint.begin()
    checkpoint.put(third(tree))
    with pytest.raises(GivenUpError):
        checkpoint.finish(ImageMark(3, tree.digest, crc=7), tree.sessions, urgency=urgency)
    again = Checkpoint(tmp_path)
    again.roll_back()
    assert loaded(again).records == records


def test_an_undo_record_that_does_not_match_the_file_is_ignored(tmp_path: Path) -> None:
    checkpoint, tree, _ = two_checkpoints(tmp_path)
    failpoints.arm("checkpoint.finish.before_sync=fail(ENOSPC)")
    with pytest.raises(DiskFullError):
        write(checkpoint, tree, changes := third(tree))
    failpoints.arm("")
    note = (tmp_path / undo_record.NAME).read_bytes()
    write(checkpoint, tree, changes)
    write(checkpoint, tree, changed(tree, {b"/later": record(b"4")}, 4))
    (tmp_path / undo_record.NAME).write_bytes(note)
    checkpoint.roll_back()
    assert loaded(checkpoint).records == tree.records


def test_a_rewrite_rolls_back_first_and_leaves_no_undo_record_beside_the_new_file(tmp_path: Path) -> None:
    checkpoint, tree, _ = two_checkpoints(tmp_path)
    failpoints.arm("checkpoint.finish.before_sync=fail(ENOSPC)")
    with pytest.raises(DiskFullError):
        write(checkpoint, tree, third(tree))
    failpoints.arm("")
    assert (tmp_path / undo_record.NAME).exists()
    rewrite_checkpoint(checkpoint, lambda: None)
    assert not (tmp_path / undo_record.NAME).exists()


def test_an_undo_record_beside_a_damaged_file_leaves_the_damage_to_the_loader(tmp_path: Path) -> None:
    checkpoint, tree, _ = two_checkpoints(tmp_path)
    failpoints.arm("checkpoint.finish.before_sync=fail(ENOSPC)")
    with pytest.raises(DiskFullError):
        write(checkpoint, tree, third(tree))
    failpoints.arm("")
    (tmp_path / "data.mdb").write_bytes(b"not LMDB's" * 2_000)
    checkpoint.roll_back()
    with pytest.raises(DamageError, match="this is not an LMDB file"):
        checkpoint.load()
