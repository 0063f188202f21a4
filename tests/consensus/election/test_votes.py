"""Who wins an election, when it ends, and when votes are resent."""

from collections.abc import Sequence

import pytest

from tests.consensus.election.voting import deliver, looking, members, sent_votes, vote
from zkstore.consensus.election import NOBODY, Candidate
from zkstore.protocol.messages import FOLLOWING, LEADING


def test_a_sole_voter_elects_itself_at_once() -> None:
    election = looking(1, members(1))
    assert election.state == LEADING
    assert election.decision is not None and election.decision.leader == 1
    assert election.next_due_ms is None
    assert sent_votes(election) == {}


@pytest.mark.parametrize(
    ("positions", "winner"),
    [
        ([(0, 0), (0, 0), (0, 0)], 3),
        ([(0, 0), (0, 9), (0, 8)], 2),
        ([(2, 1), (1, 9), (1, 8)], 1),
        ([(1, 5), (1, 5), (1, 4)], 2),
    ],
)
def test_the_most_recent_history_wins_then_the_larger_id_and_nobody_waits(
    positions: Sequence[tuple[int, int]], winner: int
) -> None:
    elections = {n: looking(n, members(3), *position) for n, position in enumerate(positions, 1)}
    deliver(elections, 0)
    assert {n: e.decision.leader for n, e in elections.items() if e.decision} == {1: winner, 2: winner, 3: winner}
    assert [e.state for e in elections.values()] == [LEADING if n == winner else FOLLOWING for n in (1, 2, 3)]
    assert len({e.round for e in elections.values()}) == 1


def test_a_quorum_waits_a_little_for_those_it_has_not_heard() -> None:
    elections = {n: looking(n, members(3)) for n in (1, 2)}
    deliver(elections, 50)
    assert elections[1].decision is None
    assert elections[1].next_due_ms == 150
    elections[1].tick(149)
    assert elections[1].decision is None
    elections[1].tick(150)
    assert elections[1].decision is not None and elections[1].decision.leader == 2


def test_a_better_vote_during_that_wait_wins() -> None:
    elections = {n: looking(n, members(3)) for n in (1, 2)}
    deliver(elections, 50)
    elections[3] = looking(3, members(3))
    deliver(elections, 120)
    assert {e.decision.leader for e in elections.values() if e.decision} == {3}


def test_nobody_waits_for_a_server_whose_connection_broke() -> None:
    elections = {n: looking(n, members(3)) for n in (1, 2)}
    for election in elections.values():
        election.start(0, 0, 0, gone={3})
    deliver(elections, 0)
    assert {e.decision.leader for e in elections.values() if e.decision} == {2}


def test_a_server_believed_gone_counts_again_once_it_speaks() -> None:
    election = looking(1, members(3))
    election.start(0, 0, 0, gone={3})
    election.receive_vote(vote(3, 1, round=1), 0)
    election.receive_vote(vote(2, 1, round=2), 0)
    assert election.decision is None
    assert election.next_due_ms == 100


def test_a_server_that_may_not_stand_votes_for_others_only() -> None:
    elections = {n: looking(n, members(3)) for n in (1, 2, 3)}
    elections[3].start(0, 5, 99, may_stand=False)
    assert sent_votes(elections[3])[1][4:7] == (NOBODY.leader, -1, 0)
    elections[3].start(0, 5, 99, may_stand=False)
    deliver(elections, 0)
    assert {e.decision.leader for e in elections.values() if e.decision} == {2}
    assert elections[3].state == FOLLOWING


def test_servers_none_of_which_may_stand_elect_nobody() -> None:
    elections = {n: looking(n, members(3)) for n in (1, 2, 3)}
    for election in elections.values():
        election.start(0, 0, 0, may_stand=False)
    deliver(elections, 0)
    for election in elections.values():
        election.tick(10_000)
    deliver(elections, 10_000)
    assert [e.decision for e in elections.values()] == [None] * 3


def test_a_server_of_weight_zero_is_never_elected() -> None:
    config = members(3, 0, "group.1=1:2:3\nweight.3=0")
    elections = {n: looking(n, config, 0, 0 if n < 3 else 99) for n in (1, 2, 3)}
    deliver(elections, 0)
    assert {e.decision.leader for e in elections.values() if e.decision} == {2}
    assert sent_votes(elections[3]) == {} and elections[3].decision is not None, "it votes for others"


def test_a_server_of_weight_zero_is_elected_by_those_who_know_a_newer_configuration() -> None:
    """It would not stand under our configuration, so its log must hold a change that gives it a weight."""
    election = looking(1, members(3, 0, "group.1=1:2:3\nweight.3=0"))
    election.receive_vote(vote(2, 3, zxid=9), 0)
    assert sent_votes(election)[2].leader == 3
    election.receive_vote(vote(3, 3, zxid=9), 0)
    assert election.decision is not None and election.decision.leader == 3


