"""When the timer writes, and what it leaves as it was."""

import os
import shutil
from collections.abc import Iterator
from itertools import combinations
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio
import trio.testing
from hypothesis import given
from hypothesis import strategies as st

from tests.server.host.passing_time import pass_time
from tests.storage.histories import History, create
from zkstore.common.clock import wall_ms
from zkstore.errors import ConfigError, DiskFullError, StorageError
from zkstore.server.config.loading import load
from zkstore.server.host import snapshot_timer
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.server.host.machine import RealMachine
from zkstore.server.host.snapshot_timer import SnapshotTimer, default_interval_s, pause_s
from zkstore.storage.damage import CHECKPOINT
from zkstore.storage.disk_space import DiskSpace
from zkstore.storage.store import HistoryGauge, Store

MIB = 1 << 20


class Files:
    """A store with its tree. Ten txns make a checkpoint due."""

    def __init__(self, root: Path, snapshots_kept: int = 3) -> None:
        self.store = Store.open(root, snapshots_kept=snapshots_kept)
        self.store.recover()
        self.history = History()
        self.checkpoints = Checkpoints(self.history.tree, RealMachine(self.store), checkpoint_txns=10)

    def timer(self, interval_s: float | None = 2, server_id: int | None = None) -> SnapshotTimer:
        """Return a timer whose wall clock is right at first, and then follows trio's."""
        machine = RealMachine(self.store)
        offset_ms = wall_ms() + 1 - round(trio.current_time() * 1000)
        machine.wall_ms = lambda: offset_ms + round(trio.current_time() * 1000)
        return SnapshotTimer(machine, self.checkpoints, interval_s, server_id)

    def set_age(self, age_s: float) -> None:
        """Set the age of the newest snapshot, or else that of the data directory."""
        newest = self.store.snapshots.newest()
        time_s = wall_ms() / 1000 - age_s
        os.utime(self.store.directory.format if newest is None else newest.path, (time_s, time_s))

    def write(self, size_bytes: int = 0) -> None:
        self.store.append([self.history.add(create(b"/n%d" % self.history.tree.zxid, bytes(size_bytes)), epoch=0)])

    def zxids(self) -> tuple[int, list[int]]:
        """Return the zxids of the checkpoint and of the snapshots."""
        history = self.store.history()
        return history.checkpoint_zxid, [zxid for zxid, _ in history.snapshots]


@pytest.fixture
def files(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Files]:
    files = Files(tmp_path, getattr(request, "param", 3))
    yield files
    files.store.close()


async def seconds_to_snapshot(files: Files, clock: trio.testing.MockClock, step_s: float = 5) -> float:
    """Write a txn, and let time pass until it is in a snapshot."""
    files.write()
    began_s = trio.current_time()
    await pass_time(clock, 0)
    while files.history.tree.zxid not in files.zxids()[1]:
        assert trio.current_time() - began_s < 5_000
        await pass_time(clock, step_s)
    return trio.current_time() - began_s


@pytest.mark.parametrize(
    ("tree_mib", "interval_s"), [(0, 300), (4, 300), (6, 450), (60, 4_500), (1_152, 86_400), (9_000, 86_400)]
)
def test_the_default_interval_grows_with_the_tree(tree_mib: int, interval_s: int) -> None:
    assert default_interval_s(tree_mib * MIB) == interval_s


@pytest.mark.trio
@pytest.mark.parametrize(("setting", "interval_s"), [(None, 300), (100, 100)])
async def test_each_interval_with_a_write_gets_a_snapshot_and_the_newest_are_kept(
    files: Files, mock_clock: trio.testing.MockClock, nursery: trio.Nursery, setting: int | None, interval_s: int
) -> None:
    nursery.start_soon(files.timer(setting).run)
    for _ in range(5):
        assert await seconds_to_snapshot(files, mock_clock) == pytest.approx(interval_s, abs=11)
    for _ in range(3):
        await pass_time(mock_clock, interval_s)
    assert files.zxids() == (5, [3, 4, 5])
    assert files.checkpoints.duration_ms.count == 5


