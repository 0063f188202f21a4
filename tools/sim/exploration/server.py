"""One server in the model checker: a real `Peer`, a minimal disk, and a state machine that only records positions.

The election is not modelled. Its result is only a hint, so any server may be given any result. The model forces a
decision by feeding the server the votes that would lead to it.

Time is not modelled either. Whether a disk counts as slow is part of the state, and an event changes it. The server
then applies txns and joins leaders ahead of its disk. Slow or not, a disk may finish a write at any step.
"""

from collections import deque
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from tools.sim.exploration.disk import SIZE_MAX, ModelDisk, new_config, new_segment
from tools.sim.exploration.observer import DiskView
from zkstore import limits
from zkstore.consensus import effects as fx
from zkstore.consensus.log_reader import BEGINNING, LogPosition
from zkstore.consensus.membership import Membership
from zkstore.consensus.peer import Peer
from zkstore.consensus.settings import SLOW_DISK_MS, PeerSettings
from zkstore.consensus.state import PeerState
from zkstore.model.zxid import epoch_of, make
from zkstore.protocol.messages import (
    FOLLOWING,
    LEADING,
    LOOKING,
    LOST,
    SNAPSHOT_BEGIN,
    SNAPSHOT_END,
    SNAPSHOT_ROWS,
    VOTE,
    Ack,
    EpochAck,
    Join,
    LeaderAck,
    LinkMessage,
    NewEpoch,
    NewLeader,
    NewLeaderAck,
    Ping,
    SnapshotBegin,
    SnapshotEnd,
    SnapshotRows,
    Vote,
)
from zkstore.protocol.versions import DEFAULT_SUPPORT

_PAUSE_MS: Final = 3_000
"""Longer than the pause before a server looks for a leader again, and shorter than any timeout."""

_LONG_MS: Final = 600_000
"""Longer than any timeout."""


class _ModelState(PeerState):
    """States that differ only in their times count as equal, so the disk's latency must not come from the clock."""

    is_disk_slow: bool

    @property
    def disk_latency_ms(self) -> int:
        return SLOW_DISK_MS if self.is_disk_slow else 0

    @property
    def is_disk_hung(self) -> bool:
        return False  # It would only end a role, which a timeout can do at any point.


class ServerEvent(NamedTuple):
    """An input to one server. `kind` names a method of `ModelServer`."""

    kind: str
    link: int = 0
    server_id: int = 0
    message: LinkMessage | None = None
    voters: tuple[int, ...] = ()


class Sent(NamedTuple):
    """A message sent on a link. None means that the link was closed."""

    link: int
    message: LinkMessage | None


class DialledLink(NamedTuple):
    """A request to open a link to another server."""

    link: int
    server_id: int


class Observation(NamedTuple):
    """A call to the observer: the name of a `ModelObserver` method, and its arguments."""

    name: str
    arguments: tuple[Any, ...]


type Output = Sent | DialledLink | Observation


class ServerSummary(NamedTuple):
    """The part of a server's state that determines which actions are enabled."""

    is_up: bool
    may_decide: bool
    may_join_ahead: bool
    is_disk_slow: bool
    has_role: bool
    wishes_to_lead: bool
    has_disk_work: bool
    can_propose: bool
    can_purge: bool
    can_reconfigure: bool
    links: int
    disk: DiskView


