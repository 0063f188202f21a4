"""What a learner accepts at each stage, and what differs if it joins ahead of its disk."""

from collections.abc import Iterator

import pytest

from tests.consensus.harness import make_chain, make_segment, members
from tests.consensus.script import LINK, LearnerScript, ack, kinds, new_epoch, proposal
from zkstore.consensus import effects as fx
from zkstore.protocol import messages as m

E4 = 4 << 32
E5 = 5 << 32
LOG = make_chain(E4 + 1, E4 + 2, E4 + 3)
END = E4 + 2, LOG[1].crc
STAGES = ("joining", "promising", "syncing", "truncating", "adopting", "adopted", "up to date", "serving")


def steps(script: LearnerScript) -> Iterator[object]:
    """Take a learner through `STAGES`."""
    yield script.role.dialled(LINK, 3)
    yield script.receive(new_epoch(5))
    yield script.disk_all()
    yield script.receive(m.Truncate(m.TRUNCATE, E4 + 2))
    script.disk_all()
    yield script.receive(m.NewLeader(m.NEW_LEADER, 5, *END))
    yield script.disk_all()
    script.receive(proposal(END, E5 + 1))
    yield script.receive(m.UpToDate(m.UP_TO_DATE, 5, E5 + 1))
    yield script.disk_all()


def learner_at(stage: str, **options: object) -> LearnerScript:
    script = LearnerScript(*LOG, promised=4, adopted=4, **options).begin()
    remaining = steps(script)
    for _ in range(STAGES.index(stage) + 1):
        next(remaining)
    script.take()
    assert script.core.leaving is None
    return script


@pytest.mark.parametrize(
    ("message", "stages"),
    [
        (new_epoch(5), {"joining"}),
        (m.Truncate(m.TRUNCATE, E4 + 1), {"syncing"}),
        (m.SnapshotBegin(m.SNAPSHOT_BEGIN, E5 + 9, 0, 0), {"syncing"}),
        (m.SnapshotRows(m.SNAPSHOT_ROWS, ()), set()),
        (m.SnapshotEnd(m.SNAPSHOT_END, ()), set()),
        (m.NewLeader(m.NEW_LEADER, 5, E4 + 3, LOG[2].crc), {"syncing"}),
        (m.Commit(m.COMMIT, 0), set(STAGES)),
        (m.Commit(m.COMMIT, E4 + 1), {"syncing", "adopting", "adopted", "up to date", "serving"}),
        (m.UpToDate(m.UP_TO_DATE, 5, 0), {"adopted"}),
        (m.UpToDate(m.UP_TO_DATE, 4, 0), set()),
        (m.UpToDate(m.UP_TO_DATE, 6, 0), set()),
        (m.Enrol(m.ENROL, 5), {"up to date", "serving"}),
        (m.Enrol(m.ENROL, 4), set()),
        (m.LeaderAck(m.LEADER_ACK, E4 + 1), {"up to date", "serving"}),
        (m.LeaderAck(m.LEADER_ACK, E5 + 2), set()),
        (m.HandOver(m.HAND_OVER, 2), {"up to date", "serving"}),
        (m.Touch(m.TOUCH, 1, 0, ()), {"up to date", "serving"}),
        (m.Touched(m.TOUCHED, 1, 5), {"serving"}),
    ],
    ids=lambda value: type(value).__name__ if isinstance(value, tuple) else "",
)
def test_a_message_ends_the_link_outside_its_stages_and_its_epoch(message: m.LinkMessage, stages: set[str]) -> None:
    for stage in STAGES:
        script = learner_at(stage)
        script.receive(message)
        assert (script.hung_up() is None) == (stage in stages), stage


@pytest.mark.parametrize("stage", STAGES)
def test_a_learner_catches_up_from_its_promise_on_and_forwards_requests_only_afterwards(stage: str) -> None:
    script = learner_at(stage)
    assert script.role.is_catching_up == (stage not in ("joining", "promising", "serving"))
    script.role.relay(LINK, m.SyncRequest(m.SYNC_REQUEST, 1))
    assert bool(script.sent()) == (stage == "serving")


