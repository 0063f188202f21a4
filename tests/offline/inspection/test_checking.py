"""The lock-free check finds every kind of damage, and reports nothing for intact data."""

from pathlib import Path

import lmdb
import pytest

from tests.offline.inspection.directories import Made, make
from tests.storage.histories import History, create, flip, flip_in_file, lower_count, raise_page_count, rewrite_segment
from zkstore.cli import backup
from zkstore.errors import DamageError
from zkstore.model import record as records_
from zkstore.offline.backup import backup_writer
from zkstore.offline.inspection.checking import CheckResult, check
from zkstore.offline.inspection.source import open_source
from zkstore.storage import image_check
from zkstore.storage.lmdb_file import structure
from zkstore.storage.lmdb_file.page_file import PageFile
from zkstore.storage.store import Store


def checked(root: Path) -> CheckResult:
    with open_source(root) as source:
        return check(source, lambda _: None)


@pytest.fixture
def made(tmp_path: Path) -> Made:
    return make(tmp_path / "data")


def only(root: Path) -> str:
    findings = checked(root).findings
    assert findings
    return " | ".join(finding.message for finding in findings)


def test_an_intact_directory_has_no_findings(made: Made) -> None:
    found = checked(made.root)
    assert found.findings == []
    assert (found.segments, found.txns) == (len(made.history.segments), len(made.states) - 1)
    assert (found.images, found.files) == (3, 4)


def test_a_purged_directory_and_one_in_use_have_no_findings(tmp_path: Path) -> None:
    made = make(tmp_path / "purged", purges=True)
    assert checked(made.root).findings == []
    store = Store.open(made.root)
    store.recover()
    assert checked(made.root).findings == []
    store.close()


def test_a_single_snapshot_is_checked(made: Made) -> None:
    path = next((made.root / "snapshots").iterdir())
    assert checked(path).findings == []
    flip_in_file(path / "data.mdb", b"beside")
    assert "checksum" in only(path)


@pytest.mark.parametrize("number", [0, 10, 20])
def test_a_damaged_segment_is_found(made: Made, number: int) -> None:
    segment = made.history.segments[number]
    rewrite_segment(made.root / "log", number, flip(segment.data, 60))
    with open_source(made.root) as source:
        found = check(source, lambda _: None)
    assert any(f"{segment.first_zxid:#x}" in finding.message for finding in found.findings)


def test_a_missing_segment_is_found(made: Made) -> None:
    rewrite_segment(made.root / "log", 12, None)
    assert "segments are missing between" in only(made.root)


@pytest.mark.parametrize("folder", ["log", "tree"])
def test_a_lowered_count_of_free_pages_is_found_and_fails_no_backup(made: Made, folder: str) -> None:
    lower_count(made.root / folder / "data.mdb", -1)
    assert only(made.root) == f"{made.root}/{folder}/data.mdb: the list of free pages has a wrong count"
    assert backup.main([str(made.root), str(made.root.with_name("backup"))]) == 0


@pytest.mark.parametrize("folder", ["log", "tree"])
@pytest.mark.parametrize("at", [11, 14], ids=["its flags", "the start of its nodes"])
def test_a_page_header_that_only_an_update_would_trip_over_is_found(made: Made, folder: str, at: int) -> None:
    file = made.root / folder / "data.mdb"
    with structure.opened(file) as opened, PageFile(file) as pages:
        root = max(opened.tables.values(), key=lambda table: table.entries)
        at += root.page * pages.page_bytes
    content = bytearray(file.read_bytes())
    content[at] ^= content[at] & -content[at] or 0x80  # This lowers the start, or sets an unused flag.
    file.write_bytes(content)

    structure.check(file)
    assert f"page {root.page} of the file is damaged: its header" in only(made.root)


