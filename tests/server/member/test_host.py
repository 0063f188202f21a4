"""The host of a standalone server, with a fake disk that the test controls."""

from __future__ import annotations

import logging
import select
import threading
from collections.abc import Iterator, Sequence
from types import SimpleNamespace
from typing import Any, cast

import pytest

from tests.waiting import DEADLINE_S
from tools.harness.raw_client import Reply, connect_request, create
from zkstore import limits
from zkstore.errors import DiskFullError, StorageError
from zkstore.model.tree import Tree
from zkstore.protocol.segment import Segment
from zkstore.replica.connection import ClientConnection
from zkstore.replica.member import StateMachine
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.standalone import standalone_member
from zkstore.replica.turns import Turns
from zkstore.server.member import disk_tasks, host
from zkstore.server.member.checkpoints import Checkpoints
from zkstore.server.member.disk_tasks import Probe, TaskReport
from zkstore.server.member.host import Batching, Host
from zkstore.server.member.peers import NoPeers
from zkstore.storage.store import Store

pytestmark = pytest.mark.request_path


class FakeDisk:
    """A fake disk that checks the segment chain as the log does.

    The writer sets `is_asked`, and blocks while `gate` is clear. The errors in `failures` are raised first. Each commit
    takes `takes_s` by the disk's own clock.
    """

    def __init__(self) -> None:
        self.segments: list[Segment] = []
        self.threads: list[str] = []
        self.failures: list[StorageError | None] = []
        self.gate, self.is_asked = threading.Event(), threading.Event()
        self.gate.set()
        self.clock_s = self.takes_s = 0.0
        self.log = self.segments

    def set_version(self, version: int, overflowed_zxid: int) -> None:
        """Do nothing: every release can read this disk."""

    def append(self, segments: Sequence[Segment]) -> None:
        self.is_asked.set()
        assert self.gate.wait(DEADLINE_S), "the test never let the disk write"
        self.threads.append(threading.current_thread().name)
        self.clock_s += self.takes_s
        failure = self.failures.pop(0) if self.failures else None
        if failure is not None:
            raise failure
        for segment in segments:
            end = (self.segments[-1].last_zxid, self.segments[-1].crc) if self.segments else (0, 0)
            if (segment.prev_zxid, segment.prev_crc) != end:
                raise StorageError("the segment does not continue the log")
            self.segments.append(segment)


class World:
    """One client, one replica, one host, one disk."""

    def __init__(self, disk: FakeDisk) -> None:
        self.disk = disk
        self.replica = Replica(
            Tree.new(),
            ReplicaSettings(),
            now_ms=0,
            time_ms=0,
            last_crc=0,
            make_password=lambda: bytes(16),
        )
        member = standalone_member(self.replica)
        member.start()
        checkpoints = SimpleNamespace(lock=threading.Lock(), resume=lambda tree: None)
        self.host = Host(member, cast(Store, cast(Any, self.disk)), cast(Checkpoints, checkpoints), NoPeers())
        self.client = self.replica.open_connection(("127.0.0.1", 1))
        self.replica.receive(self.client, connect_request())
        self.write_out()
        self.codes()

    def write(self, *numbers: int) -> None:
        """Send requests whose xid is their number, without handing them to the disk yet."""
        for number in numbers:
            self.replica.receive(self.client, create(number, b"/n%d" % number))

    def collect(self) -> None:
        """Wait for the writer's report, and take it."""
        with select.epoll() as epoll:
            epoll.register(self.host.disk.descriptor, select.EPOLLIN)
            assert epoll.poll(10), "the writer reports nothing"
        self.host.acknowledge()

    def write_out(self) -> None:
        self.host.seal()
        while self.host.disk.is_busy:
            self.collect()

    def codes(self) -> list[tuple[int, int]]:
        """Return the xid and error code of each reply since the last call."""
        return [(reply.xid, reply.code) for reply in replies(self.client)]

    def quicken(self) -> None:
        """Write until the disk counts as fast."""
        for number in range(1000, 1100):
            self.write(number)
            self.write_out()
        self.codes()
        self.disk.threads.clear()


