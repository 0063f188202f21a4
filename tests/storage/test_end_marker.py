"""A log whose files are sound but older is refused, and a log that goes back for a good reason is not."""

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.storage.histories import History, same, send
from tests.waiting import wait_until
from tools.crash.corruption.sample_store import content_of
from zkstore.errors import ConfigError, DamageError
from zkstore.offline.inspection.checking import verify
from zkstore.offline.inspection.report import Kind
from zkstore.storage import end_marker
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.recovery import Recovered
from zkstore.storage.store import Store

ENSEMBLE = b"an ensemble's id"


@pytest.fixture
def root(tmp_path: Path) -> Path:
    return tmp_path / "data"


@pytest.fixture
def other_disk(tmp_path: Path) -> Iterator[Path]:
    places = [place for place in (Path("/dev/shm"), Path("/var/tmp")) if place.is_dir()]
    place = next((place for place in places if place.stat().st_dev != tmp_path.stat().st_dev), None)
    if place is None:
        pytest.skip("there is no second file system")
    with TemporaryDirectory(dir=place) as text:
        yield Path(text)


def opened(root: Path, log_directory: Path | None = None) -> Store:
    store = Store.open(root, log_directory=log_directory)
    try:
        store.recover()
    except DamageError:
        store.close()
        raise
    return store


def assert_refused(root: Path, text: str, log_directory: Path | None = None) -> None:
    """Check that a start and `verify` agree, and that neither changes a file."""
    before = content_of(root), content_of(log_directory or root)
    with pytest.raises(DamageError, match=text):
        opened(root, log_directory)
    assert verify(root, log_directory=log_directory).report.has(Kind.MISSING)
    assert (content_of(root), content_of(log_directory or root)) == before


@pytest.mark.parametrize(
    ("name", "size", "restarts"), [("journal", 1, False), ("data.mdb", 1, True), ("data.mdb", 100_000, False)]
)
def test_an_older_file_that_lacks_only_the_last_write_is_refused(
    root: Path, name: str, size: int, restarts: bool
) -> None:
    history, store = History(), opened(root)
    store.append(history.fill(3, bytes(size)))
    older = (root / "log" / name).read_bytes()
    store.append(history.fill(1, bytes(size)))
    store.abandon()
    if restarts:
        opened(root).abandon()
    (root / "log" / name).write_bytes(older)
    assert_refused(root, "had reached 0x100000004, so acknowledged writes are missing")


def test_an_older_log_on_a_disk_of_its_own_is_refused(root: Path, other_disk: Path) -> None:
    history, store = History(), opened(root, other_disk / "now")
    store.append(history.fill(3))
    shutil.copytree(other_disk / "now", other_disk / "older")
    store.append(history.fill(1))
    wait_until(lambda: (marked := end_marker.read(root)) and marked.zxid == history.tree.zxid)
    store.abandon()
    assert_refused(root, "acknowledged writes are missing", other_disk / "older")


def test_the_log_of_a_copy_that_has_gone_its_own_way_is_refused(root: Path, tmp_path: Path) -> None:
    opened(root).close()
    shutil.copytree(root, tmp_path / "copy")
    for place, count in ((root, 2), (tmp_path / "copy", 3)):
        with closing(opened(place)) as store:
            store.append(History().fill(count, place.name.encode()))
    shutil.copytree(tmp_path / "copy" / "log", root / "log", dirs_exist_ok=True)
    assert_refused(root, "does not have the txn 0x100000002")


@pytest.mark.parametrize("later", [Epochs(3, 1), Epochs(2, 2)])
def test_a_member_whose_log_has_forgotten_an_election_is_refused(root: Path, later: Epochs) -> None:
    store = opened(root)
    store.log.set_ensemble_id(ENSEMBLE)
    store.log.set_epochs(Epochs(2, 1))
    older = (root / "log" / "data.mdb").read_bytes()
    store.log.set_epochs(later)
    store.abandon()
    (root / "log" / "data.mdb").write_bytes(older)
    assert_refused(root, "part in the election")


@pytest.mark.parametrize("how", ["truncate", "install", Epochs(5, 1), Epochs(4, 5)])
def test_the_marker_is_blank_whenever_the_log_is_about_to_go_back(
    root: Path, how: str | Epochs, monkeypatch: pytest.MonkeyPatch
) -> None:
    history, leader, store = History(), History(), opened(root)
    store.log.set_ensemble_id(ENSEMBLE)
    store.log.set_epochs(Epochs(5, 5))
    store.append(history.fill(5))
    leader.fill(2, b"the leader's")
    seen, write = [], store.log.table_file.write
    monkeypatch.setattr(
        store.log.table_file, "write", lambda change: seen.append(end_marker.read(root)) or write(change)
    )
    if how == "truncate":
        store.log.truncate_after(history.segments[1].last_zxid)
    elif how == "install":
        send(leader, incoming := store.begin_incoming())
        store.install(incoming)
    else:
        store.log.set_epochs(how)
    assert seen and not any(seen)
    assert end_marker.read(root) == (store.log.store_id, *store.log.epochs, *store.log.end)
    store.abandon()
    opened(root).close()


@pytest.mark.parametrize("content", [None, b"", b"not a marker", "older", "another log's"])
def test_a_marker_that_says_less_keeps_no_server_from_starting(
    root: Path, tmp_path: Path, content: bytes | str | None
) -> None:
    history, file = History(), root / end_marker.NAME
    with closing(opened(tmp_path / "other")) as store:
        store.append(History().fill(9))
    with closing(opened(root)) as store:
        store.append(history.fill(2))
        versions = {"older": file.read_bytes(), "another log's": (tmp_path / "other" / end_marker.NAME).read_bytes()}
        store.append(history.fill(2))
    file.unlink()
    if content is not None:
        file.write_bytes(versions.get(content, content))
    is_damaged = content == b"not a marker"
    assert bool(verify(root).findings) == is_damaged
    with closing(Store.open(root)) as store:
        found = store.recover()
    assert same(found.tree, history.tree) and bool(found.report.warnings) == is_damaged
    assert end_marker.read(root).zxid == history.tree.zxid


def test_a_start_that_its_caller_refuses_changes_no_file(root: Path) -> None:
    history, store = History(), opened(root)
    store.append(history.fill(3))
    history.checkpoint(store)
    store.close(ShutdownMarker(history.tree.zxid, history.tree.digest, 1))
    (root / "tree" / "data.mdb").write_bytes(b"damaged")
    before = content_of(root)

    def refuse(_: Recovered) -> None:
        raise ConfigError("the settings do not fit")

    with closing(Store.open(root)) as store, pytest.raises(ConfigError):
        store.recover(check=refuse)
    assert content_of(root) == before