def test_a_raised_count_of_pages_is_found_in_a_checkpoint_here_and_by_the_scrub(made: Made) -> None:
    file = made.root / "tree" / "data.mdb"
    pages = raise_page_count(file, by=1)

    message = f"its metadata counts {pages + 1} pages, of which {pages} are known"
    assert message in only(made.root)
    with pytest.raises(DamageError, match=message):
        image_check.check(file.parent, None, lambda: None, is_checkpoint=True)
    assert image_check.check(file.parent, None, lambda: None).zxid  # As a snapshot, it could still be loaded.


def test_a_raised_count_of_pages_is_found_in_the_log(made: Made) -> None:
    pages = raise_page_count(made.root / "log" / "data.mdb", by=1)
    assert f"its metadata counts {pages + 1} pages, of which {pages} are known" in only(made.root)


def test_a_damaged_checkpoint_is_found(made: Made) -> None:
    flip_in_file(made.root / "tree" / "data.mdb", b"content 60")
    assert "the checkpoint is damaged" in only(made.root)


def test_an_intact_snapshot_is_not_blamed_for_the_checkpoint_of_the_same_zxid(tmp_path: Path) -> None:
    history, store = History(), Store.open(tmp_path)
    store.append([history.add(create(b"/a", b"content"))])
    history.checkpoint(store)
    store.take_snapshot()
    store.close()
    flip_in_file(tmp_path / "tree" / "data.mdb", b"content")
    (finding,) = checked(tmp_path).findings
    assert finding.where == str(tmp_path / "tree")
    assert finding.message.endswith("the checkpoint is damaged")


def test_a_lost_end_of_the_log_is_found(made: Made) -> None:
    rewrite_segment(made.root / "log", len(made.history.segments) - 1, None)
    assert "the server shut down cleanly at" in only(made.root)


def test_a_backup_whose_log_does_not_lead_to_its_tree_is_found(tmp_path: Path) -> None:
    """All its checksums are valid, so only a replay of the log finds the mismatch."""
    histories = []
    for name, content in (("one", b"1"), ("other", b"2")):
        history, store = History(), Store.open(tmp_path / name)
        store.append([history.add(create(b"/a", content)), history.add(create(b"/b"))])
        store.close()
        histories.append(history)
    with open_source(tmp_path / "one") as one, open_source(tmp_path / "other") as other:
        for segments, path in ((one.segments, tmp_path / "sound.zkb"), (other.segments, tmp_path / "mixed.zkb")):
            one.segments = segments  # type: ignore[method-assign]
            with path.open("wb") as file:
                backup_writer.write(one, file, with_history=True)
    found = checked(tmp_path / "sound.zkb")
    assert (found.findings, found.segments, found.images) == ([], 2, 2)
    assert f"the log arrives at {histories[0].tree.zxid:#x} with digest" in only(tmp_path / "mixed.zkb")


def edit(root: Path, path: bytes, record: bytes | None) -> None:
    """Change one znode in the checkpoint, bypassing the store."""
    env = lmdb.open(str(root / "tree"), max_dbs=4)
    with env.begin(write=True, db=env.open_db(b"znodes")) as batch:
        if record is None:
            batch.delete(path)
        else:
            batch.put(path, record)
    env.close()


def test_an_inconsistent_tree_is_found(made: Made) -> None:
    records = made.history.tree.records
    edit(made.root, b"/many/010", None)
    assert "'/many' lacks 1 child" in only(made.root)
    edit(made.root, b"/many/010", records[b"/many/010"])
    edit(made.root, b"/many/none/child", records[b"/many/010"])
    assert "'/many/none' has 1 child more than it counts" in only(made.root)
    edit(made.root, b"/many/none/child", None)
    stat = records_.stat_of(records[b"/many/010"])
    edit(made.root, b"/many/010", records_.make(b"x", stat._replace(ephemeral_owner=99)))
    assert "belongs to a session that is gone, 0x63" in only(made.root)
    assert "says" in only(made.root)
    edit(made.root, b"/many/010", b"short")
    assert "the record of /many/010" in only(made.root)