def replies(connection: ClientConnection) -> list[Reply]:
    data = b"".join(connection.out)
    connection.out.clear()
    connection.out_bytes = 0
    found = []
    while data:
        end = 4 + int.from_bytes(data[:4], "big")
        numbers = (int.from_bytes(data[start:stop], "big", signed=True) for start, stop in ((4, 8), (8, 16), (16, 20)))
        found.append(Reply(*numbers, data[20:end]))
        data = data[end:]
    return found


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    disk = FakeDisk()
    monkeypatch.setattr(disk_tasks, "time", SimpleNamespace(perf_counter=lambda: disk.clock_s))
    world = World(disk)
    yield world
    world.disk.gate.set()
    world.host.close()


def test_nothing_is_answered_before_it_is_durable(world: World) -> None:
    world.disk.gate.clear()
    world.write(1)
    world.host.seal()
    world.host.acknowledge()
    assert world.codes() == []
    assert world.host.disk.is_busy
    world.disk.gate.set()
    world.collect()
    assert world.codes() == [(1, 0)]
    assert not world.host.disk.is_busy


def test_what_comes_while_the_disk_writes_forms_the_next_segment(world: World) -> None:
    world.disk.gate.clear()
    world.write(1)
    world.host.seal()
    world.write(2, 3, 4)
    world.host.gather()
    world.disk.gate.set()
    world.collect()
    world.write_out()
    assert world.codes() == [(number, 0) for number in (1, 2, 3, 4)]
    sizes = [segment.last_zxid - segment.prev_zxid for segment in world.disk.segments]
    assert sizes == [1, 1, 3]  # the first is the session
    assert world.host.disk.sync_ms.count == 3


def test_a_batch_smaller_than_the_last_waits_until_nothing_more_arrives(world: World) -> None:
    world.write(1, 2, 3)
    world.write_out()
    world.write(4)
    world.host.gather()
    assert not world.host.disk.is_busy
    world.write(5, 6)
    world.host.gather()
    assert world.host.disk.is_busy
    world.collect()
    world.write(7)
    world.host.gather()
    assert not world.host.disk.is_busy
    world.write_out()
    assert world.codes() == [(number, 0) for number in range(1, 8)]


def test_a_fast_disk_is_written_without_the_thread(world: World) -> None:
    world.quicken()
    world.write(1)
    world.host.seal()
    assert world.codes() == [(1, 0)]
    world.write(2, 3)
    world.host.gather()
    assert world.codes() == [(2, 0), (3, 0)]
    assert set(world.disk.threads) == {threading.current_thread().name}


def test_a_stalling_disk_is_written_by_the_thread_until_it_is_fast_again(world: World) -> None:
    world.quicken()
    world.disk.takes_s = 0.02
    world.write(1)
    world.host.seal()
    assert world.codes() == [(1, 0)]
    for number in range(60):
        world.write(number)
        world.write_out()
    assert set(world.disk.threads[1:]) == {"log writer"}
    world.disk.takes_s = 0.0
    world.quicken()
    world.write(2)
    world.host.seal()
    assert world.disk.threads == [threading.current_thread().name]


def test_a_fast_disk_with_single_slow_commits_stays_fast(world: World) -> None:
    world.quicken()
    for number in range(100):
        world.disk.takes_s = 0.015 if number % 20 == 10 else 0.0002
        world.write(number)
        world.write_out()
    assert set(world.disk.threads) == {threading.current_thread().name}


def test_a_disk_that_is_never_fast_is_only_tried_by_the_loop(world: World) -> None:
    world.quicken()
    world.disk.takes_s = 0.004  # too slow for the loop, but not a stall
    for number in range(104):
        world.write(number)
        world.write_out()
    in_loop = [name for name in world.disk.threads if name != "log writer"]
    assert len(in_loop) == 4


