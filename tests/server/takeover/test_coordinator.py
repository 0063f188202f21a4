"""The takeover's coordinator: each step waits for the previous one, and an early failure changes nothing."""

import pytest

from tests.server.takeover.sample_order import ORDER
from zkstore.server.takeover.coordinator import (
    Action,
    CallServer,
    Coordinator,
    KillVoter,
    ParticipantReport,
    ReleaseVoter,
    Step,
    StopVoter,
    TakeoverVerb,
)
from zkstore.server.takeover.participant_state import TakeoverStage

SERVERS = (1, 2, 3)


def taken(takeover: Coordinator) -> list[Action]:
    """Return the pending actions."""
    actions, takeover.actions = takeover.actions, []
    return actions


def told(verb: TakeoverVerb, after_zxid: int = 0) -> list[Action]:
    """Return the actions that send this request to all new servers."""
    return [CallServer(server, verb, after_zxid) for server in SERVERS]


def report_all(takeover: Coordinator, stage: TakeoverStage, digest: int = 7) -> None:
    """Report this stage for all new servers. The first one has the shortest log."""
    for server in SERVERS:
        barrier_zxid = 0x500000010 + server if stage is TakeoverStage.PASSED else 0
        takeover.reported(server, ParticipantReport(stage, ORDER.name, 5, barrier_zxid, 0x500000001, digest))


def of_five_voters() -> Coordinator:
    """Return a takeover whose new servers are armed, with four old voters paused and about to be killed."""
    takeover = Coordinator(ORDER, SERVERS, (2, 3, 4, 5), (1,))
    report_all(takeover, TakeoverStage.PREPARED)
    for voter in (2, 3, 4, 5):
        takeover.stopped(voter)
    report_all(takeover, TakeoverStage.PASSED)
    report_all(takeover, TakeoverStage.ARMED)
    return takeover


def at(step: Step) -> Coordinator:
    """Return a takeover at that step, with its actions taken."""
    takeover = Coordinator(ORDER, SERVERS, (2, 3), (1,))
    assert taken(takeover) == told(TakeoverVerb.PREPARE)
    if step is not Step.PREPARING:
        report_all(takeover, TakeoverStage.PREPARED)
        assert taken(takeover) == [StopVoter(2), StopVoter(3)]
    if step in (Step.PASSING, Step.ARMING, Step.KILLING):
        takeover.stopped(2)
        assert taken(takeover) == []
        takeover.stopped(3)
        assert taken(takeover) == told(TakeoverVerb.ASK)
    if step in (Step.ARMING, Step.KILLING):
        report_all(takeover, TakeoverStage.PASSED)
        assert taken(takeover) == told(TakeoverVerb.ARM, 0x500000011)
    if step is Step.KILLING:
        report_all(takeover, TakeoverStage.ARMED)
        assert taken(takeover) == [KillVoter(2), KillVoter(3)]
    assert takeover.step is step
    return takeover


def test_the_leader_is_killed_after_the_paused_voters() -> None:
    takeover = at(Step.KILLING)
    takeover.killed(3)
    assert taken(takeover) == []
    takeover.killed(2)
    assert taken(takeover) == [*told(TakeoverVerb.SUCCEED), KillVoter(1)]
    takeover.killed(1)
    assert takeover.step is Step.DONE and taken(takeover) == []


@pytest.mark.parametrize("step", [Step.PREPARING, Step.STOPPING, Step.PASSING])
def test_a_failure_before_any_new_server_is_armed_resumes_the_paused_voters_at_once(step: Step) -> None:
    takeover = at(step)
    takeover.fail("the cat")
    released: list[Action] = [ReleaseVoter(2), ReleaseVoter(3)] if step is Step.PASSING else []
    assert taken(takeover) == [*released, *told(TakeoverVerb.WITHDRAW)]
    report_all(takeover, TakeoverStage.FOLLOWING)
    assert taken(takeover) == []
    assert takeover.step is Step.CALLED_OFF and takeover.reason == "the cat"


def test_servers_that_may_be_armed_learn_of_an_abort_before_the_paused_voters_resume() -> None:
    takeover = at(Step.ARMING)
    takeover.fail("the cat")
    assert taken(takeover) == told(TakeoverVerb.WITHDRAW)
    report_all(takeover, TakeoverStage.FOLLOWING)
    assert taken(takeover) == [ReleaseVoter(2), ReleaseVoter(3)]


def test_killed_voters_are_restarted_once_all_new_servers_know_of_the_abort() -> None:
    takeover = at(Step.PASSING)
    takeover.fail("the leader died")
    assert not takeover.is_withdrawn
    report_all(takeover, TakeoverStage.FOLLOWING)
    assert takeover.is_withdrawn


def test_a_voter_that_is_found_paused_after_an_abort_is_resumed_at_once() -> None:
    takeover = at(Step.STOPPING)
    takeover.fail("old server 2 follows another leader")
    taken(takeover)
    takeover.stopped(3)
    assert taken(takeover) == [ReleaseVoter(3)]


def test_a_killed_voter_is_not_resumed() -> None:
    takeover = at(Step.KILLING)
    takeover.ran_again(2)
    takeover.ran_again(3)
    taken(takeover)
    report_all(takeover, TakeoverStage.FOLLOWING)
    assert taken(takeover) == []


def test_the_state_of_paused_voters_is_not_guessed() -> None:
    takeover = at(Step.KILLING)
    takeover.fail("the connection to zk2 broke")
    assert takeover.step is Step.KILLING
    takeover.killed(2)
    takeover.ran_again(3)
    assert takeover.step is Step.CALLED_OFF
    assert taken(takeover) == told(TakeoverVerb.WITHDRAW)


def test_different_trees_at_one_zxid_abort_it() -> None:
    takeover = at(Step.PASSING)
    for server in SERVERS:
        takeover.reported(
            server, ParticipantReport(TakeoverStage.PASSED, ORDER.name, 5, 0x500000010, 0x500000001, server // 3)
        )
    assert takeover.step is Step.CALLED_OFF
    assert "trees" in takeover.reason


def test_a_server_that_refuses_aborts_it() -> None:
    takeover = at(Step.PREPARING)
    takeover.reported(2, ParticipantReport(TakeoverStage.FOLLOWING, reason="no leader"))
    assert takeover.reason == "new server 3 of your list: no leader"


def test_of_five_voters_one_may_run_again_and_is_ended_later() -> None:
    takeover = of_five_voters()
    taken(takeover)
    takeover.ran_again(5)
    takeover.killed(2)
    takeover.killed(3)
    assert takeover.step is Step.KILLING and taken(takeover) == []
    takeover.killed(4)
    assert taken(takeover) == [*told(TakeoverVerb.SUCCEED), KillVoter(1), KillVoter(5)]
    takeover.killed(5)
    takeover.killed(1)
    assert takeover.step is Step.DONE


def test_of_five_voters_two_that_run_again_are_a_quorum_with_the_leader() -> None:
    takeover = of_five_voters()
    takeover.killed(2)
    takeover.ran_again(3)
    assert takeover.step is Step.KILLING
    takeover.ran_again(4)
    assert takeover.step is Step.CALLED_OFF


def test_it_is_called_off_if_the_snapshot_of_an_idle_leader_is_ahead_of_the_other_logs() -> None:
    takeover = at(Step.PASSING)
    for server, zxid in zip(SERVERS, (0x500000000, 0x400000003, 0x400000003), strict=True):
        takeover.reported(server, ParticipantReport(TakeoverStage.PASSED, ORDER.name, 5, zxid, zxid))
    assert takeover.step is Step.CALLED_OFF and "Make any write" in takeover.reason
