"""A simulated server with the production `Member`, tree and client connections.

Subclasses of the replica and the state machine report internal events to the invariant observer and the client history.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from random import Random
from typing import Any, Final, NamedTuple

from tools.harness.checkers.history import RunHistory
from tools.harness.checkers.invariants import InvariantChecker
from tools.harness.turns import SteppingClock
from tools.sim.world.client_network import ClientNetwork
from tools.sim.world.client_port import SimulatedClientPort
from tools.sim.world.disk import CheckpointImage, Row, Sessions, SimulatedDisk
from tools.sim.world.history_reads import HistoryReadQueue, SimulatedHistoryStore
from tools.sim.world.node import Node
from zkstore import limits
from zkstore.consensus.effects import Confirmed, DiskEffect, Effect, Follow, Install, Lead, Look
from zkstore.consensus.log_reader import LogPosition
from zkstore.consensus.membership import Membership
from zkstore.consensus.peer import Peer
from zkstore.consensus.settings import PeerSettings
from zkstore.errors import DamageError, RequestError
from zkstore.model.acl import SUPER
from zkstore.model.apply import apply_segment
from zkstore.model.tree import SessionRecord, Tree
from zkstore.model.txns import ERROR, CloseSessionTxn, DeleteTxn, ErrorTxn, paths_of
from zkstore.protocol import segment as segments
from zkstore.protocol.messages import LEADING, LeaseMessage, LinkMessage, Vote
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ReconfigRequest
from zkstore.protocol.segment import Segment
from zkstore.protocol.versions import SUPPORTED_BY_0_1
from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow.batching import Batching
from zkstore.replica.leading.leader import LeaderRole
from zkstore.replica.leading.prepare import RequestContext
from zkstore.replica.learning import LearnerRole
from zkstore.replica.limit_enforcer import LimitEnforcer
from zkstore.replica.member import Member
from zkstore.replica.proposal import Proposal
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings, SliceLimits
from zkstore.replica.tick_schedule import TickSchedule

OUTSTANDING_MAX: Final = 300
"""Low enough that a run reaches the limit."""

_HELD_BYTES_MAX: Final = 64 << 20
_LINGER_US: Final = 50
_WAIT_US: Final = 1_000
_REAL_SLICES: Final = SliceLimits()
_SLICE_US: Final = 3_000  # A small slice of a read stands for a real one, so that writes commit between two of them.
_TURN_US: Final = 200  # The time between the turns of a busy server.


class CheckpointContent(NamedTuple):
    """The contents of a tree in a checkpoint."""

    records: dict[bytes, bytes]
    sessions: dict[int, SessionRecord]


class TreeImages:
    """The `HostImages` for trees. `first` is the tree before the first transaction."""

    def __init__(self, first: Tree) -> None:
        self._first = first

    def built(self, zxid: int, crc: int, digest: int, rows: list[Row], sessions: Sessions) -> CheckpointImage | None:
        """See `disk.ImageBuilder`."""
        found = {session_id: SessionRecord(timeout_ms, password) for session_id, timeout_ms, password in sessions}
        try:
            Tree.load(rows, found, zxid, digest)
        except DamageError:
            return None
        return CheckpointImage(zxid, crc, digest, CheckpointContent(dict(rows), found))

    def blank(self, config: Membership) -> CheckpointImage:
        """Return the image from before the first transaction."""
        return image_of(self._first, 0)

    def rows(self, image: CheckpointImage) -> list[Row]:
        """Return the rows that a snapshot of this image sends."""
        return list(_content(image).records.items())

    def sessions(self, image: CheckpointImage) -> Sessions:
        """Return the sessions that a snapshot of this image sends."""
        sessions = _content(image).sessions
        return tuple((session_id, session.timeout_ms, session.password) for session_id, session in sessions.items())


def _content(image: CheckpointImage) -> CheckpointContent:
    assert isinstance(image.content, CheckpointContent), "an image of another kind of host"
    return image.content


def image_of(tree: Tree, crc: int) -> CheckpointImage:
    """Return an image of the tree's current state."""
    return CheckpointImage(tree.zxid, crc, tree.digest, CheckpointContent(dict(tree.records), dict(tree.sessions)))