def test_a_full_disk_refuses_writes_and_takes_them_again(world: World, caplog: pytest.LogCaptureFixture) -> None:
    world.disk.failures = [DiskFullError("no space"), DiskFullError("no space")]
    for number in (1, 2, 3):
        world.write(number)
        world.write_out()
    assert world.codes() == [(1, -1), (2, -1), (3, 0)]
    assert [record.levelno for record in caplog.records] == [logging.ERROR, logging.WARNING]
    assert "writes are refused until there is space" in caplog.messages[0]
    assert "the disk takes writes again" in caplog.messages[1]
    assert set(world.replica.tree.records) >= {b"/n3"} and b"/n1" not in world.replica.tree.records


def test_writes_that_queue_up_after_one_that_found_no_space_are_refused_with_it(world: World) -> None:
    world.disk.gate.clear()
    world.disk.failures = [DiskFullError("no space")]
    world.write(1)
    world.host.seal()
    world.write(2, 3)
    world.disk.gate.set()
    world.collect()
    world.write(4)
    world.write_out()
    assert world.codes() == [(1, -1), (2, -1), (3, -1), (4, 0)]


def test_a_full_disk_takes_nothing_back_that_is_durable_already(world: World) -> None:
    world.disk.gate.clear()
    world.disk.is_asked.clear()
    world.disk.failures = [None, DiskFullError("no space")]
    world.write(1)
    world.host.seal()
    assert world.disk.is_asked.wait(DEADLINE_S)
    world.write(2)
    world.host.seal()
    world.disk.gate.set()
    world.collect()
    while world.host.disk.is_busy:
        world.collect()
    world.write(3)
    world.write_out()
    assert world.codes() == [(1, 0), (2, -1), (3, 0)]


def test_any_other_failure_of_the_disk_ends_it(world: World) -> None:
    world.disk.failures = [StorageError("the disk is on fire")]
    world.write(1)
    world.host.seal()
    with pytest.raises(StorageError, match="on fire"):
        world.collect()
    assert world.codes() == []


