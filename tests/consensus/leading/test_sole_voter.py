"""The short cuts of a standalone server and of an ensemble's only voter, which no other leader may take."""

import pytest

from tests.consensus.harness import members
from tests.consensus.leading.learners import OBSERVER, SOLE, Elected
from zkstore import limits
from zkstore.consensus import effects as fx
from zkstore.consensus.leading.leader import Leader
from zkstore.protocol import messages as m

E1 = 1 << 32


def standalone(epoch: int, **settings: object) -> Elected:
    script = Elected(config=members(1), enrolment=m.FRESH, promised=epoch).having(is_standalone=True, **settings)
    script.role = Leader(script.core)
    script.role.begin_standalone(epoch)
    return script


def survives_full_disk(script: Elected) -> bool:
    script.take()
    script.core.fail(script.asked[0])
    script.asked.clear()
    return script.role.discard_in_flight("the disk is full")


def test_a_standalone_server_may_use_the_last_epoch_and_stops_after_it() -> None:
    assert standalone(limits.EPOCH_MAX).take() == [fx.Lead(limits.EPOCH_MAX)]
    (stop,) = standalone(limits.EPOCH_MAX + 1).take()
    assert isinstance(stop, fx.Stop) and "no epochs are left" in stop.text


@pytest.mark.parametrize(("epoch", "first"), [(0, []), (3, [fx.Adopt])])
def test_a_standalone_server_stores_its_epoch_once_before_the_first_write_that_succeeds(
    epoch: int, first: list[type]
) -> None:
    script = standalone(epoch)
    assert script.take() == [fx.Lead(epoch)]
    script.propose()
    assert survives_full_disk(script)
    script.propose()
    script.propose()
    script.take()
    assert [type(effect) for effect in script.asked] == [*first, fx.Append, fx.Append]


def test_a_sole_voter_without_space_for_its_epoch_serves_reads_until_there_is_space() -> None:
    script = Elected(config=SOLE).begin()
    for _ in ("the promise", "the adoption"):
        assert survives_full_disk(script)
        assert script.wait(30_000) is None and script.role.is_established and not script.role.can_propose
        script.role.disk_ok()
        script.disk_step()
    assert script.role.can_propose and script.all(fx.Lead) == [fx.Lead(1)]


def test_no_other_leader_serves_reads_before_its_epoch_is_stored() -> None:
    one_of_three = Elected().begin()
    one_of_three.join(2)
    wiped = Elected(config=SOLE, enrolment=m.FRESH).begin()
    for script in (one_of_three, wiped):
        assert not survives_full_disk(script) and script.all(fx.Lead) == []


def test_a_sole_voter_reuses_the_zxid_of_a_write_that_no_learner_has_seen() -> None:
    script = Elected(config=SOLE).lead(OBSERVER)
    script.write(OBSERVER)
    lost = script.propose()
    assert survives_full_disk(script) and script.hung_up(OBSERVER * 10) == "the disk is full"
    script.write()
    assert script.all(fx.Committed)[-1] == fx.Committed(lost.last_zxid) and not script.role.is_read_only


def test_a_sole_voter_reuses_no_zxid_that_a_future_voter_has_seen() -> None:
    script = Elected(config=SOLE).lead(OBSERVER)
    script.propose(new_config=members(1, OBSERVER, version=E1 + 1))
    assert script.told(OBSERVER, m.Propose) and not survives_full_disk(script)


def test_a_full_disk_ends_the_role_of_a_sole_voter_that_was_about_to_stop() -> None:
    script = Elected(config=SOLE).lead()
    script.propose()
    script.role.hand_over()
    assert not survives_full_disk(script)


def test_one_of_several_voters_reuses_no_zxid_even_if_it_has_sent_nothing() -> None:
    script = Elected().lead(2)
    script.role.on_link_broken(20)
    script.propose()
    assert not survives_full_disk(script)


def test_a_sole_voter_waits_for_its_disk_because_nobody_else_could_lead() -> None:
    script = Elected(config=SOLE).having(init_limit=20).begin(is_first_try=True)
    assert script.wait(39_000) is None
    script.disk_all()
    script.propose()
    assert script.wait(60_000) is None and not script.role.has_failed


def test_a_sole_voter_confirms_itself() -> None:
    script = Elected(config=SOLE).lead(OBSERVER)
    ticket = script.role.heartbeats.confirm()
    assert script.take() == [fx.Confirmed(ticket)]


def test_a_leader_whose_vote_has_passed_to_another_sole_voter_commits_nothing_on_its_own() -> None:
    script = Elected(config=members(1, 2)).lead(2)
    script.propose(new_config=members(2, version=E1 + 1))
    script.write()
    script.receive(2, m.Ack(m.ACK, E1 + 1))
    assert script.all(fx.Committed) == [fx.Committed(E1 + 1)]
    script.ack_all(2)
    assert script.core.known_committed == E1 + 2
