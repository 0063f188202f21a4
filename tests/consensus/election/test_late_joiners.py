"""How a server that starts late finds the leader, and whose votes count for that."""

import pytest

from tests.consensus.election.voting import deliver, looking, members, sent_votes, vote
from zkstore.protocol.messages import FOLLOWING, LEADING, LOOKING, OBSERVING, Vote


def test_a_late_server_joins_a_leader_whose_followers_name_other_rounds_and_zxids() -> None:
    election = looking(1, members(5), 0, 99)
    election.receive_vote(vote(2, 2, state=LEADING, round=4, epoch=7), 0)
    assert election.decision is None
    election.receive_vote(vote(3, 2, state=FOLLOWING, round=9, epoch=7, zxid=3), 0)
    assert election.decision is not None and election.decision.leader == 2
    assert election.round == 4


def test_followers_of_another_epoch_of_that_leader_do_not_count() -> None:
    election = looking(1, members(5))
    election.receive_vote(vote(2, 2, state=LEADING, round=4, epoch=7), 0)
    election.receive_vote(vote(3, 2, state=FOLLOWING, round=4, epoch=6), 0)
    election.receive_vote(vote(4, 2, state=FOLLOWING, round=4, epoch=6), 0)
    assert election.decision is None


def test_a_late_server_counts_itself_towards_the_quorum() -> None:
    election = looking(1, members(2))
    election.receive_vote(vote(2, 2, state=LEADING, round=4), 0)
    assert election.decision is not None and election.decision.leader == 2
    observer = looking(4, members(3, 1))
    observer.receive_vote(vote(2, 2, state=LEADING, round=4), 0)
    assert observer.decision is None


def test_a_voter_that_began_as_an_observer_vouches_for_its_leader() -> None:
    promoted = looking(3, members(2, 1))
    promoted.receive_vote(vote(2, 2, state=LEADING, epoch=1), 0)
    promoted.receive_vote(vote(1, 2, state=FOLLOWING, epoch=1), 0)
    promoted.establish(1)
    promoted.configure(members(3))
    sent_votes(promoted)
    election = looking(1, members(4), 1, 9)
    sent_votes(election)
    promoted.receive_vote(vote(1, 1, epoch=1, zxid=9), 0)
    election.receive_vote(sent_votes(promoted)[1], 0)
    election.receive_vote(vote(2, 2, state=LEADING, epoch=1), 0)
    assert election.decision is not None and election.decision.leader == 2


def test_a_demoted_voter_vouches_for_its_leader_to_servers_with_the_old_configuration() -> None:
    election = looking(1, members(3), 1, 9)
    election.receive_vote(vote(3, 2, state=OBSERVING, epoch=1), 0)
    assert election.decision is None
    election = looking(1, members(5), 1, 9)
    election.receive_vote(vote(2, 2, state=LEADING, epoch=1), 0)
    election.receive_vote(vote(3, 2, state=OBSERVING, epoch=1), 0)
    assert election.decision is not None and election.decision.leader == 2


def test_a_leader_is_not_joined_before_it_says_so_itself() -> None:
    election = looking(1, members(3))
    election.receive_vote(vote(3, 2, state=FOLLOWING, round=4, epoch=7), 0)
    election.receive_vote(vote(2, 3, state=FOLLOWING, round=4, epoch=7), 0)
    assert election.decision is None
    election.receive_vote(vote(2, 2, state=LEADING, round=4, epoch=7), 0)
    assert election.decision is not None


def test_a_server_that_restarted_does_not_lead_on_the_word_of_its_old_followers() -> None:
    election = looking(1, members(3))
    election.receive_vote(vote(2, 1, state=FOLLOWING, round=4, epoch=7), 0)
    election.receive_vote(vote(3, 1, state=FOLLOWING, round=4, epoch=7), 0)
    assert election.decision is None


def test_a_follower_that_looks_again_does_not_vouch_for_its_leader_any_more() -> None:
    election = looking(1, members(5))
    election.receive_vote(vote(3, 2, state=FOLLOWING, round=4, epoch=7), 0)
    election.receive_vote(vote(3, 3, round=1), 0)
    election.receive_vote(vote(2, 2, state=LEADING, round=4, epoch=7), 0)
    assert election.decision is None


