"""Which messages a learner may send at each stage of its link."""

import pytest

from tests.consensus.script import ENSEMBLE, ack, new_leader_ack
from zkstore.consensus.leading.learner_handler import (
    ASKED,
    FEEDING,
    INSTALLING,
    JOINED,
    PLACED,
    SNAPSHOT,
    TRUNCATING,
    WAITING,
    LearnerHandler,
)
from zkstore.consensus.log_reader import LogPosition
from zkstore.protocol import messages as m

STAGES = (WAITING, JOINED, ASKED, PLACED, TRUNCATING, SNAPSHOT, INSTALLING, FEEDING)


def handle_at(stage: int) -> LearnerHandler:
    """Return a handler in epoch 3, whose learner's log ends at 10 and which has sent everything up to 20."""
    handle = LearnerHandler(1)
    handle.stage, handle.epoch = stage, 3
    handle.point, handle.sent = LogPosition(10, 0), LogPosition(20, 0)
    return handle


@pytest.mark.parametrize(
    ("message", "stages"),
    [
        (m.Join(m.JOIN, m.VERSION, 2, ENSEMBLE, 0, 0), {WAITING}),
        (m.EpochAck(m.EPOCH_ACK, 3, 0, 0, 0), {ASKED}),
        (m.EpochAck(m.EPOCH_ACK, 4, 0, 0, 0), set()),
        (m.Position(m.POSITION, 9, 0), {TRUNCATING, SNAPSHOT, INSTALLING}),
        (m.Position(m.POSITION, 10, 0), {SNAPSHOT, INSTALLING}),
        (ack(20), {SNAPSHOT, INSTALLING, FEEDING}),
        (ack(21), set()),
        (m.Pong(m.PONG, 1, 0, ()), set(STAGES) - {WAITING}),
        (m.SyncRequest(m.SYNC_REQUEST, 1), set()),
        (m.Commit(m.COMMIT, 1), set()),
    ],
    ids=lambda value: type(value).__name__ if isinstance(value, tuple) else "",
)
def test_each_message_has_its_stages(message: m.LinkMessage, stages: set[int]) -> None:
    assert {stage for stage in STAGES if handle_at(stage).expects(message)} == stages


def test_the_epoch_is_adopted_once_and_nothing_of_it_is_acknowledged_before() -> None:
    handle = handle_at(FEEDING)
    assert not handle.expects(new_leader_ack(3)), "NewLeader was not sent"
    handle.new_leader = LogPosition(15, 0)
    assert handle.expects(new_leader_ack(3)) and not handle.expects(new_leader_ack(2))
    assert handle.expects(ack(15)) and not handle.expects(ack(16))
    handle.has_adopted = True
    assert handle.expects(ack(16)) and not handle.expects(new_leader_ack(3))


def test_a_learner_in_sync_may_forward_client_requests() -> None:
    handle = handle_at(FEEDING)
    handle.is_up_to_date = True
    assert handle.expects(m.SyncRequest(m.SYNC_REQUEST, 1))
