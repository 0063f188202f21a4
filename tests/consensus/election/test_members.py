"""Elections with observers, unknown peers, and servers whose configurations differ."""

import pytest

from tests.consensus.election.voting import SETTINGS, deliver, looking, members, sent_votes, vote
from zkstore.consensus.election import NON_VOTERS_MAX, ROUND_MAX, FastLeaderElection
from zkstore.consensus.membership import parse
from zkstore.protocol import message_codec
from zkstore.protocol.messages import FOLLOWING, LEADING, LOOKING, OBSERVING, Vote


def test_an_observer_learns_the_result_and_its_votes_count_for_nothing() -> None:
    config = members(3, 1)
    observer = looking(4, config, 9, 99)
    assert set(sent_votes(observer)) == {1, 2, 3}
    voter = looking(1, config)
    sent_votes(voter)
    voter.receive_vote(vote(4, 4, round=8, epoch=9), 0)
    assert voter.round == 1
    assert sent_votes(voter) == {4: vote(1, 1)}
    voter.receive_vote(vote(3, 3, round=1), 0)
    assert sent_votes(voter)[2].leader == 3
    observer.receive_vote(vote(1, 1, round=3), 0)
    observer.receive_vote(vote(3, 3, state=LEADING, round=3, epoch=2), 0)
    observer.receive_vote(vote(2, 3, state=FOLLOWING, round=3, epoch=2), 0)
    assert observer.decision is not None and observer.decision.leader == 3
    assert observer.state == OBSERVING


def test_observers_are_told_as_soon_as_a_leader_is_established() -> None:
    config = members(3, 1)
    elections = {n: looking(n, config) for n in (1, 2, 3)}
    deliver(elections, 0)
    elections[4] = looking(4, config)
    sent_votes(elections[4])  # all of it is lost
    for n in (3, 1):
        elections[n].establish(1)
    deliver(elections, 0)
    assert elections[4].decision is not None and elections[4].decision.leader == 3


def test_a_looking_unknown_peer_is_told_of_the_leader() -> None:
    elections = {n: looking(n, members(3)) for n in (1, 2, 3)}
    deliver(elections, 0)
    elections[3].receive_vote(vote(77, 77, round=50), 0)
    assert sent_votes(elections[3]) == {77: vote(3, 3, state=LEADING)}
    assert elections[3].failure_reason() is None


def test_while_a_change_is_pending_quorums_of_both_configurations_must_agree() -> None:
    old, new = members(3), parse("server.3=h3:1:2\nserver.4=h4:1:2\nserver.5=h5:1:2")
    election = FastLeaderElection(3, SETTINGS)
    election.configure(old, new)
    election.start(0, 1, 1)
    assert set(sent_votes(election)) == {1, 2, 4, 5}
    election.receive_vote(vote(1, 3, epoch=1, zxid=1), 0)
    election.receive_vote(vote(2, 3, epoch=1, zxid=1), 0)
    assert election.next_due_ms == 200 + 3 * 200 // 16
    election.receive_vote(vote(4, 3, epoch=1, zxid=1), 10)
    assert election.next_due_ms == 110


def test_votes_of_those_who_left_the_configuration_count_no_longer() -> None:
    election = looking(1, members(3))
    election.receive_vote(vote(2, 1), 0)
    assert election.next_due_ms == 100
    election.configure(parse("server.1=h1:1:2\nserver.3=h3:1:2"))
    assert election.next_due_ms != 100
    election.receive_vote(vote(2, 1), 0)
    assert election.next_due_ms != 100
    election.receive_vote(vote(3, 1), 0)
    assert election.state == LEADING


def test_two_servers_with_one_id_are_noticed() -> None:
    complaint = looking(1, members(3)).receive_vote(vote(1, 2), 0)
    assert complaint is not None and "another server sends votes with this server's id" in complaint


def test_an_impossible_round_is_not_joined() -> None:
    election = looking(1, members(3))
    complaint = election.receive_vote(vote(2, 2, round=ROUND_MAX + 1), 0)
    assert complaint is not None and "impossible round" in complaint
    assert election.round == 1


def test_votes_for_nobody_are_no_votes() -> None:
    election = looking(1, members(3))
    sent_votes(election)
    election.receive_vote(vote(3, 0, epoch=-1), 0)
    assert sent_votes(election) == {3: vote(1, 1)}
    assert election.decision is None


