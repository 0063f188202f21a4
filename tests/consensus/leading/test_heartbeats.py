"""Heartbeats: detecting dead learners, and confirming that a quorum still follows."""

from dataclasses import replace

import pytest

from tests.consensus.harness import members
from tests.consensus.leading.learners import FIVE, OBSERVER, THREE, Elected
from tests.consensus.script import leading
from zkstore.consensus import effects as fx
from zkstore.consensus.membership import Membership
from zkstore.protocol import messages as m


def test_learners_are_pinged_every_half_tick_with_what_is_committed_and_sent() -> None:
    script = leading(2)
    script.pass_ms(1_000)
    assert script.sent(20) == [m.Ping(m.PING, 1, 0)]
    script.pass_ms(999)
    assert script.sent(20) == []
    script.pass_ms(1)
    assert script.sent(20) == [m.Ping(m.PING, 2, 0)]


def test_a_leader_without_a_quorum_of_living_voters_steps_down() -> None:
    script = leading(2, 3)
    for ping_number in range(1, 13):
        script.pass_ms(1_000)
        script.receive(3, m.Pong(m.PONG, ping_number, 0, ()))
    assert script.hung_up(20) == "server 2 was silent for 12000 ms" and script.core.leaving is None
    for _ in range(12):
        script.pass_ms(1_000)
    assert "no quorum" in (script.core.leaving or "")


def test_broken_links_end_leadership_within_a_tick() -> None:
    script = leading(2)
    script.role.on_link_broken(20)
    script.pass_ms(1_900)
    assert script.core.leaving is None
    script.pass_ms(100)
    assert "no quorum" in (script.core.leaving or "")


def test_a_confirmation_needs_a_quorum_that_echoes_a_later_ping() -> None:
    script = leading(2, 3)
    script.pass_ms(1_000)
    script.take()
    assert script.role.heartbeats.confirm() == 1
    assert script.sent(20) == [m.Ping(m.PING, 2, 0)]
    assert script.role.heartbeats.confirm() == 2
    script.receive(2, m.Pong(m.PONG, 1, 0, ()))
    assert script.all(fx.Confirmed) == [], "that ping was older than the question"
    script.receive(2, m.Pong(m.PONG, 2, 0, ()))
    assert script.all(fx.Confirmed) == [fx.Confirmed(1)], "the second question came after this ping"
    script.receive(3, m.Pong(m.PONG, 3, 0, ()))
    assert script.all(fx.Confirmed) == [fx.Confirmed(1), fx.Confirmed(2)]


def test_a_confirmation_does_not_wait_for_the_round_trip_of_another() -> None:
    script = leading(2, 3)
    script.pass_ms(1_000)
    script.take()
    heartbeats = script.role.heartbeats
    assert [heartbeats.confirm() for _ in range(3)] == [1, 2, 3]
    assert heartbeats.has_unsent_check
    script.core.running_ms += 1
    heartbeats.send_check()
    script.core.running_ms += 1
    heartbeats.confirm()
    assert script.sent(20) == [m.Ping(m.PING, ping_number, 0) for ping_number in (2, 3, 4)]
    script.receive(2, m.Pong(m.PONG, 3, 0, ()))
    assert script.all(fx.Confirmed) == [fx.Confirmed(1), fx.Confirmed(3)]
    assert not heartbeats.has_unsent_check


def test_an_echo_of_a_ping_that_was_never_sent_is_refused() -> None:
    script = leading(2)
    script.receive(2, m.Pong(m.PONG, 99, 0, ()))
    assert "is unexpected at stage" in (script.hung_up(20) or "")


def test_the_pong_that_confirms_the_last_check_causes_no_further_ping() -> None:
    script = leading(2)
    script.role.heartbeats.confirm()
    (handle,) = script.role.handlers()
    assert len(handle.pings_ms) == 1
    assert script.receive(2, m.Pong(m.PONG, 1, 0, ())) == [] and not handle.pings_ms


def test_a_pong_leaves_later_pings_unanswered() -> None:
    script = leading(2)
    script.pass_ms(1_000)
    script.pass_ms(1_000)
    script.receive(2, m.Pong(m.PONG, 1, 0, ()))
    assert [ping.number for ping in script.role.handlers()[0].pings_ms] == [2]


def confirming_alone(script: Elected) -> set[int]:
    """Return the learners whose syncs need no Ping."""
    role = script.role
    return {handle.server_id for handle in role.handlers() if role.heartbeats.is_confirmed_by(handle.link)}


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        (THREE, {2, 3}),
        (members(1, 2, 3, 4), set()),
        (FIVE, set()),
        (members(1, 2, 3, more="group.1=1:2:3\nweight.3=0"), {2}),
        (members(1, 2, 3, 4, 5, more="group.1=1:2:3:4:5\nweight.4=3"), {4}),
        (members(1, 2, 3, 4, 5, more="group.1=1\ngroup.2=2\ngroup.3=3:4:5"), {2}),
    ],
)
def test_a_request_confirms_the_leader_only_if_the_two_servers_are_a_quorum(
    config: Membership, expected: set[int]
) -> None:
    script = Elected(config=config).begin().serving(*sorted(config.by_id.keys() - {1}))
    assert confirming_alone(script) == expected


@pytest.mark.parametrize(
    ("old", "new", "meanwhile", "afterwards"),
    [
        (THREE, FIVE, set(), set()),
        (FIVE, THREE, set(), {2, 3}),
        (THREE, members(1, 2, OBSERVER, observers=(3,)), {2}, {2, OBSERVER}),
    ],
)
def test_during_a_change_of_voters_the_two_servers_must_be_a_quorum_of_both(
    old: Membership, new: Membership, meanwhile: set[int], afterwards: set[int]
) -> None:
    learners = sorted(old.by_id.keys() - {1})
    script = Elected(config=old).begin().serving(*learners)
    script.propose(new_config=replace(new, version=script.role.epoch << 32 | 1))
    assert confirming_alone(script) == meanwhile
    script.disk_all()
    script.ack_all(2, 3)
    assert confirming_alone(script) == afterwards


@pytest.mark.parametrize("enrolment", [m.FRESH, m.LEARNING, m.LOST])
def test_a_follower_that_may_have_forgotten_a_promise_confirms_nothing_until_it_is_enrolled(enrolment: int) -> None:
    script = Elected(config=THREE).begin().serving(2).serving(3, enrolment=enrolment)
    assert confirming_alone(script) == {2}
    script.write(2)
    assert confirming_alone(script) == {2, 3}


def test_a_follower_confirms_nothing_before_it_has_adopted_the_epoch_or_after_its_link_has_broken() -> None:
    script = Elected(config=THREE).begin().serving(2).syncing(3)
    assert confirming_alone(script) == {2}
    script.role.on_link_broken(20)
    assert not script.role.heartbeats.is_confirmed_by(20)
