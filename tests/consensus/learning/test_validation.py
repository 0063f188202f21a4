"""A message that conflicts with the local history closes the link, and ends more if it would undo a commit."""

import pytest

from tests.consensus.harness import make_chain, make_segment, members
from tests.consensus.script import ENSEMBLE, LINK, LearnerScript, joining, new_epoch, proposal
from zkstore.consensus import effects as fx
from zkstore.consensus.learning.validation import check_segment
from zkstore.consensus.log_reader import LogPosition
from zkstore.protocol import messages as m
from zkstore.protocol.segment import Segment

E5 = 5 << 32
E4 = 4 << 32


def test_a_lower_epoch_is_refused() -> None:
    script = joining(promised=6)
    assert script.receive(new_epoch(5)) == []
    assert script.core.leaving == "server 3 wants epoch 5, but this server has promised epoch 6" == script.hung_up()


def test_a_server_of_another_ensemble_refuses() -> None:
    script = joining(ensemble_id=b"o" * 16)
    assert script.receive(new_epoch(5)) == []
    assert "belongs to ensemble" in (script.core.leaving or "")
    assert not script.asked


def test_an_ensemble_id_without_history_is_replaced_even_after_an_epoch() -> None:
    script = LearnerScript(promised=1, adopted=1, ensemble_id=b"o" * 16).begin()
    script.role.dialled(LINK, 3)
    script.receive(new_epoch(2))
    script.disk_all()
    assert script.disk.ensemble_id == ENSEMBLE and script.disk.promised == 2


def test_an_ensemble_id_without_an_epoch_is_replaced() -> None:
    script = LearnerScript(ensemble_id=b"o" * 16).begin()
    script.role.dialled(LINK, 3)
    script.receive(new_epoch(1))
    script.disk_all()
    assert script.disk.ensemble_id == ENSEMBLE and script.disk.promised == 1


@pytest.mark.parametrize(
    ("after", "zxid", "reason"),
    [
        ((E4 + 2, 0), E4 + 3, "the log ends at"),
        ((E4 + 1, 99), E4 + 2, "the log ends at"),
        (None, E4 + 3, "a gap in the log"),
        (None, E5 + 2, "a gap in the log"),
        (None, E5 + 1, "at stage"),
        (None, (6 << 32) + 1, "at stage"),
    ],
)
def test_a_segment_that_does_not_continue_the_log_is_refused(after: LogPosition | None, zxid: int, reason: str) -> None:
    script = LearnerScript(*make_chain(E4 + 1), promised=4, adopted=4).syncing()
    script.receive(proposal(after or script.core.end, zxid))
    assert reason in (script.core.leaving or "") and script.hung_up() == script.core.leaving
    assert not script.all(fx.Append)


def test_a_segment_that_spans_epochs_or_is_damaged_is_refused() -> None:
    last = E4 + 0xFFFFFFFF
    script = LearnerScript(*make_chain(last - 1), promised=4, adopted=4).syncing()
    script.receive(m.Propose(m.PROPOSE, make_segment(script.core.end, last, 2).data, 0, ()))
    assert "a gap in the log" in (script.core.leaving or "")
    script = LearnerScript(promised=4, adopted=4).syncing()
    script.receive(m.Propose(m.PROPOSE, b"zkS\x01nonsense", 0, ()))
    assert "damaged" in (script.core.leaving or "")


@pytest.mark.parametrize("zxid", [E4, E4 + 1])
def test_a_truncate_of_what_is_committed_stops_a_server_without_a_vote(zxid: int) -> None:
    log = make_chain(E4 + 1, E4 + 2, E4 + 3)
    script = LearnerScript(*log, promised=4, adopted=4, committed=E4 + 2, enrolment=m.FRESH).syncing()
    script.receive(m.Truncate(m.TRUNCATE, zxid))
    assert [(stop.invariant, stop.zxid) for stop in script.all(fx.Stop)] == [("I14", zxid)]


def test_a_truncate_to_what_cannot_be_read_stops_the_server(monkeypatch: pytest.MonkeyPatch) -> None:
    script = LearnerScript(*make_chain(E4 + 1, E4 + 2, E4 + 3), promised=4, adopted=4, committed=E4 + 1).syncing()
    monkeypatch.setattr(script.disk, "end_at_or_before", lambda zxid: None)
    script.receive(m.Truncate(m.TRUNCATE, E4 + 2))
    [stop] = script.all(fx.Stop)
    assert (stop.invariant, stop.zxid) == ("I14", E4 + 2)
    assert "damaged" in stop.text
    assert not script.asked and script.disk.end.zxid == E4 + 3


