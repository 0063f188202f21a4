"""When a checkpoint is written, what it contains, and what happens if it fails."""

import logging
import math
import shutil
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import product
from pathlib import Path

import pytest
import trio
import trio.testing

from tests.server.host.passing_time import pass_time
from tests.storage.histories import SESSION, History, create, delete, same, send, set_data, tree_at
from tools.harness.turns import SteppingClock
from zkstore.errors import DamageError, DiskFullError
from zkstore.model.tree import Tree
from zkstore.model.txns import MULTI, MultiTxn
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.standalone import standalone_member
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.server.host.host import Host
from zkstore.server.host.machine import RealMachine, WriterThread
from zkstore.server.host.peers import NoPeers
from zkstore.server.runtime import memory
from zkstore.storage import history_archive
from zkstore.storage.damage import CHECKPOINT
from zkstore.storage.store import HistoryGauge, Store

pytestmark = pytest.mark.trio

Fill = Callable[[int], None]


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    store = Store.open(tmp_path / "data", snapshots_kept=1)
    store.recover()
    yield store
    store.close()


@pytest.fixture
def history() -> History:
    return History()


@pytest.fixture
def fill(store: Store, history: History) -> Fill:
    """Return a function that adds znodes in one segment, on disk and in the tree."""

    def fill(count: int) -> None:
        first = len(history.tree.records)
        segment = history.add(*(create(b"/n%d" % number) for number in range(first, first + count)), epoch=0)
        store.append([segment])

    return fill


def create_all(numbers: Iterable[int]) -> MultiTxn:
    """Return one txn that creates many znodes."""
    return MultiTxn(MULTI, SESSION, 1, 1_700_000_000_000, tuple(create(b"/n%d" % number) for number in numbers))


def checkpoint_zxid(store: Store) -> int:
    mark = store.checkpoint.mark()
    return 0 if mark is None else mark.zxid


@pytest.mark.parametrize(("count", "times"), [(100, 0), (10_000, 1)])
async def test_a_quiet_server_gives_the_memory_of_a_large_checkpoint_back(
    store: Store, history: History, fill: Fill, monkeypatch: pytest.MonkeyPatch, count: int, times: int
) -> None:
    given_back: list[None] = []
    monkeypatch.setattr(memory, "release_free_memory", lambda: given_back.append(None))
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=10)
    fill(count)
    assert await checkpoints.write()
    assert len(given_back) == times


async def test_a_checkpoint_is_written_once_enough_has_changed(
    mock_clock: trio.testing.MockClock, store: Store, history: History, fill: Fill, nursery: trio.Nursery
) -> None:
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=10)
    nursery.start_soon(checkpoints.run)
    await trio.testing.wait_all_tasks_blocked()
    fill(9)
    await pass_time(mock_clock, 1)
    assert checkpoint_zxid(store) == 0
    fill(1)
    await pass_time(mock_clock, 1)
    assert checkpoint_zxid(store) == history.tree.zxid == 10
    assert checkpoints.duration_ms.count == 1
    fill(9)
    await pass_time(mock_clock, 1)
    assert checkpoint_zxid(store) == 10
    nursery.cancel_scope.cancel()


async def test_a_txn_that_changes_many_znodes_counts_as_many(
    mock_clock: trio.testing.MockClock, store: Store, history: History, nursery: trio.Nursery
) -> None:
    nursery.start_soon(Checkpoints(history.tree, RealMachine(store), checkpoint_txns=5).run)
    await trio.testing.wait_all_tasks_blocked()
    for first, expected in ((0, 0), (5, 2)):
        store.append([history.add(create_all(range(first, first + 5)), epoch=0)])
        await pass_time(mock_clock, 1)
        assert checkpoint_zxid(store) == expected
    nursery.cancel_scope.cancel()


async def test_a_checkpoint_is_written_too_once_the_log_has_grown_by_much(
    mock_clock: trio.testing.MockClock, store: Store, history: History, fill: Fill, nursery: trio.Nursery
) -> None:
    store.history_bytes_max = 80 << 20
    nursery.start_soon(Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1_000_000).run)
    await trio.testing.wait_all_tasks_blocked()
    name = b"/n%d" % len(history.tree.records)
    fill(1)
    for count in range(1, 12):
        assert checkpoint_zxid(store) == 0, count
        store.append([history.add(set_data(name, bytes(1_000_000), count), epoch=0)])
        await pass_time(mock_clock, 1)
    assert checkpoint_zxid(store) == history.tree.zxid
    store.append([history.add(set_data(name, b"", 12), epoch=0)])
    await pass_time(mock_clock, 1)
    assert checkpoint_zxid(store) == history.tree.zxid - 1
    nursery.cancel_scope.cancel()


