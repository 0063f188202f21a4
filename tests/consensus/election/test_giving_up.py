"""Detecting an election result that cannot be established, so that a new election starts."""

import pytest

from tests.consensus.election.voting import deliver, looking, members, vote
from zkstore.consensus.election import FastLeaderElection
from zkstore.protocol.messages import FOLLOWING, LEADING, LOOKING


def decided(server_id: int) -> FastLeaderElection:
    """Return the election of one of five servers, all of which elected the last."""
    elections = {n: looking(n, members(5)) for n in range(1, 6)}
    deliver(elections, 0)
    return elections[server_id]


def test_a_leader_without_enough_supporters_gives_up() -> None:
    leader = decided(5)
    assert leader.failure_reason() is None
    leader.receive_vote(vote(1, 1, round=2), 0)
    leader.receive_vote(vote(2, 4, state=FOLLOWING, round=1), 0)
    leader.receive_vote(vote(3, 5, round=1), 0)
    assert leader.failure_reason() is None
    leader.receive_vote(vote(4, 4, state=LEADING, round=1), 0)
    assert leader.failure_reason() == "these servers no longer vote for this one: 1, 2, 4"


def test_a_supporter_that_comes_back_counts_again() -> None:
    leader = decided(5)
    for n in (1, 2, 3):
        leader.receive_vote(vote(n, n, round=2), 0)
    assert leader.failure_reason() is not None
    leader.receive_vote(vote(3, 5, state=FOLLOWING, round=1), 0)
    assert leader.failure_reason() is None


def test_a_follower_gives_up_when_its_leader_is_looking_again() -> None:
    follower = decided(1)
    follower.receive_vote(vote(2, 2, round=2), 0)
    follower.receive_vote(vote(5, 5, round=1), 0)
    assert follower.failure_reason() is None
    follower.receive_vote(vote(5, 5, round=2), 0)
    assert follower.failure_reason() == "server 5 does not lead"


def test_a_follower_gives_up_when_its_leader_votes_for_another() -> None:
    elections = {n: looking(n, members(3), 1, 5) for n in (1, 2)}
    deliver(elections, 0)
    elections[1].tick(100)
    follower = elections[1]
    assert follower.decision is not None and follower.decision.leader == 2
    follower.receive_vote(vote(2, 1, epoch=1, zxid=5), 0)
    assert follower.failure_reason() is None
    follower.receive_vote(vote(2, 3, epoch=1, zxid=5), 0)
    assert follower.failure_reason() == "server 2 does not lead"


def test_an_established_or_looking_server_has_nothing_to_give_up() -> None:
    follower = decided(1)
    follower.establish(1)
    follower.receive_vote(vote(5, 5, round=2), 0)
    assert follower.failure_reason() is None
    assert looking(1, members(5)).failure_reason() is None


@pytest.mark.parametrize("state", [LOOKING, FOLLOWING])
@pytest.mark.parametrize(("round", "gives_up"), [(3, False), (4, True), (5, True)])
def test_a_leaders_vote_for_another_counts_unless_its_round_is_over(state: int, round: int, gives_up: bool) -> None:
    follower = looking(1, members(3))
    follower.receive_vote(vote(2, 2, state=LEADING, round=4), 0)
    follower.receive_vote(vote(2, 3, state=state, round=round), 0)
    assert (follower.failure_reason() is not None) is gives_up


def test_a_follower_also_gives_up_a_leader_that_is_not_in_its_configuration() -> None:
    follower = looking(1, members(3))
    follower.receive_vote(vote(4, 4, state=LEADING)._replace(config_version=9), 0)
    follower.receive_vote(vote(4, 4, round=2), 0)
    assert follower.failure_reason() == "server 4 does not lead"


def test_a_leader_that_gives_up_blames_only_voters() -> None:
    leader = decided(5)
    for sender in (1, 2, 3, 77):
        leader.receive_vote(vote(sender, sender, round=2), 0)
    assert leader.failure_reason() == "these servers no longer vote for this one: 1, 2, 3"