def test_a_voter_that_does_not_know_yet_that_it_is_one_gives_the_vote_that_others_need() -> None:
    old, new = members(3), parse("server.1=h1:1:2\nserver.3=h3:1:2")
    elections = {n: FastLeaderElection(n, SETTINGS) for n in (1, 2, 3)}
    for n in (1, 2):
        elections[n].configure(old, new)  # The first change made the third server a voter, the second one needs it.
    elections[3].configure(members(2, 1))
    for n, last_zxid in ((1, 7), (2, 7), (3, 5)):
        elections[n].start(0, 1, last_zxid)
    deliver(elections, 0)
    assert {n: e.decision.leader for n, e in elections.items() if e.decision} == {1: 2, 2: 2, 3: 2}
    assert elections[3].state == OBSERVING


def test_an_observer_does_not_stand() -> None:
    observer = looking(4, members(3, 1), 9, 99)
    assert sent_votes(observer)[1].adopted_epoch == -1
    observer.receive_vote(vote(1, 1, epoch=1), 0)
    assert sent_votes(observer)[2].leader == 1


def with_pending() -> dict[int, FastLeaderElection]:
    """Three voters, and a fourth that is a voter in a pending change which only two servers know."""
    old, new = members(3), members(4, 0, "version=5")
    elections = {n: FastLeaderElection(n, SETTINGS) for n in (1, 3, 4)}
    elections[1].configure(old)
    for n in (3, 4):
        elections[n].configure(old, new)
    elections[1].start(0, 1, 4)
    elections[3].start(0, 1, 5)
    elections[4].start(0, 1, 5)
    return elections


def test_a_voter_of_a_configuration_that_only_some_know_is_elected() -> None:
    elections = with_pending()
    for now_ms in range(0, 1000, 20):
        deliver(elections, now_ms)
        for election in elections.values():
            election.tick(now_ms)
    assert {n: e.decision.leader for n, e in elections.items() if e.decision} == {1: 4, 3: 4, 4: 4}


def test_a_server_that_does_not_know_all_voters_waits_for_their_votes() -> None:
    elections = with_pending()
    deliver({4: elections[4], 1: elections[1]}, 0)
    # It has heard of the fourth, so the third's vote for itself does not decide the election.
    elections[1].start(0, 1, 4)
    elections[1].receive_vote(vote(3, 3, round=2, epoch=1, zxid=5), 0)
    assert elections[1].decision is None
    elections[1].receive_vote(vote(3, 4, round=2, epoch=1, zxid=5), 0)
    elections[1].tick(100)
    assert elections[1].decision is not None and elections[1].decision.leader == 4


def test_a_server_joins_a_leader_that_it_knows_only_from_votes() -> None:
    election = looking(1, members(3))
    election.receive_vote(vote(4, 4, state=LEADING, round=3, epoch=2), 0)
    assert election.decision is None
    election.receive_vote(vote(3, 4, state=FOLLOWING, round=3, epoch=2), 0)
    assert election.decision is not None and election.decision.leader == 4


def test_a_leader_known_only_through_its_followers_is_sent_one_vote() -> None:
    election = looking(1, members(3))
    sent_votes(election)
    election.receive_vote(vote(3, 4, state=FOLLOWING, round=3, epoch=2), 0)
    assert sent_votes(election) == {4: vote(1, 1)}
    election.receive_vote(vote(2, 4, state=FOLLOWING, round=3, epoch=2), 0)
    assert sent_votes(election) == {}
    election.receive_vote(vote(4, 4, state=LEADING, round=3, epoch=2), 0)
    assert election.decision is not None and election.decision.leader == 4


def test_servers_that_cannot_convince_each_other_stop_replying() -> None:
    one, other = looking(1, members(3)), looking(2, members(3, 0, "group.1=1:2:3\nweight.1=1\nweight.2=0"))
    sent = 0
    for _ in range(100):
        for speaker, hearer in ((one, other), (other, one)):
            gossip, speaker.gossip = speaker.gossip, []
            sent += len(gossip)
            for to, what in gossip:
                if to == hearer.server_id:
                    hearer.receive_vote(what, 0)
    assert sent < 20


def test_the_number_of_unknown_peers_that_get_replies_is_bounded() -> None:
    election = looking(1, members(3))
    sent_votes(election)
    for stranger in range(100, 400):
        election.receive_vote(vote(stranger, stranger), 0)
    assert len(sent_votes(election)) == NON_VOTERS_MAX
    election.tick(10_000)
    assert len(sent_votes(election)) == NON_VOTERS_MAX + 2