async def test_what_was_replayed_at_the_start_counts_too(
    mock_clock: trio.testing.MockClock, store: Store, history: History, fill: Fill, nursery: trio.Nursery
) -> None:
    fill(10)
    nursery.start_soon(Checkpoints(history.tree, RealMachine(store), checkpoint_txns=10).run)
    await trio.testing.wait_all_tasks_blocked()
    await pass_time(mock_clock, 1)
    assert checkpoint_zxid(store) == 10
    nursery.cancel_scope.cancel()


async def test_a_checkpoint_is_the_tree_at_its_beginning_however_long_it_takes(
    store: Store, history: History, fill: Fill, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(2000)
    at_begin = dict(history.tree.records)
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1)
    put, puts = store.put_checkpoint, []

    def put_and_change(znodes: list[tuple[bytes, bytes | None]]) -> None:
        put(znodes)
        puts.append(len(znodes))
        store.append([history.add(set_data(b"/n%d" % (1999 - len(puts)), b"later", 1), epoch=0)])

    monkeypatch.setattr(store, "put_checkpoint", put_and_change)
    assert await checkpoints.write()
    assert len(puts) >= 8, "not in slices"
    loaded = store.checkpoint.load()
    assert loaded is not None
    tree, mark = loaded
    assert mark.zxid == 2000
    assert tree.records == at_begin
    monkeypatch.undo()
    assert await checkpoints.write()
    loaded = store.checkpoint.load()
    assert loaded is not None
    assert same(loaded[0], history.tree)


def newest_snapshot(store: Store) -> int:
    snapshot = store.snapshots.newest()
    return 0 if snapshot is None else snapshot.zxid


async def test_a_snapshot_is_copied_after_the_first_checkpoint_and_then_now_and_again(
    mock_clock: trio.testing.MockClock, store: Store, history: History, fill: Fill
) -> None:
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1, snapshot_every_s=60)
    newest = []
    for pause_s in (0, 30, 31):
        mock_clock.jump(pause_s)
        fill(5)
        assert await checkpoints.write()
        newest.append(newest_snapshot(store))
    assert newest == [5, 5, 15]


async def test_a_log_that_grows_fast_does_not_wait_for_the_next_snapshot(
    mock_clock: trio.testing.MockClock, store: Store, history: History, fill: Fill
) -> None:
    store.history_bytes_max = 8
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1)
    newest = []
    for _ in range(2):
        fill(200)
        assert await checkpoints.write()
        newest.append(newest_snapshot(store))
    assert newest == [200, 400]


@pytest.mark.parametrize("step", ["begin_checkpoint", "put_checkpoint", "finish_checkpoint"])
async def test_without_space_there_is_no_checkpoint_and_a_later_one_has_it_all(
    store: Store,
    history: History,
    fill: Fill,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    step: str,
) -> None:
    fill(5)
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1)

    def fail(*_: object) -> None:
        raise DiskFullError("no space left")

    with monkeypatch.context() as patch:
        patch.setattr(store, step, fail)
        assert not await checkpoints.write()
    assert "skipped a checkpoint" in caplog.text
    assert checkpoint_zxid(store) == 0
    fill(5)
    assert await checkpoints.write()
    loaded = store.checkpoint.load()
    assert loaded is not None
    assert same(loaded[0], history.tree)


async def test_a_failed_checkpoint_is_tried_again_after_a_while(
    mock_clock: trio.testing.MockClock,
    store: Store,
    history: History,
    fill: Fill,
    nursery: trio.Nursery,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    tries: list[str] = []

    def fail() -> None:
        tries.append("to begin")
        raise DiskFullError("no space left")

    monkeypatch.setattr(store, "begin_checkpoint", fail)
    nursery.start_soon(Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1).run)
    await trio.testing.wait_all_tasks_blocked()
    fill(5)
    await pass_time(mock_clock, 1)
    await pass_time(mock_clock, 5)
    assert len(tries) == 1
    await pass_time(mock_clock, 6)
    await pass_time(mock_clock, 1)
    assert len(tries) == 2
    nursery.cancel_scope.cancel()


