"""Snapshots by the clock cost no history, neither at once nor after weeks."""

from contextlib import closing
from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.storage.histories import History
from tests.storage.sample_stores import running
from tools.crash.powercut.operations import power_cuts
from zkstore.storage import retention, snapshots
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.lmdb_rewrite import rewrite_image
from zkstore.storage.retention import DropLog, RetainedHistory
from zkstore.storage.store import Store

BUDGET = 1 << 30
NEVER = 1 << 30
STEP_BYTES = 2 << 20  # what the log grows by between two zxids of the model


def oldest_readable(history: RetainedHistory) -> int:
    start = history.log_start_zxid
    return start and min([zxid for zxid, _ in history.snapshots if zxid >= start], default=history.checkpoint_zxid)


def after_timer(history: RetainedHistory, size: int, kept: int) -> RetainedHistory:
    zxid = history.checkpoint_zxid
    history = replace(history, snapshots=[*history.snapshots, (zxid, size)], timed_zxids=history.timed_zxids | {zxid})
    while gone := retention.surplus_timed_snapshot(history, history_bytes_max=BUDGET, snapshots_kept=kept):
        left = [each for each in history.snapshots if each[0] != gone]
        history = replace(history, snapshots=left, timed_zxids=history.timed_zxids - {gone})
    return history


def after_purge(history: RetainedHistory, kept: int) -> RetainedHistory:
    while drop := retention.next_drop(history, history_bytes_max=BUDGET, snapshots_kept=kept):
        if isinstance(drop, DropLog):
            start = history.log_start_zxid + 1
            history = replace(history, log_start_zxid=start, log_bytes=history.log_bytes - STEP_BYTES)
        else:
            history = replace(history, snapshots=[each for each in history.snapshots if each[0] != drop.zxid])
    return history


def reaches(size: int, kept: int, every: int, life: int, *, has_timer: bool) -> list[int]:
    """Return how far back history reaches at each step, once the log has filled its budget.

    Writes make a checkpoint due after `every` steps, and the server restarts after `life` steps.
    """
    history = RetainedHistory([], 0, 0, 0)
    copied_zxid = 0
    found = []
    for zxid in range(1, 3_000):
        history = replace(history, log_bytes=history.log_bytes + STEP_BYTES, checkpoint_zxid=zxid)
        if zxid % every == 0 or zxid % life == 0:
            if (zxid - copied_zxid) * STEP_BYTES >= retention.log_bytes_between_snapshots(size, BUDGET):
                history = replace(history, snapshots=[*history.snapshots, (zxid, size)])
                copied_zxid = zxid
            history = after_purge(history, kept)
        elif has_timer:
            history = after_timer(history, size, kept)
        if zxid % life == 0:
            copied_zxid = -NEVER  # The first snapshot after a start does not wait.
        found.append(zxid - oldest_readable(history))
    return found[BUDGET // STEP_BYTES :]


@given(
    is_timed=st.dictionaries(st.integers(1, 99), st.booleans(), max_size=6),
    start=st.just(0) | st.integers(0, 99),
    log_bytes=st.integers(0, 2 * BUDGET),
    size=st.sampled_from([1 << 16, 3 << 20, 15 << 20, 300 << 20]),
    kept=st.integers(1, 6),
)
def test_a_timed_snapshot_keeps_the_oldest_readable_tree_and_adds_at_most_one_to_the_count(
    is_timed: dict[int, bool], start: int, log_bytes: int, size: int, kept: int
) -> None:
    timed_zxids = frozenset(filter(is_timed.get, is_timed))
    before = RetainedHistory([(zxid, size) for zxid in sorted(is_timed)], start, log_bytes, 100, timed_zxids)
    after = after_timer(before, size, kept)
    assert oldest_readable(after) == oldest_readable(before)
    assert len(after.snapshots) <= max(kept, len(before.without_timed_snapshots().snapshots) + 1)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("size", "kept", "life"),
    list(product([1 << 16, 3 << 20, 60 << 20], [2, 3, 5, 30], [NEVER, 7, 97])),
)
@pytest.mark.parametrize("every", [10, 64])
def test_for_weeks_history_reaches_as_far_back_as_without_the_timer(
    size: int, kept: int, every: int, life: int
) -> None:
    timed, untimed = (reaches(size, kept, every, life, has_timer=each) for each in (True, False))
    assert timed == untimed


