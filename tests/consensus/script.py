"""Drives one role on a `Core` event by event, and records its effects for assertions."""

from collections import deque

from tests.consensus.harness import DISK, Disk, make_chain, make_segment, members
from zkstore.consensus import effects as fx
from zkstore.consensus.core import Core
from zkstore.consensus.effects import DiskEffect, Effect
from zkstore.consensus.leading.leader import Leader
from zkstore.consensus.learning.learner import Learner
from zkstore.consensus.log_reader import LogPosition
from zkstore.consensus.membership import Membership
from zkstore.consensus.settings import PeerSettings
from zkstore.model.zxid import epoch_of, make
from zkstore.protocol.messages import (
    ACK,
    ENROLLED,
    EPOCH_ACK,
    JOIN,
    NEW_EPOCH,
    NEW_LEADER,
    NEW_LEADER_ACK,
    PROPOSE,
    UP_TO_DATE,
    VERSION,
    Ack,
    EpochAck,
    Join,
    LinkMessage,
    NewEpoch,
    NewLeader,
    NewLeaderAck,
    Propose,
    UpToDate,
)
from zkstore.protocol.segment import Segment

ENSEMBLE = b"e" * 16
LINK = -1


def ack(zxid: int) -> Ack:
    """Return an Ack for everything up to `zxid`."""
    return Ack(ACK, zxid)


def new_leader_ack(epoch: int = 1) -> NewLeaderAck:
    """Return a NewLeaderAck for the epoch."""
    return NewLeaderAck(NEW_LEADER_ACK, epoch)


def kinds(messages: list[LinkMessage]) -> list[str]:
    """Return the type names of the messages, in order."""
    return [type(message).__name__ for message in messages]


class Script:
    """A core with a disk that the test steps by hand."""

    def __init__(
        self,
        *segments: Segment,
        server_id: int = 1,
        config: Membership | None = None,
        promised: int = 0,
        adopted: int = 0,
        committed: int = 0,
        ensemble_id: bytes | None = ENSEMBLE,
        enrolment: int = ENROLLED,
        window_bytes: int = 1 << 20,
        epoch_counter_max: int = 1 << 31,
    ) -> None:
        self.disk = Disk()
        self.disk.segments = list(segments)
        self.disk.enrolment = enrolment
        self.disk.promised, self.disk.adopted, self.disk.ensemble_id = promised, adopted, ensemble_id
        settings = PeerSettings(server_id, b"f" * 16, window_bytes=window_bytes, epoch_counter_max=epoch_counter_max)
        self.core = Core(settings, config or members(1, 2, 3), self.disk.state(), self.disk, 1_000)
        self.core.known_committed = self.core.committed_zxid = committed
        self.asked: deque[DiskEffect] = deque()
        self.taken: list[Effect] = []
        self.role: Leader | Learner | None = None

    def take(self) -> list[Effect]:
        """Collect the effects since the last call."""
        taken, self.core.effects = self.core.effects, []
        self.asked.extend(effect for effect in taken if isinstance(effect, DISK))
        self.taken += taken
        return taken

    def sent(self, link: int = LINK) -> list[LinkMessage]:
        """Return the messages sent on a link since the last call."""
        return [effect.message for effect in self.take() if isinstance(effect, fx.Send) and effect.link == link]

    def all[AnEffect](self, kind: type[AnEffect]) -> list[AnEffect]:
        """Return all effects of a kind so far."""
        self.take()
        return [effect for effect in self.taken if isinstance(effect, kind)]

    def disk_step(self) -> DiskEffect:
        """Complete the next disk operation, and notify the role."""
        self.take()
        effect = self.asked.popleft()
        self.disk.carry_out(effect)
        self.core.finish(effect)
        if self.role is not None:
            self.role.done(effect)
        return effect

    def disk_all(self) -> None:
        """Complete disk operations until none are left."""
        self.take()
        while self.asked:
            self.disk_step()
            self.take()

    def pass_ms(self, duration_ms: int) -> None:
        """Advance the clock."""
        assert self.role is not None
        self.core.running_ms += duration_ms
        self.role.tick()

    def hung_up(self, link: int = LINK) -> str | None:
        """Return why the link was closed, or None if it is open."""
        reasons = [effect.reason for effect in self.all(fx.CloseLink) if effect.link == link]
        return reasons[-1] if reasons else None


