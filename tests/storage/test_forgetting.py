"""`forget` erases old versions from every file and changes nothing else, even if it is interrupted."""

import os
import shutil
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from tests.storage.histories import SESSION, History, create, delete, open_session, set_data, tree_at
from tests.storage.secret_search import LONG_SECRET, PATH, SECRET, findings, holding, make, usual
from tests.trials import trials
from zkstore.common import failpoints
from zkstore.deploy.formats.trials import offer_path
from zkstore.errors import DiskFullError, StorageError
from zkstore.model import record as records_
from zkstore.model.forget_requests import ForgetRequest
from zkstore.model.forgetting import ForgetTarget, placeholder
from zkstore.model.txns import CLOSE_SESSION, MULTI, CloseSessionTxn, MultiTxn, Txn
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.forgetting import forget, forget_offline
from zkstore.storage.lmdb_rewrite import rewrite_image
from zkstore.storage.log import Log
from zkstore.storage.store import Store

pytestmark = pytest.mark.thorough

MEMORY = "/dev/shm" if Path("/dev/shm").is_dir() else None  # Syncs cost nothing there.


def forget_request(path: bytes = PATH, *, with_subtree: bool = False) -> ForgetRequest:
    return ForgetRequest(ForgetTarget(path, with_subtree), "a test", 1_700_000_000_000)


def trees(root: Path) -> dict[int, dict[bytes, bytes]]:
    """Return the records at the end of each segment that is still readable."""
    store = Store.open(root)
    store.recover()
    found = {}
    for segment in store.log.read(store.log.start.zxid):
        tree = tree_at(store, segment.last_zxid)
        assert tree.zxid == segment.last_zxid
        found[segment.last_zxid] = dict(tree.records)
    store.close()
    return found


def test_no_file_holds_what_was_forgotten_and_the_rest_of_history_stays(tmp_path: Path) -> None:
    root = tmp_path / "data"
    history = usual(root)
    assert holding(root, SECRET)
    assert holding(root, LONG_SECRET)
    before = trees(root)
    done = forget_offline(root, None, forget_request())
    assert (done.versions, done.is_hidden, done.still_there, done.copies) == (3, True, [], [])
    assert holding(root, SECRET) == holding(root, LONG_SECRET) == []
    assert findings(root) == []
    after = trees(root)
    for zxid, records in before.items():
        data = records_.data_of(records[PATH]) if PATH in records else None
        expected = dict(records)
        if data not in (None, b"clean"):
            expected[PATH] = records_.with_data_of_same_length(records[PATH], placeholder(data))
        assert after[zxid] == expected
    assert after[max(after)][b"/end"] == history.tree.records[b"/end"]


def test_who_erased_what_and_when_is_recorded_once(tmp_path: Path) -> None:
    usual(tmp_path / "data")
    forget_offline(tmp_path / "data", None, forget_request())
    again = forget_offline(tmp_path / "data", None, forget_request())
    assert again.versions == 0
    store = Store.open(tmp_path / "data")
    store.recover()
    (note,) = store.log.forgotten
    assert (note.who, note.path, note.with_subtree, note.versions) == ("a test", "/app/db", False, 3)
    store.close()
    assert findings(tmp_path / "data") == []


def test_a_secret_from_before_the_log_begins_is_forgotten_too(tmp_path: Path) -> None:
    root = tmp_path / "data"
    make(
        root,
        create(b"/app"),
        create(PATH, SECRET),
        *(create(b"/n%d" % each) for each in range(3)),
        "snapshot",
        "drop",
        create(b"/x"),
        set_data(PATH, b"clean", 1),
        create(b"/y"),
        "snapshot",
    )
    assert forget_offline(root, None, forget_request()).versions == 1
    assert holding(root, SECRET) == []
    assert findings(root) == []
    assert forget_offline(root, None, forget_request()).versions == 0


def test_the_current_value_stays_and_is_reported_if_it_occurred_earlier(tmp_path: Path) -> None:
    root = tmp_path / "data"
    make(root, create(b"/app"), create(PATH, SECRET), set_data(PATH, b"x", 1), set_data(PATH, SECRET, 2), "checkpoint")
    assert forget_offline(root, None, forget_request()).still_there == ["/app/db"]
    store = Store.open(root)
    assert records_.data_of(store.recover().tree.records[PATH]) == SECRET
    store.close()


