"""Verification locates damage exactly, and reports nothing for intact data."""

import shutil
from pathlib import Path

import pytest

from tests.storage.histories import History, flip, flip_in_file, rewrite_segment
from zkstore.errors import DirectoryInUseError, DirectoryUnusableError
from zkstore.offline.inspection.checking import verify
from zkstore.offline.inspection.report import Finding
from zkstore.storage.store import Store

pytestmark = pytest.mark.thorough

EPOCH = 1 << 32


@pytest.fixture
def history(tmp_path: Path) -> History:
    """Fill `tmp_path` with 12 segments, snapshots after the 3rd and 6th, and a checkpoint after the 9th."""
    history = History()
    store = Store.open(tmp_path)
    store.recover()
    for number in range(4):
        store.append(history.fill(3, b"content of part %d" % number))
        if number < 3:
            history.checkpoint(store)
        if number < 2:
            store.take_snapshot()
    store.close()
    return history


def counted(tmp_path: Path) -> tuple[int, int, int, int]:
    """Verify an intact directory, and return its counts of segments, txns, images, and segments in the journal."""
    found = verify(tmp_path)
    assert found.findings == []
    return found.segments, found.txns, found.images, found.awaiting


def only(tmp_path: Path) -> Finding:
    findings = verify(tmp_path).findings
    assert len(findings) == 1, findings
    (finding,) = findings
    return finding


def test_an_intact_directory_has_no_findings(tmp_path: Path, history: History) -> None:
    assert counted(tmp_path) == (12, 12, 3, 0)
    store = Store.open(tmp_path)
    store.log.drop_before(EPOCH + 3, at_most=9)
    store.close()
    assert counted(tmp_path) == (9, 9, 3, 0)


def test_verifying_changes_nothing(tmp_path: Path, history: History) -> None:
    before = {path: path.read_bytes() for path in tmp_path.rglob("*.mdb")}
    verify(tmp_path)
    assert {path: path.read_bytes() for path in tmp_path.rglob("*.mdb")} == before


def test_what_only_the_journal_has_is_verified_and_no_damage(tmp_path: Path, history: History) -> None:
    store = Store.open(tmp_path)
    store.recover()
    store.append(history.fill(1))
    store.abandon()
    assert counted(tmp_path) == (13, 13, 3, 1)
    store = Store.open(tmp_path)
    store.recover()
    store.close()
    assert counted(tmp_path) == (13, 13, 3, 0)


def test_a_directory_in_use_is_not_verified(tmp_path: Path, history: History) -> None:
    store = Store.open(tmp_path)
    with pytest.raises(DirectoryInUseError):
        verify(tmp_path)
    store.close()


@pytest.mark.parametrize("number", [0, 5, 11])
def test_a_damaged_segment_is_named_even_if_no_start_would_need_it(
    tmp_path: Path, history: History, number: int
) -> None:
    rewrite_segment(tmp_path / "log", number, flip(history.segments[number].data, 60))
    assert only(tmp_path)[:2] == (str(tmp_path / "log"), EPOCH + 1 + number)


def test_a_damaged_checkpoint_is_named(tmp_path: Path, history: History) -> None:
    flip_in_file(tmp_path / "tree" / "data.mdb", b"content of part 2")
    assert only(tmp_path)[:2] == (str(tmp_path / "tree"), EPOCH + 9)


def test_a_damaged_snapshot_is_named(tmp_path: Path, history: History) -> None:
    snapshot = tmp_path / "snapshots" / f"{EPOCH + 6:016x}"
    flip_in_file(snapshot / "data.mdb", b"content of part 1")
    assert only(tmp_path)[:2] == (str(snapshot / "data.mdb"), EPOCH + 6)


def test_an_image_that_the_log_does_not_lead_to_is_found(tmp_path: Path, history: History) -> None:
    other = History()
    store = Store.open(tmp_path / "other")
    store.append(other.fill(6))
    other.checkpoint(store)
    store.take_snapshot()
    store.close()
    name = f"snapshots/{EPOCH + 6:016x}"
    shutil.rmtree(tmp_path / name)
    shutil.copytree(tmp_path / "other" / name, tmp_path / name)
    arrives, leads = verify(tmp_path).findings
    assert arrives.zxid == EPOCH + 6
    assert "the log arrives at" in arrives.message
    assert "the log does not continue the snapshot" in leads.message


def test_an_empty_directory_is_no_data_directory(tmp_path: Path) -> None:
    with pytest.raises(DirectoryUnusableError, match="this directory is empty"):
        verify(tmp_path)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("is_link", [True, False])
@pytest.mark.parametrize("name", ["snapshots", "snapshots/*", "tree", "tree/data.mdb", "log/journal", "log-end"])
def test_a_broken_link_or_the_wrong_kind_of_file_is_a_finding(
    tmp_path: Path, history: History, name: str, is_link: bool
) -> None:
    path = min(tmp_path.glob(name))
    was_directory = path.is_dir()
    shutil.rmtree(path) if was_directory else path.unlink()
    if is_link:
        path.symlink_to(tmp_path / "unmounted")
    else:
        path.touch() if was_directory else path.mkdir()
    assert str(path) in [finding.where for finding in verify(tmp_path).findings]


def test_a_snapshot_under_another_name_is_named_as_unread(tmp_path: Path, history: History) -> None:
    snapshot = min((tmp_path / "snapshots").iterdir())
    shutil.copytree(snapshot, snapshot.with_suffix(".bak"))
    report = verify(tmp_path).report
    assert not report.findings and [".bak is not named by a zxid" in each for each in report.warnings] == [True]
