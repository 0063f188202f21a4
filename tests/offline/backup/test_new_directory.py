import errno
import shutil
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from threading import Event, current_thread, main_thread
from typing import Any

import pytest

from tests.offline.backup.trees import loaded
from tests.waiting import DEADLINE_S
from zkstore.errors import DamageError, DirectoryUnusableError, StorageError
from zkstore.model import record as records_
from zkstore.model.acl import Acl
from zkstore.model.paths import CONFIG
from zkstore.model.stat import ZERO_STAT
from zkstore.model.tree import SessionRecord, Tree
from zkstore.offline.backup import new_directory
from zkstore.offline.backup.new_directory import create_data_directory
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.store import Store

SESSIONS = {5: SessionRecord(10_000, b"p" * 16)}


def some_tree(zxid: int = 0x300000007) -> Tree:
    records = dict(Tree.new().records)
    for number in range(50):
        records[b"/%03d" % number + b"x" * (600 if number == 7 else 0)] = records_.make(b"data", ZERO_STAT)
    records[b"/"] = records_.make(b"", records_.stat_of(records[b"/"])._replace(num_children=51))
    return loaded(records, SESSIONS, zxid)


def landed(root: Path, tree: Tree, accepted: int = 0, current: int = 0) -> None:
    create_data_directory(root, sorted(tree.records.items()), dict(tree.sessions), tree.zxid, Epochs(accepted, current))


def test_a_tree_is_stored_completely_and_the_log_continues_after_it(tmp_path: Path) -> None:
    tree = some_tree()
    landed(tmp_path / "new", tree, 5, 4)
    assert sorted(each.name for each in (tmp_path / "new").iterdir()) == ["clean", "format", "log", "tree"]
    store = Store.open(tmp_path / "new")
    found = store.recover()
    assert (found.tree.records, found.tree.sessions, found.tree.zxid) == (tree.records, SESSIONS, tree.zxid)
    assert found.tree.digest == tree.digest
    assert found.report.warnings == []
    assert store.log.epochs == Epochs(5, 4)
    assert store.log.start == store.log.end
    store.close()


def test_the_members_of_the_ensemble_that_a_tree_comes_from_are_left_out(tmp_path: Path) -> None:
    tree = some_tree()
    stat, acl = records_.stat_of(tree.records[CONFIG]), (Acl(31, "digest", "ann:x"),)
    members = b"server.1=old:2888:3888:participant;2181\nversion=100000000"
    changed = stat._replace(mzxid=0x200000001, data_length=len(members))
    named = loaded({**tree.records, CONFIG: records_.make(members, changed, acl)}, SESSIONS, tree.zxid)
    landed(tmp_path / "new", named)
    store = Store.open(tmp_path / "new")
    found = store.recover().tree.records
    store.close()
    assert found.pop(CONFIG) == records_.make(b"", changed._replace(data_length=0), acl)
    assert found == {path: record for path, record in named.records.items() if path != CONFIG}


def test_no_server_starts_with_an_empty_tree_during_an_import(tmp_path: Path) -> None:
    tree = some_tree()

    def znodes() -> Iterator[tuple[bytes, bytes]]:
        with pytest.raises(DirectoryUnusableError, match="an import or a restore into this directory is in progress"):
            Store.open(tmp_path)
        yield from sorted(tree.records.items())

    create_data_directory(tmp_path, znodes(), dict(tree.sessions), tree.zxid, Epochs(0, 0))
    Store.open(tmp_path).close()


def test_epochs_are_never_lower_than_the_zxids(tmp_path: Path) -> None:
    landed(tmp_path, some_tree())
    store = Store.open(tmp_path)
    assert store.log.epochs == Epochs(3, 3)
    store.close()


@pytest.mark.parametrize(
    ("zxid", "accepted", "gives_up_later"),
    [((1 << 63) - 1, 0, False), (0x7FFFFFFF << 32, 0, False), (0x7FFFFFFE << 32, 0, True), (5, 0x7FFFFFFF, False)],
)
def test_a_tree_after_which_no_leader_could_have_an_epoch_is_refused(
    tmp_path: Path, zxid: int, accepted: int, gives_up_later: bool
) -> None:
    records = sorted(Tree.new().records.items())
    with pytest.raises(StorageError, match="no server could start on this tree"):
        create_data_directory(tmp_path / "new", records, {}, zxid, Epochs(accepted, 0), gives_up_later=gives_up_later)
    assert not (tmp_path / "new").exists()