@dataclass
class ModelServer:
    """The state of one server. Each event is a method, which appends its outputs to `out`."""

    server_id: int
    config: Membership
    disk: ModelDisk
    peer: Peer | None = None
    work: deque[fx.DiskEffect] = field(default_factory=deque)
    history: tuple[LogPosition, ...] = (BEGINNING,)
    round: int = 0
    links: int = 0
    leading: int | None = None
    initial: LogPosition = BEGINNING
    configs: tuple[Membership, ...] = ()
    joined_as_lost: bool = False
    out: list[Output] = field(default_factory=list)

    # --- events -----------------------------------------------------------------------------------

    def boot(self, event: ServerEvent) -> None:
        """Start the server from its disk."""
        settings = PeerSettings(self.server_id, bytes([self.server_id]) * 16)
        state = self.disk.durable_state()
        config, pending = self.disk.config or self.config, []
        for segment in self.disk.log:
            changed = new_config(segment)
            if changed is not None and segment.last_zxid <= state.committed_zxid:
                config = changed
            elif changed is not None:
                pending.append(changed)
        self.configs = tuple(pending)
        self.peer = Peer(_ModelState(settings, config, state, self.disk, 0))
        self._state.is_disk_slow = False
        self.peer.set_abilities(dict.fromkeys(self._others(), DEFAULT_SUPPORT))
        self.history = self.disk.points
        self._observe("applied", self.server_id, self._applied())
        for changed in pending:
            self.peer.config_logged(changed, changed.version)
        self.peer.start()

    def crash(self, event: ServerEvent) -> None:
        """Lose everything that is not on disk."""
        self.peer, self.leading, self.joined_as_lost = None, None, False
        self.work.clear()
        self.history, self.initial, self.configs, self.links, self.round = (BEGINNING,), BEGINNING, (), 0, 0

    def write(self, event: ServerEvent) -> None:
        """Complete the oldest pending disk write."""
        before, effect = self.disk.seen(), self.work.popleft()
        gone = self.disk.write(effect)
        self._observe("wrote", self.server_id, before, self.disk.seen())
        if gone:
            self._observe("dropped", self.server_id, gone)
        self._peer.on_disk_done(effect)

    def lead(self, event: ServerEvent) -> None:
        """End an election with this server as the leader."""
        self._begin_to_look()
        for other in self._others():
            self._peer.on_vote(Vote(VOTE, other, LOOKING, self.round, self.server_id, limits.EPOCH_MAX, 0, 0))

    def follow(self, event: ServerEvent) -> None:
        """End an election with `event.server_id` as the leader. A busy disk allows no election, only joining ahead."""
        if self.work:
            self._peer.on_vote(Vote(VOTE, event.server_id, LEADING, 1, event.server_id, limits.EPOCH_MAX, 0, 0))
            return
        self._begin_to_look()
        for other in self._others():
            state = LEADING if other == event.server_id else FOLLOWING
            self._peer.on_vote(Vote(VOTE, other, state, 1, event.server_id, limits.EPOCH_MAX, 0, 0))

    def change_speed(self, event: ServerEvent) -> None:
        """Make a fast disk slow, or a slow one fast."""
        self._state.is_disk_slow = not self._state.is_disk_slow

    def tick(self, event: ServerEvent) -> None:
        """Run the periodic work before any timeout expires. It passes on the commits that wait for a slow disk."""
        self._peer.tick()

    def give_up(self, event: ServerEvent) -> None:
        """Let all timeouts expire without a message from any peer."""
        self._peer.state.running_ms += _LONG_MS
        self._peer.tick()
        # Drop the last heartbeat, which would only be lost with the link.
        self._peer.state.effects = [
            e for e in self._peer.state.effects if not isinstance(e, fx.Send) or not _is_ping(e)
        ]

    def accepted(self, event: ServerEvent) -> None:
        """Accept a link from another server."""
        self.links = event.link
        self._peer.on_accepted(event.link)

    def dialled(self, event: ServerEvent) -> None:
        """Complete an outgoing link."""
        self._peer.on_dialled(event.link, event.server_id)

    def broke(self, event: ServerEvent) -> None:
        """Report a broken link to the peer."""
        self._peer.on_link_broken(event.link)

    def receive(self, event: ServerEvent) -> None:
        """Deliver a message to the peer."""
        assert event.message is not None
        if isinstance(event.message, NewLeader):
            self.initial = LogPosition(event.message.last_zxid, event.message.last_crc)
        self._peer.on_message(event.link, event.message)

    def propose(self, event: ServerEvent) -> None:
        """Propose a segment that is unique to this leader. With `event.voters`, it is a reconfiguration."""
        peer, epoch = self._peer, self.leading
        assert epoch is not None
        prev_zxid = self.history[-1][0]
        zxid = prev_zxid + 1 if epoch_of(prev_zxid) == epoch else make(epoch, 1)
        segment = new_segment(self.server_id, zxid, self.history[-1], peer.state.committed_zxid, event.voters)
        config = new_config(segment)
        voters = config.voters if config is not None else None
        self._observe("proposed", self.server_id, epoch, (zxid, segment.crc), self._applied(), voters)
        self.history += (LogPosition(zxid, segment.crc),)
        if config is not None:
            self.configs += (config,)
        peer.propose(segment, None, config)

    def purge(self, event: ServerEvent) -> None:
        """Move the committed segments from the log into the checkpoint."""
        self.disk.purge(min(self._peer.state.committed_zxid, self._peer.state.logged_zxid))

    # --- effects --------------------------------------------------------------------------------------

    @property
    def _peer(self) -> Peer:
        assert self.peer is not None
        return self.peer

    @property
    def _state(self) -> _ModelState:
        assert isinstance(self._peer.state, _ModelState)
        return self._peer.state

    def _others(self) -> list[int]:
        """Return every other possible server id. The peer knows which of them vote."""
        return [other for other in range(1, SIZE_MAX + 1) if other != self.server_id]

    def _begin_to_look(self) -> None:
        self._peer.state.running_ms += _PAUSE_MS
        self._peer._abstention.end()
        self._peer.tick()
        self._take()

    def _applied(self) -> tuple[LogPosition, ...]:
        return tuple(point for point in self.history if point[0] <= self._peer.state.committed_zxid)

    def _observe(self, name: str, *arguments: Any) -> None:
        self.out.append(Observation(name, arguments))

    def take(self) -> list[Output]:
        """Carry out the peer's effects, and return the event's outputs."""
        if self.peer is not None:
            self._take()
            for other in self.peer.state.forked.by_id:
                self._observe("stopped", self.server_id, "F1", f"it takes server {other} for a fork")
        out, self.out = self.out, []
        return out

    def _take(self) -> None:
        while self._peer.state.effects:
            effects, self._peer.state.effects = self._peer.state.effects, []
            for effect in effects:
                self._carry_out(effect)

    def _carry_out(self, effect: fx.Effect) -> None:
        match effect:
            case fx.Gossip(_, vote):
                if vote.state == LOOKING:
                    self.round = vote.round
            case fx.Dial(link, server_id):
                self.out.append(DialledLink(link, server_id))
            case fx.Send(link, message):
                self._check(message)
                self.out.append(Sent(link, message))
            case fx.CloseLink(link):
                self.out.append(Sent(link, None))
            case fx.SendSnapshot(link):
                self._send_snapshot(link)
            case (
                fx.Promise()
                | fx.Adopt()
                | fx.SetEnsembleId()
                | fx.Append()
                | fx.TruncateLog()
                | fx.InstallBegin()
                | fx.InstallRows()
                | fx.Install()
            ):
                self.work.append(effect)
            case _:
                self._change(effect)

    def _change(self, effect: fx.Effect) -> None:
        """Apply an effect that is meant for the state machine."""
        match effect:
            case fx.Learned(segment):
                self.history += (LogPosition(segment.last_zxid, segment.crc),)
                config = new_config(segment)
                if config is not None:
                    self.configs += (config,)
                    self._peer.config_logged(config, segment.last_zxid)
            case fx.Committed(zxid):
                self._observe("applied", self.server_id, self._applied())
                if zxid > self.disk.end[0]:
                    queued = tuple(each.segment.last_zxid for each in self.work if isinstance(each, fx.Append))
                    self._observe("applied_ahead", self.server_id, zxid, queued)
                for config in [config for config in self.configs if config.version <= zxid]:
                    self._peer.config_committed(config)
                self.configs = tuple(config for config in self.configs if config.version > zxid)
            case fx.Dropped(zxid):
                self.history = tuple(point for point in self.history if point[0] <= zxid)
                self.configs = tuple(config for config in self.configs if config.version <= zxid)
            case fx.Replaced():
                self.history, self.configs = self.disk.points, ()
                self._observe("applied", self.server_id, self._applied())
                if self.disk.config is not None:
                    self._peer.config_committed(self.disk.config)
            case fx.Lead(epoch):
                self.leading = epoch
                self._observe("led", self.server_id, epoch, self.history)
            case fx.Follow(epoch, leader):
                self._observe("followed", self.server_id, epoch, leader)
            case fx.Look():
                self.leading, self.joined_as_lost = None, False
            case fx.Stop(invariant, _, text):
                self._observe("stopped", self.server_id, invariant, text)

    def _check(self, message: LinkMessage) -> None:
        """Have the observer check that whatever a message claims is already on disk (R2, I11, I12)."""
        disk = self.disk.seen()
        match message:
            case Join():
                self.joined_as_lost = message.enrolment == LOST
            case EpochAck(adopted_epoch=-1) if self.joined_as_lost:
                pass  # I11 allows this one before the disk.
            case NewLeaderAck(_, epoch) if self.joined_as_lost and self.work:
                queued = tuple(each.epoch for each in self.work if isinstance(each, fx.Adopt))
                self._observe("joined_ahead", self.server_id, epoch, queued)
            case EpochAck(_, epoch, _, zxid):
                self._observe("promise_acknowledged", self.server_id, epoch, disk)
                self._observe("acknowledged", self.server_id, zxid, disk)
            case NewEpoch(_, epoch):
                self._observe("promise_acknowledged", self.server_id, epoch, disk)
            case Ack(_, zxid) | LeaderAck(_, zxid):
                self._observe("acknowledged", self.server_id, zxid, disk)
            case NewLeaderAck(_, epoch):
                self._observe("adoption_acknowledged", self.server_id, epoch, self.initial, disk)

    def _send_snapshot(self, link: int) -> None:
        """Send the checkpoint. It is at the log's start, so the learner still needs the log afterwards."""
        start = self.disk.start
        self.out.append(Sent(link, SnapshotBegin(SNAPSHOT_BEGIN, *start, 0)))
        self.out.append(Sent(link, SnapshotRows(SNAPSHOT_ROWS, self.disk.rows())))
        self.out.append(Sent(link, SnapshotEnd(SNAPSHOT_END, ())))
        self._peer.on_snapshot_sent(link, *start)

    def summary(self) -> ServerSummary:
        """Return the summary from which the explorer derives the enabled actions."""
        peer = self.peer
        return ServerSummary(
            is_up=peer is not None,
            may_decide=peer is not None and peer.state.leader_id is None and not self.work,
            may_join_ahead=peer is not None and peer.state.leader_id is None and peer._can_join_ahead_of_disk(),
            is_disk_slow=peer is not None and self._state.is_disk_slow,
            has_role=peer is not None and peer.state.leader_id is not None,
            wishes_to_lead=peer is not None and peer.state.leader_id == self.server_id,
            has_disk_work=bool(self.work),
            can_propose=peer is not None and self.leading is not None and peer.can_propose,
            can_purge=peer is not None and min(peer.state.committed_zxid, peer.state.logged_zxid) > self.disk.start[0],
            can_reconfigure=peer is not None and self.leading is not None and peer.can_propose and not self.configs,
            links=self.links,
            disk=self.disk.seen(),
        )


def _is_ping(effect: fx.Send) -> bool:
    return isinstance(effect.message, Ping)
