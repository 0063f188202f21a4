"""The discovery phase: who counts, which epoch is chosen, and when the leader gives up."""

from dataclasses import replace

import pytest

from tests.consensus.harness import make_chain, members
from tests.consensus.leading.learners import Elected
from tests.consensus.script import ENSEMBLE, LeaderScript, kinds, leading
from zkstore import limits
from zkstore.consensus import effects as fx
from zkstore.consensus.forks import EPOCH_GAP_MAX
from zkstore.protocol import messages as m
from zkstore.protocol.versions import SUPPORTED

E1 = 1 << 32


def test_the_epoch_is_above_all_promises_of_a_quorum_and_on_disk_before_it_is_told() -> None:
    script = LeaderScript(promised=3).begin()
    assert script.take() == []
    script.join(2, promised=7)
    assert script.take() == [fx.Promise(8)]
    script.join(3, promised=2)
    script.take()
    script.disk.carry_out(script.asked.popleft())
    script.core.finish(fx.Promise(8))
    script.role.done(fx.Promise(8))
    sent_votes = m.NewEpoch(m.NEW_EPOCH, 8, ENSEMBLE, script.core.lineage)
    assert script.take() == [fx.Send(20, sent_votes), fx.Send(30, sent_votes)]


def test_observers_and_unknown_peers_make_no_quorum() -> None:
    script = LeaderScript(config=members(1, 2, 3, observers=(4,))).begin()
    script.join(4)
    script.join(9)
    assert script.all(fx.Promise) == []
    script.join(3)
    assert script.all(fx.Promise) == [fx.Promise(1)]


def test_a_learner_with_a_more_recent_history_makes_the_leader_give_up() -> None:
    for adopted, zxid, ends in ((1, E1 + 1, False), (1, E1 + 2, True), (2, 0, True), (-1, E1 + 9, False)):
        script = LeaderScript(*make_chain(E1 + 1), promised=1, adopted=1).begin()
        script.join(2)
        script.disk_all()
        script.ack_epoch(2, adopted, zxid)
        if ends:
            assert "more recent history" in (script.core.leaving or "")
        else:
            assert "more recent" not in (script.core.leaving or "")
        assert bool(script.all(fx.Adopt)) == (adopted == 1 and not ends)


def test_a_more_recent_history_on_a_server_without_weight_is_ignored() -> None:
    config = members(1, 2, 3, more="group.1=1:2:3\nweight.3=0")
    script = LeaderScript(config=config).begin()
    script.join(2)
    script.join(3)
    script.disk_all()
    script.ack_epoch(3, 0, 9, 9)
    assert script.core.leaving is None and script.all(fx.Adopt) == []
    script.ack_epoch(2)
    assert script.all(fx.Adopt) == [fx.Adopt(1)]


@pytest.mark.parametrize("knows_the_commit", [False, True])
@pytest.mark.parametrize(
    ("changed", "keeps_weight"),
    [
        (members(1, 2, 3, more="group.1=1:2:3\nweight.3=0"), False),
        (members(1, 2, observers=(3,)), False),
        (members(1, 2), False),
        (members(1, 2, 3, 4), True),
    ],
    ids=["weight 0", "an observer", "removed", "still a voter"],
)
def test_a_more_recent_history_is_ignored_once_its_server_knows_that_it_has_lost_its_weight(
    changed, keeps_weight: bool, knows_the_commit: bool
) -> None:
    script = LeaderScript(*make_chain(E1 + 1), promised=1, adopted=1)
    script.core.config_logged(replace(changed, version=E1 + 1), E1 + 1)
    script.begin().join(2)
    script.role.accept(30)
    script.receive(3, m.Join(m.JOIN, m.VERSION, 3, ENSEMBLE, 1, E1 + 1 if knows_the_commit else 0))
    script.disk_all()

    script.ack_epoch(3, 1, E1 + 2)

    assert ("more recent history" in (script.core.leaving or "")) == (keeps_weight or not knows_the_commit)
    assert script.all(fx.Adopt) == []  # Server 2 may still hold a committed txn.


def test_beside_wiped_voters_the_history_of_a_server_that_has_just_lost_its_weight_still_counts() -> None:
    script = LeaderScript(*make_chain(E1 + 1), config=members(1, 2, 3, 4), promised=1, adopted=1)
    script.core.config_logged(replace(members(1, 2, 3, observers=(4,)), version=E1 + 1), E1 + 1)
    script.begin()
    for server_id in (2, 3):
        script.role.accept(server_id * 10)
        script.receive(server_id, m.Join(m.JOIN, m.VERSION, server_id, b"", 0, 0, m.FRESH))
    script.role.accept(40)
    script.receive(4, m.Join(m.JOIN, m.VERSION, 4, ENSEMBLE, 1, E1 + 1))
    script.disk_all()

    script.ack_epoch(4, 1, E1 + 2)

    assert "more recent history" in (script.core.leaving or "")


def test_a_promise_made_before_does_not_count_and_a_new_epoch_is_sought() -> None:
    script = LeaderScript().begin()
    script.join(2)
    script.join(3, promised=1)
    script.disk_all()
    script.ack_epoch(3, -1)
    assert script.core.leaving is None and script.all(fx.Adopt) == []
    script.ack_epoch(2, -1)
    assert "the next attempt uses a later one" in (script.core.leaving or "")


