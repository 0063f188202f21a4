"""A compaction frees space, and loses nothing if it fails. The power-cut load "compactions" covers crashes."""

import os
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tests import small_disk as disks
from tests.storage.histories import History, create, delete, same
from tests.storage.sample_stores import running, set_free_space
from zkstore.errors import DamageError, DiskFullError, GivenUpError, StorageError
from zkstore.offline.inspection.source import open_source
from zkstore.storage import compaction, scrub, tree_image
from zkstore.storage.compaction_plan import Plan, Planner
from zkstore.storage.damage import Part, Place
from zkstore.storage.lmdb_env import Environment
from zkstore.storage.lmdb_rewrite import REWRITE_TEMP_NAME, rewrite_image
from zkstore.storage.segment_table import SegmentTable
from zkstore.storage.store import Store

MIB = 1 << 20
Bloated = tuple[Store, History]
EVERY_STEP = Plan(rewrites_checkpoint=True, takes_snapshot=True, rewrites_log=True, log_room_bytes=MIB)
COPIES = pytest.mark.parametrize("folder", ["tree", "log"])


@contextmanager
def bloated_store(root: Path, log_directory: Path | None = None) -> Iterator[Bloated]:
    """Yield a store whose tree once had 4 MB. Afterwards, check that it takes writes, and that a crash loses none."""
    store, history = Store.open(root, log_directory=log_directory, history_bytes_max=MIB), History()
    try:
        store.recover()
        store.append(history.fill(40, bytes(100_000)))
        history.checkpoint(store)
        store.append([history.add(delete(b"/n%d" % number)) for number in range(40)])
        store.append([history.add(create(b"/kept", b"precious" + bytes(100_000)))])
        history.checkpoint(store)
        yield store, history
        assert not list(root.parent.rglob(REWRITE_TEMP_NAME))
        store.append(history.fill(1, bytes(100_000)))
        for place in scrub.places(store):
            scrub.check(store, place, no_pause)
    finally:
        store.abandon()
    with closing(Store.open(root, log_directory=log_directory)) as started:
        recovered = started.recover()
        assert same(recovered.tree, history.tree) and not recovered.report.warnings


@pytest.fixture
def bloated(tmp_path: Path) -> Iterator[Bloated]:
    with bloated_store(tmp_path / "data") as made:
        yield made


def no_pause() -> None:
    pass


def planned(store: Store) -> Plan:
    return Planner(store, None, no_pause).plan(store.history_bytes_max)


def compact(store: Store, pause: Callable[[], None], plan: Plan | None = None) -> None:
    plan = plan or planned(store)
    compaction.require_room(store, plan)
    compaction.compact(store, plan, pause)


def during_copy(folder: Path, action: Callable[[], object]) -> Callable[[], None]:
    """Return a pause that acts once, while the file in this folder is copied."""
    actions = [action]

    def pause() -> None:
        if actions and (folder / REWRITE_TEMP_NAME).exists():
            actions.pop()()

    return pause


def overwrite(file: Path, old: bytes, new: bytes) -> None:
    with file.open("r+b") as opened:
        content = opened.read().replace(old, new)
        opened.seek(0)
        opened.write(content)


def test_both_files_shrink_and_keep_what_is_appended_meanwhile(bloated: Bloated) -> None:
    store, history = bloated
    before = store.sizes()
    compact(store, during_copy(store.directory.log, lambda: store.append(history.fill(3))))
    after = store.sizes()
    assert after.tree_bytes < before.tree_bytes / 10 and after.log_file_bytes < before.log_file_bytes / 2


def test_history_within_the_budget_stays(bloated: Bloated) -> None:
    store, history = bloated
    store.history_bytes_max = 5 * MIB
    compact(store, no_pause)
    assert list(store.log.read(0)) == history.segments and not store.snapshots.all()


