"""Salvage of damaged directories: the result is the newest tree that can be verified, and the loss is reported."""

import os
import shutil
from pathlib import Path

import pytest

from tests.offline.inspection.directories import Made, make
from zkstore.errors import DirectoryUnusableError, StorageError
from zkstore.offline.backup.restore import repair
from zkstore.offline.inspection.source import open_source
from zkstore.protocol import segment as segments_
from zkstore.storage.lmdb_file.page_file import NO_PAGE, PageFile
from zkstore.storage.lmdb_file.tables import tables
from zkstore.storage.store import Store


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Made:
    return make(tmp_path_factory.mktemp("repair") / "data")


@pytest.fixture
def copy(made: Made, tmp_path: Path) -> Path:
    return Path(shutil.copytree(made.root, tmp_path / "copy"))


def flip(file: Path, wanted: bytes, *, all_of_them: bool = False) -> None:
    content = bytearray(file.read_bytes())
    at = content.find(wanted)
    assert at >= 0
    while at >= 0:
        content[at] ^= 1
        at = content.find(wanted, at + 1) if all_of_them else -1
    file.write_bytes(content)


def znodes_in(root: Path) -> dict[bytes, bytes]:
    with open_source(root) as source:
        found = dict(source.view().znodes())
        assert not source.damage
        return found


def test_an_intact_directory_is_salvaged_completely(made: Made, copy: Path, tmp_path: Path) -> None:
    with open_source(copy) as source:
        done = repair(source, tmp_path / "new")
    assert done.landed.zxid == made.end
    assert (done.left_out.first_zxid, done.left_out.damage) == (0, [])
    assert znodes_in(tmp_path / "new") == made.states[made.end]


def test_a_damaged_segment_ends_what_is_saved(made: Made, copy: Path, tmp_path: Path) -> None:
    bad = made.history.segments[-3]
    flip(copy / "log" / "data.mdb", bad.data[60:], all_of_them=True)
    with open_source(copy) as source:
        done = repair(source, tmp_path / "new")
    assert done.landed.zxid == bad.first_zxid - 1
    assert znodes_in(tmp_path / "new") == made.states[done.landed.zxid]
    left = done.left_out
    assert (left.first_zxid, left.last_zxid) == (bad.first_zxid, made.end)
    behind = [txn for segment in made.history.segments[-2:] for txn in segments_.txns(segment)]
    assert (left.segments, left.txns) == (2, len(behind))
    assert b"/new/deep" in left.paths
    assert left.damage


def test_a_damaged_checkpoint_costs_nothing_if_log_and_snapshot_are_intact(
    made: Made, copy: Path, tmp_path: Path
) -> None:
    flip(copy / "tree" / "data.mdb", b"content 77", all_of_them=True)
    with open_source(copy) as source:
        done = repair(source, tmp_path / "new")
    assert done.landed.zxid == made.end
    assert znodes_in(tmp_path / "new") == made.states[made.end]


def test_without_an_intact_log_the_newest_intact_image_is_salvaged(made: Made, copy: Path, tmp_path: Path) -> None:
    shutil.rmtree(copy / "tree")
    (copy / "log" / "data.mdb").write_bytes(b"\0" * 9000)
    with open_source(copy) as source:
        newest = max(image.zxid for image in source.info.snapshots)
        done = repair(source, tmp_path / "new")
    assert done.landed.zxid == newest
    assert not done.left_out.is_all
    assert done.left_out.last_zxid == made.end  # known from the clean-shutdown marker
    assert znodes_in(tmp_path / "new") == made.states[newest]


def test_nothing_is_created_if_nothing_is_readable(copy: Path, tmp_path: Path) -> None:
    (copy / "log" / "data.mdb").write_bytes(b"\0" * 9000)
    for file in (copy / "tree" / "data.mdb", *(copy / "snapshots").glob("*/data.mdb")):
        with PageFile(file) as pages, file.open("r+b") as opened:
            by_name = tables(pages, pages.newest())
            for page in {by_name[b"znodes"].root.page, by_name[b"long"].root.page} - {NO_PAGE}:
                os.pwrite(opened.fileno(), bytes(pages.page_bytes), page * pages.page_bytes)
    with open_source(copy) as source, pytest.raises(StorageError, match="no znode can be read"):
        repair(source, tmp_path / "new")
    assert not (tmp_path / "new").exists()


def test_a_directory_that_is_not_empty_is_refused(copy: Path, tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with open_source(copy) as source, pytest.raises(DirectoryUnusableError, match="not empty"):
        repair(source, tmp_path)


def test_a_page_of_the_log_that_is_lost_does_not_keep_the_checkpoint_from_being_saved(
    made: Made, copy: Path, tmp_path: Path
) -> None:
    file = copy / "log" / "data.mdb"
    content = bytearray(file.read_bytes())
    for at in range(2 * 4096, len(content) - 4096, 4096):
        content[at : at + 4096] = bytes(4096)
    file.write_bytes(content)
    with open_source(copy) as source:
        done = repair(source, tmp_path / "new")
    assert znodes_in(tmp_path / "new") == made.states[done.landed.zxid]
    assert done.left_out.last_zxid == made.end
    assert done.left_out.damage


def test_clients_that_have_seen_what_is_lost_can_come_back(copy: Path, tmp_path: Path) -> None:
    with open_source(copy) as source:
        done = repair(source, tmp_path / "new")
    store = Store.open(tmp_path / "new")
    after_zxid, before_zxid = store.log.discarded_zxids
    store.close()
    assert after_zxid == done.landed.zxid < before_zxid