def test_what_leaders_followers_say_is_not_a_vote_of_this_round() -> None:
    election = looking(1, members(5))
    election.start(0, 0, 0)
    for sender in (2, 3, 4):
        election.receive_vote(vote(sender, 1, state=FOLLOWING, round=1), 0)
    assert election.next_due_ms == 200 + 200 // 16
    assert election.decision is None


def test_servers_that_decided_in_this_round_count_in_it() -> None:
    election = looking(1, members(3))
    election.receive_vote(vote(2, 3, state=FOLLOWING), 0)
    assert sent_votes(election)[3].leader == 3
    election.receive_vote(vote(3, 3, state=LEADING), 0)
    assert election.decision is not None and election.decision.leader == 3


def test_a_stale_vote_with_an_older_epoch_for_the_same_leader_is_ignored() -> None:
    election = looking(1, members(5))
    election.receive_vote(vote(3, 3, state=LEADING, round=4, epoch=7), 0)
    election.receive_vote(vote(3, 3, state=LEADING, round=4, epoch=6), 0)
    election.receive_vote(vote(2, 3, state=FOLLOWING, round=4, epoch=7), 0)
    assert election.decision is not None


def test_a_server_with_a_leader_replies_to_looking_servers() -> None:
    elections = {n: looking(n, members(3)) for n in (1, 2, 3)}
    deliver(elections, 0)
    leader = elections[3]
    leader.receive_vote(vote(2, 2, round=9, epoch=9), 0)
    assert sent_votes(leader) == {2: vote(3, 3, state=LEADING)}
    leader.establish(4)
    sent_votes(leader)
    leader.receive_vote(vote(2, 2, round=9, epoch=9), 0)
    leader.receive_vote(vote(1, 3, state=FOLLOWING, epoch=4), 0)
    assert sent_votes(leader) == {2: vote(3, 3, state=LEADING, epoch=4)}
    assert leader.next_due_ms is None


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (vote(3, 2, state=FOLLOWING, round=4, epoch=7), vote(3, 3, round=4)),
        (vote(3, 2, state=FOLLOWING, round=4, epoch=6), vote(3, 2, state=FOLLOWING, round=4, epoch=7)),
        (vote(3, 4, state=FOLLOWING, round=3, epoch=8), vote(3, 2, state=FOLLOWING, round=4, epoch=7)),
    ],
    ids=["its earlier vote arrives late", "its leader is now established", "it has changed its leader"],
)
def test_the_report_that_a_follower_has_sent_last_counts(first: Vote, second: Vote) -> None:
    election = looking(1, members(5))
    for each in (first, second, vote(2, 2, state=LEADING, round=4, epoch=7)):
        election.receive_vote(each, 0)
    assert election.decision == (2, "it is already leading")


def test_a_leader_needs_no_known_follower_once_it_reports_a_newer_configuration() -> None:
    election, claim = looking(1, members(5)), vote(2, 2, state=LEADING, round=4, epoch=7)
    election.receive_vote(claim, 0)
    assert election.state == LOOKING
    election.receive_vote(claim._replace(config_version=9), 0)
    assert election.state == FOLLOWING


@pytest.mark.parametrize(("state", "leader"), [(LEADING, 1), (LEADING, 3), (FOLLOWING, 2)])
def test_a_report_that_contradicts_itself_is_no_claim_to_lead(state: int, leader: int) -> None:
    election = looking(1, members(3))
    election.receive_vote(vote(2, leader, state=state, round=4, epoch=7), 0)
    assert election.decision is None


def test_only_a_process_that_has_just_started_reports_the_first_round() -> None:
    election, claim = looking(1, members(3)), vote(2, 2, state=LEADING, round=4, epoch=7)
    election.receive_vote(claim, 0)
    assert sent_votes(election)[3].round == 1
    election.start(0, 7, 0)
    election.receive_vote(claim, 0)
    assert sent_votes(election)[3].round == 4

    elections = {n: looking(n, members(3)) for n in (1, 2, 3)}
    deliver(elections, 0)
    elections[1].follow(claim)
    assert sent_votes(elections[1])[3].round == 4