def test_a_learner_and_an_inspection_read_on_through_a_compaction(bloated: Bloated) -> None:
    store, history = bloated
    store.append(history.fill(300))  # The log is read in several slices.
    store.needed_zxid = 0
    with closing(open_source(store.directory.root)) as source:
        readers = [store.log.read(0), source.segments(0, history.tree.zxid)]
        view = source.view(history.tree.zxid)
        assert [next(reader) for reader in readers] == [history.segments[0]] * 2
        compact(store, no_pause, EVERY_STEP)
        assert [list(reader) for reader in readers] == [history.segments[1:]] * 2
        assert dict(view.znodes()) == dict(history.tree.records.items())


def test_truncated_segments_do_not_come_back_with_the_copy(bloated: Bloated) -> None:
    store, history = bloated
    end = store.log.end
    other = History()
    other.tree.zxid, other.segments = history.tree.zxid, list(history.segments)
    store.append(other.fill(1, bytes(100_000)))
    with pytest.raises(StorageError, match="truncated during the rewrite"):
        compact(store, during_copy(store.directory.log, lambda: store.log.truncate_after(end.zxid)))
    assert store.log.end == end


@pytest.mark.parametrize(
    ("folder", "word"), [("tree", b"precious"), ("log", b"precious"), ("log", b"latest"), ("log", b"epochs")]
)
def test_a_copy_that_the_disk_has_garbled_replaces_nothing(
    bloated: Bloated, monkeypatch: pytest.MonkeyPatch, folder: str, word: bytes
) -> None:
    store, history = bloated
    write = Environment.write

    def garbling(env: Environment, change: Callable[[object], object]) -> object:
        result = write(env, change)
        if env.path == store.directory.root / folder / REWRITE_TEMP_NAME:
            overwrite(env.path / "data.mdb", word, word[:-1] + b"?")
        return result

    monkeypatch.setattr(Environment, "write", garbling)
    with pytest.raises(StorageError, match="so the old file stays") as raised:
        compact(store, during_copy(store.directory.log, lambda: store.append(history.fill(1, b"latest"))))
    assert not isinstance(raised.value, DamageError)


@COPIES
def test_a_start_removes_the_copy_that_a_crash_has_left(bloated: Bloated, tmp_path: Path, folder: str) -> None:
    store, history = bloated
    root, crashed = store.directory.root, tmp_path / "crashed"
    compact(store, during_copy(root / folder, lambda: shutil.copytree(root, crashed)))
    with closing(Store.open(crashed)) as started:
        assert same(started.recover().tree, history.tree)
    assert not (crashed / folder / REWRITE_TEMP_NAME).exists()


@pytest.mark.parametrize("full", ["data", "log", "both"])
def test_nothing_is_purged_without_room_and_the_missing_space_is_enough(tmp_path: Path, full: str) -> None:
    with disks.small_disk(tmp_path, 24) as disk:
        root = (tmp_path if full == "log" else disk) / "data"
        with bloated_store(root, (tmp_path if full == "data" else disk) / "logs") as (store, _):
            store.take_snapshot()
            before = store.history()
            ballast = disks.fill(disk)
            with pytest.raises(DiskFullError, match="nothing was purged") as raised:
                compact(store, no_pause)
            assert store.history() == before
            [(missing_mib, where)] = re.findall(r"(\d+) MiB are missing on the disk of (\S+)", str(raised.value))
            assert Path(where).is_relative_to(disk)
            os.truncate(ballast, ballast.stat().st_size - int(missing_mib) * MIB)
            compact(store, no_pause)
            assert store.log.used_bytes() <= MIB


def test_the_log_that_a_learner_needs_is_not_copied_in_vain(bloated: Bloated) -> None:
    store, history = bloated
    store.needed_zxid = 0
    assert planned(store)[:4] == (False, True, False, False)
    store.needed_zxid = history.tree.zxid - 1
    assert planned(store)[:4] == (False, True, True, True)


def test_a_second_compaction_finds_nothing_to_do(bloated: Bloated) -> None:
    store, _ = bloated
    compact(store, no_pause)
    assert planned(store) == Plan()


