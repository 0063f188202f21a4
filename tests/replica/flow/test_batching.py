"""When a leader proposes its open writes."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from tools.harness.turns import SteppingClock
from zkstore import limits
from zkstore.replica.flow.batching import Batching
from zkstore.replica.flow.turns import Turns
from zkstore.replica.flow.window import WriteWindow
from zkstore.replica.member import StateMachine
from zkstore.replica.settings import ReplicaSettings


class FakeMember:
    """A fake with open writes and segments in flight. Proposing takes all open writes."""

    def __init__(self) -> None:
        self.replica = SimpleNamespace(
            role=SimpleNamespace(unsealed_count=0, has_long_unsealed=False),
            pending_count=0,
            window=WriteWindow(ReplicaSettings()),
        )
        self.clock = SteppingClock(0)
        self.replica.turns = Turns(limits.TURN_NS, self.replica.window, self.clock)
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


@pytest.mark.parametrize("awaited", ["pending_count", "size_bytes"])
def test_a_learner_waits_as_long_for_its_leader_as_a_leader_for_its_quorum(awaited: str) -> None:
    leader, learner = FakeMember(), FakeMember()
    leader.peer.in_flight_count = 1
    idle_s = learner.batching.before_wait()
    setattr(learner.replica.window if awaited == "size_bytes" else learner.replica, awaited, 1)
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


def test_a_small_batch_is_sealed_although_reads_keep_the_loop_busy() -> None:
    leader = FakeMember()
    for count in (8, 1):
        leader.answer()
        leader.ask(count)
        leader.batching.gather()
    assert leader.sealed == [8]
    leader.clock.now_ns = 2_000_000
    leader.batching.gather()
    assert leader.sealed == [8, 1]


def test_a_small_batch_does_not_wait_for_a_turn_of_heavy_work() -> None:
    leader = FakeMember()
    leader.replica.turns.start(iter([None]))
    for count in (8, 1):
        leader.answer()
        leader.ask(count)
        leader.batching.gather()
    assert leader.sealed == [8, 1]


def test_a_small_batch_does_not_wait_until_a_full_window_is_committed() -> None:
    leader = FakeMember()
    leader.replica.window.work_ns = leader.replica.window.work_ns_max + 1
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


def test_clients_that_were_answered_together_are_gathered_again() -> None:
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
    leader.clock.now_ns = 1_000_000
    assert leader.batching.before_wait() > 0
    assert leader.sealed == [5, 5, 1]


def test_a_batch_is_awaited_only_while_its_requests_keep_coming() -> None:
    leader = FakeMember()
    leader.ask(10)
    leader.batching.gather()
    leader.answer()
    for _ in range(6):
        leader.ask(1)
        assert leader.batching.before_wait() == 0.0
        leader.clock.now_ns += 40_000
        assert leader.batching.before_wait() == 0.0
    leader.clock.now_ns += 20_000
    assert leader.batching.before_wait() > 0
    assert leader.sealed == [10, 6]