def test_equal_trees_can_go_on_as_one_ensemble_and_others_cannot(tmp_path: Path) -> None:
    ends: list[SegmentEnd] = []
    for name, tree in (("a", some_tree()), ("b", some_tree()), ("c", loaded(Tree.new().records, {}, 0x300000007))):
        landed(tmp_path / name, tree)
        store = Store.open(tmp_path / name)
        store.recover()
        ends.append(store.log.end)
        store.close()
    assert ends[0] == ends[1] != ends[2]


def test_a_tree_without_any_txn_can_be_stored(tmp_path: Path) -> None:
    landed(tmp_path, loaded(Tree.new().records, {}, 0))
    store = Store.open(tmp_path)
    assert store.recover().tree.digest == Tree.new().digest
    store.close()


@pytest.mark.parametrize("name", ["file", "format", "version-2"])
def test_a_directory_with_anything_in_it_is_left_alone(tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_text("mine")
    with pytest.raises(DirectoryUnusableError, match=f"not empty .{name}.*nothing is ever overwritten"):
        landed(tmp_path, some_tree())
    assert [each.name for each in tmp_path.iterdir()] == [name]


def test_the_directory_may_contain_a_myid_file(tmp_path: Path) -> None:
    (tmp_path / "myid").write_text("3\n")
    landed(tmp_path, some_tree())
    assert (tmp_path / "myid").read_text() == "3\n"


def test_a_failed_import_leaves_nothing_behind(tmp_path: Path) -> None:
    def broken() -> Iterator[tuple[bytes, bytes]]:
        yield from some_tree().records.items()
        raise DamageError("broken")

    (tmp_path / "there").mkdir()
    for root in (tmp_path / "there", tmp_path / "new" / "below"):
        with pytest.raises(DamageError, match="broken"):
            create_data_directory(root, broken(), SESSIONS, 7, Epochs(0, 0))
    assert list((tmp_path / "there").iterdir()) == []
    assert not (tmp_path / "new" / "below").exists()


@pytest.mark.parametrize("name", ["zoo.cfg", "myid", "clean"])
@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_file_that_is_added_during_an_import_stays(tmp_path: Path, name: str, is_damaged: bool) -> None:
    root = tmp_path / "new"

    def znodes() -> Iterator[tuple[bytes, bytes]]:
        (root / name).write_text("3")
        yield from sorted(some_tree().records.items())
        if is_damaged:
            raise DamageError("broken")

    if is_damaged or name == "clean":  # The import needs that name.
        with pytest.raises(StorageError):
            create_data_directory(root, znodes(), SESSIONS, 7, Epochs(0, 0))
        assert [each.name for each in root.iterdir()] == [name]
    else:
        create_data_directory(root, znodes(), SESSIONS, 7, Epochs(0, 0))
        assert (root / "format").exists()
    assert (root / name).read_text() == "3"


@pytest.mark.parametrize("was_there", [False, True])
@pytest.mark.parametrize("failure", [KeyboardInterrupt(), OSError(errno.EIO, "Input/output error")], ids=repr)
@pytest.mark.parametrize("last_moved", ["log", "tree", "clean", "format"])
def test_a_failure_between_the_moves_leaves_nothing_or_everything(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, last_moved: str, failure: BaseException, was_there: bool
) -> None:
    root = tmp_path if was_there else tmp_path / "new"

    def sync(_: Path) -> None:
        if not (root / "format").exists():
            with pytest.raises(DirectoryUnusableError, match="run it into a new directory"):  # As after a kill.
                Store.open(root)
        if (root / last_moved).exists():
            raise failure

    with monkeypatch.context() as patch, pytest.raises((KeyboardInterrupt, StorageError)) as failed:
        patch.setattr(new_directory, "sync_directory", sync)
        landed(root, some_tree())
    assert ("is complete" in str(failed.value)) == (last_moved == "format")
    if last_moved != "format":
        assert list(tmp_path.iterdir()) == []
        landed(root, some_tree())
    store = Store.open(root)
    assert store.recover().tree.records == some_tree().records
    store.close()


def test_an_import_that_cannot_take_its_moves_back_stays_marked_as_interrupted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rename = Path.rename

    def rename_until_the_log_has_moved(source: Path, target: Path) -> None:
        if (tmp_path / "log").exists():
            raise OSError(errno.EIO, "Input/output error")
        rename(source, target)

    with monkeypatch.context() as patch, pytest.raises(StorageError, match="Input/output error"):
        patch.setattr(Path, "rename", rename_until_the_log_has_moved)
        landed(tmp_path, some_tree())
    with pytest.raises(DirectoryUnusableError, match=r"was interrupted.*run it into a new directory"):
        Store.open(tmp_path)


@pytest.mark.parametrize("second_step", ["recover", "begin_incoming", "install", "close"])
@pytest.mark.parametrize("first_step", ["recover", "begin_incoming", "install", "close"])
def test_an_import_whose_directory_was_deleted_does_not_disturb_the_next_import(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first_step: str, second_step: str
) -> None:
    root, tree, second_waits, first_has_ended = tmp_path / "new", some_tree(), Event(), Event()
    second: list[Future[None]] = []

    def pausing(step: str, method: Any, *arguments: Any, **options: Any) -> Any:
        is_first = current_thread() is main_thread()
        if is_first and step == first_step and not second:
            shutil.rmtree(root)
            second.append(pool.submit(landed, root, tree))
            assert second_waits.wait(DEADLINE_S)
        elif not is_first and step == second_step:
            second_waits.set()
            assert first_has_ended.wait(DEADLINE_S)
        return method(*arguments, **options)

    def paused(step: str, method: Any) -> Any:
        return lambda *arguments, **options: pausing(step, method, *arguments, **options)

    with monkeypatch.context() as patch, ThreadPoolExecutor(1) as pool:
        for step in {first_step, second_step}:
            patch.setattr(Store, step, paused(step, getattr(Store, step)))
        with pytest.raises(StorageError) as failed:
            landed(root, Tree.new())
        first_has_ended.set()
        assert ("the log is gone" if first_step == "close" else "were moved or deleted here") in str(failed.value)
        second[0].result()
    store = Store.open(root)
    assert store.recover().tree.records == tree.records
    store.close()


def test_an_import_through_a_linked_temporary_directory_leaves_nothing_there(tmp_path: Path) -> None:
    root, elsewhere = tmp_path / "new", tmp_path / "elsewhere"
    root.mkdir()
    elsewhere.mkdir()
    (root / ".incoming").symlink_to(elsewhere)
    landed(root, some_tree())
    assert list(elsewhere.iterdir()) == []


def test_leftovers_of_a_killed_import_do_not_block_the_next_one(tmp_path: Path) -> None:
    temp_path = tmp_path / ".incoming" / "tree"
    temp_path.mkdir(parents=True)
    (temp_path / "data.mdb").write_bytes(b"half")
    landed(tmp_path, some_tree())
    assert not temp_path.exists()


def test_a_non_empty_tree_never_has_zxid_0(tmp_path: Path) -> None:
    """Otherwise an empty server, which is at zxid 0, would consider itself in sync."""
    landed(tmp_path / "full", some_tree(0))
    landed(tmp_path / "empty", Tree.new())
    found = []
    for name in ("full", "empty"):
        store = Store.open(tmp_path / name)
        found.append((store.recover().tree.zxid, store.log.end.zxid, store.log.end.crc != 0))
        store.close()
    assert found == [(1, 1, True), (0, 0, False)]


def test_clients_that_have_seen_later_zxids_can_come_back(tmp_path: Path) -> None:
    """Those zxids are below the new server's first epoch, and the server knows that they were rolled back."""
    tree = some_tree()
    create_data_directory(
        tmp_path, sorted(tree.records.items()), SESSIONS, tree.zxid, Epochs(5, 4), gives_up_later=True
    )
    store = Store.open(tmp_path)
    assert store.log.epochs == Epochs(1005, 4)
    assert store.log.discarded_zxids == (tree.zxid, 1006 << 32)
    store.close()
