"""One server's consensus state machine, like ZooKeeper's QuorumPeer. It elects a leader, then leads or follows.

    looking     wait until the disk queue is empty, then run an election
    leading     `leading.leader.Leader`, on the elected server
    following   `learning.learner.Learner`, on all other servers, including observers

While a slow disk keeps a server from voting, or it abstains, it follows any leader that the others establish.

A role ends as soon as anything puts it in doubt, and the server starts looking again. Only what a role wrote to disk
outlives it. Events are method calls, and the owner takes the `effects` after each one.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from typing import Final, NamedTuple, final

from zkstore import limits
from zkstore.common.summary import Summary
from zkstore.consensus import lineage, local_config
from zkstore.consensus.core import Core
from zkstore.consensus.effects import DiskEffect, Effect, Gossip, Look, RowSlices
from zkstore.consensus.election import FastLeaderElection
from zkstore.consensus.forks import REPEAT_MS_MAX, ForkedPeer, ForkedPeers, ForkKind
from zkstore.consensus.leading.leader import Leader
from zkstore.consensus.leading.learner_handler import Claims
from zkstore.consensus.learning.learner import Learner
from zkstore.consensus.local_config import Addresses
from zkstore.consensus.log_reader import SegmentChain
from zkstore.consensus.membership import Member, Membership, PeerAddress
from zkstore.consensus.progress import Abstention, CatchUp, Stall, StallKind
from zkstore.consensus.settings import SLOW_DISK_MS, DurableState, PeerSettings
from zkstore.consensus.suspicion import Suspicion
from zkstore.model.zxid import epoch_of
from zkstore.native import compiled, use_compiled
from zkstore.protocol.messages import (
    FOLLOWING,
    LEADING,
    LOOKING,
    LOST,
    OBSERVING,
    REFUSAL,
    Join,
    Lineage,
    LinkMessage,
    Refusal,
    Vote,
)
from zkstore.protocol.segment import Segment
from zkstore.protocol.versions import VersionSupport

_RETRY_MS: Final = 50
_HANDSHAKE_STARTS_MAX: Final = 24


class LearnerStatus(NamedTuple):
    """A leader's view of one learner.

    A learner that is not enrolled may have lost its promises and does not count (see `enrolment`). `local_members_crc`
    comes from its Join, `acks_ms` holds its acknowledgement latencies, and `latency_ms` is the current one.
    `ping_wait_ms` is the age of the oldest Ping that it has not echoed.
    """

    server_id: int
    link: int
    votes: bool
    is_up_to_date: bool
    acked_zxid: int
    silent_ms: int
    is_enrolled: bool = True
    local_members_crc: int = 0
    acks_ms: Summary | None = None
    latency_ms: int = 0
    ping_wait_ms: int = 0


@compiled
@final
class Peer:
    """One server's election and the role that follows it. All calls are cheap, and none blocks.

    The owner sets `now_ms` from a monotonic clock before each call. It calls `tick` at `next_due_ms`, or every tenth of
    a tick. The state machine must start with the log after `DurableState.committed_zxid` already learned, because no
    effect reports those segments.

    Outgoing links get negative numbers, counting down. Links passed to `on_accepted` need unique positive numbers.

    Attributes:
        time_ms: The wall clock, set by the owner before `tick`.
        possible_peers: The servers that have neither failed a dial nor been refused, set by the owner.
    """

    __slots__ = (
        "_abstention",
        "_announced_ms",
        "_config_changes",
        "_core",
        "_election",
        "_failures",
        "_first_choice",
        "_gone",
        "_has_left_epoch_0",
        "_is_disk_ok",
        "_is_electing",
        "_is_established",
        "_is_retired",
        "_is_started",
        "_last_leader",
        "_leader",
        "_leaderless_since_ms",
        "_learner",
        "_new_leader",
        "_next_link",
        "_retry_at_ms",
        "_started_ms",
        "_suspicion",
        "_told",
        "_waiting",
        "possible_peers",
        "settings",
        "time_ms",
    )  # fmt: skip

    def __init__(
        self, settings: PeerSettings, config: Membership, state: DurableState, history: SegmentChain, now_ms: int
    ) -> None:
        self.settings = settings
        self._core = Core(settings, config, state, history, now_ms)
        self._election = FastLeaderElection(settings.server_id, settings.election)
        self._election.configure(config)
        self._config_changes = 0
        self._leader: Leader | None = None
        self._learner: Learner | None = None
        self._is_started = self._is_electing = self._is_established = False
        self._is_disk_ok = True
        self._is_retired = False
        self._has_left_epoch_0 = False
        self._next_link = -1
        self._waiting: dict[int, tuple[int, Join | None]] = {}
        self._failures = 0
        self._retry_at_ms = self._leaderless_since_ms = now_ms
        self._first_choice: int | None = None
        self._last_leader: int | None = None
        self._gone: frozenset[int] = frozenset()
        self._new_leader: Vote | None = None  # the announcement of a leader that this server does not follow yet
        self.time_ms = 0
        self.possible_peers: Set[int] = frozenset()
        self._started_ms = now_ms
        self._announced_ms: dict[int, int] = {}  # when each member that is not in sync last got the leader's vote
        self._abstention = Abstention(settings)
        self._suspicion = Suspicion(self._core, self._election)
        self._told: dict[int, tuple[int, object]] = {}  # when each forked server last got a vote, and in which state

    # --- state ------------------------------------------------------------------------------------

    @property
    def effects(self) -> list[Effect]:
        """The pending effects, in order. The owner clears the list."""
        return self._core.effects

    @effects.setter
    def effects(self, effects: list[Effect]) -> None:
        self._core.effects = effects

    @compiled
    def take_effects(self) -> Sequence[Effect]:
        """Remove and return the pending effects, in order."""
        effects = self._core.effects
        if not effects:
            return ()
        self._core.effects = []
        return effects

    @property
    def now_ms(self) -> int:
        """The current time, set by the owner."""
        return self._core.now_ms

    @now_ms.setter
    def now_ms(self, now_ms: int) -> None:
        self.set_time(now_ms)

    @compiled
    def set_time(self, now_ms: int) -> None:
        """Set `now_ms`. Every turn does that, and a setter cannot be compiled."""
        self._core.now_ms = now_ms

    @property
    def znode_count(self) -> int:
        """The size of the tree, set by the owner. It decides whether a learner gets txns or a snapshot."""
        return self._core.znode_count

    @znode_count.setter
    def znode_count(self, count: int) -> None:
        self._core.znode_count = count

    @property
    def is_memory_tight(self) -> bool:
        """Whether the server is at its memory limit, set by the owner. It then keeps no txns for a stalled disk."""
        return self._core.is_memory_tight

    @is_memory_tight.setter
    def is_memory_tight(self, is_tight: bool) -> None:
        self._core.is_memory_tight = is_tight

    @property
    def abilities(self) -> Mapping[int, VersionSupport]:
        """The protocol versions of the other servers by id, set by the owner."""
        return self._core.abilities

    @abilities.setter
    def abilities(self, abilities: Mapping[int, VersionSupport]) -> None:
        self._core.abilities = abilities

    @property
    def established_peers(self) -> Set[int]:
        """The other servers that already belong to an ensemble, set by the owner. They prevent founding a new one."""
        return self._core.established_peers

    @established_peers.setter
    def established_peers(self, elders: Set[int]) -> None:
        self._core.established_peers = elders

    @property
    @compiled
    def role(self) -> int:
        """LEADING, FOLLOWING or OBSERVING once `Lead` or `Follow` has been emitted, and LOOKING otherwise."""
        if not self._is_established:
            return LOOKING
        if self._leader is not None:
            return LEADING
        return FOLLOWING if self._core.is_voter(self.settings.server_id) else OBSERVING

    @property
    def is_catching_up(self) -> bool:
        """Whether this server is catching up with a leader. Meanwhile `config` may be long out of date."""
        return self._learner is not None and self._learner.is_catching_up

    @property
    def epoch(self) -> int:
        """The current leader's epoch if it is known, else the last adopted epoch."""
        role = self._leader or self._learner
        return role.epoch if role is not None and role.epoch else self._core.adopted_epoch

    @property
    def leader_id(self) -> int | None:
        """The server that this one follows or is trying to follow, or its own id if it leads."""
        if self._leader is not None:
            return self.settings.server_id
        return self._learner.leader if self._learner is not None else None

    @property
    def promised_epoch(self) -> int:
        """The highest epoch that this server has durably promised to follow (ZooKeeper's acceptedEpoch)."""
        return self._core.promised_epoch

    @property
    def adopted_epoch(self) -> int:
        """The epoch whose initial history this server has on disk (ZooKeeper's currentEpoch)."""
        return self._core.adopted_epoch

    @property
    def ensemble_id(self) -> bytes | None:
        """The ensemble id on disk, or None if this server has not joined an ensemble."""
        return self._core.ensemble_id

    @property
    def is_enrolled(self) -> bool:
        """Whether the disk records that this server may vote, provided that it is a voter."""
        return self._core.is_enrolled

    @property
    def has_lost_data(self) -> bool:
        """Whether this server's data was corrupt and set aside, and has not been replaced yet."""
        return self._core.enrolment == LOST

    @property
    def committed_zxid(self) -> int:
        """The commit point that has been reported to the state machine."""
        return self._core.committed_zxid

    @property
    def logged_zxid(self) -> int:
        """The end of the log on disk."""
        return self._core.durable[0]

    @property
    def committed_starts(self) -> lineage.EpochStarts:
        """The part of the log's lineage that can no longer change. The owner stores it for `lineage.recover`."""
        return lineage.up_to(self._core.epoch_starts, min(self.committed_zxid, self.logged_zxid))

    @property
    def forked_peers(self) -> Mapping[int, ForkedPeer]:
        """The servers whose history has forked from this one, by id."""
        return self._core.forked.by_id

    @property
    def forks(self) -> ForkedPeers:
        """All that this server knows of forks. The owner sets its `source`."""
        return self._core.forked

    @property
    def config(self) -> Membership:
        """The configuration that is known to be committed."""
        return self._core.config

    @property
    def voters(self) -> frozenset[int]:
        """The voters of the committed configuration and of a pending one."""
        return self._core.voters

    def has_quorum(self, server_ids: set[int]) -> bool:
        """Return whether these servers are a quorum of both those configurations."""
        return self._core.has_quorum(server_ids)

    @property
    def keeps_connections(self) -> bool:
        """Whether the members let their clients' connections outlive an election."""
        return self._core.keeps_connections

    @property
    def leaderless_ms(self) -> int:
        """How long this server has not heard from a leader, or as the leader from a quorum, as of the last tick."""
        return self.now_ms - self._suspicion.led_ms

    @property
    def is_lagging(self) -> bool:
        """Whether this server has lost its role because it has fallen behind."""
        return self._core.last_stall is not None and self._core.last_stall[0] is StallKind.LAG

    @property
    def pending_config(self) -> Membership | None:
        """The configuration that is logged but not known to be committed, if any."""
        return self._core.pending[1] if self._core.pending else None

    @property
    def required_version(self) -> int:
        """The version that a joining server must speak: the ensemble's, or the one that it is switching to."""
        return max(config.ensemble_version for config in (self.config, self.pending_config) if config is not None)

    def version_with(self, server_id: int) -> int:
        """Return the version of the messages for that server. It is the lowest one until they have shaken hands."""
        return self._core.version_with(server_id)

    @property
    def local_members(self) -> Membership | None:
        """The members in the local configuration while that applies, else None."""
        return self._core.local_members

    @property
    def addresses(self) -> Addresses:
        """The addresses at which this server dials its peers."""
        return local_config.addresses(self.local_members, self.config, self.pending_config)

    @property
    def own_line(self) -> Member | None:
        """The `server.N` line that determines where this server listens, or None if it is not a member."""
        return local_config.line_of(self.settings.server_id, self.local_members, self.config)

    @property
    @compiled
    def can_propose(self) -> bool:
        """Whether `propose` may be called now."""
        return self._leader is not None and not self._core.is_stopped and self._leader.can_propose

    @property
    def is_read_only(self) -> bool:
        """Whether this server leads but cannot propose, because its disk has no space to record the epoch."""
        return self._leader is not None and self._leader.is_read_only

    @property
    def in_flight_count(self) -> int:
        """Segments proposed and not yet applied."""
        return len(self._leader.broadcast.in_flight) if self._leader is not None else 0

    @property
    @compiled
    def backlog_bytes(self) -> int:
        """The bytes queued for the disk. While this is large, the owner should stop reading from the leader."""
        return self._core.backlog_bytes

    @property
    @compiled
    def disk_queue_length(self) -> int:
        """The disk effects that are not done, including those in progress."""
        return self._core.disk_queue_length

    @property
    @compiled
    def disk_latency_ms(self) -> int:
        """The duration of the disk's last write, or of the current one if that is longer already."""
        return self._core.disk_latency_ms

    @property
    def disk_wait_ms(self) -> int:
        """How long the disk has been busy without finishing anything."""
        return self._core.disk_wait_ms

    def stall(self) -> Stall | None:
        """Return the lack of progress that keeps this server from doing its part, if any."""
        core = self._core
        if core.is_disk_hung:
            return Stall(StallKind.DISK, core.disk_wait_ms)
        return None if core.last_stall is None else Stall(core.last_stall[0], core.now_ms - core.last_stall[1])

    def catch_up(self) -> CatchUp | None:
        """Return how far this server has got, if it is catching up with a leader."""
        return None if self._learner is None else self._learner.catch_up()

    @property
    def commit_age_ms(self) -> int | None:
        """How long ago this server has last committed a txn, or None unless it leads."""
        return None if self._leader is None else self._leader.commit_age_ms

    @property
    def needed_zxid(self) -> int | None:
        """The zxid after which a learner needs this server's log, or None. The owner should not purge that part."""
        return None if self._leader is None else self._leader.needed_zxid

    @property
    def slow_disk_handovers(self) -> int:
        """How often this server has handed over its leadership because its disk was slow."""
        return self._core.slow_disk_handovers

    @property
    def is_handing_over(self) -> bool:
        """Whether this server leads, and has stopped proposing for a handover."""
        return self._leader is not None and self._leader.is_handing_over

    @property
    def is_stopped(self) -> bool:
        """Whether an invariant was violated. All calls are ignored from then on."""
        return self._core.is_stopped

    @property
    def takes_part(self) -> bool:
        """Whether this server takes part in consensus: it is not shutting down, and its disk accepts writes."""
        return self._is_disk_ok and not self._is_retired and not self._core.is_stopped

    @property
    def expects_leader(self) -> bool:
        """Whether this server could follow a new leader at once."""
        return self.takes_part and not self._core.is_backlog_full and not self._core.is_disk_hung

    @property
    def next_due_ms(self) -> int | None:
        """The latest time at which `tick` must be called, or None if no timer is running."""
        dues = [self._election.next_due_ms if self._is_electing else None]
        retries = self._is_looking and not self._is_electing and not self._core.forked.must_wait
        dues.append(self._retry_at_ms if retries and not self._is_out else None)
        dues.append(self._leader.next_due_ms if self._leader is not None else None)
        dues.append(self._learner.next_due_ms if self._learner is not None else None)
        dues.append(self._suspicion.due_ms(self._learner))
        return min((due for due in dues if due is not None), default=None)

    def learners(self) -> list[LearnerStatus]:
        """Return the status of each learner, or an empty list if this server does not lead."""
        if self._leader is None:
            return []
        return [
            LearnerStatus(
                handle.server_id,
                handle.link,
                self._core.is_voter(handle.server_id),
                handle.is_up_to_date,
                handle.acked_zxid,
                self.now_ms - handle.heard_ms,
                handle.is_enrolled,
                handle.join.local_members_crc if handle.join is not None else 0,
                handle.acks_ms,
                handle.latency_ms(self.now_ms),
                self.now_ms - handle.pings_ms[0][1] if handle.pings_ms else 0,
            )
            for handle in self._leader.handlers()
        ]

    @property
    def _is_looking(self) -> bool:
        return self._leader is None and self._learner is None

    @property
    def _is_out(self) -> bool:
        """Whether this server will certainly not lead soon."""
        return self._core.is_disk_hung or self._abstention.lasts(self.now_ms)

    # --- network, disk and clock events -----------------------------------------------------------

    def start(self) -> None:
        """Validate the state read from disk, and start looking for a leader."""
        core = self._core
        self._is_started = True
        self._started_ms = self._leaderless_since_ms = core.now_ms
        if core.adopted_epoch > core.promised_epoch:
            core.stop(
                "I2", core.end[0], f"epoch {core.adopted_epoch} is adopted, but only {core.promised_epoch} promised"
            )
        elif core.committed_zxid > core.end[0]:
            core.stop("I16", core.committed_zxid, f"the log ends at {core.end[0]:#x}, before what is committed")
        core.effects.append(Look("the server is starting"))
        self._advance()

    def is_idle_until(self, until_ms: int) -> bool:
        """Return whether `tick` has only heartbeats to send up to that time, unless an event comes."""
        core, role = self._core, self._leader or self._learner
        is_settled = self._is_established and core.is_disk_idle and core.committed_zxid >= core.end[0]
        is_led = self.settings.is_standalone or self.leaderless_ms < self.settings.suspicion_ms
        return is_settled and is_led and not self._waiting and role is not None and role.is_idle_until(until_ms)

    def tick(self) -> None:
        """Run the timers that are due at `now_ms`."""
        core = self._core
        if core.is_stopped or not self._is_started:
            return
        if self._is_established:
            core.forked.served_ms = self.time_ms
        else:
            self._force_local_members()
        self._tend_forks()
        core.report_committed()  # The disk may have become late.
        if self._leader is not None:
            self._leader.tick()
            self._announce_leadership(self._leader)
        elif self._learner is not None:
            self._learner.tick()
        elif self._is_electing:
            self._election.tick(core.now_ms, self._awaited_voters())
        self._suspicion.check(self._leader or self._learner, self._new_leader)
        for link, (since_ms, _) in list(self._waiting.items()):
            if core.now_ms - since_ms >= self.settings.init_ms or self._is_out:
                del self._waiting[link]
                core.close_link(link, f"server {self.settings.server_id} has no leader yet")
        self._advance()

    def on_resumed(self, paused_ms: int) -> None:
        """Report that the whole process was paused. That time is held neither against the disk nor against peers.

        Peers get their moment of grace only now and then, so that a machine that is always busy still times them out.
        """
        core = self._core
        self._suspicion.on_resumed(paused_ms)
        core.disk_requested_ms = min(core.now_ms, core.disk_requested_ms + paused_ms)
        if core.now_ms - core.grace_until_ms >= self.settings.sync_ms // 2:
            core.grace_until_ms = core.now_ms + self.settings.ping_ms

    def set_own_addresses(self, addresses: tuple[PeerAddress, ...]) -> None:
        """Record the addresses at which peers reach this server, where its own `server.N` line lacks them."""
        self._core.set_own_addresses(addresses)

    def set_foreign_peers(self, server_ids: Set[int]) -> None:
        """Record the servers that the handshake refuses, because they belong to another ensemble."""
        core, named = self._core, self._core.local_members
        is_alone = core.voters == {core.server_id}
        core.forked.is_outnumbered = is_alone and named is not None and named.has_quorum(server_ids)

    def lineage_for_foreign(self, server_id: int) -> Lineage:
        """Return the lineage for the handshake with a member of another ensemble."""
        own = self._core.forked.addressed(self._core.lineage, server_id)
        return own._replace(starts=own.starts[-_HANDSHAKE_STARTS_MAX:])

    def on_foreign_lineage(self, server_id: int, other: Lineage) -> None:
        """Take the lineage from such a handshake. It decides nothing, but shows what each side holds alone."""
        core, own = self._core, self.lineage_for_foreign(server_id)
        core.forked.compare(server_id, own, other, core.now_ms, leads=False, is_foreign=True)
        core.count_own_writes()

    def on_vote(self, vote: Vote) -> None:
        """Process a vote from another server."""
        core = self._core
        if core.is_stopped:
            return
        is_established = vote.state == LEADING and vote.sender == vote.leader != core.server_id and not vote.last_zxid
        if self._is_of_fork(vote, leads=is_established):
            self._advance()
            return
        if self._learner is not None:
            self._learner.on_vote(vote, leads=is_established)
        if vote.sender == self._last_leader and vote.state == LOOKING and vote.adopted_epoch < 0:
            core.failed_leader = vote.sender  # It abstains.
        vote = vote._replace(lineage=None)
        if is_established and vote.adopted_epoch > self.epoch and core.is_voter(vote.sender):
            self._new_leader = vote
            self._abstention.end()
        self._suspicion.on_vote(vote)
        self._suspicion.check(self._leader or self._learner, self._new_leader)
        is_in_doubt = self._is_established and self._suspicion.suspects(self._learner)
        if is_in_doubt or (self._is_looking and not self._is_electing):
            self._advance()
            return  # The server does not reply, because its last vote is out of date.
        wrong = self._election.receive_vote(vote, core.now_ms)
        if wrong is not None:
            core.log(wrong)
        if not self._is_looking:
            futile = self._election.failure_reason()
            if futile is not None:
                core.leave(futile)
        self._advance()

    def on_dialled(self, link: int, server_id: int) -> None:
        """Report that a `Dial` has succeeded. `server_id` is the server that responded."""
        if self._learner is not None and not self._core.is_stopped:
            self._learner.dialled(link, server_id)
            self._advance()

    def on_accepted(self, link: int) -> None:
        """Report that another server has dialled this one."""
        core = self._core
        if core.is_stopped:
            return
        if self._leader is not None:
            self._leader.accept(link)
        elif self._learner is not None:
            self._refuse_learner(link)
        elif len(self._waiting) < limits.WAITING_LINKS_MAX:
            # The learner may have finished its election first. Keep the link until we know whether we lead.
            self._waiting[link] = (core.now_ms, None)
        else:
            core.close_link(link, f"{limits.WAITING_LINKS_MAX} learners are already waiting")
        self._advance()

    @compiled
    def on_message(self, link: int, message: LinkMessage) -> None:
        """Process a message from a link."""
        core = self._core
        if core.is_stopped:
            return
        if self._learner is not None:
            self._learner.received(link, message)
        elif self._leader is not None:
            self._leader.received(link, message)
        elif link in self._waiting:
            since_ms, join = self._waiting[link]
            if join is None and isinstance(message, Join):
                self._waiting[link] = (since_ms, message)
            else:
                del self._waiting[link]
                core.close_link(link, f"a learner sent {message!r:.60} before a leader was elected")
        self._advance()

    def on_partial_message(self, link: int) -> None:
        """Report bytes that complete no message. On a slow link, a single one may take longer than any timeout."""
        if (role := self._leader or self._learner) is not None:
            role.on_partial_message(link)

    def on_snapshot_rows(self, link: int, slices: RowSlices) -> None:
        """Supply, from memory, all rows of the snapshot that has begun on the link."""
        if self._learner is not None and not self._core.is_stopped:
            self._learner.on_snapshot_rows(link, slices)
            self._advance()

    def on_link_broken(self, link: int) -> None:
        """Report that a link has broken, or that a `Dial` has failed."""
        if self._core.is_stopped:
            return
        self._waiting.pop(link, None)
        if self._learner is not None:
            self._learner.on_link_broken(link)
        elif self._leader is not None:
            self._leader.on_link_broken(link)
        self._advance()

    @compiled
    def on_disk_done(self, effect: DiskEffect) -> None:
        """Report that the oldest outstanding disk effect is durable."""
        core = self._core
        if core.is_stopped:
            return
        core.finish(effect)
        if self._leader is not None:
            self._leader.done(effect)
        elif self._learner is not None:
            self._learner.done(effect)
        self._advance()

    def on_disk_failed(self, effect: DiskEffect, is_full: bool, text: str) -> None:
        """Report that a disk effect has failed. Neither it nor any later one has reached the disk, or will.

        The role ends, and the server does not lead, follow or vote until `on_disk_ok`. The exception is a sole voter
        whose disk is merely full: it keeps leading, and once its epoch is on disk, each proposal tries the disk again.
        """
        core = self._core
        if core.is_stopped:
            return
        core.fail(effect)
        reason = f"the disk is full: {text}" if is_full else f"disk error: {text}"
        if is_full and self._leader is not None and self._leader.discard_in_flight(reason):
            self._is_disk_ok = not self._leader.is_read_only
            self._advance()
            return
        self._is_disk_ok = False
        if self._is_looking:
            self._is_electing = False
            core.log(reason)
        core.leave(reason)
        self._advance()

    def on_disk_ok(self) -> None:
        """Report that the disk accepts writes again. Failed effects that hold applied txns are requested again."""
        core = self._core
        if core.is_stopped or self._is_disk_ok:
            return
        if core.history.end != core.durable:
            end = core.history.end
            core.stop(
                "I16",
                end[0],
                f"after a failure the log ends at {end[0]:#x}; it was reported up to {core.durable[0]:#x}",
            )
            return
        self._is_disk_ok = True
        core.retry()
        if self._leader is not None:
            self._leader.disk_ok()
        self._advance()

    def on_snapshot_sent(self, link: int, zxid: int, crc: int) -> None:
        """Report that a `SendSnapshot` is complete. It held the tree at the log position (`zxid`, `crc`)."""
        if self._leader is not None and not self._core.is_stopped:
            self._leader.snapshot_sent(link, zxid, crc)
            self._advance()

    # --- calls from the state machine -------------------------------------------------------------

    def config_logged(self, membership: Membership, zxid: int) -> None:
        """Report a reconfiguration in a learned segment, or in the log's tail at startup.

        Quorums of both configurations are needed from now on. Do not call this for segments passed to `propose`.
        """
        self._core.config_logged(membership, zxid)
        self._advance()

    def config_committed(self, membership: Membership) -> None:
        """Report a reconfiguration that was applied, or that arrived in a snapshot."""
        self._core.config_committed(membership)
        self._advance()

    @compiled
    def propose(
        self, segment: Segment, claims: Mapping[int, Claims] | None = None, new_config: Membership | None = None
    ) -> None:
        """Propose the next segment. Call this only while `can_propose` is true.

        Args:
            claims: The claims by link, as named in `Relay`, and not by server. Forwarding tickets are numbered per
                link, so a ticket from a server's earlier link must not be claimed on a later one.
            new_config: The resulting configuration, if the segment's only txn is a reconfiguration.
        """
        assert self._leader is not None, "only a leader proposes"
        self._leader.propose(segment, claims, new_config)
        if new_config is not None:
            self._advance()

    def confirm(self) -> int:
        """Ask a quorum to confirm leadership (R17). Success is a `Confirmed` with this ticket or a later one."""
        assert self._leader is not None and self._leader.is_established, "only a leader is confirmed"
        ticket = self._leader.heartbeats.confirm()
        self._advance()
        return ticket

    @property
    @compiled
    def has_unsent_check(self) -> bool:
        """Whether a call of `confirm` needs one of `send_check` in the next millisecond."""
        return self._leader is not None and self._leader.heartbeats.has_unsent_check and not self._core.is_stopped

    @compiled
    def send_check(self) -> None:
        """Ask the quorum for the confirmations that have waited to share a Ping."""
        if self._leader is not None and not self._core.is_stopped:
            self._leader.heartbeats.send_check()

    def hand_over(self, *, retires: bool = False) -> None:
        """Transfer leadership if this server leads. A `Look` effect signals completion.

        Pass `retires` before a graceful shutdown. The server then stays out of elections, where the others would count
        its vote and wait for it after it has gone.
        """
        self._is_retired = self._is_retired or retires
        if self._leader is not None and not self._core.is_stopped:
            self._leader.hand_over()
            self._advance()

    def offer_leadership(self, server_id: int) -> None:
        """If this server leads, hand over to that follower, provided that it has all txns within a moment."""
        if self._leader is not None and not self._core.is_stopped:
            self._leader.offer_leadership(server_id)
            self._advance()

    @compiled
    def relay(self, link: int, message: LinkMessage) -> None:
        """Send a message from the state machine on a link from `Relay` or `Follow`. Drop it if the link is closed."""
        if self._leader is not None:
            self._leader.relay(link, message)
        elif self._learner is not None:
            self._learner.relay(link, message)

    # --- forks ------------------------------------------------------------------------------------

    def _is_of_fork(self, vote: Vote, *, leads: bool) -> bool:
        """Return whether a vote comes from a fork or is cast for one. Its sender gets the means to see that too."""
        core, sender = self._core, vote.sender
        is_forked = core.is_forked_from(sender, vote.lineage, leads=leads)
        is_rival = leads and self._is_established and self._leader is not None
        if (is_forked or is_rival) and vote.lineage is not None and self._tell(sender) and self._leader is not None:
            self._leader.outlive(sender, vote.lineage)
        return is_forked or (vote.adopted_epoch >= 0 and vote.leader in core.forked.by_id)

    def _tell(self, server_id: int) -> bool:
        """Send a forked server a vote for its lineage, if there is news or a repeat is due. Return whether it was."""
        core, peer = self._core, self._core.forked.by_id.get(server_id)
        state = core.forked.must_wait, peer and (peer.theirs is None, peer.lineage and peer.lineage.writes is None)
        told_ms, told_state = self._told.get(server_id, (0, None))
        if state == told_state and core.now_ms - told_ms < min(self.settings.ping_ms, REPEAT_MS_MAX):
            return False
        self._told[server_id] = core.now_ms, state
        if self._is_looking and not self._is_electing:
            self._election.abstain(server_id)
        else:
            self._election.repeat_vote([server_id])
        return True

    def _tend_forks(self) -> None:
        """Keep both sides' counts up to date. A server that waits, or has forced members, sends no other votes."""
        core, forked = self._core, self._core.forked
        is_long = core.now_ms - self._leaderless_since_ms >= self.settings.init_ms
        if not self._is_established and (is_long or forked.must_wait):
            forked.has_leader = False
        forked.expire(core.now_ms)
        core.count_own_writes()
        for server_id, peer in forked.by_id.items():
            if peer.lineage and peer.fork.kind is not ForkKind.FOREIGN and self._tell(server_id) and self._leader:
                self._leader.outlive(server_id, peer.lineage)

    def _announce_leadership(self, leader: Leader) -> None:
        """Repeat the vote to the members that are not in sync. One that lags, or has forced members, never asks."""
        core, announced_ms = self._core, self._announced_ms
        if self._is_established and core.leaving is None:
            absent = core.config.by_id.keys() - {each.server_id for each in leader.handlers() if each.is_up_to_date}
            since_ms = core.now_ms - self.settings.tick_ms
            due = {each for each in absent if announced_ms.get(each, since_ms) <= since_ms}
            announced_ms.update(dict.fromkeys(due, core.now_ms))
            self._election.repeat_vote(due)

    def _awaited_voters(self) -> Set[int]:
        """Return the voters to wait for in the first tick. One of them may have gone on without this server."""
        core = self._core
        if not core.config.version or core.now_ms - self._started_ms >= self.settings.tick_ms:
            return frozenset()
        return (core.voters & self.possible_peers) - core.forked.by_id.keys()

    # --- role changes -----------------------------------------------------------------------------

    @compiled
    def _advance(self) -> None:
        """Make the role changes that follow from the event just processed."""
        core = self._core
        forked = core.forked
        must_wait = (forked.by_id or forked.is_outnumbered) and forked.must_wait  # Every write passes here.
        if must_wait and (self._is_electing or not self._is_looking):
            core.leave("its history has forked from that of other servers")
        if self._is_established and core.leaving is None and core.config_changes == self._config_changes:
            # This is by far the most common case. At most there are votes to send.
            if self._election.gossip:
                self._flush_gossip()
        else:
            self._change_role()

    def _change_role(self) -> None:
        core = self._core
        while not core.is_stopped and self._is_started:
            if core.leaving is not None:
                self._end_role(core.leaving)
            elif core.forked.must_wait:
                break
            elif self._is_looking and self._abstention.lasts(core.now_ms):
                if self._abstention.should_announce(core.now_ms):
                    for member in sorted((core.config.by_id.keys() | core.voters) - {core.server_id}):
                        self._election.abstain(member, self._election.round + 1)
                break
            elif self._is_looking and not self._is_electing:
                is_ready = self._is_disk_ok and core.is_disk_idle and not self._is_retired
                if is_ready and core.now_ms >= self._retry_at_ms:
                    self._elect()
                elif self._new_leader is not None and self._can_join_ahead_of_disk():
                    self._election.follow(self._new_leader)
                    self._take_role(self._new_leader.leader, "this server's disk was too slow to vote")
                else:
                    break
            elif self._is_electing and self._election.decision is not None:
                self._take_role(self._election.decision.leader, self._election.decision.reason)
            else:
                break
        if core.config_changes != self._config_changes:
            self._config_changes = core.config_changes
            self._election.configure(core.config, core.pending[1] if core.pending else None)
        if not self._is_established and not core.is_stopped:
            role = self._leader or self._learner
            if role is not None and role.is_established:
                self._is_established = core.forked.has_leader = True
                core.forked.follows = self._leader is None
                self._failures, core.last_stall, self._last_leader = 0, None, self.leader_id
                if core.failed_leader == self.leader_id:
                    core.failed_leader = None
                self._abstention.end()
                self._election.establish(role.epoch)
        self._flush_gossip()

    def _can_join_ahead_of_disk(self) -> bool:
        """Return whether to follow a leader although the disk is busy. See `learning.learner`."""
        core = self._core
        is_slow = self.settings.runs_ahead_of_disk and not core.is_disk_idle and core.disk_latency_ms >= SLOW_DISK_MS
        return is_slow and self.expects_leader and core.is_enrolled and not core.is_replacing_log

    def _force_local_members(self) -> None:
        """Force the locally configured members if they omit voters without which no quorum is possible.

        The omitted voters must have been unreachable for `init_ms`. A leader among them calls well within that time.
        """
        core, wanted = self._core, self._core.local_members
        if self.is_catching_up:
            return  # Old txns may name members that are gone, but the leader that sends them is reachable.
        if wanted is None or not core.config.version or core.has_quorum(set(wanted.by_id)):
            return
        is_early = core.now_ms - self._leaderless_since_ms < self.settings.init_ms
        if is_early or core.established_peers & (core.voters - wanted.by_id.keys()):
            return
        core.force_members(wanted)
        core.forked.by_id.clear()  # This server may be one of the survivors that it has waited for.
        self._config_changes = core.config_changes
        self._election.configure(core.config)
        self._is_electing = False
        if not self._is_looking:
            core.leave("the set of voters has changed")

    def _flush_gossip(self) -> None:
        core, gossip = self._core, self._election.gossip
        if gossip:
            own = core.lineage if self.settings.ability.takes_lineages else None
            core.effects += [
                Gossip(to, vote._replace(lineage=own and core.forked.addressed(own, to))) for to, vote in gossip
            ]
            gossip.clear()

    def _elect(self) -> None:
        """Start an election. The disk is idle, so the vote describes the durable log."""
        core = self._core
        epoch = epoch_of(core.durable[0])
        if epoch > core.promised_epoch:
            core.stop("I2", core.durable[0], f"the log is of epoch {epoch}, but only {core.promised_epoch} is promised")
        elif epoch > core.adopted_epoch:
            # A synchronisation was interrupted. Its segments came in order, so they are a prefix of that epoch.
            core.adopt(epoch)
        else:
            self._is_electing = True
            # A slow server or a failed leader understates its log, so that it loses against an equal one. If a shorter
            # log wins that way, discovery fails, and the next election has the true zxid.
            is_weak = core.disk_latency_ms >= SLOW_DISK_MS or core.failed_leader == core.server_id
            understates = is_weak and self._first_choice is None and not self._failures
            zxid = max(0, core.durable[0] - 1) if understates else core.durable[0]
            self._election.start(
                core.now_ms, core.adopted_epoch, zxid, first_choice=self._first_choice, gone=self._gone
            )

    def _standalone_epoch(self) -> int:
        """Return the epoch for a standalone server: 0 until the data has had an epoch or its zxids have run out."""
        core = self._core
        needs_none = core.promised_epoch == 0 and core.ensemble_id is None and not self._has_left_epoch_0
        return 0 if needs_none else core.promised_epoch + 1

    def _take_role(self, leader: int, reason: str) -> None:
        core = self._core
        self._is_electing, self._new_leader = False, None
        waiting, self._waiting = self._waiting, {}
        if self.settings.is_standalone:
            core.log("running standalone")
            self._leader = Leader(core)
            self._leader.begin_standalone(self._standalone_epoch())
        elif leader == self.settings.server_id:
            core.log(f"this server was elected leader: {reason}")
            self._leader = Leader(core, is_successor=self._first_choice == leader, is_first_try=not self._failures)
            self._leader.begin()
            for link, (_, join) in waiting.items():
                self._leader.accept(link)
                if join is not None:
                    self._leader.received(link, join)
        else:
            core.log(f"server {leader} was elected leader: {reason}")
            # One tick is usually enough to connect. Overloaded machines need longer, so double it on each failure.
            dial_ms = min(self.settings.tick_ms << min(self._failures, 10), self.settings.dial_ms_max)
            self._learner = Learner(core, leader, self._next_link, dial_ms)
            self._learner.begin()
            for link in waiting:
                self._refuse_learner(link)

    def _refuse_learner(self, link: int) -> None:
        """Refuse a learner, because this server follows another leader."""
        reason = f"server {self.settings.server_id} follows server {self.leader_id}"
        self._core.send(link, Refusal(REFUSAL, reason))
        self._core.close_link(link, reason)

    def _end_role(self, reason: str) -> None:
        core = self._core
        core.leaving = None
        has_failed = self._leader is not None and self._leader.has_failed
        if self._is_established:
            self._leaderless_since_ms = core.now_ms
        self._first_choice, core.first_choice = core.first_choice, None
        self._gone, core.gone = core.gone, frozenset()
        if self._leader is not None:
            self._has_left_epoch_0 = self._has_left_epoch_0 or (self._leader.is_standalone and not self._leader.epoch)
            self._leader.end(reason)
        elif self._learner is not None:
            self._next_link = self._learner.next_link
            self._learner.end()
        if not self._is_looking:
            core.effects.append(Look(reason))
            # Retry at once after the first failure. Back off after repeated ones, such as refusals by a leader.
            self._failures = 0 if self._is_established else self._failures + 1
            pause_ms = _RETRY_MS * ((1 << min(self._failures - 1, 10)) - 1) if self._failures else 0
            # Empty servers would elect one of themselves again and again, while the only one with data pauses.
            is_needed = core.given_up_zxid >= 0 and not core.config.version
            self._retry_at_ms = core.now_ms + min(pause_ms, _RETRY_MS if is_needed else self.settings.tick_ms)
        if has_failed:
            self._abstention.begin(core.now_ms)
            self._failures, core.failed_leader = 0, core.server_id
        self._leader = self._learner = None
        self._is_established = self._is_electing = core.forked.follows = False
        core.count_own_writes()


use_compiled(__name__)