class LeaderScript(Script):
    """A leader with scripted learners. A learner's link number is ten times its server id."""

    role: Leader

    def begin(self) -> LeaderScript:
        self.role = Leader(self.core)
        self.role.begin()
        return self

    def receive(self, server_id: int, message: LinkMessage) -> list[LinkMessage]:
        """Deliver a learner's message, and return the replies."""
        self.take()
        self.role.received(server_id * 10, message)
        return self.sent(server_id * 10)

    def join(self, server_id: int, promised: int = 0, ensemble_id: bytes = ENSEMBLE, version: int = VERSION) -> None:
        self.role.accept(server_id * 10)
        self.role.received(server_id * 10, Join(JOIN, version, server_id, ensemble_id, promised, 0))

    def ack_epoch(self, server_id: int, adopted: int = 0, zxid: int = 0, crc: int = 0) -> list[LinkMessage]:
        return self.receive(server_id, EpochAck(EPOCH_ACK, self.role.epoch, adopted, zxid, crc))

    def lead(self, *follower_ids: int) -> LeaderScript:
        """Establish the epoch with these followers, whose logs match the leader's."""
        self.begin()
        for server_id in follower_ids:
            self.join(server_id)
        self.disk_all()
        for server_id in follower_ids:
            self.ack_epoch(server_id, 0, *self.core.durable)
        self.disk_all()
        for server_id in follower_ids:
            self.receive(server_id, NewLeaderAck(NEW_LEADER_ACK, self.role.epoch))
        assert self.role.is_established
        self.take()
        return self

    def lead_with_nobody(self) -> None:
        """Reach the synchronisation phase with server 2, which then disconnects."""
        self.begin()
        self.join(2)
        self.disk_all()
        self.ack_epoch(2, 0, *self.core.durable)
        self.disk_all()
        self.role.on_link_broken(20)

    def propose(self, count: int = 1, **options: object) -> Segment:
        end = self.core.end
        first = end.zxid + 1 if epoch_of(end.zxid) == self.role.epoch else make(self.role.epoch, 1)
        made = make_segment(end, first, count)
        self.role.propose(made, options.get("claims"), options.get("new_config"))
        return made


def leading(*follower_ids: int, **options: object) -> LeaderScript:
    """An established leader with these followers, or with server 2."""
    return LeaderScript(**options).lead(*(follower_ids or (2,)))


class LearnerScript(Script):
    """A learner of server 3."""

    role: Learner

    def begin(self) -> LearnerScript:
        self.role = Learner(self.core, 3, LINK, dial_ms=self.core.settings.tick_ms)
        self.role.begin()
        return self

    def receive(self, message: LinkMessage) -> list[LinkMessage]:
        """Deliver a message from the leader, and return the replies."""
        self.take()
        self.role.received(self.role.link or LINK, message)
        return self.sent()

    def syncing(self, epoch: int = 5) -> LearnerScript:
        """Run up to the EpochAck."""
        self.begin()
        self.role.dialled(LINK, 3)
        self.receive(NewEpoch(NEW_EPOCH, epoch, ENSEMBLE))
        self.disk_all()
        self.take()
        return self

    def serving(self, epoch: int = 5) -> LearnerScript:
        """Run up to UpToDate, with no txns to learn."""
        self.syncing(epoch)
        self.receive(NewLeader(NEW_LEADER, epoch, *self.core.end))
        self.disk_all()
        self.receive(UpToDate(UP_TO_DATE, epoch, self.core.known_committed))
        self.take()
        return self


def proposal(after: LogPosition, zxid: int, committed: int = 0, *, tag: int = 0) -> Propose:
    """Return a Propose with one txn after `after`, and the leader's commit point."""
    return Propose(PROPOSE, make_segment(after, zxid, tag=tag).data, committed, ())


def new_epoch(epoch: int, ensemble_id: bytes = ENSEMBLE) -> NewEpoch:
    """Return a NewEpoch message."""
    return NewEpoch(NEW_EPOCH, epoch, ensemble_id)


def joining(**options: object) -> LearnerScript:
    """A learner with a history of epoch 4 that has sent its Join."""
    script = LearnerScript(*make_chain(make(4, 1)), adopted=4, **({"promised": 4} | options)).begin()
    script.role.dialled(LINK, 3)
    script.take()
    return script