@pytest.mark.parametrize("message", [m.Truncate(m.TRUNCATE, E4 + 1), m.SnapshotBegin(m.SNAPSHOT_BEGIN, E4 + 1, 77, 1)])
def test_a_voter_keeps_what_is_committed_and_looks_for_another_leader(message: m.LinkMessage) -> None:
    script = LearnerScript(*make_chain(E4 + 1, E4 + 2), promised=4, adopted=4, committed=E4 + 2).syncing()
    script.receive(message)
    assert "is committed here" in script.core.leaving and list(script.core.forked.by_id) == [3]
    assert not script.all(fx.Stop) and not script.asked


def test_a_snapshot_of_less_than_is_committed_stops_a_server_without_a_vote() -> None:
    log = make_chain(E4 + 1, E4 + 2)
    script = LearnerScript(*log, promised=4, adopted=4, committed=E4 + 2, enrolment=m.FRESH).syncing()
    script.receive(m.SnapshotBegin(m.SNAPSHOT_BEGIN, E4 + 1, 77, 1))
    assert [stop.invariant for stop in script.all(fx.Stop)] == ["I4"]


@pytest.mark.parametrize(("epoch", "zxid", "crc"), [(4, 0, 0), (5, E4 + 1, 0), (5, 0, 1)])
def test_a_new_leader_that_does_not_fit_the_log_is_refused(epoch: int, zxid: int, crc: int) -> None:
    script = LearnerScript(promised=4, adopted=4).syncing()
    script.receive(m.NewLeader(m.NEW_LEADER, epoch, zxid, crc))
    assert script.core.leaving is not None and not script.asked


@pytest.mark.parametrize("message", [m.Truncate(m.TRUNCATE, E4 + 1), m.SnapshotBegin(m.SNAPSHOT_BEGIN, E4 + 1, 77, 1)])
def test_an_observer_keeps_what_is_committed_and_stops_because_it_can_elect_nobody(message: m.LinkMessage) -> None:
    config = members(2, 3, observers=(1,))
    script = LearnerScript(*make_chain(E4 + 1, E4 + 2), committed=E4 + 2, config=config).syncing()
    script.receive(message)
    (stop,) = script.all(fx.Stop)
    assert "the histories have forked" in stop.text and not script.asked


@pytest.mark.parametrize("message", [m.Truncate(m.TRUNCATE, E4 + 1), m.SnapshotBegin(m.SNAPSHOT_BEGIN, E4 + 1, 77, 1)])
def test_a_learner_may_be_taken_back_to_exactly_its_commit_point(message: m.LinkMessage) -> None:
    script = LearnerScript(*make_chain(E4 + 1, E4 + 2), committed=E4 + 1).syncing()
    script.receive(message)
    assert script.asked and script.core.leaving is None and not script.all(fx.Stop)


@pytest.mark.parametrize(("zxid", "is_damage"), [(E4 + 1, False), (E4 + 2, True)])
def test_a_missing_entry_is_blamed_on_the_disk_only_from_the_commit_point_on(zxid: int, is_damage: bool) -> None:
    script = LearnerScript(*make_chain(E4 + 1, E4 + 2, E4 + 3), committed=E4 + 2).syncing()
    script.disk.end_at_or_before = lambda _: None
    script.receive(m.Truncate(m.TRUNCATE, zxid))
    assert bool(script.all(fx.Stop)) == is_damage != bool(script.core.forked.by_id)


@pytest.mark.parametrize(("txns", "enrolment", "follows"), [([], m.LOST, False), ([1], m.FRESH, True)])
def test_without_an_epoch_only_a_server_whose_data_was_set_aside_insists_on_its_ensemble(
    txns: list[int], enrolment: int, follows: bool
) -> None:
    script = LearnerScript(*make_chain(*txns), ensemble_id=b"o" * 16, enrolment=enrolment).syncing()
    assert (script.disk.ensemble_id == ENSEMBLE) == follows == (script.core.leaving is None)


@pytest.mark.parametrize("epoch", [3, 4])
def test_a_segment_cannot_begin_the_same_or_an_earlier_epoch_again(epoch: int) -> None:
    script = LearnerScript(*make_chain(E4 + 1, E4 + 2)).syncing()
    zxid = epoch << 32 | 1
    segment = Segment(E4 + 2, zxid, zxid, 0, 0, script.core.end.crc, 0, b"")  # `encode` would refuse it.
    assert "a gap in the log" in check_segment(script.core, 3, segment)
