"""When a leader proposes its open writes."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from tools.harness.turns import SteppingClock
from zkstore import limits
from zkstore.consensus.settings import LATE_DISK_MS
from zkstore.replica.flow.batching import Batching
from zkstore.replica.flow.turns import Turns
from zkstore.replica.flow.window import WriteWindow
from zkstore.replica.member import Member
from zkstore.replica.settings import ReplicaSettings

MS = 1_000_000


class FakeMember:
    """A fake with open writes and segments in flight. Proposing takes all open writes."""

    def __init__(self) -> None:
        self.replica = SimpleNamespace(
            role=SimpleNamespace(unsealed_count=0), pending_count=0, window=WriteWindow(ReplicaSettings())
        )
        self.clock = SteppingClock(0)
        self.replica.turns = Turns(limits.TURN_NS, self.replica.window, self.clock)
        state = SimpleNamespace(disk_queue_length=0, disk_latency_ms=0)
        self.peer = SimpleNamespace(state=state, has_unsent_check=False)
        self.can_propose = True
        self.sealed: list[int] = []
        self.carried_out = 0
        self.batching = Batching(cast(Member, self), self.carry_out, self.clock)

    def ask(self, count: int, after_ns: int = 0) -> None:
        self.clock.now_ns += after_ns
        self.replica.role.unsealed_count += count
        self.batching.gather()

    def dispatch(self) -> None:
        pass

    def flush(self) -> None:
        role: Any = self.replica.role
        if role.unsealed_count and self.can_propose:
            self.sealed.append(role.unsealed_count)
            self.replica.pending_count += role.unsealed_count
            role.unsealed_count = 0
            self.peer.state.disk_queue_length += 1

    def carry_out(self) -> None:
        self.carried_out += 1

    def store(self) -> None:
        self.peer.state.disk_queue_length = 0

    def answer(self) -> None:
        self.peer.state.disk_queue_length = self.replica.pending_count = 0


@pytest.fixture
def leader() -> FakeMember:
    return FakeMember()


@pytest.mark.parametrize("awaited", ["pending_count", "size_bytes"])
def test_a_server_waits_longer_for_a_commit_than_for_clients(awaited: str) -> None:
    learner = FakeMember()
    idle_s = learner.batching.before_wait()
    setattr(learner.replica.window if awaited == "size_bytes" else learner.replica, awaited, 1)
    assert learner.batching.before_wait() > idle_s


def test_what_was_queued_for_a_peer_is_sent_before_the_server_waits(leader: FakeMember) -> None:
    leader.batching.before_wait()
    assert leader.carried_out == 1


def test_a_lone_writer_waits_for_nobody(leader: FakeMember) -> None:
    for _ in range(3):
        leader.ask(1)
        leader.answer()
    assert leader.sealed == [1, 1, 1]
    assert not leader.batching.is_waiting


def test_no_write_waits_for_the_round_trip_of_another(leader: FakeMember) -> None:
    for _ in range(300):
        leader.ask(1, 2 * MS)
        leader.store()
    assert leader.sealed == [1] * 300


def test_writes_that_come_during_a_sync_share_the_next(leader: FakeMember) -> None:
    for _ in range(8):
        leader.ask(1, MS)
    assert leader.sealed == [1]
    assert leader.carried_out == 8, "what is for others does not wait"
    leader.store()
    leader.ask(0)
    assert leader.sealed == [1, 7]


def test_the_followers_get_a_moment_for_each_segment(leader: FakeMember) -> None:
    for _ in range(3):
        leader.ask(1)
        leader.store()
    assert leader.batching.before_wait() > 0
    assert leader.batching.is_waiting
    leader.ask(0, 2 * MS)
    assert leader.sealed == [1, 2]


def test_a_late_disk_of_the_leader_is_not_awaited(leader: FakeMember) -> None:
    leader.ask(1)
    leader.ask(1, LATE_DISK_MS * MS)
    leader.ask(1, 2 * MS)
    assert leader.sealed == [1, 1, 1]


@pytest.mark.parametrize("heavy", ["a job", "a full window", "a held pipeline", "long writes"])
def test_beside_heavy_work_a_batch_waits_neither_for_the_disk_nor_for_clients(leader: FakeMember, heavy: str) -> None:
    window = leader.replica.window
    if heavy == "a job":
        leader.replica.turns.start(iter([None]))
    window.work_ns = (window.work_ns_max + 1) * (heavy == "a full window")
    window.holds_pipeline = heavy == "a held pipeline"
    window.size_bytes = (1 << 20) * (heavy == "long writes")
    leader.ask(8)
    leader.ask(2, 2 * MS)
    leader.answer()
    leader.ask(1)
    assert leader.sealed == [8, 2, 1]


def test_a_small_batch_is_sealed_although_reads_keep_the_loop_busy(leader: FakeMember) -> None:
    leader.ask(8)
    leader.answer()
    leader.ask(1)
    assert leader.sealed == [8]
    leader.ask(0, 2 * MS)
    assert leader.sealed == [8, 1]


def test_two_groups_of_clients_that_take_turns_at_the_disk_become_one(leader: FakeMember) -> None:
    leader.ask(2)
    leader.ask(3)
    leader.answer()
    leader.ask(0)
    assert leader.batching.before_wait() == 0.0
    leader.ask(2)
    assert leader.sealed == [2, 5]


@pytest.mark.parametrize(
    ("disk_ms", "size_bytes", "sealed"),
    [(0, 500_000, [2, 3]), (8, 500_000, [2, 5]), (8, 5_000_000, [2, 3]), (9_000, 5_000_000, [2, 3])],
)
def test_clients_with_large_values_share_a_sync_that_takes_longer_than_their_bytes(
    leader: FakeMember, disk_ms: int, size_bytes: int, sealed: list[int]
) -> None:
    leader.peer.state.disk_latency_ms, leader.replica.window.size_bytes = disk_ms, size_bytes
    leader.ask(2)
    leader.ask(3, 2 * MS)
    leader.answer()
    leader.ask(2)
    assert leader.sealed[:2] == sealed


def test_a_batch_is_awaited_only_while_its_requests_keep_coming(leader: FakeMember) -> None:
    leader.ask(10)
    leader.answer()
    for _ in range(6):
        leader.ask(1)
        assert leader.batching.before_wait() == 0.0
        leader.clock.now_ns += 40_000
        assert leader.batching.before_wait() == 0.0
    leader.clock.now_ns += MS // 4
    assert leader.batching.before_wait() > 0
    assert leader.sealed == [10, 6]


def test_a_leader_that_cannot_propose_goes_to_sleep(leader: FakeMember) -> None:
    leader.ask(1)
    leader.store()
    leader.can_propose = False
    leader.ask(1, 2 * MS)
    assert leader.batching.before_wait() > 0
    assert not leader.batching.is_waiting


def test_a_leader_stays_awake_for_a_check_that_it_has_yet_to_send(leader: FakeMember) -> None:
    leader.peer.has_unsent_check = True
    assert leader.batching.before_wait() == 0.001
    assert leader.batching.is_waiting