def test_earlier_incarnations_descendants_and_parts_of_a_multi_are_erased(tmp_path: Path) -> None:
    root = tmp_path / "data"
    multi = MultiTxn(MULTI, SESSION, 1, 0, (set_data(b"/app", b"secret 1", 1), set_data(b"/app", b"today 01", 2)))
    make(
        root,
        open_session(),
        create(b"/app", b"secret 0"),
        create(PATH, b"secret 2"),
        delete(PATH),
        create(PATH, b"today 02"),
        create(b"/app/e", b"secret 3", owner=SESSION),
        create(b"/apple", b"secret 4"),
        set_data(b"/apple", b"today 04", 1),
        multi,
        "snapshot",
        CloseSessionTxn(CLOSE_SESSION, SESSION, 0, 0, (b"/app/e",)),
        "snapshot",
    )
    forget_offline(root, None, forget_request(b"/app", with_subtree=True))
    assert [number for number in range(5) if holding(root, b"secret %d" % number)] == [4]
    assert [number for number in range(5) if holding(root, b"today %02d" % number)] == [1, 2, 4]
    assert findings(root) == []


def test_the_values_that_trials_have_offered_are_erased_with_their_file(tmp_path: Path) -> None:
    root = tmp_path / "data"
    offers = [offer_path("/hosts", "trial-1", file).encode() for file in ("/app/db", "/app/db2", "/app/new")]
    make(
        root,
        open_session(),
        *map(create, (b"/app", PATH, b"/hosts", b"/hosts/trials")),
        "snapshot",
        *(create(path, b"secret %d" % number, owner=SESSION) for number, path in enumerate(offers)),
        "snapshot",
        CloseSessionTxn(CLOSE_SESSION, SESSION, 0, 0, tuple(offers)),
        "snapshot",
    )
    for path, left in ((PATH, [1, 2]), (b"/app/new", [1])):  # The second has never been written.
        assert forget_offline(root, None, forget_request(path)).versions == 1
        assert [number for number in range(3) if holding(root, b"secret %d" % number)] == left
    assert findings(root) == []


def test_copies_of_damaged_data_are_named_and_left_alone(tmp_path: Path) -> None:
    root = tmp_path / "data"
    usual(root)
    shutil.copytree(root / "tree", root / "damaged-2026-01-01T00-00-00-tree")
    (root / "broken-empty").mkdir()
    assert forget_offline(root, None, forget_request()).copies == [str(root / "damaged-2026-01-01T00-00-00-tree")]


def test_a_member_of_an_ensemble_writes_nothing_of_its_own(tmp_path: Path) -> None:
    root = tmp_path / "data"
    usual(root)
    log = Log(root / "log")
    log.set_ensemble_id(b"e" * 16)
    end = log.end
    log.close()
    done = forget_offline(root, None, forget_request())
    assert (done.versions, done.is_hidden) == (3, False)
    assert holding(root, SECRET) == []
    assert findings(root) == []
    log = Log(root / "log")
    assert log.end == end
    log.close()


def test_a_member_that_stopped_right_after_the_change_refuses(tmp_path: Path) -> None:
    root = tmp_path / "data"
    make(root, create(b"/app"), create(PATH, SECRET), set_data(PATH, b"clean", 1), "checkpoint")
    log = Log(root / "log")
    log.set_ensemble_id(b"e" * 16)
    log.close()
    with pytest.raises(StorageError, match="cannot tell what is past"):
        forget_offline(root, None, forget_request())


def test_a_snapshot_that_is_being_sent_is_left_until_the_next_attempt(tmp_path: Path) -> None:
    root = tmp_path / "data"
    history = usual(root)
    store = Store.open(root)
    store.recover()
    history.checkpoint(store)
    told = forget_request()._replace(zxid=history.tree.zxid - 1)
    outgoing = store.open_outgoing()
    assert outgoing is not None
    with pytest.raises(StorageError):
        forget(store, told)
    assert dict(outgoing.rows())
    outgoing.close()
    done = forget(store, told)
    assert done is not None
    assert done.versions == 3
    store.close(ShutdownMarker(history.tree.zxid, history.tree.digest, 1))
    assert holding(root, SECRET) == holding(root, LONG_SECRET) == []
    assert findings(root) == []


def test_forget_stops_promptly_when_cancelled_and_does_nothing_if_it_is_too_early(tmp_path: Path) -> None:
    root = tmp_path / "data"
    history = usual(root)
    store = Store.open(root)
    store.recover()
    assert forget(store, forget_request()._replace(zxid=history.tree.zxid)) is None
    history.checkpoint(store)
    assert forget(store, forget_request()._replace(zxid=history.tree.zxid)) is None
    with pytest.raises(StorageError, match="the next start continues"):
        forget(store, forget_request(), may_go_on=lambda: False)
    store.close(ShutdownMarker(history.tree.zxid, history.tree.digest, 1))
    assert findings(root) == []


# --- laws ---------------------------------------------------------------------------------------------------------


