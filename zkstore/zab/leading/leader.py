"""Leading: from the wish to lead to the end of the epoch (the leader's side of Zab's phases 1 to 3).

    DISCOVERING  an epoch is found that a quorum promises (`discovery`), and adopted on this disk
    SYNCING      learners are brought to its initial history; a quorum of NewLeaderAcks commits it
    ACTIVE       the epoch is established: proposals

What learners have acknowledged was on their disks, so it counts on when a link breaks and is made anew.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from zkstore import limits
from zkstore.wire.messages import (
    ENROL,
    HAND_OVER,
    REFUSAL,
    UP_TO_DATE,
    Ack,
    Enrol,
    EpochAck,
    Forward,
    Forwards,
    HandOver,
    Join,
    LinkMessage,
    NewLeaderAck,
    Pong,
    Position,
    Refusal,
    Revalidate,
    SyncRequest,
    UpToDate,
)
from zkstore.wire.segment import Segment
from zkstore.zab.core import Core
from zkstore.zab.effects import Adopt, Append, DiskEffect, Fill, Lead, Promise, Relay
from zkstore.zab.leading.broadcast import Broadcast
from zkstore.zab.leading.discovery import GATHERING, Discovery
from zkstore.zab.leading.handle import PLACED, Claims, Handle
from zkstore.zab.leading.pulse import Pulse
from zkstore.zab.leading.synchronisation import Synchronisation
from zkstore.zab.membership import Membership

DISCOVERING: Final = 0
SYNCING: Final = 1
ACTIVE: Final = 2


class _Handover:
    """The orderly end of leadership, from `begin` on.

    Nothing new is proposed. Once nothing is in flight, a follower that has everything is named as the next leader. All
    others are told its name, so the election has its first choice.
    """

    def __init__(self, core: Core, broadcast: Broadcast, handles: dict[int, Handle]) -> None:
        self.is_under_way = False
        self._until_ms = 0
        self._core = core
        self._broadcast = broadcast
        self._handles = handles

    def begin(self) -> None:
        """From now on, leadership ends as soon as it can, and after `sync_ms` in any case."""
        if not self.is_under_way:
            self.is_under_way = True
            self._until_ms = self._core.now_ms + self._core.settings.sync_ms
            self.go_on()

    def tick(self) -> None:
        """Leave if a successor is ready now, or if the wait has been too long."""
        if self._core.now_ms >= self._until_ms:
            self._core.leave("this server stops leading, though no other server was ready to take over")
        else:
            self.go_on()

    def go_on(self) -> None:
        """Leave, if nothing is in flight, and there is a successor or no server that could be one."""
        core = self._core
        if core.leaving is not None or len(self._broadcast):
            return
        others = core.config.voters - {core.server_id}
        successor = min((handle.server_id for handle in self._handles.values() if self._is_ready(handle)), default=None)
        if successor is not None:
            for handle in self._handles.values():
                if handle.is_up_to_date:
                    core.send(handle.link, HandOver(HAND_OVER, successor))
            core.leave("leadership was handed over", first_choice=successor)
        elif not others:
            core.leave("leading ends")

    def _is_ready(self, handle: Handle) -> bool:
        """Whether that server could lead at once: it has all of the log, and can be elected."""
        core, server_id = self._core, handle.server_id
        return (
            server_id in core.config.voters
            and handle.is_up_to_date
            and handle.has_vote
            and core.config.weight(server_id) > 0
            and self._broadcast.acked.get(server_id, 0) >= core.end[0]
        )


class Leader:
    """This server leads, or wishes to.

    Attributes:
        phase: one of the above.
        broadcast: what is in flight.
        is_alone: there is nobody to agree with.
        only_reads: this server decides alone, and its disk has no space for the epoch: clients read, and nothing can be
            proposed until `disk_ok`.
    """

    def __init__(self, core: Core) -> None:
        self.core = core
        self.phase = DISCOVERING
        self.broadcast = Broadcast(core)
        self.is_alone = self.only_reads = self._is_epoch_asked = False
        self._handles: dict[int, Handle] = {}
        self._discovery = Discovery(core, self._handles)
        self._sync: Synchronisation | None = None
        self._handover = _Handover(core, self.broadcast, self._handles)
        self._pulse = Pulse(core, self._handles)

    # --- beginning --------------------------------------------------------------------------------

    def begin(self) -> None:
        """Wait for learners; a quorum of itself goes on at once."""
        self._discovery.gather()

    def begin_alone(self, epoch: int) -> None:
        """There is nobody to agree with. The epoch goes on this disk before the first write in it, so that reads need
        no space; epoch 0 is that of data which knows none, and needs no note."""
        if epoch > limits.EPOCH_MAX:
            self.core.stop("I2", self.core.end[0], f"epoch {epoch} is above {limits.EPOCH_MAX}: no epochs are left")
            return
        self.is_alone = True
        self._discovery.epoch = epoch
        self.phase = ACTIVE
        self._establish()

    def _establish(self) -> None:
        """Lead in this epoch; its initial history is committed."""
        core = self.core
        if self.only_reads:
            self.only_reads = False
            return
        if not core.is_enrolled and not self.is_alone:
            core.adopt(self.epoch, enrols=True)  # The quorum that has adopted the epoch is one without it, or of all.
        self.broadcast.begin(self.epoch)
        core.commit_to(core.end[0])
        core.effects.append(Lead(self.epoch))

    @property
    def epoch(self) -> int:
        """Chosen in discovery; 0 before, and for a server alone whose data knows no epochs."""
        return self._discovery.epoch

    @property
    def is_established(self) -> bool:
        """Whether the epoch is this server's."""
        return self.phase == ACTIVE or self.only_reads

    @property
    def next_due_ms(self) -> int | None:
        """When `tick` has something to do at the latest."""
        return None if self.is_alone else self._pulse.due_ms

    # --- links ------------------------------------------------------------------------------------

    def accept(self, link: int) -> None:
        """A learner has dialled this server."""
        assert link not in self._handles, f"link {link} stands already"
        if len(self._handles) >= limits.LEARNERS_MAX:
            self._refuse(link, f"server {self.core.server_id} has {limits.LEARNERS_MAX} learners, which is the limit")
            return
        self._handles[link] = Handle(link, self.core.now_ms)

    def broke(self, link: int) -> None:
        """A link is gone. Its server still counts as alive for a tick: it may be dialling anew."""
        handle = self._handles.pop(link, None)
        if handle is not None and handle.has_vote:
            self._pulse.lost(handle.server_id)

    def _drop(self, handle: Handle, reason: str) -> None:
        self.broke(handle.link)
        self.core.hang_up(handle.link, reason)

    def _refuse(self, link: int, reason: str) -> None:
        self.core.send(link, Refusal(REFUSAL, reason))
        self.core.hang_up(link, reason)

    def end(self, reason: str) -> None:
        """End the role, and tell every learner why."""
        for link in self._handles:
            self._refuse(link, reason)
        self._handles.clear()

    def received(self, link: int, message: LinkMessage) -> None:
        """A message from a learner. Raises nothing: what has no place here ends the link."""
        handle = self._handles.get(link)
        if handle is None:
            return  # sent before it knew that the link was hung up
        handle.heard_ms = self.core.now_ms
        if handle.has_vote:
            self._pulse.heard(handle.server_id)
        wrong = self._take(handle, message) if handle.expects(message) else self._misplaced(handle, message)
        if wrong is not None and link in self._handles:
            self._drop(handle, wrong)

    def _take(self, handle: Handle, message: LinkMessage) -> str | None:
        """Deal with a message that has its place; returns why the link has to end, or None."""
        match message:
            case Ack():
                return self._acked(handle, message.zxid)
            case Forward() | Forwards() | Revalidate() | SyncRequest():
                self.core.effects.append(Relay(handle.link, handle.server_id, message))
                return None
            case Pong():
                return self._ponged(handle, message)
            case Join():
                return self._joined(handle, message)
            case EpochAck():
                self._discovery.acked(handle, message)
                return self._sync.place(handle, handle.point) if self._sync is not None else None
            case Position():
                assert self._sync is not None, "nobody is told to change its log before the epoch is adopted here"
                return self._sync.place(handle, (message.last_zxid, message.last_crc))
            case NewLeaderAck():
                return self._epoch_adopted(handle)
            case _:
                return self._misplaced(handle, message)

    def _misplaced(self, handle: Handle, message: LinkMessage) -> str:
        reason = f"server {handle.server_id} sent {message!r:.120}, which is unexpected at stage {handle.stage}"
        self.core.note(reason)
        return reason

    # --- bringing learners in step ----------------------------------------------------------------

    def _joined(self, handle: Handle, join: Join) -> str | None:
        core = self.core
        reason = self._discovery.objection(join)
        if reason is not None:
            core.send(handle.link, Refusal(REFUSAL, reason))
            return reason
        for former in [former for former in self._handles.values() if former.server_id == join.server_id]:
            self._drop(former, f"server {join.server_id} has connected again")
        handle.joined(join)
        if handle.has_vote:
            self._pulse.heard(join.server_id)
        elif self.phase != ACTIVE and self._discovery.needs(join.server_id):
            core.leave(f"server {join.server_id} has come back without a vote, and this epoch needs its vote")
            return None
        else:
            handle.enrol_above = core.end[0]
        if self._discovery.phase == GATHERING:
            self._discovery.gather()
            return None
        return self._discovery.ask(handle)

    def _own_adopted(self) -> None:
        """The epoch is adopted on this disk, so its initial history is settled."""
        core = self.core
        self.phase = SYNCING
        self._sync = Synchronisation(core, self._handles, self.broadcast, self.epoch)
        if self._discovery.has_own_vote:
            self._sync.adopted.add(core.server_id)
        for handle in [handle for handle in self._handles.values() if handle.stage == PLACED]:
            wrong = self._sync.place(handle, handle.point)
            if wrong is not None:
                self._drop(handle, wrong)
        self._activate()

    def snapshot_sent(self, link: int, zxid: int, crc: int) -> None:
        """The snapshot has gone out in full."""
        handle = self._handles.get(link)
        if handle is not None and self._sync is not None:
            wrong = self._sync.snapshot_sent(handle, (zxid, crc))
            if wrong is not None:
                self._drop(handle, wrong)

    def _epoch_adopted(self, handle: Handle) -> str | None:
        """A learner has the epoch on its disk."""
        assert self._sync is not None, "NewLeader is sent in synchronisation"
        self._sync.epoch_adopted(handle)
        self.broadcast.count(handle)
        if self.phase == ACTIVE:
            self._commit()  # What it came back with may be what a quorum was waited for; nothing else may ever come.
            return self._supply(handle)
        self._activate()
        return None

    def _activate(self) -> None:
        """If a quorum has adopted the epoch, its initial history is committed."""
        if self.phase != SYNCING or self._sync is None or not self._sync.is_complete:
            return
        self.phase = ACTIVE
        self._establish()
        for handle in list(self._handles.values()):
            self._feed(handle)
        self._leave_to_members()

    def _supply(self, handle: Handle) -> str | None:
        """Send a learner what it lacks; returns why the link has to end, or None."""
        assert self._sync is not None, "learners are fed in synchronisation"
        if handle.is_up_to_date:
            return self._sync.feed(handle)
        self._welcome(handle)
        wrong = self._sync.feed(handle)
        if wrong is None:
            self._welcome(handle)
        return wrong

    def _welcome(self, handle: Handle) -> None:
        """Let a learner serve that was sent all that was committed when it adopted the epoch: clients must not find the
        tree of hours ago at a server whose disk is being replaced."""
        is_here = handle.has_adopted and handle.committed_limit >= handle.serve_from_zxid
        if self.phase != ACTIVE or handle.is_up_to_date or not is_here:
            return
        handle.is_up_to_date = True
        committed = min(self.core.known_committed, handle.committed_limit)
        handle.told_committed = max(handle.told_committed, committed)
        self.core.send(handle.link, UpToDate(UP_TO_DATE, self.epoch, committed))
        self.core.note(f"server {handle.server_id} is in step")
        self._enrol(handle)

    def _enrol(self, handle: Handle) -> None:
        """Give a learner in step its vote, if a quorum of others holds something that was begun after it had joined."""
        core, join = self.core, handle.join
        if join is None or handle.is_enrolled or not handle.is_up_to_date:
            return
        if core.known_committed > handle.enrol_above:
            handle.is_enrolled = handle.has_vote = True
            self._pulse.heard(handle.server_id)
            core.send(handle.link, Enrol(ENROL, self.epoch))
            self.broadcast.count(handle)
        elif core.end[0] <= handle.enrol_above:
            core.effects.append(Fill())

    # --- broadcast --------------------------------------------------------------------------------

    @property
    def can_propose(self) -> bool:
        """Whether there is room for another segment now."""
        return (
            self.phase == ACTIVE
            and not self._handover.is_under_way
            and self.broadcast.has_room
            and (not self._discovery.epoch or not self.broadcast.is_epoch_full)
        )

    def propose(self, segment: Segment, claims: Mapping[int, Claims] | None, new_config: Membership | None) -> None:
        """Log a segment, and send it to every voter that has got everything before it."""
        assert self.phase == ACTIVE and not self._handover.is_under_way, "only an established leader proposes"
        if self.is_alone and self.core.adopted_epoch < self._discovery.epoch and not self._is_epoch_asked:
            self._is_epoch_asked = True
            self.core.adopt(self.epoch)
        self.broadcast.propose(segment, new_config)
        if not self._handles:
            return
        if claims:
            for link, answers in claims.items():
                if link in self._handles:
                    self._handles[link].claims[segment.last_zxid] = answers
        for handle in list(self._handles.values()):
            self._feed(handle)

    def takes_back(self, reason: str) -> bool:
        """What was in flight is lost, and the log ends where the disk does. Returns whether this server can go on from
        there, and give the zxids out again: if it decides alone, and nobody else has seen what is lost.

        Learners that follow have to ask anew: some may wait for an answer to what was lost.
        """
        core = self.core
        decides = core.is_enrolled and core.voters == {core.server_id}
        if self.phase != ACTIVE and decides:
            self._read_meanwhile()
            return True
        is_unseen = self._sync is not None and self._sync.sent_zxid <= core.end[0]
        if not self.is_alone and not (decides and is_unseen and not self._handover.is_under_way):
            return False
        self._is_epoch_asked = False
        self.broadcast.clear()
        self.end(reason)
        return True

    def _read_meanwhile(self) -> None:
        """Nobody else can lead, so what is read here is the truth, whether the epoch is on the disk or not. Learners
        wait: they hear of an epoch that is there."""
        if not self.only_reads:
            self._establish()
            self.only_reads = True

    def disk_ok(self) -> None:
        """The disk takes writes again."""
        if self.only_reads:
            self._discovery.resume()

    def _feed(self, handle: Handle) -> None:
        if self._sync is not None:
            wrong = self._supply(handle)
            if wrong is not None:
                self._drop(handle, wrong)

    def _acked(self, handle: Handle, zxid: int) -> str | None:
        assert self._sync is not None, "what is acknowledged was sent"
        self._sync.acked(handle, zxid)
        self.broadcast.count(handle)
        self._commit()
        lacks_nothing = handle.is_up_to_date and handle.sent == self.core.end
        return None if lacks_nothing or handle.link not in self._handles else self._supply(handle)

    def _commit(self) -> None:
        """Commit what a quorum has, and see to what follows from it."""
        core = self.core
        if self.phase != ACTIVE:
            return
        before, config = core.known_committed, core.config
        self.broadcast.commit()
        if self._handles and core.known_committed > before:
            for handle in list(self._handles.values()):
                self._feed(handle)
                if not handle.is_enrolled:
                    self._enrol(handle)
        if core.config is not config:
            self._leave_to_members()
        if self._handover.is_under_way:
            self._handover.go_on()

    def done(self, effect: DiskEffect) -> None:
        """Something is on disk that this role asked for."""
        if isinstance(effect, Append):
            self.broadcast.acked[self.core.server_id] = self.core.durable[0]
            self._commit()
        elif isinstance(effect, Promise):
            self._discovery.promised()
        elif isinstance(effect, Adopt) and self.phase == DISCOVERING:
            self._own_adopted()

    def _leave_to_members(self) -> None:
        """A leader that the configuration in force does not name as a voter has done its part."""
        core = self.core
        if core.pending is None and core.server_id not in core.config.voters and not self.is_alone:
            self.hand_over()

    # --- the leader's life ------------------------------------------------------------------------

    def tick(self) -> None:
        """Do what is due by now."""
        core = self.core
        if self.is_alone:
            self._check_counter()
            return
        if core.now_ms >= self._pulse.due_ms:
            self._pulse.ping()
        self._drop_silent()
        if self.phase == DISCOVERING:
            if not self.only_reads:
                self._discovery.tick()
            return
        alive = self._pulse.alive()
        if not core.has_quorum(alive):
            core.leave(f"no quorum: of the voters, only {', '.join(map(str, sorted(alive)))} can be reached")
        elif self._is_disk_stuck():
            core.leave(f"the disk has finished nothing for {core.settings.sync_ms} ms")
        elif self.phase == SYNCING and self._sync is not None and not self._sync.makes_progress:
            core.leave(f"no quorum adopted epoch {self.epoch}; no progress for {core.settings.init_ms} ms")
        elif self._handover.is_under_way:
            self._handover.tick()
        else:
            self._check_counter()

    def _is_disk_stuck(self) -> bool:
        """Whether another server might do better."""
        core = self.core
        waits_ms = 0 if core.is_disk_idle else core.now_ms - core.disk_asked_ms
        return waits_ms >= core.settings.sync_ms and core.voters != {core.server_id}

    def _check_counter(self) -> None:
        core = self.core
        is_at_rest = core.known_committed == core.end[0] == core.durable[0]
        if self.phase == ACTIVE and self.broadcast.is_epoch_full and is_at_rest:
            core.leave(f"the zxids of epoch {self.epoch} run out; a new epoch has to begin")

    def _drop_silent(self) -> None:
        core = self.core
        for handle in list(self._handles.values()):
            if core.now_ms - handle.heard_ms >= core.settings.sync_ms:
                self._drop(handle, f"server {handle.server_id} was silent for {core.settings.sync_ms} ms")

    def _ponged(self, handle: Handle, pong: Pong) -> str | None:
        if not self._pulse.takes(pong.probe):
            return self._misplaced(handle, pong)
        if handle.has_adopted and handle.has_vote:
            self._pulse.echoed(handle.server_id, pong.probe)
        if handle.is_up_to_date:
            self.core.effects.append(Relay(handle.link, handle.server_id, pong))
        return None

    def confirm(self) -> int:
        """Ask a quorum whether this server still leads."""
        return self._pulse.confirm()

    def hand_over(self) -> None:
        """Stop proposing; when nothing is in flight any more, let another server lead."""
        if self.phase == ACTIVE:
            self._handover.begin()
        else:
            self.core.leave("leadership was to be handed over before it began")

    # --- for owners -------------------------------------------------------------------------------

    def relay(self, link: int, message: LinkMessage) -> None:
        """Send what the state machine has to say, if the link still stands."""
        if link in self._handles:
            self.core.send(link, message)

    def handles(self) -> list[Handle]:
        """The learners that have joined."""
        return [handle for handle in self._handles.values() if handle.join is not None]