@pytest.mark.parametrize(("server_id", "leaves"), [(3, True), (9, False)])
def test_a_member_that_promised_a_later_epoch_makes_a_new_one_necessary(server_id: int, leaves: bool) -> None:
    script = leading(2)
    script.join(server_id, promised=6)
    assert ("has promised epoch 6" in (script.core.leaving or "")) == leaves
    assert (script.hung_up(server_id * 10) is None) == leaves


def test_the_epoch_is_adopted_on_disk_before_anything_is_sent_of_the_history() -> None:
    script = LeaderScript().begin()
    script.join(2)
    script.disk_all()
    assert script.ack_epoch(2) == []
    assert script.disk_step() == fx.Adopt(1)
    assert kinds(script.sent(20)) == ["NewLeader"]


def test_an_epoch_ack_of_another_epoch_or_out_of_turn_is_refused() -> None:
    script = LeaderScript().begin()
    script.join(2)
    script.disk_all()
    script.receive(2, m.EpochAck(m.EPOCH_ACK, 9, 0, 0, 0))
    assert "is unexpected at stage" in (script.hung_up(20) or "")
    script = leading(2)
    script.ack_epoch(2)
    assert "is unexpected at stage" in (script.hung_up(20) or "")


def test_discovery_ends_after_the_sync_limit_if_no_quorum_even_joins() -> None:
    script = LeaderScript().begin()
    script.pass_ms(9_999)
    assert script.core.leaving is None
    script.pass_ms(1)
    assert script.core.leaving == "no quorum took part in discovery within 10000 ms"


@pytest.mark.parametrize(
    ("own", "theirs", "chosen"),
    [
        (ENSEMBLE, b"", ENSEMBLE),
        (None, b"", b"f" * 16),
        (None, b"x" * 16, b"x" * 16),
        (ENSEMBLE, b"x" * 16, b"x" * 16),
    ],
)
def test_an_ensemble_keeps_the_id_of_the_highest_promise(own: bytes | None, theirs: bytes, chosen: bytes) -> None:
    script = LeaderScript(ensemble_id=own).begin()
    script.join(2, promised=1 if theirs else 0, ensemble_id=theirs)
    script.disk_all()
    assert script.disk.ensemble_id == chosen
    assert fx.Send(20, m.NewEpoch(m.NEW_EPOCH, script.role.epoch, chosen, script.core.lineage)) in script.taken


def test_a_leader_that_has_adopted_an_epoch_keeps_its_ensembles_id() -> None:
    script = LeaderScript(promised=1, adopted=1).begin()
    script.join(2, promised=5, ensemble_id=b"x" * 16)
    script.disk_all()
    assert script.disk.ensemble_id == ENSEMBLE


def test_the_last_epoch_stops_the_server() -> None:
    script = LeaderScript().begin()
    script.join(2, promised=0x7FFFFFFF)
    assert [stop.invariant for stop in script.all(fx.Stop)] == ["I2"]
    assert script.all(fx.Promise) == []


def test_the_highest_epoch_can_still_be_used() -> None:
    script = LeaderScript().begin()
    script.join(2, promised=limits.EPOCH_MAX - 1)
    assert script.take() == [fx.Promise(limits.EPOCH_MAX)]


@pytest.mark.parametrize(
    ("fields", "is_refused"),
    [
        ({"version": SUPPORTED.least - 1}, True),
        ({"version": SUPPORTED.least}, False),
        ({"config_version": E1}, False),
        ({"config_version": E1 + 1}, True),
        ({"promised_epoch": 3 + EPOCH_GAP_MAX}, False),
        ({"promised_epoch": 4 + EPOCH_GAP_MAX}, True),
        ({"promised_epoch": 3, "ensemble_id": b""}, False),
        ({"promised_epoch": 4, "ensemble_id": b""}, True),
    ],
)
def test_a_join_is_accepted_up_to_each_limit(fields: dict[str, object], is_refused: bool) -> None:
    script = Elected(config=members(1, 2, 3, version=E1), promised=3).begin()
    assert kinds(script.join_as(2, **fields)) == ["Refusal"] * is_refused
    assert bool(script.all(fx.Promise)) != is_refused


def test_a_leader_leaves_an_epoch_that_servers_which_gave_way_have_used_too() -> None:
    script = Elected().lead(2)
    script.core.highest_promise = script.role.epoch
    assert script.join_as(3, m.FRESH) == []
    assert script.core.leaving == "servers that have given way to this one have used epoch 1"


def test_a_learner_that_leaves_before_its_promise_can_be_replaced_by_another() -> None:
    script = Elected().begin()
    script.join(2)
    script.role.on_link_broken(20)
    script.disk_all()
    assert script.serving(3).role.is_established and script.core.leaving is None


def test_a_leader_with_standalone_epochs_takes_the_ensemble_id_that_a_learner_was_given() -> None:
    script = Elected(promised=1, adopted=1, ensemble_id=None).lead(2)
    assert script.disk.ensemble_id == ENSEMBLE