@settings(max_examples=trials(8), phases=(Phase.explicit, Phase.reuse, Phase.generate))
@given(data=st.data())
def test_whatever_happened_only_past_data_of_the_wanted_znodes_changes(data: st.DataObject) -> None:
    with TemporaryDirectory(dir=MEMORY) as folder:
        root = Path(folder) / "data"
        make(root, *data.draw(stories(), label="story"))
        before = trees(root)
        today = before[max(before)]
        wanted = ForgetTarget(data.draw(st.sampled_from([b"/a", b"/a/b", b"/c", b"/"])), data.draw(st.booleans()))
        done = forget_offline(root, None, ForgetRequest(wanted, "a test", 1))
        assert findings(root) == []
        after = trees(root)
        for zxid in before.keys() & after.keys():
            assert after[zxid] == {
                path: record if not wanted.covers(path) else forgotten(record, today.get(path))
                for path, record in before[zxid].items()
            }
        assert done.is_hidden
        assert forget_offline(root, None, ForgetRequest(wanted, "a test", 1)).versions == 0
        assert findings(root) == []


def forgotten(record: bytes, today: bytes | None) -> bytes:
    """Return the record that replaces a past one."""
    data = records_.data_of(record)
    is_past = today is None or records_.stat_of(today).mzxid != records_.stat_of(record).mzxid
    return records_.with_data_of_same_length(record, placeholder(data)) if data and is_past else record


@st.composite
def stories(draw: st.DrawFn) -> list[Txn | str]:
    """Draw txns on a few znodes with unique data, and occasional checkpoints and snapshots."""
    story: list[Txn | str] = [create(b"/z")]
    versions: dict[bytes, int] = {}
    for number in range(draw(st.integers(2, 25))):
        path = draw(st.sampled_from([b"/a", b"/a/b", b"/a/b2", b"/c"]))
        data = b"%d:" % number + b"x" * draw(st.sampled_from([0, 1, 50, 3_000]))
        parent = path[: path.rindex(b"/")]
        has_children = any(other.startswith(path + b"/") for other in versions)
        if path not in versions:
            if not parent or parent in versions:
                story.append(create(path, data))
                versions[path] = 0
        elif draw(st.integers(0, 3)) or has_children:
            versions[path] += 1
            story.append(set_data(path, data, versions[path]))
        else:
            del versions[path]
            story.append(delete(path))
        story += draw(
            st.sampled_from([[], [], [], ["checkpoint"], ["snapshot"], ["snapshot", create(b"/n%d" % number), "drop"]])
        )
    return story


# --- crashes ------------------------------------------------------------------------------------------------------


def crash_images(folder: Path, monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """Return copies of the directory as a SIGKILL would leave it, at every failpoint and after every sync."""
    root = folder / "data"
    usual(root)
    seen: dict[bytes, Path] = {}

    def then_copy(function: Callable[..., None]) -> Callable[..., None]:
        def called(*arguments: object, **more: object) -> None:
            function(*arguments, **more)
            files = sorted(file for file in root.rglob("*") if file.is_file() and not file.name.startswith("lock"))
            content = sha256(b"".join(str(file).encode() + file.read_bytes() for file in files)).digest()
            if content not in seen:
                seen[content] = folder / f"image-{len(seen)}"
                shutil.copytree(root, seen[content], ignore=shutil.ignore_patterns("lock", "lock.mdb"))

        return called

    with monkeypatch.context() as patch:
        patch.setattr(failpoints, "hit", then_copy(lambda *_: None))
        patch.setattr(os, "fdatasync", then_copy(os.fdatasync))
        assert forget_offline(root, None, forget_request()).versions == 3
    return list(seen.values())


def assert_opens_and_forgets_again(image: Path) -> None:
    store = Store.open(image)
    tree = store.recover().tree
    assert records_.data_of(tree.records[PATH]) == b"clean"
    store.close(ShutdownMarker(tree.zxid, tree.digest, 1))
    forget_offline(image, None, forget_request())
    assert holding(image, SECRET) == holding(image, LONG_SECRET) == []
    assert findings(image) == []


@pytest.mark.python_alone
def test_after_a_crash_the_store_opens_and_forget_can_be_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    with TemporaryDirectory(dir=MEMORY) as folder:
        images = crash_images(Path(folder), monkeypatch)
        assert len(images) > 30
        for image in images[:: len(images) // trials(24)]:
            assert_opens_and_forgets_again(image)


@pytest.mark.long
@pytest.mark.python_alone
def test_after_a_crash_at_any_step_the_store_opens_and_forget_can_be_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    with TemporaryDirectory(dir=MEMORY) as folder:
        for image in crash_images(Path(folder), monkeypatch):
            assert_opens_and_forgets_again(image)


def test_a_rewrite_that_finds_no_room_gives_back_what_it_took(tmp_path: Path, small_disk: Path) -> None:
    store, history = Store.open(tmp_path / "data"), History()
    store.recover()
    store.append(history.fill(8, bytes(500_000)))
    history.checkpoint(store)
    store.close()
    with pytest.raises(DiskFullError):
        rewrite_image(store.directory.tree, small_disk / "new", None, lambda _, record: record, lambda: None)
    assert not list(small_disk.iterdir())
