"""Whose Joins, promises, Acks and Pongs count. A wiped server may have forgotten its promise to a rival leader."""

import pytest

from tests.consensus.harness import make_chain
from tests.consensus.leading.learners import EMPTY_LINEAGE, FIVE, OBSERVER, THREE, Elected
from tests.consensus.script import kinds, new_leader_ack
from zkstore.consensus import effects as fx
from zkstore.protocol import messages as m
from zkstore.protocol.messages import ENROLLED, FRESH, LEARNING, LOST

E1 = 1 << 32
without_a_vote = pytest.mark.parametrize("enrolment", [FRESH, LEARNING, LOST])


def epoch_chosen_ms(script: Elected) -> int | None:
    """Return how long the leader takes to choose an epoch, or None if it gives up."""
    began_ms = script.core.running_ms
    for step_ms in (0, 3_999, 1, 16_000):
        script.wait(step_ms)
        if script.all(fx.Promise):
            return script.core.running_ms - began_ms
    assert script.core.leaving.startswith("no quorum took part in discovery")
    return None


@pytest.mark.parametrize(
    ("enrolments", "after_ms"),
    [
        ({1: ENROLLED, 2: ENROLLED}, 0),
        ({1: ENROLLED, 2: FRESH}, None),
        ({1: FRESH, 2: ENROLLED}, None),
        ({1: LOST, 2: ENROLLED, 3: ENROLLED}, 0),
        ({1: ENROLLED, 2: FRESH, 3: LEARNING}, 0),
        ({1: ENROLLED, 2: FRESH, 3: LOST}, None),
        ({1: FRESH}, None),
        ({1: FRESH, 2: FRESH}, 4_000),
        ({1: FRESH, OBSERVER: FRESH}, None),
        ({1: FRESH, 2: FRESH, OBSERVER: LEARNING}, 4_000),
        ({1: FRESH, OBSERVER: LOST, 2: FRESH, 3: FRESH}, 0),
        ({OBSERVER: LOST, 1: ENROLLED, 2: FRESH, 3: FRESH}, 0),
    ],
)
def test_an_epoch_needs_an_enrolled_quorum_or_all_voters_or_a_new_quorum_that_has_waited(
    enrolments: dict[int, int], after_ms: int | None
) -> None:
    leader, *learners = enrolments
    script = Elected(config=THREE, server_id=leader, enrolment=enrolments[leader]).begin()
    script.role.accept(99)  # This link never brings a Join.
    for server_id in learners:
        script.join_as(server_id, enrolments[server_id])
    assert epoch_chosen_ms(script) == after_ms


@pytest.mark.parametrize(
    ("own_txns", "enrolment", "lineage", "after_ms"),
    [
        ([1], LEARNING, EMPTY_LINEAGE, 4_000),
        ([], LEARNING, EMPTY_LINEAGE, None),
        ([1], LEARNING, EMPTY_LINEAGE._replace(last_zxid=1), None),
        ([1], LEARNING, None, None),
        ([1], LOST, EMPTY_LINEAGE, None),
    ],
)
def test_a_server_that_is_no_founder_helps_to_found_only_if_it_is_empty_and_the_leader_has_data(
    own_txns: list[int], enrolment: int, lineage: m.Lineage | None, after_ms: int | None
) -> None:
    script = Elected(*make_chain(*own_txns), enrolment=FRESH, ensemble_id=None).begin()
    assert script.join_as(2, enrolment, lineage=lineage) == []
    assert epoch_chosen_ms(script) == after_ms


@pytest.mark.parametrize(
    ("own", "joining", "established", "obstacle"),
    [
        (FRESH, [2], {3}, "20000 ms; no new ensemble begins, because servers 3 already have one"),
        (ENROLLED, [2], {3}, "20000 ms; without a vote: servers 2"),
        (FRESH, [], set(), "10000 ms; without a vote: servers 1"),
    ],
)
def test_a_leader_that_gives_up_says_why_the_new_servers_did_not_count(
    own: int, joining: list[int], established: set[int], obstacle: str
) -> None:
    script = Elected(enrolment=own).begin()
    script.core.established_peers = established
    for server_id in joining:
        script.join_as(server_id, FRESH)
    assert epoch_chosen_ms(script) is None and obstacle in script.core.leaving


@pytest.mark.parametrize(
    ("own_txns", "own", "what"), [([], ENROLLED, "ensemble"), ([1], FRESH, "ensemble"), ([1], ENROLLED, "epoch")]
)
def test_a_start_with_all_voters_is_logged_and_needs_every_promise(own_txns: list[int], own: int, what: str) -> None:
    script = Elected(*make_chain(*own_txns), enrolment=own, ensemble_id=None).begin()
    script.join_as(3, FRESH)
    script.syncing(2, enrolment=FRESH)
    assert script.all(fx.LogLine) == [fx.LogLine(f"a new {what} begins with all voters: 1, 2, 3")]
    assert script.all(fx.Adopt) == []
    script.ack_epoch(3)
    assert script.all(fx.Adopt) == [fx.Adopt(1)]