async def test_a_checkpoint_that_is_cancelled_leaves_the_one_before(store: Store, history: History, fill: Fill) -> None:
    fill(5)
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1)
    assert await checkpoints.write()
    fill(1000)
    with trio.CancelScope() as scope:
        scope.cancel()
        await checkpoints.write()
    assert scope.cancelled_caught
    assert checkpoint_zxid(store) == 5
    assert await checkpoints.write()
    loaded = store.checkpoint.load()
    assert loaded is not None
    assert same(loaded[0], history.tree)


@pytest.mark.parametrize(
    ("step", "error", "message"),
    [
        ("take_snapshot", DiskFullError("no space left"), "skipped a snapshot"),
        ("purge", DamageError("the snapshot is unsound"), "could not purge history"),
    ],
)
async def test_a_history_failure_does_not_affect_the_checkpoint(
    store: Store,
    history: History,
    fill: Fill,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    step: str,
    error: Exception,
    message: str,
) -> None:
    caplog.set_level(logging.INFO)
    fill(5)

    def fail(*_: object, **__: bool) -> None:
        raise error

    monkeypatch.setattr(store, step, fail)
    assert await Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1).write()
    assert checkpoint_zxid(store) == 5
    assert message in caplog.text


async def test_history_gives_way_on_a_disk_without_space_for_a_snapshot(
    store: Store, history: History, fill: Fill, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(**_: bool) -> None:
        raise DiskFullError("no space left")

    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1, snapshot_every_s=0)
    fill(5)
    assert await checkpoints.write()
    monkeypatch.setattr(store, "take_snapshot", fail)
    store.history_bytes_max = 0
    fill(5)
    assert await checkpoints.write()
    assert store.log.start.zxid == 5


async def test_no_checkpoint_starts_while_another_tree_is_about_to_arrive(
    store: Store, history: History, fill: Fill
) -> None:
    checkpoints = Checkpoints(Tree.new(), RealMachine(store), checkpoint_txns=1)
    fill(3)
    checkpoints.pause()
    assert not await checkpoints.write()
    assert checkpoint_zxid(store) == 0
    checkpoints.resume(history.tree)
    assert await checkpoints.write()
    assert checkpoint_zxid(store) == 3


async def test_a_snapshot_that_is_needed_now_is_made_now(store: Store, history: History, fill: Fill) -> None:
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1)
    for _ in range(2):
        fill(3)
        assert await checkpoints.write()
    assert newest_snapshot(store) == 3
    fill(3)
    assert await checkpoints.write(with_snapshot=True)
    assert newest_snapshot(store) == 9
    assert not checkpoints.lock.locked()


async def test_a_snapshot_is_throttled_only_while_nobody_waits_for_it(
    store: Store, history: History, fill: Fill, monkeypatch: pytest.MonkeyPatch
) -> None:
    checkpoints, is_urgent = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1, snapshot_every_s=0), []
    take = store.take_snapshot

    def taken(**options: bool) -> object:
        is_urgent.append(store.snapshots.urgency.is_set())
        return take(**options)

    monkeypatch.setattr(store, "take_snapshot", taken)
    for with_snapshot in (False, True, False):
        fill(3)
        assert await checkpoints.write(with_snapshot=with_snapshot)
    checkpoints.begin_shutdown()
    fill(3)
    assert await checkpoints.write(with_snapshot=True)
    assert is_urgent == [False, True, False, True]
    assert store.snapshots.urgency.is_set()  # permanently, because the server is stopping


@pytest.mark.parametrize("in_one_txn", [False, True])
async def test_a_checkpoint_keeps_up_with_a_tree_that_grows_fast(
    store: Store, history: History, fill: Fill, monkeypatch: pytest.MonkeyPatch, in_one_txn: bool
) -> None:
    """Thousands of znodes are created during each slice. A checkpoint must not leave a larger backlog than it found."""
    checkpoints, put = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1), store.put_checkpoint

    def put_slowly(znodes: Sequence[tuple[bytes, bytes | None]]) -> None:
        put(znodes)
        if in_one_txn:
            first = len(history.tree.records)
            store.append([history.add(create_all(range(first, first + 1_000)), epoch=0)])
        else:
            fill(1_000)

    fill(20_000)
    monkeypatch.setattr(store, "put_checkpoint", put_slowly)
    assert await checkpoints.write()
    assert 0 < history.tree.dirty_count < 20_000


