"""Damaged data is moved into quarantine completely, even if a crash interrupts the move."""

from pathlib import Path

import pytest

from tests.storage.histories import History, create, flip, rewrite_segment
from zkstore.errors import DamageError, StorageError
from zkstore.protocol.messages import ENROLLED, FRESH, LOST
from zkstore.storage import quarantine
from zkstore.storage.directory import DataDirectory, locate
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.store import Store

ID = b"i" * 16


def make_data(root: Path, log_root: Path | None = None) -> DataDirectory:
    """Make the data directory of an ensemble member, with a corrupt segment in its log."""
    store = Store.open(root, log_directory=log_root)
    store.recover()
    history = History()
    store.append([history.add(create(b"/a")), history.add(create(b"/b")), history.add(create(b"/c"))])
    store.log.set_ensemble_id(ID)
    store.log.set_epochs(Epochs(7, 6), enrols=True)
    store.close()
    directory = locate(root, log_root)
    rewrite_segment(directory.log, 1, flip(history.segments[1].data, 50))
    return directory


def quarantine_and_restart(directory: DataDirectory) -> Path:
    """Quarantine the data and start empty, as a member of an ensemble does at startup."""
    with pytest.raises(DamageError) as raised:
        open_and_recover(directory)
    quarantined = quarantine.begin(directory, raised.value)
    store = open_and_recover(directory)
    quarantine.finish(quarantined, store.log)
    store.close()
    return quarantined.path


def open_and_recover(directory: DataDirectory) -> Store:
    store = Store.open(directory.root, log_directory=directory.log_root)
    try:
        store.recover()
    except StorageError:
        store.close()
        raise
    return store


def test_damaged_data_is_moved_and_the_accepted_epoch_is_kept(tmp_path: Path) -> None:
    directory = make_data(tmp_path / "data")
    (directory.root / "myid").write_text("2\n")
    before = (directory.log / "data.mdb").read_bytes()
    path = quarantine_and_restart(directory)
    assert path.parent == directory.root and path.name.startswith("damaged-2") and path.name.endswith("-log")
    assert (path / "log" / "data.mdb").read_bytes() == before
    assert "zxid" in (path / "why").read_text()
    assert (directory.root / "myid").read_text() == "2\n"
    store = open_and_recover(directory)
    assert store.log.epochs == Epochs(7, 0)
    assert store.log.ensemble_id == ID
    assert store.log.enrolment == LOST
    assert store.log.end.zxid == 0
    store.close()


@pytest.mark.parametrize(
    ("damaged", "label"),
    [
        ("log/data.mdb", "log"),
        ("snapshots/0000000000000001", "snapshots"),
        ("tree/data.mdb", "tree"),
        ("tree.incoming", "tree"),
        ("format", "format"),
        ("clean", "clean"),
        (".", "data"),
    ],
)
def test_the_label_names_the_damaged_part_wherever_the_data_directory_is(
    tmp_path: Path, damaged: str, label: str
) -> None:
    directory = make_data(tmp_path / "var" / "log" / "zkstore")
    quarantined = quarantine.begin(directory, DamageError("damage", where=directory.root / damaged))
    assert quarantined.path.name.endswith(f"-{label}")


def test_a_log_directory_of_its_own_keeps_its_damaged_log(tmp_path: Path) -> None:
    directory = make_data(tmp_path / "data", tmp_path / "log")
    path = quarantine_and_restart(directory)
    assert (path / "format").exists() and (path / "log").is_symlink()
    assert (tmp_path / "log" / path.name / "log" / "data.mdb").exists()


def test_an_unreadable_log_loses_the_accepted_epoch_too(tmp_path: Path) -> None:
    directory = make_data(tmp_path / "data")
    (directory.log / "data.mdb").write_bytes(b"\xff" * 8192)
    quarantine_and_restart(directory)
    store = open_and_recover(directory)
    assert (store.log.epochs, store.log.ensemble_id, store.log.enrolment) == (Epochs(0, 0), None, LOST)
    store.close()


@pytest.mark.parametrize("moved", [0, 1, 2, 3])
def test_a_crash_in_between_is_finished_by_the_next_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, moved: int
) -> None:
    directory = make_data(tmp_path / "data")
    with pytest.raises(DamageError) as raised:
        open_and_recover(directory)
    move_one, left = quarantine._move_one, [moved]

    def crash(source: Path, target: Path) -> None:
        if source.exists():
            if not left[0]:
                raise KeyboardInterrupt
            left[0] -= 1
        move_one(source, target)

    with monkeypatch.context() as patch:
        patch.setattr(quarantine, "_move_one", crash)
        if moved < 3:
            with pytest.raises(KeyboardInterrupt):
                quarantine.begin(directory, raised.value)
        else:
            quarantine.begin(directory, raised.value)
            open_and_recover(directory).close()  # The crash comes before the loss is recorded.
    quarantined = quarantine.resume(directory)
    assert quarantined is not None
    store = open_and_recover(directory)
    assert store.log.enrolment == FRESH
    quarantine.finish(quarantined, store.log)
    assert (store.log.epochs, store.log.enrolment) == (Epochs(7, 0), LOST)
    store.close()
    assert quarantine.resume(directory) is None
    assert (quarantined.path / "log" / "data.mdb").exists()


def test_a_missing_directory_has_nothing_to_resume(tmp_path: Path) -> None:
    assert quarantine.resume(locate(tmp_path / "nowhere")) is None


def test_a_new_log_is_fresh_until_it_is_enrolled(tmp_path: Path) -> None:
    store = open_and_recover(locate(tmp_path / "data"))
    assert store.log.enrolment == FRESH
    store.log.set_epochs(Epochs(1, 1), enrols=True)
    assert store.log.enrolment == ENROLLED
    store.log.set_epochs(Epochs(2, 1))
    assert store.log.enrolment == ENROLLED
    store.close()