def tree_of(image: CheckpointImage) -> Tree:
    """Load the tree from an image. Raises DamageError."""
    content = _content(image)
    return Tree.load(content.records.items(), dict(content.sessions), image.zxid, image.digest)


@dataclass(frozen=True, slots=True)
class HostContext:
    """A host's environment: the checkers that it reports to, its client network, and the initial image.

    Attributes:
        step_ns_max: the most work of one step: a client's input, a turn of the queue, or a tick.
        closed_paths_max: the most znodes that one segment may delete because their sessions end, if commits are quick.
    """

    observer: InvariantChecker
    history: RunHistory
    client_network: ClientNetwork
    history_store: SimulatedHistoryStore
    first: CheckpointImage
    step_ns_max: int
    closed_paths_max: int


class ObservedReplica(Replica):
    """A replica that reports what it proposes and applies, the resulting digests, and the work of each step."""

    context: HostContext
    is_booting = True
    window_growth_ns = 0  # The largest so far.

    def _report_work(self, what: str, began_ns: int) -> None:
        context = self.context
        context.history.queued(self.settings.server_id, what, self.turns.work_ns - began_ns, context.step_ns_max)

    def receive_all(self, arrivals: Iterable[tuple[ClientConnection, bytes]]) -> None:
        """Report the work, as do the following two methods."""
        for arrival in arrivals:
            began_ns = self.turns.work_ns
            super().receive_all([arrival])
            self._report_work("ns of work for a client's input", began_ns)

    def serve_queue(self) -> None:
        began_ns = self.turns.work_ns
        super().serve_queue()
        self._report_work("ns of work for a turn", began_ns)

    def tick(self) -> None:
        began_ns = self.turns.work_ns
        super().tick()
        self._report_work("ns of work for a tick", began_ns)

    def add_pending(self, segment: Segment, proposals: list[Proposal]) -> None:
        """Report a leader's proposal to the observer."""
        role = self.role
        if isinstance(role, LeaderRole):
            self.context.observer.proposed(self.settings.server_id, segment, role.queue.new_members)
            closed = sum(len(paths_of(each.txn)) for each in proposals if _ends_session(each))
            what = "ephemerals that one segment deletes"
            more = self.settings.closing_batch_paths * self.window_growth_ns // limits.TURN_NS
            self.context.history.queued(self.settings.server_id, what, closed, self.context.closed_paths_max + more)
        super().add_pending(segment, proposals)

    def commit_to(self, zxid: int) -> None:
        """Commit one segment at a time, and report each."""
        observer, history = self.context.observer, self.context.history
        server_id, now_us = self.settings.server_id, self.context.client_network.now_us
        for segment in [segment for segment, _ in self.pending if segment.last_zxid <= zxid]:
            super().commit_to(segment.last_zxid)
            self.window_growth_ns = max(self.window_growth_ns, self.window.work_ns_max - self.settings.window_ns)
            observer.applied(server_id, segment)
            observer.digest(server_id, segment.last_zxid, self.tree.digest)
            history.applied(server_id, segment, now_us)
            history.digest(server_id, segment.last_zxid, self.tree.digest)
            if self.role.is_serving:
                observer.acknowledged(server_id, segment.last_zxid)

    def replace(self, tree: Tree, crc: int) -> None:
        """Report an installed snapshot."""
        super().replace(tree, crc)
        self.context.observer.installed(self.settings.server_id, tree.zxid, crc)
        self.context.history.digest(self.settings.server_id, tree.zxid, tree.digest)