def test_every_vote_can_be_encoded() -> None:
    config = members(3)
    for election in (looking(1, config, 5, 1 << 40), looking(4, config)):
        for gossip in election.gossip:
            assert message_codec.decode(message_codec.encode(gossip.vote)) == gossip.vote


def test_the_highest_possible_round_is_joined() -> None:
    election = looking(1, members(3))
    assert election.receive_vote(vote(2, 2, round=ROUND_MAX), 0) is None
    assert election.round == ROUND_MAX


def test_a_vote_with_a_negative_epoch_elects_nobody_whichever_server_it_names() -> None:
    election = looking(1, members(3))
    election.start(0, 0, 0, may_stand=False)
    election.receive_vote(vote(2, 3, round=2, epoch=-1), 0)
    election.receive_vote(vote(3, 3, state=LEADING, round=2, epoch=-1), 0)
    assert election.decision is None


def test_a_voter_that_was_removed_and_added_again_has_to_vote_again() -> None:
    election = looking(1, members(3))
    election.receive_vote(vote(3, 1), 0)
    election.configure(members(2))
    election.configure(members(3))
    election.receive_vote(vote(2, 1), 0)
    assert election.decision is None
    election.receive_vote(vote(3, 1), 0)
    assert election.state == LEADING


def test_an_observer_does_not_nominate_the_successor() -> None:
    observer = looking(4, members(3, 1))
    observer.start(0, 1, 7, first_choice=2)
    assert sent_votes(observer)[1].adopted_epoch == -1


@pytest.mark.parametrize(
    ("said", "waits"),
    [(vote(4, 4), True), (vote(4, 4, epoch=1), True), (vote(4, 2), False), (vote(0, 0, epoch=-1), False)],
    ids=["it stands with an empty log", "it stands", "it votes for another", "server 0 votes for nobody"],
)
def test_voters_that_all_agree_wait_only_if_an_unknown_server_stands(said: Vote, waits: bool) -> None:
    election = looking(2, members(2))
    election.receive_vote(said, 0)
    election.receive_vote(vote(1, 2), 0)
    assert (election.decision is None) is waits


@pytest.mark.parametrize(
    ("server_id", "state", "receivers"), [(1, LOOKING, {5}), (1, OBSERVING, set()), (4, LOOKING, set())]
)
def test_an_observer_is_answered_only_by_voters_and_only_while_it_looks(
    server_id: int, state: int, receivers: set[int]
) -> None:
    election = looking(server_id, members(3, 2))
    sent_votes(election)
    election.receive_vote(vote(5, 2, state=state), 0)
    assert set(sent_votes(election)) == receivers


@pytest.mark.parametrize(
    "report",
    [
        vote(2, 3, state=FOLLOWING, round=3),
        vote(4, 5, state=FOLLOWING, round=3)._replace(config_version=9),
        vote(4, 4, state=LEADING, epoch=2),
    ],
    ids=["of a known leader", "from an unknown follower", "from an unknown leader in this round"],
)
def test_a_report_that_settles_nothing_causes_no_vote(report: Vote) -> None:
    election = looking(1, members(3))
    sent_votes(election)
    election.receive_vote(report, 0)
    assert (sent_votes(election), election.decision) == ({}, None)


def test_the_number_of_unknown_leaders_that_get_votes_is_bounded_and_those_are_still_heard() -> None:
    election = looking(1, members(3))
    sent_votes(election)
    for stranger in range(100, 400):
        election.receive_vote(vote(2, stranger, state=FOLLOWING, round=3), 0)
    assert len(sent_votes(election)) == NON_VOTERS_MAX
    election.receive_vote(vote(3, 100, state=FOLLOWING, round=3), 0)
    election.receive_vote(vote(100, 100, state=LEADING, round=3), 0)
    assert election.decision is not None and election.decision.leader == 100


@pytest.mark.parametrize(("config_version", "leader"), [(0, 1), (9, 4)])
def test_an_unknown_candidate_gets_a_vote_only_if_it_has_a_newer_configuration(
    config_version: int, leader: int
) -> None:
    election = looking(1, members(3))
    election.receive_vote(vote(4, 4, epoch=1)._replace(config_version=config_version), 0)
    assert sent_votes(election)[2].leader == leader
