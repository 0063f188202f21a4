"""Retention purges the oldest history first, and always keeps what recovery needs."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.storage.histories import History as LogHistory
from tests.storage.histories import same, send, tree_at
from zkstore.offline.inspection.source import open_source
from zkstore.protocol import segment as segments_
from zkstore.storage.retention import DropLog, DropSnapshot, RetainedHistory, log_bytes_between_snapshots, next_drop
from zkstore.storage.snapshots import size_bytes
from zkstore.storage.store import HistoryExtent, HistoryGauge, Store

EPOCH = 1 << 32


def drop(snapshots: list[tuple[int, int]], start: int, log_bytes: int, budget: int, kept: int = 9) -> object:
    history = RetainedHistory(snapshots, log_start_zxid=start, log_bytes=log_bytes, checkpoint_zxid=100)
    return next_drop(history, history_bytes_max=budget, snapshots_kept=kept)


def test_within_the_budget_everything_stays() -> None:
    assert drop([(10, 5), (50, 5)], start=0, log_bytes=90, budget=100) is None


def test_over_the_budget_the_log_before_the_oldest_snapshot_goes_first() -> None:
    assert drop([(10, 5), (50, 5)], start=0, log_bytes=90, budget=99) == DropLog(10)


def test_then_the_oldest_snapshot_goes_and_the_log_up_to_the_next() -> None:
    assert drop([(10, 5), (50, 5)], start=10, log_bytes=90, budget=99) == DropSnapshot(10)
    assert drop([(50, 5)], start=10, log_bytes=90, budget=80) == DropLog(50)


def test_the_newest_snapshot_and_the_log_after_it_stay_whatever_the_budget() -> None:
    assert drop([(50, 5)], start=50, log_bytes=90, budget=0) is None


def test_the_log_that_a_learner_needs_stays_beyond_the_budget_while_the_disk_has_room() -> None:
    def drop_for(needed_zxid: int, free_bytes: int) -> object:
        history = RetainedHistory([(50, 5), (80, 5)], log_start_zxid=10, log_bytes=90, checkpoint_zxid=100)
        limits = {"history_bytes_max": 60, "snapshots_kept": 3}
        return next_drop(history, **limits, needed_zxid=needed_zxid, free_bytes=free_bytes)

    assert [drop_for(zxid, 51) for zxid in (0, 10, 30, 70)] == [None, None, DropLog(30), DropLog(50)]
    assert drop_for(10, 50) == DropLog(50)


def test_without_a_snapshot_the_whole_log_stays() -> None:
    assert drop([], start=0, log_bytes=90, budget=0) is None


def test_the_log_after_the_checkpoint_stays_even_if_a_snapshot_is_newer() -> None:
    assert drop([(150, 5)], start=0, log_bytes=90, budget=0) == DropLog(100)
    assert drop([(150, 5)], start=100, log_bytes=90, budget=0) is None


def test_snapshots_beyond_the_number_wanted_go_though_there_is_room() -> None:
    assert drop([(10, 5), (50, 5), (90, 5)], start=0, log_bytes=0, budget=100, kept=2) == DropSnapshot(10)
    assert drop([(50, 5), (90, 5)], start=0, log_bytes=0, budget=100, kept=2) is None
    assert drop([(90, 5)], start=0, log_bytes=0, budget=100, kept=0) is None


def test_the_snapshot_that_the_log_begins_with_stays_while_there_is_room() -> None:
    snapshots = [(10, 5), (50, 5), (80, 5), (90, 5)]
    assert drop(snapshots, start=10, log_bytes=90, budget=1000, kept=3) == DropSnapshot(50)
    assert drop([(10, 5), *snapshots[2:]], start=10, log_bytes=90, budget=1000, kept=2) == DropSnapshot(80)
    # The log does not continue that snapshot.
    assert drop(snapshots, start=20, log_bytes=90, budget=1000, kept=3) == DropSnapshot(10)
    assert drop(snapshots[2:], start=80, log_bytes=90, budget=1000, kept=1) == DropSnapshot(80)


def test_few_snapshots_show_most_of_what_the_log_has() -> None:
    """Under load, a snapshot is taken every minute, while the log covers hours."""
    snapshots, start, end = [(EPOCH, 10)], EPOCH, EPOCH
    reaches = []
    for _ in range(400):
        end += 12
        snapshots.append((end, 10))
        while step := next_drop(
            RetainedHistory(snapshots, start, end - start, end), history_bytes_max=1000, snapshots_kept=3
        ):
            if isinstance(step, DropSnapshot):
                snapshots = [snapshot for snapshot in snapshots if snapshot[0] != step.zxid]
            else:
                start = min(step.zxid, start + 8)
        assert len(snapshots) <= 3
        reaches.append(end - snapshots[0][0])
    assert min(reaches[100:]) > 450


@given(
    zxids=st.lists(st.integers(1, 100), min_size=1, max_size=6, unique=True).map(sorted),
    start=st.integers(0, 100),
    budget=st.integers(0, 60),
    kept=st.integers(0, 6),
)
def test_purging_always_keeps_what_recovery_needs(zxids: list[int], start: int, budget: int, kept: int) -> None:
    """Followed to its end, the plan keeps the newest snapshot and an unbroken log from there."""
    start = min(start, zxids[0])
    snapshots = [(zxid, 7) for zxid in zxids]
    for _ in range(20):
        step = drop(snapshots, start, log_bytes=100 - start, budget=budget, kept=kept)
        if isinstance(step, DropSnapshot):
            snapshots = [snapshot for snapshot in snapshots if snapshot[0] != step.zxid]
        elif isinstance(step, DropLog):
            assert start < step.zxid <= zxids[-1]
            start = step.zxid
        else:
            break
    assert step is None
    assert snapshots[-1][0] == zxids[-1]
    assert start <= snapshots[0][0]


def grown(root: Path, history_bytes_max: int, snapshots_kept: int = 9) -> tuple[Store, LogHistory]:
    """Make a store with 5 snapshots, 100 segments apart."""
    store = Store.open(root, history_bytes_max=history_bytes_max, snapshots_kept=snapshots_kept)
    store.recover()
    history = LogHistory()
    for _ in range(5):
        store.append(history.fill(100, bytes(200)))
        history.checkpoint(store)
        store.take_snapshot()
    store.append(history.fill(10))
    return store, history


def test_purging_comes_down_to_the_budget_in_steps(tmp_path: Path) -> None:
    store, _ = grown(tmp_path, history_bytes_max=650_000)
    before = store.sizes()
    assert before.log_used_bytes + before.snapshots_bytes > 650_000
    assert store.purge(steps_max=1)
    assert not store.purge()
    after = store.sizes()
    assert after.log_used_bytes + after.snapshots_bytes <= 650_000
    assert len(store.snapshots.all()) > 1
    store.close()


def test_history_since_an_installed_tree_stays_readable_within_the_budget(tmp_path: Path) -> None:
    history = LogHistory()
    history.fill(50)
    store = Store.open(tmp_path)
    store.recover()
    incoming = store.begin_incoming()
    began = send(history, incoming)
    store.install(incoming)
    for _ in range(5):
        store.append(history.fill(20))
        store.snapshot_installed_tree()
        history.checkpoint(store)
        store.take_snapshot()
        assert not store.purge()
    with open_source(tmp_path) as source:
        assert source.info.reach == [(began.zxid, history.tree.zxid)]
        assert len(source.info.snapshots) == 3
    store.close()


def test_retained_history_is_reported_in_bytes_zxid_and_time(tmp_path: Path) -> None:
    store, history = grown(tmp_path, history_bytes_max=650_000)
    keeping = HistoryGauge(store)
    kept = keeping.measure()
    used_bytes = store.log.used_bytes() + sum(map(size_bytes, store.snapshots.all()))
    time_ms = segments_.txns(history.segments[0])[0].time_ms
    assert kept == HistoryExtent(used_bytes, 650_000, 0, time_ms)
    while store.purge():
        pass
    kept = keeping.measure()
    assert kept.used_bytes <= 650_000
    oldest = store.snapshots.all()[0].zxid
    assert (kept.oldest_zxid, kept.oldest_ms) == (oldest, time_ms)
    assert same(tree_at(store, kept.oldest_zxid), tree_at(store, oldest))
    store.close()


def test_a_new_store_reports_no_time(tmp_path: Path) -> None:
    with_store = Store.open(tmp_path)
    with_store.recover()
    kept = HistoryGauge(with_store).measure()
    assert (kept.oldest_zxid, kept.oldest_ms) == (0, None)
    with_store.close()


def test_the_budget_is_recorded_for_offline_inspection(tmp_path: Path) -> None:
    for budget in (5_000_000, 6_000_000):
        store = Store.open(tmp_path, history_bytes_max=budget)
        store.recover()
        store.close()
        with open_source(tmp_path) as source:
            assert source.info.history_bytes_max == budget


def test_after_the_hardest_purge_both_checkpoint_and_snapshot_can_be_recovered_from(tmp_path: Path) -> None:
    store, history = grown(tmp_path, history_bytes_max=0)
    assert not store.purge()
    assert [snapshot.zxid for snapshot in store.snapshots.all()] == [EPOCH + 500]
    assert store.log.start.zxid == EPOCH + 500
    assert same(tree_at(store, EPOCH + 510), history.tree)
    store.close()
    store = Store.open(tmp_path)
    assert same(store.recover().tree, history.tree)
    store.close()


@pytest.mark.parametrize(("tree", "log"), [(1, 0), (10, 40), (190, 512), (300, 296), (440, 128), (5_000, 512)])
def test_the_log_between_snapshots_grows_with_the_tree_but_leaves_room_for_history(tree: int, log: int) -> None:
    assert log_bytes_between_snapshots(tree << 20, 1 << 30) == log << 20


def test_a_learner_keeps_the_log_but_no_snapshot_beyond_the_budget() -> None:
    history = RetainedHistory([(50, 5), (80, 5)], log_start_zxid=50, log_bytes=90, checkpoint_zxid=100)
    assert next_drop(history, history_bytes_max=60, snapshots_kept=3, needed_zxid=50, free_bytes=99) == DropSnapshot(50)