@pytest.mark.trio
@pytest.mark.parametrize("files", [1, 3], indirect=True)
@pytest.mark.parametrize(("setting", "interval_s"), [(None, 600), (100, 100)])
async def test_a_tree_beyond_all_limits_of_history_gets_its_snapshot_and_does_not_count_against_the_budget(
    files: Files, mock_clock: trio.testing.MockClock, nursery: trio.Nursery, setting: int | None, interval_s: int
) -> None:
    files.store.history_bytes_max = MIB
    for _ in range(16):
        files.write(MIB // 2)
    nursery.start_soon(files.timer(setting).run)
    for _ in range(2):
        assert await seconds_to_snapshot(files, mock_clock) == pytest.approx(interval_s, abs=20)
    assert files.zxids() == (18, [18])
    assert HistoryGauge(files.store).measure().used_bytes == files.store.log.used_bytes()


@pytest.mark.trio
async def test_the_default_interval_follows_the_size_on_disk_of_values_that_fill_pages_badly(
    files: Files, mock_clock: trio.testing.MockClock, nursery: trio.Nursery
) -> None:
    files.store.append([files.history.add(create(b"/%d" % n, bytes(2_100)), epoch=0) for n in range(1_500)])
    await files.timer().write()
    interval_s = default_interval_s(files.store.history().snapshots_bytes)
    assert interval_s > 400
    nursery.start_soon(files.timer(None).run)
    assert await seconds_to_snapshot(files, mock_clock) == pytest.approx(interval_s, abs=15)


@pytest.mark.trio
@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize(("age_s", "wait_s"), [(200, 100), (90_000, 0), (-90_000, 0)], ids=["", "overdue", "set back"])
async def test_a_restart_does_not_postpone_the_snapshot(
    files: Files, mock_clock: trio.testing.MockClock, nursery: trio.Nursery, has_snapshot: bool, age_s: int, wait_s: int
) -> None:
    if has_snapshot:
        files.write()
        await files.timer().write()
    files.set_age(age_s)
    nursery.start_soon(files.timer(None).run)
    assert await seconds_to_snapshot(files, mock_clock) == pytest.approx(wait_s, abs=15)
    assert await seconds_to_snapshot(files, mock_clock) == pytest.approx(300, abs=11)


@pytest.mark.trio
async def test_the_interval_counts_from_a_snapshot_that_writes_have_caused(
    files: Files, mock_clock: trio.testing.MockClock, nursery: trio.Nursery
) -> None:
    nursery.start_soon(files.timer(None).run)
    await pass_time(mock_clock, 0)
    await pass_time(mock_clock, 200)
    files.write()
    await files.checkpoints.write(with_snapshot=True)
    files.set_age(-200)  # The real clock has stood still.
    assert await seconds_to_snapshot(files, mock_clock) == pytest.approx(300, abs=11)


@pytest.mark.trio
@pytest.mark.parametrize("server_id", [None, 1])
@pytest.mark.parametrize(
    ("setting", "age_s", "is_copied"),
    [(None, 1_900, True), (None, 600, False), (3_000, 1_900, False)],
    ids=["second half", "first half", "set interval"],
)
async def test_a_checkpoint_late_in_a_default_interval_is_copied_so_that_the_txns_after_it_stay_quick_to_read(
    files: Files,
    mock_clock: trio.testing.MockClock,
    nursery: trio.Nursery,
    monkeypatch: pytest.MonkeyPatch,
    server_id: int | None,
    setting: int | None,
    age_s: int,
    is_copied: bool,
) -> None:
    monkeypatch.setattr(snapshot_timer, "default_interval_s", lambda _: 3_000)
    files.write()
    await files.checkpoints.write(with_snapshot=True)
    files.set_age(age_s)
    monkeypatch.setattr(files.checkpoints, "_is_snapshot_worthwhile", lambda: False)  # as for a large tree
    nursery.start_soon(files.timer(setting, server_id).run)
    await pass_time(mock_clock, 0)
    files.write()
    await files.checkpoints.write()
    files.write()
    for _ in range(3):
        await pass_time(mock_clock, 300)
    assert files.zxids() == (2, [1, 2] if is_copied else [1])
    assert files.store.history().timed_zxids == ({2} if is_copied else set())

    next_s = 3_000 - 600 if is_copied else 3_000 - 900 - age_s
    assert await seconds_to_snapshot(files, mock_clock, step_s=50) == pytest.approx(next_s, abs=200)


@pytest.mark.trio
@pytest.mark.parametrize("interval_s", [120, 420, 480, 720])
async def test_a_member_keeps_a_set_interval_of_any_length(
    files: Files, mock_clock: trio.testing.MockClock, nursery: trio.Nursery, interval_s: int
) -> None:
    nursery.start_soon(files.timer(interval_s, server_id=1).run)
    await seconds_to_snapshot(files, mock_clock, step_s=10)
    for _ in range(2):
        assert await seconds_to_snapshot(files, mock_clock, step_s=10) == pytest.approx(interval_s, abs=11)


@pytest.mark.trio
async def test_a_failure_is_no_longer_reported_once_writes_have_caused_a_snapshot(
    files: Files, mock_clock: trio.testing.MockClock, nursery: trio.Nursery
) -> None:
    timer = files.timer(3_600)
    nursery.start_soon(timer.run)
    await pass_time(mock_clock, 0)
    files.write()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(files.store.checkpoint, "copy_to", Mock(side_effect=DiskFullError("the quota is exceeded")))
        await timer.write()
    await pass_time(mock_clock, 20)
    assert "has failed" in timer.skip_reason
    await files.checkpoints.write(with_snapshot=True)
    await pass_time(mock_clock, 20)
    assert not timer.skip_reason


@pytest.mark.trio
@pytest.mark.parametrize("interval_s", [None, 3_600])
async def test_overdue_members_that_start_together_keep_their_different_moments(
    tmp_path: Path, mock_clock: trio.testing.MockClock, interval_s: int | None
) -> None:
    members = {server_id: Files(tmp_path / str(server_id)) for server_id in (1, 2, 3)}
    moments_s: dict[int, float] = {}
    async with trio.open_nursery() as nursery:
        for server_id, files in members.items():
            files.write()
            files.set_age(90_000)
            nursery.start_soon(files.timer(interval_s, server_id).run)
        await pass_time(mock_clock, 0)
        for _ in range(63):
            await pass_time(mock_clock, 5)
            moments_s = {key: trio.current_time() for key, files in members.items() if files.zxids()[1]} | moments_s
        nursery.cancel_scope.cancel()
    for files in members.values():
        files.store.close()
    assert len(moments_s) == 3
    assert all(abs(one - other) > 60 for one, other in combinations(moments_s.values(), 2))


@pytest.mark.trio
async def test_a_member_that_had_to_skip_does_not_wait_for_another_interval(
    files: Files, mock_clock: trio.testing.MockClock, nursery: trio.Nursery
) -> None:
    timer = files.timer(None, server_id=1)
    files.write()
    files.set_age(90_000)
    files.checkpoints.backups.add(lambda: True)
    nursery.start_soon(timer.run)
    await pass_time(mock_clock, 0)
    await pass_time(mock_clock, 301)
    assert timer.skip_reason == "a backup is running"
    files.checkpoints.backups.clear()
    assert await seconds_to_snapshot(files, mock_clock) <= 15
    assert not timer.skip_reason


@pytest.mark.trio
@pytest.mark.parametrize(("spare_mib", "zxids"), [(1, (0, [])), (4, (0, [])), (6, (4, [4]))])
async def test_the_timer_makes_no_disk_low(
    files: Files, monkeypatch: pytest.MonkeyPatch, spare_mib: int, zxids: tuple[int, list[int]]
) -> None:
    for _ in range(4):
        files.write(600_000)
    low_bytes = DiskSpace(0, 1 << 30).low_bytes(0)
    capacity_bytes = low_bytes + files.store.sizes().total_bytes + spare_mib * MIB
    monkeypatch.setattr(DiskSpace, "at", lambda _: DiskSpace(capacity_bytes - files.store.sizes().total_bytes, 1 << 30))
    await files.timer().write()
    assert files.zxids() == zxids
    assert DiskSpace.at(Path()).free_bytes >= low_bytes


@pytest.mark.trio
@pytest.mark.parametrize("name", [".", "tree", "tree/data.mdb"])
async def test_the_timer_waits_while_the_checkpoint_is_read_only(files: Files, tmp_path: Path, name: str) -> None:
    timer = files.timer()
    files.write()
    await timer.write()
    files.write()
    with pytest.MonkeyPatch.context() as patch:  # Modes do not bind root.
        patch.setattr(os, "access", lambda path, _: path != tmp_path / name)
        await timer.write()
    assert files.zxids() == (1, [1])
    await timer.write()
    assert files.zxids() == (2, [1, 2])


@pytest.mark.trio
async def test_an_interval_of_zero_means_never(files: Files) -> None:
    files.write()
    await files.timer(0).run()
    assert files.zxids() == (0, [])


@pytest.mark.trio
@pytest.mark.parametrize("files", [1], indirect=True)
async def test_the_timer_does_not_put_off_the_snapshots_of_many_writes_and_of_a_stop(
    files: Files, mock_clock: trio.testing.MockClock, nursery: trio.Nursery
) -> None:
    nursery.start_soon(files.checkpoints.run)
    timer = files.timer()
    for _ in range(12):
        files.write()
        await timer.write()
        await pass_time(mock_clock, 60)
    assert files.zxids() == (12, [10, 12])
    assert files.store.history().timed_zxids == {12}
    await files.checkpoints.write_final()
    assert files.zxids() == (12, [12])


@pytest.mark.trio
async def test_frequent_crashes_do_not_let_the_log_outgrow_its_budget(
    files: Files, mock_clock: trio.testing.MockClock
) -> None:
    files.store.history_bytes_max = 1 << 20
    for zxid in range(9):
        assert files.store.log.start.zxid == 0, zxid
        files.checkpoints = Checkpoints(files.history.tree, RealMachine(files.store), checkpoint_txns=10)
        files.write(1_000_000)
        await files.timer().write()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(files.checkpoints.run)
            await trio.testing.wait_all_tasks_blocked()
            await pass_time(mock_clock, 1)
            nursery.cancel_scope.cancel()
    assert files.zxids() == (9, [9])
    assert files.store.log.used_bytes() < 2_000_000


@pytest.mark.trio
async def test_after_a_crash_the_timer_still_replaces_only_its_own_snapshot(files: Files, tmp_path: Path) -> None:
    for _ in range(3):
        files.write()
        await files.timer().write()
        await files.checkpoints.write(with_snapshot=True)
    for zxid in (4, 5):
        files.write()
        await files.timer().write()
        files.store.abandon()
        files.store = Store.open(tmp_path)
        files.store.recover()
        files.checkpoints = Checkpoints(files.history.tree, RealMachine(files.store), checkpoint_txns=10)
        assert files.zxids() == (zxid, [1, 2, 3, zxid])


@pytest.mark.trio
async def test_a_rewritten_snapshot_stays_timed(files: Files, tmp_path: Path) -> None:
    files.write()
    await files.timer().write()
    files.store.snapshots.replace(1, shutil.copytree(files.store.directory.tree, tmp_path / "copy"))
    assert files.store.history().timed_zxids == {1}


@pytest.mark.trio
@pytest.mark.parametrize("obstacle", ["low on space", "a scrub", "a backup", "has failed"])
async def test_the_timer_says_why_it_has_skipped_a_snapshot_until_it_takes_one(files: Files, obstacle: str) -> None:
    def fail(*_: object) -> None:
        raise DiskFullError("the quota is exceeded")

    timer = files.timer()
    files.write()
    with pytest.MonkeyPatch.context() as patch:
        if obstacle == "low on space":
            patch.setattr(DiskSpace, "at", lambda _: DiskSpace(1 << 20, 1 << 30))
        elif obstacle == "a scrub":
            patch.setattr(files.checkpoints, "scrubbed", CHECKPOINT)
        elif obstacle == "a backup":
            patch.setattr(files.checkpoints, "backups", [lambda: True])
        else:
            patch.setattr(files.store.checkpoint, "copy_to", fail)
        await timer.write()
    assert files.zxids() == (1 if obstacle == "has failed" else 0, [])
    assert obstacle in timer.skip_reason
    await timer.write()
    assert files.zxids() == (1, [1])
    assert not timer.skip_reason


@pytest.mark.trio
@pytest.mark.parametrize("files", [1], indirect=True)
async def test_timed_snapshots_do_not_pile_up_even_if_one_cannot_be_removed(
    files: Files, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(files.store.snapshots, "remove", Mock(side_effect=StorageError("it is read-only")))
    timer = files.timer()
    for _ in range(4):
        files.write()
        await timer.write()
    assert files.zxids() == (2, [1, 2])
    assert "has failed" in timer.skip_reason


@given(starts_s=st.lists(st.integers(0, 1 << 31), min_size=2, max_size=7), first_id=st.integers(0, 248))
def test_members_write_at_different_moments_whenever_they_started(starts_s: list[int], first_id: int) -> None:
    moments_s = [at + pause_s(300, server_id, at) for server_id, at in enumerate(starts_s, first_id)]
    assert all(20 < (one - other) % 300 < 280 for one, other in combinations(moments_s, 2))


@pytest.mark.parametrize(("text", "seconds"), [("0", 0), ("0s", 0), ("2s", 2), ("60", 60), ("1h30m", 5400)])
def test_the_interval_is_a_duration_or_a_number_of_seconds(text: str, seconds: int) -> None:
    config, _ = load(None, {"snapshot_interval": text}, {})
    assert config.snapshot_interval == seconds


@pytest.mark.parametrize("text", ["-1", "1ms", "soon", "nan", "1.2.3"])
def test_a_bad_interval_is_explained(text: str) -> None:
    with pytest.raises(ConfigError, match="such as 30s"):
        load(None, {"snapshot_interval": text}, {})