async def test_what_would_take_long_is_left_to_the_next_start_when_the_server_ends(
    store: Store, history: History, fill: Fill, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1)
    fill(3)
    await checkpoints.write()
    fill(1_000)
    monkeypatch.setattr("zkstore.server.host.checkpoints._SHUTDOWN_DEADLINE_S", 0.0)
    await checkpoints.write_final()
    assert checkpoint_zxid(store) == 3
    assert history.tree.dirty_count >= 1_000
    again = Store.open(shutil.copytree(tmp_path / "data", tmp_path / "again"))
    recovered = again.recover()
    assert same(recovered.tree, history.tree)
    assert (recovered.report.image_zxid, recovered.report.txns) == (3, 1_000)
    again.close()


async def test_an_abandoned_copy_leaves_nothing_behind(
    store: Store, history: History, fill: Fill, monkeypatch: pytest.MonkeyPatch
) -> None:
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1)
    fill(3)
    monkeypatch.setattr(store, "finish_checkpoint", ended_by(checkpoints, store.finish_checkpoint))
    monkeypatch.setattr("zkstore.server.host.checkpoints._SHUTDOWN_DEADLINE_S", 0.0)
    assert await checkpoints.write()
    assert checkpoint_zxid(store) == 3
    assert store.snapshots.all() == []
    assert list(store.snapshots.path.iterdir()) == []


def ended_by(checkpoints: Checkpoints, finish: Callable[..., None]) -> Callable[..., None]:
    """Request a shutdown after the checkpoint is written and before it is copied."""

    def finished(*arguments: object) -> None:
        finish(*arguments)
        checkpoints.begin_shutdown()

    return finished


async def test_all_that_follows_a_tree_from_elsewhere_can_be_seen(tmp_path: Path) -> None:
    store = Store.open(tmp_path)
    store.recover()
    leader = History()
    leader.add(create(b"/a", b"first"), epoch=0)
    incoming = store.begin_incoming()
    send(leader, incoming)
    checkpoints = Checkpoints(store.install(incoming).tree, RealMachine(store), checkpoint_txns=1)
    for version, data in enumerate((b"other", b"third"), 1):
        store.append([leader.add(set_data(b"/a", data, version), epoch=0)])

    def seen(where: Store) -> list[bytes]:
        return [tree_at(where, zxid).records[b"/a"][4:9] for zxid in (1, 2, 3)]

    copied = Store.open(await checkpoints.copy_history(lambda: history_archive.copy(store.directory, 1 << 30)))
    copied.recover()
    assert seen(copied) == [b"first", b"other", b"third"]
    copied.close()

    assert await Checkpoints(leader.tree, RealMachine(store), checkpoint_txns=1).write()
    assert checkpoint_zxid(store) == 3
    assert seen(store) == [b"first", b"other", b"third"]
    store.close()


async def test_a_checkpoint_of_a_tree_that_is_ahead_of_its_log_waits_for_the_log(
    mock_clock: trio.testing.MockClock, store: Store, history: History, fill: Fill, nursery: trio.Nursery
) -> None:
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=10)
    fill(5)
    late = history.add(create(b"/late"), epoch=0)
    written: list[bool] = []

    async def write() -> None:
        written.append(await checkpoints.write())

    nursery.start_soon(write)
    await pass_time(mock_clock, 0.1)
    assert not written
    store.append([late])
    await pass_time(mock_clock, 0.1)
    assert written == [True]
    assert checkpoint_zxid(store) == late.last_zxid


async def test_under_a_memory_limit_a_capture_releases_what_is_written(
    store: Store, history: History, fill: Fill, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(1000)
    store.checkpoint.batch_bytes_max = 1 << 20
    captures = []
    begin_capture = Tree.begin_capture
    monkeypatch.setattr(Tree, "begin_capture", lambda tree: captures.append(begin_capture(tree)) or captures[0])
    assert await Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1).write()
    assert list(captures[0].paths.values()) == [None] * len(history.tree.records)


async def test_a_large_tree_is_copied_in_proportion_to_the_log_and_the_budget_holds_meanwhile(
    mock_clock: trio.testing.MockClock,
    store: Store,
    history: History,
    nursery: trio.Nursery,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("zkstore.server.host.checkpoints._CHEAP_CHECK_S", math.inf)
    store.history_bytes_max = 64 << 20
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1_000)
    store.append([history.add(*(create(b"/n%d" % number, bytes(1 << 20)) for number in range(6)), epoch=0)])
    assert await checkpoints.write()
    nursery.start_soon(checkpoints.run)
    await trio.testing.wait_all_tasks_blocked()
    taken = set()
    for version in range(1, 80):
        store.append([history.add(set_data(b"/n0", bytes(1 << 20), version), epoch=0)])
        await pass_time(mock_clock, 100)
        taken.add(newest_snapshot(store))
        assert HistoryGauge(store).measure().used_bytes <= 72 << 20
    assert taken == {6, 30, 54, 78}
    assert checkpoints.duration_ms.count == 4
    nursery.cancel_scope.cancel()


