"""The state machine of a new server in a takeover: which events advance it, and which reset it."""

import pytest

from tests.server.takeover.sample_order import HELD, ORDER
from zkstore.server.takeover.participant_state import Founding, ParticipantState, TakeoverStage, founding_of

BARRIER = 0x500000009
END = 0x500000007


def armed() -> ParticipantState:
    """Return a state that was armed at 100 ms, after a request at 0."""
    succession = ParticipantState()
    assert succession.prepare(ORDER, 5, 0) == ""
    for place in HELD:
        succession.accepted(place)
    assert succession.start_barrier(ORDER.name, 50) == ""
    succession.passed(BARRIER)
    assert succession.arm(ORDER.name, END, 100) == ""
    return succession


def test_it_succeeds_once_all_of_the_held_refuse_before_one_can_run_again() -> None:
    succession = armed()
    succession.refused(HELD[0], 500)
    assert succession.stage is TakeoverStage.ARMED
    succession.refused(HELD[1], 999)
    assert succession.stage is TakeoverStage.SUCCEEDED
    assert succession.founding == Founding(ORDER.name, END, 0x600000001, ORDER.time_ms)


def test_of_five_voters_it_is_enough_that_three_have_ended() -> None:
    held = (*HELD, ("zk3", 3888), ("zk4", 3888))
    succession = ParticipantState()
    succession.prepare(ORDER._replace(held=held), 5, 0)
    for place in held:
        succession.accepted(place)
    succession.start_barrier(ORDER.name, 50)
    succession.passed(BARRIER)
    succession.arm(ORDER.name, END, 100)
    for place in held[:2]:
        succession.refused(place, 200)
    assert succession.stage is TakeoverStage.ARMED
    succession.refused(held[2], 200)
    assert succession.stage is TakeoverStage.SUCCEEDED


def test_a_voter_that_ends_after_it_may_have_resumed_proves_nothing() -> None:
    succession = armed()
    succession.refused(HELD[0], 500)
    succession.refused(HELD[1], 1_000)
    assert succession.stage is TakeoverStage.ARMED and succession.is_doubtful(1_000)
    assert succession.succeed(ORDER.name) == ""
    assert succession.stage is TakeoverStage.SUCCEEDED


def test_a_port_that_never_answered_says_nothing_by_refusing() -> None:
    succession = ParticipantState()
    succession.prepare(ORDER, 5, 0)
    succession.accepted(HELD[0])
    succession.start_barrier(ORDER.name, 50)
    succession.passed(BARRIER)
    succession.arm(ORDER.name, END, 100)
    for place in HELD:
        succession.refused(place, 200)
    assert succession.stage is TakeoverStage.ARMED


def test_a_voter_that_refused_before_all_were_paused_may_have_come_back() -> None:
    succession = ParticipantState()
    succession.prepare(ORDER, 5, 0)
    for place in HELD:
        succession.accepted(place)
        succession.refused(place, 10)
    succession.start_barrier(ORDER.name, 50)
    succession.passed(BARRIER)
    succession.arm(ORDER.name, END, 100)
    succession.refused(HELD[0], 200)
    assert succession.stage is TakeoverStage.ARMED


def test_ends_seen_early_count_once_it_is_armed_only() -> None:
    succession = ParticipantState()
    succession.prepare(ORDER, 5, 0)
    for place in HELD:
        succession.accepted(place)
        succession.refused(place, 10)
    assert succession.stage is TakeoverStage.PREPARED


def test_a_later_commit_or_leader_shows_that_the_old_ensemble_goes_on() -> None:
    for happens in (lambda one: one.committed(END + 1), lambda one: one.led(6)):
        succession = armed()
        happens(succession)
        assert succession.stage is TakeoverStage.FOLLOWING and "old ensemble" in succession.reason
        assert succession.succeed(ORDER.name) != ""


def test_what_was_committed_before_the_end_and_the_same_leader_change_nothing() -> None:
    succession = armed()
    succession.committed(END)
    succession.led(5)
    succession.lost()
    succession.tick(5_000)
    assert succession.stage is TakeoverStage.ARMED


def test_a_leader_that_may_have_lost_its_quorum_takes_nothing_back() -> None:
    succession = armed()
    assert succession.keeps_zxid(5) == END
    assert succession.keeps_zxid(6) == 0
    assert ParticipantState().keeps_zxid(5) == 0


@pytest.mark.parametrize("epoch", [0, 4])
def test_only_a_follower_of_the_requests_leader_is_prepared(epoch: int) -> None:
    succession = ParticipantState()
    assert succession.prepare(ORDER, epoch, 0) != ""
    assert succession.stage is TakeoverStage.FOLLOWING


def test_without_its_leader_or_in_time_it_does_not_pass() -> None:
    succession = ParticipantState()
    succession.prepare(ORDER, 5, 0)
    succession.lost()
    assert "broke" in succession.start_barrier(ORDER.name, 10)
    succession.prepare(ORDER, 5, 0)
    succession.start_barrier(ORDER.name, 10)
    succession.passed(BARRIER)
    assert "too long" in succession.arm(ORDER.name, END, 1_000)


def test_once_it_has_passed_it_needs_the_leader_no_more() -> None:
    succession = ParticipantState()
    succession.prepare(ORDER, 5, 0)
    succession.start_barrier(ORDER.name, 10)
    succession.passed(BARRIER)
    succession.lost()
    assert succession.keeps_zxid(5) == BARRIER and succession.keeps_zxid(6) == 0
    assert succession.arm(ORDER.name, BARRIER, 20) == ""


def test_it_is_not_armed_for_more_than_it_has() -> None:
    succession = ParticipantState()
    succession.prepare(ORDER, 5, 0)
    succession.start_barrier(ORDER.name, 10)
    succession.passed(BARRIER)
    assert succession.arm(ORDER.name, BARRIER + 1, 20) != ""
    assert succession.stage is TakeoverStage.PASSED


def test_after_an_abort_it_follows_as_before_unless_it_has_taken_over() -> None:
    succession = armed()
    assert succession.withdraw(ORDER.name) == ""
    assert succession.stage is TakeoverStage.FOLLOWING
    succession = armed()
    succession.succeed(ORDER.name)
    assert succession.withdraw(ORDER.name) != ""
    assert succession.stage is TakeoverStage.SUCCEEDED


def test_a_restart_continues_from_the_record_on_disk() -> None:
    founding = founding_of(ORDER, END)
    assert ParticipantState().stage is TakeoverStage.FOLLOWING
    succession = ParticipantState(founding)
    assert succession.stage is TakeoverStage.ARMED and succession.is_doubtful(0) and succession.keeps_zxid(5) == END
    succession.led(5)
    assert succession.stage is TakeoverStage.ARMED
    assert ParticipantState(founding, has_succeeded=True).stage is TakeoverStage.SUCCEEDED