def test_a_leader_of_weight_zero_that_a_quorum_follows_is_followed() -> None:
    election = looking(1, members(3, 0, "group.1=1:2:3\nweight.3=0"))
    election.receive_vote(vote(3, 3, state=LEADING, round=4, epoch=2), 0)
    election.receive_vote(vote(2, 3, state=FOLLOWING, round=4, epoch=2), 0)
    assert election.decision is not None and election.decision.leader == 3


def test_the_designated_successor_is_voted_for_first() -> None:
    elections = {n: looking(n, members(3), 1, 7) for n in (1, 2, 3)}
    for election in elections.values():
        election.gossip.clear()
        election.start(0, 1, 7, first_choice=1)
    deliver(elections, 0)
    assert {e.decision.leader for e in elections.values() if e.decision} == {1}


def test_a_designated_successor_that_is_no_voter_is_ignored() -> None:
    election = looking(1, members(3))
    sent_votes(election)
    election.start(0, 0, 0, first_choice=8)
    assert sent_votes(election)[2].leader == 1


def test_a_later_round_is_joined_and_begun_with_the_first_vote() -> None:
    election = looking(1, members(5), 3, 3)
    election.receive_vote(vote(2, 2, epoch=4), 0)
    assert sent_votes(election)[3].leader == 2
    election.receive_vote(vote(3, 3, round=6, epoch=3, zxid=1), 0)
    assert election.round == 6
    assert sent_votes(election)[2] == vote(1, 1, round=6, epoch=3, zxid=3)


def test_a_vote_of_an_earlier_round_is_answered_and_not_counted() -> None:
    election = looking(1, members(3))
    election.start(0, 0, 0)
    sent_votes(election)
    election.receive_vote(vote(2, 2, round=1, epoch=9), 0)
    assert sent_votes(election) == {2: vote(1, 1, round=2)}
    assert election.next_due_ms == 200 + 200 // 16


def test_a_worse_vote_is_answered_with_the_better_one() -> None:
    election = looking(3, members(3))
    sent_votes(election)
    election.receive_vote(vote(1, 1), 0)
    assert sent_votes(election) == {1: vote(3, 3)}


def test_reordered_votes_do_not_replace_better_ones() -> None:
    election = looking(3, members(3))
    election.receive_vote(vote(1, 3), 0)
    election.receive_vote(vote(1, 1), 0)
    election.receive_vote(vote(2, 3), 0)
    assert election.state == LEADING


def test_votes_are_resent_with_a_backoff_that_differs_by_id() -> None:
    times: dict[int, list[int]] = {}
    for server_id in (1, 2):
        election = looking(server_id, members(3))
        times[server_id] = []
        while len(times[server_id]) < 6:
            sent_votes(election)
            assert election.next_due_ms is not None
            times[server_id].append(election.next_due_ms)
            election.tick(election.next_due_ms - 1)
            assert sent_votes(election) == {}
            election.tick(election.next_due_ms)
            assert set(sent_votes(election)) == {1, 2, 3} - {server_id}
    gaps = [later - earlier for earlier, later in zip(times[1], times[1][1:], strict=False)]
    assert gaps == [425, 850, 1700, 2125, 2125]
    assert not set(times[1]) & set(times[2])


def test_the_better_candidate_is_the_larger_one() -> None:
    assert NOBODY < Candidate(0, 0, 0) < Candidate(0, 0, 1) < Candidate(0, 1, 0) < Candidate(1, 0, 0)


def test_a_quorum_does_not_decide_before_an_awaited_voter_has_spoken() -> None:
    election = looking(3, members(3))
    election.receive_vote(vote(2, 3), 0)
    election.tick(150, awaited={1, 2, 3})
    assert election.decision is None
    election.receive_vote(vote(1, 1), 150)
    election.tick(150, awaited={1, 2, 3})
    assert election.state == LEADING


@pytest.mark.parametrize(("leader", "receivers"), [(1, [1]), (2, []), (3, [1, 3])], ids=["worse", "equal", "better"])
def test_a_vote_and_its_repeat_cause_only_votes_that_are_news(leader: int, receivers: list[int]) -> None:
    election = looking(2, members(3))
    sent_votes(election)
    for _ in range(2):
        election.receive_vote(vote(1, leader), 0)
    assert [gossip.to for gossip in election.gossip] == receivers


def test_a_server_that_may_not_stand_still_nominates_the_successor() -> None:
    election = looking(1, members(3))
    election.start(0, 1, 7, may_stand=False, first_choice=2)
    assert sent_votes(election)[3] == vote(1, 2, round=2, epoch=1, zxid=7)