async def test_a_snapshot_that_is_not_worth_its_bytes_is_left_to_a_learner(store: Store, history: History) -> None:
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=1, snapshot_every_s=0)
    for number, size in enumerate((5 << 20, 1)):
        store.append([history.add(create(b"/n%d" % number, bytes(size)), epoch=0)])
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("zkstore.server.host.checkpoints._CHEAP_CHECK_S", math.inf)
            assert await checkpoints.write()
    assert (newest_snapshot(store), checkpoints.skipped_zxid) == (1, 2)


@pytest.mark.parametrize(("znodes", "changed", "txns"), [(90, 50, 40), (196, 50, 80), (900, 50, 120), (900, 5, 40)])
async def test_changes_all_over_a_large_tree_wait_for_up_to_three_intervals(
    mock_clock: trio.testing.MockClock,
    store: Store,
    history: History,
    fill: Fill,
    nursery: trio.Nursery,
    monkeypatch: pytest.MonkeyPatch,
    znodes: int,
    changed: int,
    txns: int,
) -> None:
    monkeypatch.setattr("zkstore.server.host.checkpoints._ZNODES_PER_INTERVAL", 100)
    monkeypatch.setattr("zkstore.server.host.checkpoints._MANY_ZNODES", 10)
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=40)
    fill(znodes)
    assert await checkpoints.write()
    nursery.start_soon(checkpoints.run)
    await trio.testing.wait_all_tasks_blocked()
    for count, expected in ((txns - 1, znodes), (1, znodes + txns)):
        store.append([history.add(*(set_data(b"/n%d" % (10 + at % changed), b"", 1) for at in range(count)), epoch=0)])
        await pass_time(mock_clock, 1)
        assert checkpoint_zxid(store) == expected
    nursery.cancel_scope.cancel()


async def test_a_standalone_server_keeps_its_lineage_through_a_purge(
    store: Store, history: History, fill: Fill
) -> None:
    replica = Replica(
        Tree.new(), ReplicaSettings(), now_ms=0, time_ms=0, last_crc=0, clock=SteppingClock(), make_password=bytes
    )
    machine, member = RealMachine(store), standalone_member(replica)
    checkpoints = Checkpoints(history.tree, machine, checkpoint_txns=10)
    Host(member, machine, checkpoints, NoPeers(), WriterThread, machine.open_marker).close()
    store.history_bytes_max = 1
    for _ in range(3):
        fill(5)
        assert await checkpoints.write(with_snapshot=True)
    assert store.log.start.zxid > 0
    assert [(start.epoch, start.prev_zxid) for start in store.log.epoch_starts] == [(0, 0)]


async def test_a_repaired_checkpoint_is_intact_although_znodes_are_created_and_deleted_meanwhile(
    store: Store, history: History, fill: Fill, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A path's digits say how often it is created or deleted: before the old checkpoint, after it, and in each slice.
    paths = [b"/%d%d%d%d" % counts for counts in product(range(3), repeat=4)]
    phases, put = iter(range(1, 5)), store.put_checkpoint

    def change() -> None:
        if phase := next(phases, 0):
            for least in b"12":
                due = [path for path in paths if path[phase] >= least]
                txns = [(delete if path in history.tree.records else create)(path) for path in due]
                store.append([history.add(*txns, epoch=0)])

    def put_and_change(znodes: Sequence[tuple[bytes, bytes | None]]) -> None:
        put(znodes)
        change()

    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=10)
    fill(1_000)  # The first slice is full before it reaches the paths.
    change()
    assert await checkpoints.write()
    change()
    store.damage.add(CHECKPOINT)
    monkeypatch.setattr(store, "put_checkpoint", put_and_change)
    assert await checkpoints.write()
    assert checkpoint_zxid(store) == history.tree.zxid
    assert store.damage.counts.total() == 1, "the new checkpoint was found to be damaged too"
    assert CHECKPOINT not in store.damage