def _ends_session(proposal: Proposal) -> bool:
    txn = proposal.txn
    return isinstance(txn, CloseSessionTxn) or (isinstance(txn, DeleteTxn) and txn.session_id != 0 and not txn.cxid)


class ObservedMember(Member):
    """A state machine that reports its role changes and leadership confirmations."""

    context: HostContext
    life = 0

    def _end_downgrade(self) -> None:
        """Do nothing when simulating release 0.1.0, which has no downgrade requests."""
        if self.peer.settings.ability.versions.most > SUPPORTED_BY_0_1.most:
            super()._end_downgrade()

    def confirm_leadership(self) -> int:
        """Report the start of a leadership confirmation."""
        ticket = super().confirm_leadership()
        if ticket:
            self.context.observer.confirm_requested(self.replica.settings.server_id, self.life, ticket)
        return ticket

    def _confirmed(self, effect: Confirmed) -> None:
        replica = self.replica
        self.context.observer.confirmed(replica.settings.server_id, self.life, effect.ticket, replica.learned_zxid)
        super()._confirmed(effect)

    def _lead(self, effect: Lead) -> None:
        self.context.observer.led(self.replica.settings.server_id, effect.epoch)
        super()._lead(effect)

    def _follow(self, effect: Follow) -> None:
        self.context.observer.followed(self.replica.settings.server_id, effect.epoch, effect.leader)
        super()._follow(effect)

    def _look(self, effect: Look) -> None:
        self.context.observer.discard_confirms(self.replica.settings.server_id)
        had_forwarded = isinstance(self.replica.role, LearnerRole)
        super()._look(effect)
        # The server will request sessions again for waiting clients, maybe from the same leader. The first ones expire.
        for request in self.replica.pending_connections.values():
            if had_forwarded and not request.session_id:
                self.context.history.session_requested()