@COPIES
@pytest.mark.parametrize("look_interval_s", [0, 3600], ids=["noticed", "unnoticed"])
def test_a_disk_that_fills_during_a_copy_loses_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, folder: str, look_interval_s: int
) -> None:
    monkeypatch.setattr(compaction, "_LOOK_INTERVAL_S", look_interval_s)
    with disks.small_disk(tmp_path, 48) as disk, bloated_store(disk / "data") as (store, history):
        store.append(history.fill(6, bytes(900_000)))  # The tree is copied in two batches.
        history.checkpoint(store)
        with pytest.raises(DiskFullError, match="filled up meanwhile" if not look_interval_s else "no space left"):
            compact(store, during_copy(disk / "data" / folder, lambda: disks.fill(disk)), EVERY_STEP)
        (disk / "ballast").unlink()


def test_a_copy_that_cannot_keep_up_with_the_writes_is_given_up(
    bloated: Bloated, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, history = bloated
    monkeypatch.setattr(compaction, "_LOOK_INTERVAL_S", 0)
    monkeypatch.setattr(compaction, "_GROWTH_BYTES_MIN", 0)
    with pytest.raises(StorageError, match="clients write faster"):
        compact(store, during_copy(store.directory.log, lambda: store.append(history.fill(2, bytes(MIB)))))


@pytest.fixture
def small(tmp_path: Path) -> Iterator[Store]:
    """A store with a checkpoint, no snapshot, and two segments that are too large for the journal."""
    with running(tmp_path / "data") as store:
        history = History()
        store.append(history.fill(2, b"precious" + bytes(100_000)))
        history.checkpoint(store)
        yield store


@pytest.mark.parametrize("fault", ["damaged", "missing"])
def test_nothing_is_purged_while_a_repair_is_due(small: Store, fault: str) -> None:
    small.history_bytes_max = 1
    before = small.history()
    if fault == "damaged":
        small.damage.add(Place(Part.FORMAT))
    else:
        small.directory.format.unlink()
    with pytest.raises(GivenUpError, match="its repair comes first"):
        compact(small, no_pause, EVERY_STEP)
    assert small.history() == before


def test_a_disk_that_reports_no_size_is_not_full(small: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    small.history_bytes_max = 1
    set_free_space(monkeypatch, 0, total_bytes=0)
    compact(small, no_pause, EVERY_STEP)
    assert small.log.start.zxid > 0


@pytest.mark.parametrize("plan", [Plan(tree_room_bytes=16 * MIB), Plan(added_bytes=6 * MIB, log_room_bytes=10 * MIB)])
def test_the_copies_need_room_with_a_margin(small: Store, monkeypatch: pytest.MonkeyPatch, plan: Plan) -> None:
    needed_bytes = (64 + 17) * MIB  # 64 MiB stay free for writes.
    set_free_space(monkeypatch, needed_bytes)
    compaction.require_room(small, plan)
    set_free_space(monkeypatch, needed_bytes - 1)
    with pytest.raises(DiskFullError, match=" 2 MiB are missing"):
        compaction.require_room(small, plan)


def test_a_copy_that_lacks_the_last_segment_replaces_nothing(small: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    before, put = list(small.log.read(0)), SegmentTable.put
    monkeypatch.setattr(SegmentTable, "put", lambda table, segments, key: put(table, segments[:-1], key))
    with pytest.raises(StorageError, match=r"the old file stays.*its segments end at"):
        compact(small, no_pause, EVERY_STEP)
    assert list(small.log.read(0)) == before


def test_damage_that_was_copied_is_blamed_on_the_original(small: Store) -> None:
    overwrite(small.checkpoint.path / "data.mdb", b"precious", b"previous")
    with pytest.raises(DamageError) as raised:
        compact(small, no_pause, EVERY_STEP)
    assert REWRITE_TEMP_NAME not in str(raised.value)


def test_an_unfinished_image_is_not_rewritten(tmp_path: Path) -> None:
    Environment(tmp_path / "image", tree_image.DATABASES).close()
    with pytest.raises(DamageError, match="no finished image"):
        rewrite_image(tmp_path / "image", tmp_path / "copy", None, lambda _, record: record, no_pause)