def test_a_link_carries_nothing_before_it_is_open_and_only_one_join() -> None:
    script = LearnerScript().begin()
    assert script.receive(m.Ping(m.PING, 1, 0)) == []
    script.role.dialled(LINK, 3)
    script.role.dialled(LINK, 3)
    assert kinds(script.sent()) == ["Join"]


def test_a_learner_begins_to_serve_once_and_not_before_up_to_date() -> None:
    script = learner_at("adopted")
    script.receive(m.Commit(m.COMMIT, E4 + 1))
    assert script.all(fx.Follow) == []
    script.receive(m.UpToDate(m.UP_TO_DATE, 5, E4 + 1))
    script.receive(m.Commit(m.COMMIT, E4 + 2))
    assert script.all(fx.Follow) == [fx.Follow(5, 3, LINK, True)]


def test_a_truncate_is_refused_while_segments_are_on_their_way_to_the_disk() -> None:
    script = learner_at("syncing")
    script.receive(proposal(script.core.end, E4 + 4))
    script.receive(m.Truncate(m.TRUNCATE, E4 + 3))
    assert script.hung_up() and script.all(fx.TruncateLog) == []


def test_rows_from_memory_are_installed_only_into_the_snapshot_of_their_link() -> None:
    script = learner_at("syncing")
    script.role.on_snapshot_rows(LINK, list)
    script.receive(m.SnapshotBegin(m.SNAPSHOT_BEGIN, E4 + 9, 0, 0))
    script.role.on_snapshot_rows(LINK - 1, list)
    assert script.all(fx.InstallAll) == []
    script.role.on_snapshot_rows(LINK, list)
    assert script.all(fx.InstallAll) == [fx.InstallAll(list)]


@pytest.mark.parametrize(
    ("server_id", "enrolment", "writes", "lines"), [(1, m.LOST, 1, 1), (4, m.FRESH, 1, 0), (1, m.ENROLLED, 0, 0)]
)
def test_a_new_enrolment_is_stored_and_only_a_voter_says_that_it_has_a_vote(
    server_id: int, enrolment: int, writes: int, lines: int
) -> None:
    script = learner_at("serving", server_id=server_id, enrolment=enrolment, config=members(1, 2, 3, observers=(4,)))
    script.receive(m.Enrol(m.ENROL, 5))
    assert list(script.asked) == [fx.Adopt(5, enrols=True)] * writes and len(script.all(fx.LogLine)) == lines


def ahead_of_its_disk(**options: object) -> LearnerScript:
    """Return a learner that has sent its Join while its disk still writes a txn of the last leader."""
    script = LearnerScript(promised=4, adopted=4, **options)
    script.core.append(make_segment(script.core.end, E4 + 1))
    script.begin().role.dialled(LINK, 3)
    assert [join.enrolment for join in script.sent()] == [m.LOST]
    return script


@pytest.mark.parametrize("epoch", [4, 5])
def test_a_learner_ahead_of_its_disk_answers_the_epoch_at_once_and_not_again_when_the_disk_is_done(epoch: int) -> None:
    script = ahead_of_its_disk(ensemble_id=None)
    assert script.receive(new_epoch(epoch)) == [m.EpochAck(m.EPOCH_ACK, epoch, -1, *script.core.end)]
    script.taken.clear()
    script.disk_all()
    script.pass_ms(1)
    assert script.all(fx.Send) == [] and script.disk.promised == epoch and script.core.leaving is None


def test_a_learner_ahead_of_its_disk_still_acknowledges_only_what_is_written() -> None:
    script = ahead_of_its_disk()
    script.receive(new_epoch(5))
    assert kinds(script.receive(m.NewLeader(m.NEW_LEADER, 5, *script.core.end))) == ["NewLeaderAck"]
    assert script.receive(proposal(script.core.end, E5 + 1)) == []
    script.taken.clear()
    script.disk_all()
    assert script.all(fx.Send) == [fx.Send(LINK, ack(E5 + 1))]


def test_a_learner_whose_disk_catches_up_before_the_epoch_comes_starts_again_with_a_vote() -> None:
    script = ahead_of_its_disk()
    script.pass_ms(1)
    assert script.core.leaving is None
    script.disk_all()
    script.pass_ms(1)
    assert script.core.leaving == "the disk has caught up, so this server can vote again"
