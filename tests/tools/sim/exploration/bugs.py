"""Bugs for three servers, each with the scenario in which the model checker must find it."""

from collections.abc import Callable

import pytest

from tools.sim.exploration.disk import ModelDisk
from tools.sim.exploration.explorer import Exploration, ExplorationReport
from tools.sim.exploration.server import ModelServer, ServerEvent
from tools.sim.exploration.world import Action, EventCounts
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


def explored(script: tuple[Action, ...], bounds: EventCounts, states_max: int) -> ExplorationReport:
    exploration = Exploration()
    start = exploration.play(exploration.initial_state(), *script)
    exploration.bounds = bounds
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


BUGS = [
    (a_slow_server_applies_all_that_it_has_queued, "slow follower", {"I4"}),
    (a_learner_acknowledges_what_it_has_applied, "slow disk", {"I11"}),
    (a_learner_keeps_its_vote_ahead_of_its_disk, "slow follower", {"I11"}),
    (the_leader_counts_a_learner_that_joins_ahead, "slow leader", {"I1"}),
    (the_leader_enrols_without_a_later_commit, "slow follower", {"I4"}),
    (everybody_is_a_quorum, "birth", {"I1"}),
    (one_acknowledgement_commits, "broken link", {"I4"}),
    (the_leader_counts_itself_before_its_disk, "broken link", {"I4"}),
    (a_learner_acknowledges_before_its_disk, "broken link", {"I11"}),
    (promises_are_not_put_on_disk, "birth", {"I2"}),
    (adopted_epochs_are_not_put_on_disk, "birth", {"I1", "I12"}),
    (the_epoch_goes_on_disk_before_the_history, "new leader", {"I12"}),
    (the_leader_does_not_compare_histories, "new leader", {"F1", "I14", "I4"}),
    (a_promise_does_not_keep_others_from_leading_that_epoch, "birth", {"I1"}),
    (a_pending_configuration_has_no_say, "voter replaced", {"I18"}),
    (a_pending_configuration_decides_alone, "voter replaced", {"I18"}),
    (a_leader_believes_itself_established_too_early, "birth", {"I1"}),
    (truncation_takes_one_segment_too_many, "deposed leader", {"I14"}),
]
"""Each bug, a scenario that must find it, and the invariants that may report it."""
