"""What the simulated disk keeps and what it may lose."""

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

import pytest

from tools.sim.world.clock import Clock, Scheduler
from tools.sim.world.disk import DiskCondition, Image, SimulatedDisk
from tools.sim.world.machine import SimulatedMachine
from zkstore.consensus.effects import (
    Adopt,
    Append,
    Install,
    InstallBegin,
    InstallRows,
    Promise,
    SetEnsembleId,
    TruncateLog,
)
from zkstore.errors import DamageError, DiskFullError
from zkstore.model.tree import Tree
from zkstore.model.txns import ERROR, ErrorTxn
from zkstore.protocol import segment as segments
from zkstore.protocol.messages import ENROLLED, FRESH
from zkstore.protocol.segment import Segment
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.server.host.disk import Disk
from zkstore.server.host.disk_tasks import Task, TaskReport

EMPTY = Tree.new()


class Bench:
    """A node with the server's disk queue, and nothing above it."""

    life = 0

    def __init__(self, seed: int = 1) -> None:
        self.scheduler, self.random = Scheduler(), Random(seed)
        self.clock = Clock(self.scheduler, 0, 0)
        self.reports: list[TaskReport] = []
        self.removed: list[Segment] = []
        self.disk = SimulatedDisk(self.scheduler, self.random, DiskCondition(1000, 0), Image.of(EMPTY, 0), self)
        self.boot()

    def boot(self) -> int:
        self.tree = self.disk.recover(committed_only=True).tree
        self.machine = SimulatedMachine(self, lambda: self.reports.extend(self.queue.take_reports()))
        self.queue = Disk(self.machine, self.machine.start_thread)
        return self.tree.zxid

    def crash(self, part: float, *, is_power: bool = False) -> None:
        self.life += 1
        self.machine.crash(part)
        self.disk.crash(is_power=is_power)

    def run(self, us: int, *tasks: Task) -> None:
        if tasks:
            self.queue.submit(tasks)
        self.scheduler.run(self.scheduler.now_us + us, lambda: False)

    def checkpoint(self) -> None:
        self.machine.start_soon(Checkpoints(self.tree, self.machine, checkpoint_txns=1).write)

    def post(self, life: int, event: Callable[..., None], *arguments: Any) -> None:
        if life == self.life:
            event(*arguments)

    def on_disk_tasks(self, tasks: Sequence[Task], moment: str) -> bool:
        return False

    def disk_changed(self, appended: Sequence[Segment], removed: list[Segment]) -> None:
        self.removed += removed

    def checkpoint_written(self, image: Image) -> None:
        pass


def chain(count: int) -> list[Segment]:
    found: list[Segment] = []
    prev_zxid = prev_crc = 0
    for number in range(1, count + 1):
        txn = ErrorTxn(ERROR, 0, 0, number, 0)
        found.append(
            segments.encode(
                [txn], prev_zxid=prev_zxid, first_zxid=number, digest_zxid=0, digest=EMPTY.digest, prev_crc=prev_crc
            )
        )
        prev_zxid, prev_crc = found[-1].last_zxid, found[-1].crc
    return found


@pytest.fixture
def bench() -> Bench:
    return Bench()


def arriving(digest: int = EMPTY.digest) -> list[Task]:
    return [InstallBegin(9, 77, digest), InstallRows(tuple(EMPTY.records.items())), Install(9, ())]


def test_writes_take_time_and_are_reported_in_order(bench: Bench) -> None:
    one, two = chain(2)
    tasks: list[Task] = [Promise(3), Append(one), Append(two), Adopt(3), SetEnsembleId(b"e" * 16)]
    bench.run(900, *tasks)
    assert not bench.disk.promised_epoch
    bench.run(10_000)
    assert [report.task for report in bench.reports] == tasks
    assert round(bench.reports[0].took_ms, 3) == 1
    log = bench.disk.log
    assert (log.epochs, log.ensemble_id, log.read_some()) == ((3, 3), b"e" * 16, [one, two])


@pytest.mark.parametrize(("part", "kept"), [(0.0, 0), (0.5, 2), (1.0, 4)])
def test_a_crash_keeps_a_prefix_of_the_write_and_nothing_behind_it(bench: Bench, part: float, kept: int) -> None:
    bench.run(500, *map(Append, chain(4)), Promise(1))
    bench.crash(part)
    bench.run(10_000)
    assert (len(bench.disk.log.segments), bench.disk.promised_epoch, bench.reports) == (kept, 0, [])


def test_a_snapshot_replaces_everything_atomically(bench: Bench) -> None:
    *parts, end = arriving()
    bench.run(20_000, *map(Append, chain(3)), *parts)
    assert bench.disk.log.segments == chain(3) and bench.disk.files.checkpoint is None
    bench.run(10_000, end)
    assert bench.disk.log.start == bench.disk.log.end == (9, 77)
    assert bench.removed == chain(3)
    assert bench.boot() == 9