@pytest.mark.parametrize(
    ("first", "again", "is_established", "leaves"),
    [
        (FRESH, FRESH, False, True),
        (FRESH, FRESH, True, False),
        (FRESH, ENROLLED, False, False),
        (ENROLLED, FRESH, False, False),
    ],
)
def test_an_epoch_that_still_relies_on_a_new_server_ends_if_that_server_comes_back_without_a_vote(
    first: int, again: int, is_established: bool, leaves: bool
) -> None:
    script = Elected().begin().syncing(2, 3, enrolment=first)
    if is_established:
        script.receive(3, new_leader_ack())
    script.role.on_link_broken(20)
    assert kinds(script.join_as(2, again)) == ([] if leaves else ["NewEpoch"])
    assert ("has come back without a vote" in (script.core.leaving or "")) == leaves


@pytest.mark.parametrize("enrolment", [FRESH, LOST])
def test_a_wiped_leader_counts_neither_its_own_promise_nor_its_own_adoption(enrolment: int) -> None:
    script = Elected(enrolment=enrolment).begin()
    script.join(3)
    script.syncing(2)
    assert script.disk.adopted == 0
    script.ack_epoch(3)
    script.disk_all()
    script.receive(2, new_leader_ack())
    assert script.all(fx.Lead) == []
    script.receive(3, new_leader_ack())
    script.disk_all()
    assert script.all(fx.Lead) == [fx.Lead(1)] and script.disk.enrolment == ENROLLED and script.role.can_propose


@without_a_vote
def test_a_wiped_learner_counts_neither_with_its_promise_nor_with_its_adoption(enrolment: int) -> None:
    script = Elected().begin()
    script.join_as(3, enrolment)
    script.join(2)
    script.disk_all()
    script.ack_epoch(3)
    assert script.all(fx.Adopt) == []
    script.ack_epoch(2)
    script.disk_all()
    assert script.receive(3, new_leader_ack()) == [] == script.all(fx.Lead)
    script.receive(2, new_leader_ack())
    assert script.told(3, m.Enrol) == [m.Enrol(m.ENROL, 1)], "the others hold an epoch that is newer than its Join"
    assert script.told(2, m.Enrol) == [] and script.all(fx.Adopt) == [fx.Adopt(1)]


@without_a_vote
def test_a_wiped_servers_pong_confirms_no_leader_until_that_server_is_enrolled(enrolment: int) -> None:
    script = Elected().lead(2).serving(3, enrolment=enrolment)
    ticket = script.role.heartbeats.confirm()
    (ping,) = script.told(3, m.Ping)
    script.pong(3, ping.probe)
    assert script.all(fx.Confirmed) == []
    script.write(2)
    script.pong(3, ping.probe)
    assert script.all(fx.Confirmed) == [fx.Confirmed(ticket)]


def test_the_pongs_of_an_observer_and_of_a_voter_that_has_not_adopted_the_epoch_confirm_no_leader() -> None:
    script = Elected(config=THREE).lead(2, OBSERVER).syncing(3)
    ticket = script.role.heartbeats.confirm()
    script.pong(3, 1)
    script.pong(OBSERVER, 1)
    assert script.all(fx.Confirmed) == []
    script.pong(2, 1)
    assert script.all(fx.Confirmed) == [fx.Confirmed(ticket)]


@without_a_vote
def test_a_wiped_servers_acks_count_once_the_others_have_committed_a_txn_after_its_join(enrolment: int) -> None:
    script = Elected().lead(2)
    script.write(2)
    script.serving(3, enrolment=enrolment)
    assert len(script.all(fx.ProposeNoop)) == 1
    script.write(3)
    assert script.core.known_committed == E1 + 1 and script.told(3, m.Enrol) == []
    script.ack_all(2)
    script.write(3)
    assert script.core.known_committed == E1 + 3 and script.told(3, m.Enrol) == [m.Enrol(m.ENROL, 1)]


def test_a_wiped_server_is_enrolled_only_once_it_is_in_sync() -> None:
    script = Elected().lead(2).syncing(3, enrolment=FRESH)
    script.role.accept(99)
    script.write(2)
    assert script.told(3, m.Enrol) == []
    assert kinds(script.receive(3, new_leader_ack())) == ["UpToDate", "Enrol"]


def test_a_learners_ack_commits_nothing_before_it_has_adopted_the_epoch() -> None:
    script = Elected().lead(2)
    script.write()
    script.role.on_link_broken(20)
    script.syncing(2).ack_all(2)
    assert script.all(fx.Committed) == []
    script.receive(2, new_leader_ack())
    assert script.all(fx.Committed) == [fx.Committed(E1 + 1)]


def test_no_learner_may_serve_before_a_quorum_has_adopted_the_epoch() -> None:
    script = Elected(config=FIVE).begin().syncing(2, 3)
    script.receive(2, new_leader_ack())
    script.ack_all(2)
    assert script.told(2, m.UpToDate) == [] and not script.role.can_propose
    script.receive(3, new_leader_ack())
    assert script.told(2, m.UpToDate) == [m.UpToDate(m.UP_TO_DATE, 1, 0)]


@pytest.mark.parametrize("has_just_left", [False, True])
@pytest.mark.parametrize("enrolment", [FRESH, ENROLLED])
def test_a_wiped_follower_keeps_no_leader_in_office(enrolment: int, has_just_left: bool) -> None:
    script = Elected().lead(2).serving(3, enrolment=enrolment)
    script.role.on_link_broken(20)
    assert script.wait(1_999) is None
    if has_just_left:
        script.role.on_link_broken(30)
    assert script.wait(1) == (None if enrolment == ENROLLED else "no quorum: of the voters, only 1 can be reached")
