"""Bugs for three servers, each with a start state from which the model checker must find it."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tools.sim.exploration.disk import ModelDisk
from tools.sim.exploration.explorer import Exploration, ExplorationReport
from tools.sim.exploration.scenarios import SCENARIOS
from tools.sim.exploration.server import ModelServer, ServerEvent
from tools.sim.exploration.world import Action, EventCounts, WorldState
from zkstore.consensus import effects as fx
from zkstore.consensus.core import Core
from zkstore.consensus.leading.broadcast import Broadcast
from zkstore.consensus.leading.discovery import ASKING, Discovery
from zkstore.consensus.leading.leader import Leader
from zkstore.consensus.leading.learner_handler import BEFORE_ALL, PLACED, LearnerHandler
from zkstore.consensus.learning.learner import Learner
from zkstore.consensus.log_reader import LogPosition
from zkstore.protocol.messages import ACK, ENROLLED, Ack, EpochAck, Join, Propose

Patch = pytest.MonkeyPatch

UP = tuple(Action("starts", server) for server in (1, 2, 3))
ESTABLISHED = (*UP, Action("leads", 3), Action("follows", 1, 3), Action("follows", 2, 3))


def prepared(script: tuple[Action, ...], bounds: EventCounts) -> tuple[Exploration, WorldState]:
    exploration = Exploration()
    start = exploration.play(exploration.initial_state(), *script)
    exploration.bounds, exploration.reconfigurations = bounds, ((3,), (1, 2))
    return exploration, start


def explored(script: tuple[Action, ...], bounds: EventCounts, states_max: int) -> ExplorationReport:
    exploration, start = prepared(script, bounds)
    return exploration.explore(start, states_max=states_max)


def everybody_is_a_quorum(patch: Patch) -> None:
    patch.setattr(Core, "has_quorum", lambda self, ids: True)


def one_acknowledgement_commits(patch: Patch) -> None:
    patch.setattr(Broadcast, "_agreed", lambda self, config: max(self.acked.values()))


def the_leader_counts_itself_before_its_disk(patch: Patch) -> None:
    def propose(self: Leader, *arguments: object, once: Callable[..., None] = Leader.propose) -> None:
        once(self, *arguments)
        self.broadcast.acked[self.core.server_id] = self.core.end[0]

    patch.setattr(Leader, "propose", propose)


def a_learner_acknowledges_before_its_disk(patch: Patch) -> None:
    def proposed(
        self: Learner, message: Propose, once: Callable[[Learner, Propose], str | None] = Learner._proposed
    ) -> str | None:
        wrong = once(self, message)
        self._reply(Ack(ACK, self.core.end[0]))
        return wrong

    patch.setattr(Learner, "_proposed", proposed)


def a_disk_forgets(patch: Patch, kind: type[fx.DiskEffect]) -> None:
    def write(
        self: ModelDisk,
        effect: fx.DiskEffect,
        once: Callable[[ModelDisk, fx.DiskEffect], tuple[tuple[int, int], ...]] = ModelDisk.write,
    ) -> tuple[tuple[int, int], ...]:
        return () if isinstance(effect, kind) else once(self, effect)

    patch.setattr(ModelDisk, "write", write)


def promises_are_not_put_on_disk(patch: Patch) -> None:
    a_disk_forgets(patch, fx.Promise)


def adopted_epochs_are_not_put_on_disk(patch: Patch) -> None:
    a_disk_forgets(patch, fx.Adopt)


def the_epoch_goes_on_disk_before_the_history(patch: Patch) -> None:
    """ZOOKEEPER-4643, 4785."""

    def adopt(self: Core, epoch: int) -> None:
        self._disk.appendleft((fx.Adopt(epoch), None, 0))
        self._queued_ms.appendleft(self.running_ms)
        self.effects.append(fx.Adopt(epoch))

    def carry_out(
        self: ModelServer,
        effect: fx.Effect,
        once: Callable[[ModelServer, fx.Effect], None] = ModelServer._carry_out,
    ) -> None:
        if isinstance(effect, fx.Adopt):
            self.work.appendleft(effect)
        else:
            once(self, effect)

    patch.setattr(Core, "adopt", adopt)
    patch.setattr(ModelServer, "_carry_out", carry_out)


def the_leader_does_not_compare_histories(patch: Patch) -> None:
    """ZOOKEEPER-335: the elected server leads even if its history is behind."""

    def acked(self: Discovery, handle: LearnerHandler, ack: EpochAck) -> None:
        handle.stage = PLACED
        handle.point = LogPosition(ack.last_zxid, ack.last_crc)
        if self.phase == ASKING:
            self._acks.add(handle.server_id)
            self._count()

    patch.setattr(Discovery, "acked", acked)


def a_promise_does_not_keep_others_from_leading_that_epoch(patch: Patch) -> None:
    def receive(
        self: ModelServer, event: ServerEvent, once: Callable[[ModelServer, ServerEvent], None] = ModelServer.receive
    ) -> None:
        message = event.message
        if isinstance(message, Join):
            message = message._replace(promised_epoch=0)
        elif isinstance(message, EpochAck):
            message = message._replace(adopted_epoch=max(message.adopted_epoch, 0))
        once(self, event._replace(message=message))

    patch.setattr(ModelServer, "receive", receive)


def a_leader_believes_itself_established_too_early(patch: Patch) -> None:
    """It does not wait for NewLeaderAcks."""

    def activate(self: Leader, once: Callable[[Leader], None] = Leader._activate) -> None:
        assert self._sync is not None
        self._sync.adopted |= self.core.config.voters
        once(self)

    patch.setattr(Leader, "_activate", activate)


def truncation_takes_one_segment_too_many(patch: Patch) -> None:
    """ZOOKEEPER-1156."""

    def write(
        self: ModelDisk,
        effect: fx.DiskEffect,
        once: Callable[[ModelDisk, fx.DiskEffect], tuple[tuple[int, int], ...]] = ModelDisk.write,
    ) -> tuple[tuple[int, int], ...]:
        if isinstance(effect, fx.TruncateLog):
            effect = fx.TruncateLog(effect.zxid - 1)
        return once(self, effect)

    patch.setattr(ModelDisk, "write", write)


def a_pending_configuration_has_no_say(patch: Patch) -> None:
    def agreed(self: Broadcast, once: Callable[[Broadcast], int] = Broadcast.agreed_zxid) -> int:
        pending, self._core.pending = self._core.pending, None
        zxid = once(self)
        self._core.pending = pending
        return zxid

    patch.setattr(Broadcast, "agreed_zxid", agreed)


def a_pending_configuration_decides_alone(patch: Patch) -> None:
    def agreed(self: Broadcast, once: Callable[[Broadcast], int] = Broadcast.agreed_zxid) -> int:
        config = self._core.config
        if self._core.pending is not None:
            self._core.config = self._core.pending[1]
        zxid = once(self)
        self._core.config = config
        return zxid

    patch.setattr(Broadcast, "agreed_zxid", agreed)


def a_slow_server_applies_all_that_it_has_queued(patch: Patch) -> None:
    def report(self: Core, once: Callable[[Core], None] = Core.report_committed) -> None:
        once(self)
        if self.durable[0] < self.committed_zxid < self.end[0]:
            self.commit_to(self.end[0])

    patch.setattr(Core, "report_committed", report)


def a_learner_acknowledges_what_it_has_applied(patch: Patch) -> None:
    def committed(self: Learner, zxid: int, once: Callable[..., str | None] = Learner._committed) -> str | None:
        wrong = once(self, zxid)
        self._reply(Ack(ACK, self.core.committed_zxid))
        return wrong

    patch.setattr(Learner, "_committed", committed)


def a_learner_keeps_its_vote_ahead_of_its_disk(patch: Patch) -> None:
    patch.setattr("zkstore.consensus.learning.learner.LOST", ENROLLED)


def the_leader_counts_a_learner_that_joins_ahead(patch: Patch) -> None:
    def joined(self: LearnerHandler, join: Join, once: Callable[..., None] = LearnerHandler.joined) -> None:
        once(self, join._replace(enrolment=ENROLLED))

    patch.setattr(LearnerHandler, "joined", joined)


def the_leader_enrols_without_a_later_commit(patch: Patch) -> None:
    def enrol(self: Leader, handle: LearnerHandler, once: Callable[..., None] = Leader._enrol) -> None:
        handle.enrol_above = BEFORE_ALL
        once(self, handle)

    patch.setattr(Leader, "_enrol", enrol)


SLOW_FOLLOWER, SLOW_LEADER = SCENARIOS["slow follower"].script, SCENARIOS["slow leader"].script
SLOW_DISK_BUGS = [
    (a_slow_server_applies_all_that_it_has_queued, ESTABLISHED, EventCounts(proposals=2, speed_changes=1), {"I4"}),
    (
        a_learner_acknowledges_what_it_has_applied,
        ESTABLISHED,
        EventCounts(proposals=1, speed_changes=1, ticks=1),
        {"I11"},
    ),
    (a_learner_keeps_its_vote_ahead_of_its_disk, SLOW_FOLLOWER, EventCounts(follows=1), {"I11"}),
    (the_leader_counts_a_learner_that_joins_ahead, SLOW_LEADER, EventCounts(follows=2), {"I1"}),
    (the_leader_enrols_without_a_later_commit, SLOW_FOLLOWER, EventCounts(follows=1, proposals=1), {"I4"}),
]
"""These do harm only where a server runs ahead of its disk."""

BUGS = [
    *SLOW_DISK_BUGS,
    (everybody_is_a_quorum, UP, EventCounts(leads=1, follows=1), {"I1"}),
    (one_acknowledgement_commits, ESTABLISHED, EventCounts(proposals=1), {"I4"}),
    (the_leader_counts_itself_before_its_disk, ESTABLISHED, EventCounts(proposals=1), {"I4"}),
    (a_learner_acknowledges_before_its_disk, ESTABLISHED, EventCounts(proposals=1), {"I11"}),
    (promises_are_not_put_on_disk, UP, EventCounts(leads=1, follows=1), {"I2"}),
    (adopted_epochs_are_not_put_on_disk, UP, EventCounts(leads=1, follows=1), {"I1", "I12"}),
    (
        the_epoch_goes_on_disk_before_the_history,
        (*ESTABLISHED, Action("crashes", 1), Action("proposes", 3), Action("crashes", 3), Action("starts", 3)),
        EventCounts(leads=1, follows=2),
        {"I12"},
    ),
    (
        the_leader_does_not_compare_histories,
        (*ESTABLISHED, Action("crashes", 1), Action("proposes", 3), Action("crashes", 3), Action("starts", 1)),
        EventCounts(leads=1, follows=1, give_ups=1),
        {"I4", "I14", "F1"},
    ),
    (
        a_promise_does_not_keep_others_from_leading_that_epoch,
        (*UP, Action("leads", 3), Action("follows", 1, 3)),
        EventCounts(leads=1, follows=1, breaks=1),
        {"I1"},
    ),
    (a_pending_configuration_has_no_say, ESTABLISHED, EventCounts(reconfigurations=1), {"I18"}),
    (a_pending_configuration_decides_alone, ESTABLISHED, EventCounts(reconfigurations=1), {"I18"}),
    (a_leader_believes_itself_established_too_early, UP, EventCounts(leads=1, follows=1), {"I1"}),
    (
        truncation_takes_one_segment_too_many,
        (
            *ESTABLISHED,
            Action("proposes", 3),
            Action("loses its link to", 1, 3, 0, is_lossy=True),
            Action("loses its link to", 2, 3, 0, is_lossy=True),
            Action("proposes", 3),
            Action("leads", 2),
            Action("follows", 1, 2),
            Action("gives up", 3),
        ),
        EventCounts(follows=1),
        {"I14"},
    ),
]