class MemberHost:
    """A `SimulatedHost` with a tree and clients. The constructor raises DamageError if the disk is corrupt."""

    def __init__(
        self,
        settings: PeerSettings,
        replica_settings: ReplicaSettings,
        config: Membership,
        disk: SimulatedDisk,
        context: HostContext,
        random: Random,
        life: int,
        times_ms: tuple[int, int],
    ) -> None:
        self.server_id = settings.server_id
        self.is_turn_scheduled = False
        self._wait_s = 0.0
        self._disk = disk
        self._context = context
        observer = context.observer
        log = disk.log.all()
        image = disk.checkpoint or context.first
        tree, crc = tree_of(image), image.crc
        committed_zxid = max(image.zxid, log[-1].digest_zxid if log else 0)
        tail = [segment for segment in log if segment.last_zxid > image.zxid]
        observer.booted(self.server_id, image.zxid, image.crc)
        while tail and tail[0].last_zxid <= committed_zxid:
            segment = tail.pop(0)
            apply_segment(tree, segment.first_zxid, segments.txns(segment))
            crc = segment.crc
            observer.applied(self.server_id, segment)
            observer.digest(self.server_id, segment.last_zxid, tree.digest)
            context.history.applied(self.server_id, segment, context.client_network.now_us)
        if log and tree.zxid == log[-1].digest_zxid and tree.digest != log[-1].digest:
            raise DamageError("the log's digest is not the tree's", zxid=tree.zxid)
        now_ms, time_ms = times_ms
        self.replica = ObservedReplica(
            tree,
            replica_settings,
            now_ms=now_ms,
            time_ms=time_ms,
            last_crc=crc,
            clock=SteppingClock(),
            make_password=lambda: random.randbytes(16),
        )
        self.replica.context = context
        state = disk.durable_state(tree.zxid)
        self.member = ObservedMember(
            settings, config, state, disk.log, self.replica, tail, names_members=not settings.is_standalone
        )
        self.member.context = context
        self.member.life = life
        self._sent_early: list[Effect] = []
        self.member.send_now = self._sent_early.append
        self.peer: Peer = self.member.peer
        # The node executes the effects after each event.
        self._batching = Batching(self.member, lambda: None, lambda: context.client_network.now_us * 1000)
        self.client_port = SimulatedClientPort(context.client_network, self.replica, self._batching.gather)
        self._enforcer = LimitEnforcer(self.replica)
        self._history_reads = HistoryReadQueue(self.replica, context.history_store)
        self._schedule = TickSchedule(self.member, max(1, settings.tick_ms // 10), self._enforcer.is_idle_until)

    @property
    def applied(self) -> LogPosition:
        """Implements `SimulatedHost`, as do the following members."""
        return self.replica.tree.zxid, self.replica.applied_crc

    @property
    def digest(self) -> int:
        return self.replica.tree.digest

    # --- the world's calls ------------------------------------------------------------------------

    def set_time(self, now_ms: int, time_ms: int) -> None:
        self.member.set_clocks(now_ms, time_ms)

    @property
    def next_turn_us(self) -> int | None:
        """How long until a turn is due although nothing happens, or None."""
        if self.client_port.is_busy:
            is_small = self.replica.settings.slices != _REAL_SLICES
            return _SLICE_US if is_small and self.replica.watches.listeners else _TURN_US
        return (_WAIT_US if self._wait_s else _LINGER_US) if self._batching.is_waiting else None

    def take_turn(self) -> None:
        self.is_turn_scheduled = False  # `take_effects` takes the turn, as after every event.

    def start(self) -> None:
        self.member.start()

    def is_asleep_at(self, now_ms: int) -> bool:
        """Return whether the member ignores the node's regular timer, because its own tick is not due."""
        return self._schedule.is_asleep and now_ms < self._schedule.due_ms

    def tick(self) -> None:
        if self.is_asleep_at(self.replica.now_ms):
            return
        self.member.tick()
        self._history_reads.tick()
        self._batching.seal()
        self._measure()
        self._schedule.after_tick()

    def on_vote(self, vote: Vote) -> None:
        self.member.on_vote(vote)

    def on_lease_message(self, server_id: int, message: LeaseMessage) -> None:
        self.member.on_lease_message(server_id, message)

    def dialled(self, link: int, server_id: int) -> None:
        self.member.on_dialled(link, server_id)

    def accepted(self, link: int) -> None:
        self.member.on_accepted(link)

    def received(self, link: int, message: LinkMessage) -> None:
        self.member.on_message(link, message)

    def broke(self, link: int) -> None:
        self.member.on_link_broken(link)

    def disk_done(self, effects: list[DiskEffect]) -> None:
        """Report completed effects. After an install, also pass the new tree to the state machine."""
        for effect in effects:
            if isinstance(effect, Install):
                image = self._disk.checkpoint
                assert image is not None, "the snapshot was installed"
                self.member.on_installed(effect, tree_of(image), image.crc)
            else:
                self.member.on_disk_done(effect)

    def disk_failed(self, effect: DiskEffect, is_full: bool, text: str) -> None:
        self.member.on_disk_failed(effect, is_full, text)
        peer = self.member.peer
        if peer.role == LEADING:
            self._context.observer.rolled_back(self.server_id, peer.epoch, peer.logged_zxid)

    def disk_ok(self) -> None:
        self.member.on_disk_ok()

    def snapshot_sent(self, link: int, zxid: int, crc: int) -> None:
        self.member.on_snapshot_sent(link, zxid, crc)

    def image(self) -> CheckpointImage:
        return image_of(self.replica.tree, self.replica.applied_crc)

    # --- requests without a client --------------------------------------------------------------------

    def write(self, count: int, size: int) -> bool:
        """Propose txns that change nothing, so that the world can tell whether there is a working leader."""
        leading = self.replica.role
        if not isinstance(leading, LeaderRole) or leading.outstanding_count > OUTSTANDING_MAX:
            return False
        for _ in range(count):
            txn = ErrorTxn(ERROR, 0, 0, self.replica.time_ms, 0)
            leading.queue.propose(Proposal(txn, None, 0, Opcode.CHECK, self.replica.now_ms))
        return True

    def sync(self) -> bool:
        """Return False, because here the clients send their own sync requests."""
        return False

    def reconfigure(self, joining: str | None, leaving: str | None, new_members: str | None = None) -> bool:
        """Propose a reconfig as a client would, but without a reply. Return False if the leader rejects it."""
        leading = self.replica.role
        if not isinstance(leading, LeaderRole):
            return False
        request_context = RequestContext(0, 0, self.replica.time_ms, leading.queue.proposed_zxid + 1, (SUPER,))
        request = ReconfigRequest(joining, leaving, new_members, -1)
        try:
            txn = leading.queue.reconfiguration.prepare(request_context, request, leading.queue.prepare)
        except RequestError:
            return False
        leading.queue.propose(Proposal(txn, None, 0, Opcode.RECONFIG, self.replica.now_ms))
        return True

    # --- clients ----------------------------------------------------------------------------------

    def client_accepted(self, socket_id: int) -> None:
        """Handle a new connection. See `client_network.SimulatedListener`."""
        self.client_port.on_accepted(socket_id)

    def client_came(self, socket_id: int, data: bytes) -> None:
        self.client_port.on_data(socket_id, data)

    def client_broke(self, socket_id: int) -> None:
        self.client_port.on_closed(socket_id)

    # --- effects ----------------------------------------------------------------------------------

    def take_effects(self) -> list[Effect]:
        """Take a turn as the client port does, then return the effects that the world must carry out."""
        member = self.member
        if self.replica.limiter.is_active:
            self._enforcer.release()
        self.client_port.turn()
        if self._batching.is_waiting or self.client_port.has_sent:  # Otherwise the turn has just done the same.
            self._wait_s = self._batching.before_wait()
        if self.replica.ready:
            self.client_port.settle()
        if self._schedule.is_asleep:
            self._schedule.after_event()
        effects, member.effects = member.effects, []
        if self._sent_early:
            effects[:0] = self._sent_early
            self._sent_early.clear()
        return effects

    def _measure(self) -> None:
        """Report the queue lengths, so that their bounds are checked."""
        history, role = self._context.history, self.replica.role
        self.replica.notices.clear()
        if role.is_serving:
            history.queued(self.server_id, "clients' writes under way", role.outstanding_count, OUTSTANDING_MAX * 4)
            history.queued(self.server_id, "clients' bytes held up", self.client_port.held_bytes_max, _HELD_BYTES_MAX)


class ServingNode(Node):
    """A node that accepts clients: a `client_network.SimulatedListener`."""

    def _step(self, event: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        """Give queued work its turn a little later, so that other events and faults come between its slices."""
        Node._step(self, event, arguments)
        host = self.host
        if isinstance(host, MemberHost) and not host.is_turn_scheduled and (wait_us := host.next_turn_us):
            host.is_turn_scheduled = True
            self.world.scheduler.call_in(wait_us, self.post, self.life, host.take_turn)

    def _is_asleep(self) -> bool:
        return isinstance(self.host, MemberHost) and self.host.is_asleep_at(self.clock.now_ms)

    def client_accepted(self, life: int, socket_id: int) -> None:
        """Implements `SimulatedListener`, as do the following methods."""
        if isinstance(self.host, MemberHost):
            self.post(life, self.host.client_accepted, socket_id)

    def client_came(self, life: int, socket_id: int, data: bytes) -> None:
        if isinstance(self.host, MemberHost):
            self.post(life, self.host.client_came, socket_id, data)

    def client_has_read(self, life: int, socket_id: int) -> None:
        if isinstance(self.host, MemberHost):
            self.post(life, self.host.client_port.on_writable, socket_id)

    def client_broke(self, life: int, socket_id: int) -> None:
        if isinstance(self.host, MemberHost):
            self.post(life, self.host.client_broke, socket_id)
