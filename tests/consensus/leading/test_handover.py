"""Graceful handover of leadership."""

import pytest

from tests.consensus.harness import members
from tests.consensus.leading.learners import OBSERVER, THREE, Elected
from tests.consensus.script import LeaderScript, ack, leading
from zkstore.consensus import effects as fx
from zkstore.protocol import messages as m
from zkstore.protocol.versions import DEFAULT_SUPPORT

E1 = 1 << 32


def test_a_leader_that_the_new_configuration_leaves_out_hands_over() -> None:
    script = leading(2, 3)
    script.propose(new_config=members(2, 3, version=E1 + 1))
    script.disk_all()
    script.receive(2, ack(E1 + 1))
    script.receive(3, ack(E1 + 1))
    assert fx.Send(20, m.HandOver(m.HAND_OVER, 2)) in script.taken
    assert script.core.first_choice == 2 and script.core.leaving == "leadership was handed over"


def test_handing_over_waits_for_what_is_in_flight_and_names_one_that_has_all() -> None:
    script = leading(2, 3)
    script.propose()
    script.disk_all()
    script.role.hand_over()
    assert not script.role.can_propose and script.core.leaving is None
    script.receive(3, ack(E1 + 1))
    assert fx.Send(30, m.HandOver(m.HAND_OVER, 3)) in script.taken
    assert fx.Send(20, m.HandOver(m.HAND_OVER, 3)) in script.taken
    assert script.core.first_choice == 3


def test_a_handover_without_a_successor_times_out() -> None:
    script = leading(2)
    script.propose()
    script.disk_all()
    script.role.hand_over()
    for ping_number in range(1, 11):
        script.pass_ms(1_000)
        script.receive(2, m.Pong(m.PONG, ping_number, 0, ()))
    assert script.core.leaving == "this server stepped down, although no other server was ready to take over"


def test_a_handover_before_the_epoch_has_begun_ends_the_role() -> None:
    script = LeaderScript().begin()
    script.role.hand_over()
    assert script.core.leaving == "leadership was to be handed over before it began"


def test_handing_over_waits_for_one_that_can_take_over_and_happens_once() -> None:
    script = leading(2)
    script.receive(2, m.Pong(m.PONG, 0, 0, ()))
    script.join(3)
    script.role.on_link_broken(20)
    script.role.hand_over()
    assert script.core.leaving is None
    script.join(2)
    script.ack_epoch(2, 1, *script.core.durable)
    script.receive(2, m.NewLeaderAck(m.NEW_LEADER_ACK, script.role.epoch))
    script.pass_ms(10)
    assert script.core.leaving == "leadership was handed over" and script.core.first_choice == 2
    sent_votes = len(script.all(fx.Send))
    script.pass_ms(10)
    script.role.hand_over()
    assert len(script.all(fx.Send)) == sent_votes


def test_a_shutdown_replaces_an_offer_that_nobody_can_take() -> None:
    script = Elected().lead(2)
    script.role.offer_leadership(3)
    assert script.core.leaving is None
    script.role.hand_over()
    assert script.core.first_choice == 2


def test_neither_an_offer_nor_a_second_call_changes_the_deadline_of_a_handover() -> None:
    script = Elected().lead(2)
    script.write()
    script.role.hand_over()
    assert script.wait(9_999) is None
    script.role.offer_leadership(2)
    script.role.hand_over()
    assert script.wait(1).startswith("this server stepped down")


@pytest.mark.parametrize("server_id", [3, 4, 5, OBSERVER], ids=["weightless", "wiped", "syncing", "observer"])
def test_an_offer_to_a_server_that_cannot_lead_holds_up_writes_for_half_a_second(server_id: int) -> None:
    config = members(1, 2, 3, 4, 5, observers=(OBSERVER,), more="group.1=1:2:3:4:5\nweight.2=2\nweight.3=0")
    script = Elected(config=config).lead(2, 3, OBSERVER).serving(4, enrolment=m.FRESH).syncing(5)
    script.role.offer_leadership(server_id)
    assert script.wait(499) is None and not script.role.can_propose
    assert script.wait(1) is None and script.role.can_propose


def test_an_offer_is_taken_as_soon_as_the_successor_acknowledges_what_is_already_committed() -> None:
    script = Elected().lead(2, 3)
    script.write(2)
    script.role.offer_leadership(3)
    assert script.core.leaving is None
    script.ack_all(3)
    assert script.core.first_choice == 3


def test_a_handover_waits_until_the_leader_has_applied_what_the_successor_has() -> None:
    script = Elected().lead(2)
    script.propose()
    script.role.hand_over()
    script.ack_all(2)
    assert script.core.leaving is None
    script.disk_all()
    assert script.core.first_choice == 2


@pytest.mark.parametrize(
    ("latency_ms", "failed", "successor"), [(199, None, 2), (200, None, 3), (0, 2, 3), (200, 3, 3)]
)
def test_a_slow_follower_and_a_failed_leader_are_the_last_choices(
    latency_ms: int, failed: int | None, successor: int
) -> None:
    script = Elected().lead(2, 3)
    script.core.evidence.failed_leader = failed
    script.write(3)
    script.ack_all(2, after_ms=latency_ms)
    script.role.hand_over()
    assert script.core.first_choice == successor


def with_slow_disk(*, keeps_connections: bool = True, is_successor: bool = False, **settings: object) -> Elected:
    script = Elected().having(ability=DEFAULT_SUPPORT._replace(keeps_connections=keeps_connections), **settings)
    return script.begin(is_successor=is_successor).serving(2, 3)


@pytest.mark.parametrize(
    ("own_ms", "followers_ms", "options", "writes"),
    [
        (200, 50, {}, 25),
        (199, 20, {}, None),
        (200, 51, {}, None),
        (1_000, 50, {"is_successor": True}, 60),
        (1_000, 50, {"keeps_connections": False}, None),
    ],
)
def test_a_leader_hands_over_if_its_disk_stays_four_times_as_slow_as_its_followers_and_no_client_is_disconnected(
    own_ms: int, followers_ms: int, options: dict[str, bool], writes: int | None
) -> None:
    script = with_slow_disk(**options)
    for _ in range(writes or 70):
        assert script.core.leaving is None
        script.propose()
        script.ack_all(2, 3, after_ms=followers_ms)
        script.pass_ms(own_ms - followers_ms)
        script.disk_all()
    assert script.core.first_choice == (2 if writes else None)


@pytest.mark.parametrize(("room_bytes", "limit_ms"), [(1, 600), (1 << 20, 10_000)])
def test_a_disk_that_blocks_writes_or_stands_still_is_worth_an_election_that_disconnects_clients(
    room_bytes: int, limit_ms: int
) -> None:
    script = with_slow_disk(keeps_connections=False, in_flight_bytes_max=room_bytes)
    script.propose()
    script.ack_all(2, 3, after_ms=50)
    script.pass_ms(150)
    assert script.wait(limit_ms - 201) is None
    assert script.wait(1) == "leadership was handed over" and script.core.slow_disk_handovers == 1


def test_a_leader_whose_disk_hangs_does_not_rely_on_an_observer_whose_vote_is_not_committed() -> None:
    script = Elected(config=THREE).lead(2, 3, OBSERVER)
    script.propose(new_config=members(1, 2, OBSERVER, version=E1 + 1))
    assert script.wait(10_000) == "the disk has made no progress for 10000 ms"