def test_a_snapshot_with_another_digest_fails(bench: Bench) -> None:
    bench.run(20_000, *map(Append, chain(1)), *arriving(5), Promise(2))
    assert isinstance(bench.reports[-1].error, DamageError)
    assert (bench.disk.log.segments, bench.disk.promised_epoch) == (chain(1), 0)


def test_a_snapshot_waits_for_the_checkpoint_that_is_being_written(bench: Bench) -> None:
    with bench.machine.tree_lock:
        bench.run(100_000, *arriving())
        assert bench.disk.log.end == (0, 0)
    bench.run(100_000)
    assert bench.disk.log.end == (9, 77)


def test_a_full_disk_refuses_and_loses_nothing(bench: Bench) -> None:
    one, two, three = chain(3)
    bench.run(5_000, Append(one))
    bench.disk.condition.is_full = True
    bench.run(5_000, Append(two), Append(three))
    assert isinstance(bench.reports[-1].error, DiskFullError)
    assert bench.disk.log.segments == [one] and bench.disk.trusted


def test_a_failing_disk_may_have_carried_out_the_write_and_is_not_trusted() -> None:
    found = set()
    for bench in map(Bench, range(20)):
        bench.disk.condition.is_failing = True
        bench.run(5_000, Promise(1))
        assert bench.reports[-1].is_fatal and not bench.disk.trusted
        found.add(bench.disk.promised_epoch)
    assert found == {0, 1}


def test_a_stalled_disk_completes_no_write_until_the_stall_ends(bench: Bench) -> None:
    bench.disk.condition.stalled_until_us = 50_000
    bench.run(49_000, Promise(1))
    assert bench.disk.promised_epoch == 0
    bench.run(2_000)
    assert [report.task for report in bench.reports] == [Promise(1)]


def test_truncation_reports_the_removed_segments(bench: Bench) -> None:
    one, two, three = chain(3)
    bench.run(20_000, *map(Append, (one, two, three)), TruncateLog(one.last_zxid))
    assert (bench.disk.log.end, bench.removed) == ((one.last_zxid, one.crc), [two, three])


@pytest.mark.parametrize(
    ("after_us", "is_power", "zxids"),
    [(0, False, {2}), (10_000, False, {3}), (10_000, True, {0, 2, 3}), (2_000_000, True, {3})],
)
def test_a_start_applies_the_log_as_far_as_the_marker_had_reached(
    after_us: int, is_power: bool, zxids: set[int]
) -> None:
    found = set()
    for bench in map(Bench, range(20)):
        bench.disk.set(2)
        bench.run(20_000, *map(Append, chain(4)))
        bench.disk.set(3)
        bench.run(after_us)
        bench.crash(0, is_power=is_power)
        found.add(bench.boot())
    assert found == zxids


@pytest.mark.parametrize("crashes", [False, True])
def test_a_checkpoint_purges_all_but_the_last_segment_unless_a_crash_comes_first(bench: Bench, crashes: bool) -> None:
    bench.run(20_000, *map(Append, chain(4)))
    bench.disk.files.committed_zxid, bench.disk.segments_kept = 4, 0
    assert bench.boot() == 4
    bench.disk.files.committed_zxid = 0
    bench.disk.condition.stalled_until_us = 30_000
    bench.checkpoint()
    bench.run(5_000)
    if crashes:
        bench.crash(1.0)
    bench.run(100_000)
    assert bench.disk.log.segments == chain(4)[0 if crashes else 3 :]
    assert bench.boot() == (0 if crashes else 4)


def test_a_wiped_disk_is_a_new_one(bench: Bench) -> None:
    disk = bench.disk
    bench.run(20_000, *arriving(), Adopt(3, True), SetEnsembleId(b"e" * 16))
    assert disk.log.enrolment == ENROLLED
    bench.crash(0)
    disk.wipe()
    assert (disk.log.epochs, disk.log.ensemble_id, disk.log.enrolment) == ((0, 0), None, FRESH)
    assert disk.log.end == disk.log.start == (0, 0) and bench.boot() == 0


def test_positions_and_reading_follow_the_contract(bench: Bench) -> None:
    all_four = chain(4)
    bench.run(20_000, *map(Append, all_four))
    bench.disk.log.drop_before(2)
    log = bench.disk.catch_up_log()
    assert log.start == (2, all_four[1].crc)
    assert log.end_at_or_before(1) is None
    assert log.end_at_or_before(2) == (2, all_four[1].crc)
    assert log.end_at_or_before(99) == (4, all_four[3].crc)
    assert log.read(2, 1) == [all_four[2]]
    assert log.read(2, 1 << 20) == all_four[2:]
    assert log.read(4, 1 << 20) == []


def test_bit_rot_is_detected_by_reads_and_by_recovery(bench: Bench) -> None:
    assert not bench.disk.log.rot(0.5, 1)
    bench.run(20_000, *map(Append, chain(4)))
    assert bench.disk.log.rot(0.5, 500)
    log = bench.disk.catch_up_log()
    assert len(log.read(0, 1)) == 1 and not bench.disk.damage.places
    assert log.read(0, 1 << 20) == [] and bench.disk.damage.needs_checkpoint
    with pytest.raises(DamageError):
        bench.boot()
