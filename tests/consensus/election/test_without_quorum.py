"""How servers vote and whom they follow when they cannot reach a quorum."""

import pytest

from tests.consensus.election.voting import looking, members, sent_votes, vote
from zkstore.consensus.election import FastLeaderElection
from zkstore.protocol.messages import FOLLOWING, LEADING, LOOKING

FIVE = members(5)


def tick_for(election: FastLeaderElection, duration_ms: int) -> None:
    """Advance the clock without delivering votes."""
    while (due_ms := election.next_due_ms) is not None and due_ms <= duration_ms:
        election.tick(due_ms)


def test_a_server_without_a_quorum_withdraws_its_candidacy_in_a_new_round() -> None:
    election = looking(5, FIVE)
    election.receive_vote(vote(1, 5), 10)
    tick_for(election, 3_000)
    said = sent_votes(election)[1]
    assert (said.adopted_epoch, said.round, election.state) == (-1, 2, LOOKING)


def test_it_stands_again_once_it_hears_a_quorum() -> None:
    election = looking(5, FIVE)
    election.receive_vote(vote(1, 5), 10)
    tick_for(election, 3_000)
    election.receive_vote(vote(2, 4, round=2), 3_000)
    said = sent_votes(election)[2]
    assert (said.leader, said.adopted_epoch, said.round) == (5, 0, 2)


def test_a_server_without_a_quorum_joins_a_round_without_standing() -> None:
    election = looking(5, FIVE)
    tick_for(election, 3_000)
    election.receive_vote(vote(1, 3, round=7), 3_000)
    assert sent_votes(election)[1].leader == 3


def test_a_leader_whose_followers_are_unreachable_is_followed_after_a_delay() -> None:
    election = looking(4, FIVE)
    election.receive_vote(vote(5, 5, state=LEADING, round=3, epoch=2), 10)
    assert election.decision is None
    tick_for(election, 3_000)
    assert election.decision is not None and election.decision.leader == 5


def test_a_follower_cannot_vouch_for_an_unreachable_leader() -> None:
    election = looking(4, FIVE)
    election.receive_vote(vote(1, 5, state=FOLLOWING, round=3, epoch=2), 10)
    tick_for(election, 3_000)
    assert election.decision is None


def test_a_server_that_hears_a_quorum_goes_on_standing_however_long_that_disagrees() -> None:
    election = looking(5, FIVE)
    for sender in (1, 2):
        election.receive_vote(vote(sender, sender), 10)
    tick_for(election, 30_000)
    assert sent_votes(election)[1] == vote(5, 5)


def test_a_server_withdraws_once_and_as_soon_as_four_votes_were_in_vain() -> None:
    election = looking(5, FIVE)
    tick_for(election, 7_000)
    assert [gossip.vote.round for gossip in election.gossip if gossip.to == 1] == [1, 1, 1, 1, 2, 2, 2]


@pytest.mark.parametrize("leader", [4, 5])
def test_a_server_that_hears_a_quorum_again_keeps_a_vote_that_it_cannot_improve(leader: int) -> None:
    election = looking(4, FIVE)
    tick_for(election, 3_000)
    election.receive_vote(vote(1, leader, round=2), 3_000)
    sent_votes(election)
    election.receive_vote(vote(2, leader, round=2), 3_000)
    assert sent_votes(election) == {}
    election.tick(3_100)
    assert election.decision is not None and election.decision.leader == leader


def test_a_server_whose_first_contact_is_a_leader_does_not_stand_again() -> None:
    election = looking(3, members(3), 1, 9)
    tick_for(election, 3_000)
    election.receive_vote(vote(2, 2, state=LEADING, round=3, epoch=1), 3_000)
    assert sent_votes(election)[1] == vote(3, 2, state=FOLLOWING, round=3, epoch=1)


def test_a_server_that_hears_two_leaders_and_no_quorum_follows_one_and_reports_only_that() -> None:
    election = looking(1, members(7))
    for leader in (5, 4):
        election.receive_vote(vote(leader, leader, state=LEADING, round=3, epoch=leader), 10)
    tick_for(election, 3_000)
    assert {gossip.vote.leader for gossip in election.gossip if gossip.vote.state == FOLLOWING} == {5}