def test_a_high_count_does_not_let_the_timer_fill_the_budget() -> None:
    history = RetainedHistory([], 0, 0, 0)
    for zxid in range(1, 30):
        history = after_timer(replace(history, checkpoint_zxid=zxid), 4 << 20, kept=500)
    assert history.snapshots_bytes == BUDGET // 16


def test_a_snapshot_that_history_needs_is_not_timed_again_after_a_power_cut(tmp_path: Path) -> None:
    (path := tmp_path / f"{1:016x}").mkdir()
    (path / "timed").touch()
    for cut in power_cuts(tmp_path, lambda: snapshots.Snapshots(tmp_path).take(Checkpoint(tmp_path / "tree"), 1)):
        (snapshot,) = snapshots.Snapshots(cut.root).all()
        assert not (cut.is_done and snapshot.is_timed)


@pytest.mark.parametrize(
    ("kept", "log_bytes", "size", "surplus"),
    [(2, 0, 50, None), (1, 0, 50, 1), (2, 0, 51, 1), (2, 1_500, 50, None), (2, 1_501, 50, 1)],
)
def test_timed_snapshots_stay_until_a_limit_is_exceeded(
    kept: int, log_bytes: int, size: int, surplus: int | None
) -> None:
    history = RetainedHistory([(1, size), (2, 50)], 0, log_bytes, 2, frozenset({1, 2}))
    assert retention.surplus_timed_snapshot(history, history_bytes_max=1_600, snapshots_kept=kept) == surplus


@pytest.mark.parametrize(("start_zxid", "counted"), [(0, []), (4, [5]), (5, [5]), (6, [9]), (10, [])])
def test_a_timed_snapshot_counts_only_if_history_begins_at_it(start_zxid: int, counted: list[int]) -> None:
    history = RetainedHistory([(5, 1), (9, 1)], start_zxid, 0, 10, frozenset({5, 9}))
    assert [zxid for zxid, _ in history.without_timed_snapshots().snapshots] == counted


def write_and_fire_timer(store: Store, history: History) -> snapshots.Snapshot | None:
    store.append(history.fill(1))
    history.checkpoint(store)
    return store.take_timed_snapshot()


@pytest.mark.parametrize(
    ("newest_zxid", "keeps_previous", "surplus"), [(100_001, True, 9), (100_002, True, None), (100_002, False, 9)]
)
def test_the_previous_timed_snapshot_stays_if_the_recent_past_would_need_a_long_replay(
    newest_zxid: int, keeps_previous: bool, surplus: int | None
) -> None:
    history = RetainedHistory([(1, 50), (9, 50), (newest_zxid, 50)], 0, 0, newest_zxid, frozenset({9, newest_zxid}))
    limits = {"history_bytes_max": 10, "snapshots_kept": 1}
    assert retention.surplus_timed_snapshot(history, **limits, keeps_previous=keeps_previous) == surplus


def test_a_learner_gets_a_timed_snapshot_only_if_no_other_is_recent_enough(tmp_path: Path) -> None:
    with running(tmp_path) as store:
        history = History()
        write_and_fire_timer(store, history)
        untimed = store.take_snapshot().zxid
        timed = write_and_fire_timer(store, history).zxid
        for least_zxid, zxid in (0, untimed), (untimed, untimed), (untimed + 1, timed):
            with closing(store.open_outgoing(least_zxid)) as outgoing:
                assert outgoing.mark.zxid == zxid
        assert store.open_outgoing(timed + 1) is None


def test_the_timer_copies_each_checkpoint_once(tmp_path: Path) -> None:
    with running(tmp_path) as store:
        assert store.take_timed_snapshot() is None
        assert write_and_fire_timer(store, History()) is not None
        assert store.take_timed_snapshot() is None


@pytest.mark.parametrize(("first", "second"), list(product([False, True], repeat=2)))
def test_a_snapshot_is_timed_while_only_the_timer_has_asked_for_it(tmp_path: Path, first: bool, second: bool) -> None:
    with running(tmp_path) as store:
        history = History()
        store.append(history.fill(1))
        history.checkpoint(store)
        for is_timed in (first, second):
            snapshot = store.snapshots.take(store.checkpoint, history.tree.zxid, is_timed=is_timed)
        assert snapshot.is_timed == (first and second)

        rewrite_image(snapshot.path, tmp_path / "copy", None, lambda _, record: record, lambda: None)
        store.snapshots.replace(snapshot.zxid, tmp_path / "copy")
        assert snapshot.is_timed == (first and second)