def test_a_full_disk_that_has_room_for_a_probe_is_not_said_to_take_writes(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    world.disk.failures = [DiskFullError("no space")]
    world.write(1)
    world.write_out()
    caplog.clear()
    world.host._handle_reports([TaskReport(Probe())])
    assert caplog.messages == []
    world.write(2)
    world.write_out()
    assert caplog.messages == ["the disk takes writes again"]


class FakeMember:
    """A fake with open writes and segments in flight. Proposing takes all open writes."""

    def __init__(self) -> None:
        self.replica = SimpleNamespace(
            role=SimpleNamespace(unsealed_count=0, has_long_unsealed=False), pending_count=0, outstanding_bytes=0
        )
        self.replica.turns = Turns(limits.TURN_NS)
        self.peer = SimpleNamespace(in_flight_count=0)
        self.effects: list[str] = []
        self.forwards: list[str] = []
        self.sealed: list[int] = []
        self.carried_out = 0
        self.batching = Batching(cast(StateMachine, self), self.carry_out)

    def ask(self, count: int) -> None:
        self.replica.role.unsealed_count += count

    def dispatch(self) -> None:
        self.effects, self.forwards = self.effects + self.forwards, []

    def flush(self) -> None:
        role: Any = self.replica.role
        if role.unsealed_count:
            self.sealed.append(role.unsealed_count)
            self.replica.pending_count += role.unsealed_count
            role.unsealed_count = 0
            self.peer.in_flight_count += 1

    def carry_out(self) -> None:
        self.carried_out += 1

    def answer(self) -> None:
        self.peer.in_flight_count = self.replica.pending_count = 0


@pytest.mark.parametrize("awaited", ["pending_count", "outstanding_bytes"])
def test_a_learner_waits_as_long_for_its_leader_as_a_leader_for_its_quorum(awaited: str) -> None:
    leader, learner = FakeMember(), FakeMember()
    leader.peer.in_flight_count = 1
    idle_s = learner.batching.before_wait()
    setattr(learner.replica, awaited, 1)
    assert learner.batching.before_wait() == leader.batching.before_wait() > idle_s


def test_a_request_that_was_let_in_after_the_others_is_forwarded_before_the_server_waits() -> None:
    learner = FakeMember()
    learner.batching.before_wait()
    assert learner.carried_out == 0
    learner.forwards.append("a write")
    learner.batching.before_wait()
    assert learner.carried_out == 1


def test_the_first_request_waits_for_nobody() -> None:
    leader = FakeMember()
    leader.ask(1)
    leader.batching.gather()
    assert leader.sealed == [1]


def test_a_few_writes_wait_for_the_segment_before_and_many_do_not() -> None:
    leader = FakeMember()
    leader.ask(1)
    leader.batching.gather()
    leader.ask(15)
    leader.batching.gather()
    assert leader.sealed == [1]
    assert leader.carried_out == 2, "what is for others does not wait"
    leader.ask(1)
    leader.batching.gather()
    assert leader.sealed == [1, 16]


def test_a_long_write_does_not_wait_for_the_segment_before() -> None:
    leader = FakeMember()
    for is_long in (False, False, True):
        leader.replica.role.has_long_unsealed = is_long
        leader.ask(1)
        leader.batching.gather()
    assert leader.sealed == [1, 2]


def test_a_small_batch_is_sealed_although_reads_keep_the_loop_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    leader, clock = FakeMember(), SimpleNamespace(perf_counter=lambda: 1.0)
    monkeypatch.setattr(host, "time", clock)
    for count in (8, 1):
        leader.answer()
        leader.ask(count)
        leader.batching.gather()
    assert leader.sealed == [8]
    clock.perf_counter = lambda: 1.002
    leader.batching.gather()
    assert leader.sealed == [8, 1]


def test_a_small_batch_does_not_wait_for_a_turn_of_heavy_work() -> None:
    leader = FakeMember()
    leader.replica.turns.start(iter([1]))
    for count in (8, 1):
        leader.answer()
        leader.ask(count)
        leader.batching.gather()
    assert leader.sealed == [8, 1]


def test_a_small_batch_does_not_wait_until_a_long_backlog_is_committed() -> None:
    leader = FakeMember()
    leader.replica.turns.backlog_ns = leader.replica.turns.backlog_ns_max + 1
    for _ in range(14):
        leader.ask(1)
        leader.batching.gather()
    assert leader.sealed == [1] * 12


def test_a_pipelined_segment_waits_until_it_is_as_large_as_those_in_flight_or_large_enough() -> None:
    leader = FakeMember()
    for _ in range(200):
        leader.ask(1)
        leader.batching.gather()
    assert leader.sealed == [1, 16, 17, 34]
    leader.answer()
    leader.batching.gather()
    for _ in range(200):
        leader.ask(1)
        leader.batching.gather()
    assert leader.sealed[4:] == [132, 64, 64, 64]


def test_the_number_of_segments_in_flight_is_limited() -> None:
    leader = FakeMember()
    for _ in range(6):
        leader.ask(100)
        leader.batching.gather()
    assert leader.sealed == [100] * 4
    leader.answer()
    leader.batching.gather()
    assert leader.sealed == [100] * 4 + [200]


def test_clients_that_were_answered_together_are_gathered_again(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = 0.0
    monkeypatch.setattr(host, "time", SimpleNamespace(perf_counter=lambda: now_s))
    leader = FakeMember()
    leader.ask(5)
    leader.batching.gather()
    leader.answer()
    leader.ask(4)
    leader.batching.gather()
    assert leader.batching.before_wait() == 0.0
    assert leader.sealed == [5]
    leader.ask(1)
    leader.batching.gather()
    assert leader.sealed == [5, 5]
    leader.answer()
    leader.ask(1)
    assert leader.batching.before_wait() == 0.0
    now_s = 0.001
    assert leader.batching.before_wait() > 0
    assert leader.sealed == [5, 5, 1]


def test_a_batch_is_awaited_only_while_its_requests_keep_coming(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = 0.0
    monkeypatch.setattr(host, "time", SimpleNamespace(perf_counter=lambda: now_s))
    leader = FakeMember()
    leader.ask(10)
    leader.batching.gather()
    leader.answer()
    for _ in range(6):
        leader.ask(1)
        assert leader.batching.before_wait() == 0.0
        now_s += 0.00004
        assert leader.batching.before_wait() == 0.0
    now_s += 0.00002
    assert leader.batching.before_wait() > 0
    assert leader.sealed == [10, 6]
