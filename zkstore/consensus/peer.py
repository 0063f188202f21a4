"""One server's consensus state machine, like ZooKeeper's QuorumPeer. It elects a leader, then leads or follows.

This is the package's interface. Events are method calls, and the owner takes the `effects` after each one. Behind it,
`core` has the state that all roles share, and `roles` changes between them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from typing import Final, NamedTuple, final

from zkstore.common.summary import Summary
from zkstore.consensus import lineage, local_config
from zkstore.consensus.core import Core
from zkstore.consensus.effects import DiskEffect, Effect, RowSlices
from zkstore.consensus.fork_notices import ForkNotices
from zkstore.consensus.forks import ForkedPeer, ForkedPeers
from zkstore.consensus.leading.learner_handler import Claims
from zkstore.consensus.learning.catch_up import Received
from zkstore.consensus.local_config import Addresses
from zkstore.consensus.log_reader import SegmentChain
from zkstore.consensus.membership import Membership, ServerLine
from zkstore.consensus.progress import CatchUp, Stall, StallKind
from zkstore.consensus.reasons import Reason
from zkstore.consensus.roles import Roles
from zkstore.consensus.settings import DurableState, PeerSettings
from zkstore.native import compiled, use_compiled
from zkstore.protocol.messages import FOLLOWING, LEADING, LOOKING, LOST, OBSERVING, Lineage, LinkMessage, Vote
from zkstore.protocol.segment import Segment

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

    The owner sets `now_ms` from the running clock before each call, and calls `tick` by `next_due_ms`. The state
    machine must start with the log after `DurableState.committed_zxid` already learned, because no effect reports it.

    Outgoing links get negative numbers, counting down. Links passed to `on_accepted` need unique positive numbers.

    Attributes:
        core: The state that outlives roles. The owner reads it, and sets only the attributes that say so.
        time_ms: The wall clock, set by the owner before `tick`.
        possible_peers: The servers that have neither failed a dial nor been refused, set by the owner.
    """

    __slots__ = ("_fork_notices", "_roles", "core", "possible_peers", "settings", "time_ms")

    def __init__(
        self, settings: PeerSettings, config: Membership, state: DurableState, history: SegmentChain, now_ms: int
    ) -> None:
        self.settings = settings
        self.time_ms = 0
        self.possible_peers: Set[int] = frozenset()
        self.core = Core(settings, config, state, history, now_ms)
        self._roles = Roles(self.core)
        self._fork_notices = ForkNotices(self.core, self._roles)

    # --- state ------------------------------------------------------------------------------------

    @compiled
    def take_effects(self) -> Sequence[Effect]:
        """Remove and return the pending effects, in order."""
        effects = self.core.effects
        if not effects:
            return ()
        self.core.effects = []
        return effects

    @property
    def now_ms(self) -> int:
        """The current time, set by the owner."""
        return self.core.now_ms

    @now_ms.setter
    def now_ms(self, now_ms: int) -> None:
        self.set_time(now_ms)

    @compiled
    def set_time(self, now_ms: int) -> None:
        """Set `now_ms`. Every turn does that, and a setter cannot be compiled."""
        self.core.now_ms = now_ms

    @property
    @compiled
    def role(self) -> int:
        """LEADING, FOLLOWING or OBSERVING once `Lead` or `Follow` has been emitted, and LOOKING otherwise."""
        if not self._roles.is_established:
            return LOOKING
        if self._roles.leader is not None:
            return LEADING
        return FOLLOWING if self.core.is_voter(self.settings.server_id) else OBSERVING

    @property
    def is_catching_up(self) -> bool:
        """Whether this server is catching up with a leader. Meanwhile `config` may be long out of date."""
        return self._roles.is_catching_up

    @property
    def epoch(self) -> int:
        """The current leader's epoch if it is known, else the last adopted epoch."""
        return self._roles.epoch

    @property
    def leader_id(self) -> int | None:
        """The server that this one follows or is trying to follow, or its own id if it leads."""
        return self._roles.leader_id

    @property
    def has_lost_data(self) -> bool:
        """Whether this server's data was corrupt and set aside, and has not been replaced yet."""
        return self.core.enrolment == LOST

    @property
    def logged_zxid(self) -> int:
        """The end of the log on disk."""
        return self.core.durable[0]

    @property
    def committed_starts(self) -> lineage.EpochStarts:
        """The part of the log's lineage that can no longer change. The owner stores it for `lineage.recover`."""
        return lineage.up_to(self.core.epoch_starts, min(self.core.committed_zxid, self.logged_zxid))

    @property
    def forked_peers(self) -> Mapping[int, ForkedPeer]:
        """The servers whose history has forked from this one, by id."""
        return self.core.forked.by_id

    @property
    def forks(self) -> ForkedPeers:
        """All that this server knows of forks. The owner sets its `source`."""
        return self.core.forked

    @property
    def config(self) -> Membership:
        """The configuration that is known to be committed."""
        return self.core.config

    @property
    def leaderless_ms(self) -> int:
        """How long this server has not heard from a leader, or as the leader from a quorum, as of the last tick."""
        return self.now_ms - self.core.evidence.led_ms

    @property
    def is_left_behind(self) -> bool:
        """Whether this server's last leader has gone on without it, while it could not vote."""
        return self._roles.is_left_behind

    @property
    def is_lagging(self) -> bool:
        """Whether this server has lost its role because it has fallen behind."""
        return self.core.last_stall is not None and self.core.last_stall[0] is StallKind.LAG

    @property
    def pending_config(self) -> Membership | None:
        """The configuration that is logged but not known to be committed, if any."""
        return self.core.pending[1] if self.core.pending else None

    @property
    def required_version(self) -> int:
        """The version that a joining server must speak: the ensemble's, or the one that it is switching to."""
        return max(config.ensemble_version for config in (self.config, self.pending_config) if config is not None)

    @property
    def addresses(self) -> Addresses:
        """The addresses at which this server dials its peers."""
        return local_config.addresses(self.core.local_members, self.config, self.pending_config)

    @property
    def own_line(self) -> ServerLine | None:
        """The `server.N` line that determines where this server listens, or None if it is not a member."""
        return local_config.line_of(self.settings.server_id, self.core.local_members, self.config)

    @property
    @compiled
    def can_propose(self) -> bool:
        """Whether `propose` may be called now."""
        return self._roles.leader is not None and not self.core.is_stopped and self._roles.leader.can_propose

    @property
    def is_read_only(self) -> bool:
        """Whether this server leads but cannot propose, because its disk has no space to record the epoch."""
        return self._roles.leader is not None and self._roles.leader.is_read_only

    @property
    def in_flight_count(self) -> int:
        """Segments proposed and not yet applied."""
        return len(self._roles.leader.broadcast.in_flight) if self._roles.leader is not None else 0

    def stall(self) -> Stall | None:
        """Return the lack of progress that keeps this server from doing its part, if any."""
        core = self.core
        if core.is_disk_hung:
            return Stall(StallKind.DISK, core.disk_wait_ms)
        return None if core.last_stall is None else Stall(core.last_stall[0], core.now_ms - core.last_stall[1])

    def caught_up(self) -> Received | None:
        """Return what this server has needed to catch up, if it is a learner."""
        return None if self._roles.learner is None else self._roles.learner.caught_up()

    def catch_up(self) -> CatchUp | None:
        """Return how far this server has got, if it is catching up with a leader."""
        return None if self._roles.learner is None else self._roles.learner.catch_up()

    @property
    def commit_age_ms(self) -> int | None:
        """How long ago this server has last committed a txn, or None unless it leads."""
        return None if self._roles.leader is None else self._roles.leader.commit_age_ms

    @property
    def needed_zxid(self) -> int | None:
        """The zxid after which a learner needs this server's log, or None. The owner should not purge that part."""
        return None if self._roles.leader is None else self._roles.leader.needed_zxid

    @property
    def is_handing_over(self) -> bool:
        """Whether this server leads, and has stopped proposing for a handover."""
        return self._roles.leader is not None and self._roles.leader.is_handing_over

    @property
    def takes_part(self) -> bool:
        """Whether this server takes part in consensus: it is not shutting down, and its disk accepts writes."""
        return self._roles.takes_part

    @property
    def expects_leader(self) -> bool:
        """Whether this server could follow a new leader at once."""
        return self._roles.expects_leader

    @property
    def next_due_ms(self) -> int | None:
        """The latest time at which `tick` must be called, or None if no timer is running."""
        return self._roles.next_due_ms

    def learners(self) -> list[LearnerStatus]:
        """Return the status of each learner, or an empty list if this server does not lead."""
        if self._roles.leader is None:
            return []
        return [
            LearnerStatus(
                handle.server_id,
                handle.link,
                self.core.is_voter(handle.server_id),
                handle.is_up_to_date,
                handle.acked_zxid,
                self.now_ms - self.core.evidence.link_heard_ms[handle.link],
                handle.is_enrolled,
                handle.join.local_members_crc if handle.join is not None else 0,
                handle.acks_ms,
                handle.latency_ms(self.now_ms),
                self.now_ms - handle.pings_ms[0][1] if handle.pings_ms else 0,
            )
            for handle in self._roles.leader.handlers()
        ]

    # --- network, disk and clock events -----------------------------------------------------------

    def start(self) -> None:
        """Validate the state read from disk, and start looking for a leader."""
        self._roles.start()

    def tick(self) -> None:
        """Run the timers that are due at `now_ms`."""
        core = self.core
        if core.is_stopped or not self._roles.is_started:
            return
        if self._roles.is_established:
            core.forked.served_ms = self.time_ms
        else:
            self._roles.force_local_members()
        self._fork_notices.tick(self.possible_peers)
        core.report_committed()  # The disk may have become late.
        self._roles.tick(self.possible_peers)

    def on_paused(self, paused_ms: int) -> None:
        """Report that the clock has just stopped for this long. The other servers' clocks have not."""
        if (role := self._roles.leader or self._roles.learner) is not None:
            self._roles.suspicion.note_contact(role)
        if self._roles.leader is not None:
            self._roles.leader.heartbeats.due_ms = self.now_ms
        self.core.evidence.on_paused(paused_ms, self.now_ms)

    def set_foreign_peers(self, server_ids: Set[int]) -> None:
        """Record the servers that the handshake refuses, because they belong to another ensemble."""
        core, named = self.core, self.core.local_members
        is_alone = core.voters == {core.server_id}
        core.forked.is_outnumbered = is_alone and named is not None and named.has_quorum(server_ids)

    def lineage_for_foreign(self, server_id: int) -> Lineage:
        """Return the lineage for the handshake with a member of another ensemble."""
        own = self.core.forked.addressed(self.core.lineage, server_id)
        return own._replace(starts=own.starts[-_HANDSHAKE_STARTS_MAX:])

    def on_foreign_lineage(self, server_id: int, other: Lineage) -> None:
        """Take the lineage from such a handshake. It decides nothing, but shows what each side holds alone."""
        core, own = self.core, self.lineage_for_foreign(server_id)
        core.forked.compare(server_id, own, other, core.now_ms, leads=False, is_foreign=True)
        core.count_own_writes()

    def on_vote(self, vote: Vote) -> None:
        """Process a vote from another server."""
        core = self.core
        if core.is_stopped:
            return
        is_established = vote.state == LEADING and vote.sender == vote.leader != core.server_id and not vote.last_zxid
        if self._fork_notices.is_of_fork(vote, leads=is_established):
            self._roles.advance()
            return
        self._roles.on_vote(vote, leads=is_established)

    def on_dialled(self, link: int, server_id: int) -> None:
        """Report that a `Dial` has succeeded. `server_id` is the server that responded."""
        if self._roles.learner is not None and not self.core.is_stopped:
            self._roles.learner.dialled(link, server_id)
            self._roles.advance()

    def on_accepted(self, link: int) -> None:
        """Report that another server has dialled this one."""
        self._roles.on_accepted(link)

    @compiled
    def on_message(self, link: int, message: LinkMessage) -> None:
        """Process a message from a link."""
        self._roles.on_message(link, message)

    def on_partial_message(self, link: int) -> None:
        """Report bytes that complete no message. On a slow link, a single one may take longer than any timeout."""
        if (role := self._roles.leader or self._roles.learner) is not None:
            role.on_partial_message(link)

    def on_snapshot_rows(self, link: int, slices: RowSlices) -> None:
        """Supply, from memory, all rows of the snapshot that has begun on the link."""
        if self._roles.learner is not None and not self.core.is_stopped:
            self._roles.learner.on_snapshot_rows(link, slices)
            self._roles.advance()

    def on_link_broken(self, link: int) -> None:
        """Report that a link has broken, or that a `Dial` has failed."""
        self._roles.on_link_broken(link)

    @compiled
    def on_disk_done(self, effect: DiskEffect) -> None:
        """Report that the oldest outstanding disk effect is durable."""
        core = self.core
        if core.is_stopped:
            return
        core.finish(effect)
        if self._roles.leader is not None:
            self._roles.leader.done(effect)
        elif self._roles.learner is not None:
            self._roles.learner.done(effect)
        self._roles.advance()

    def on_disk_failed(self, effect: DiskEffect, is_full: bool, text: str) -> None:
        """Report that a disk effect has failed. Neither it nor any later one has reached the disk, or will.

        The role ends, and the server does not lead, follow or vote until `on_disk_ok`. The exception is a sole voter
        whose disk is merely full: it keeps leading, and once its epoch is on disk, each proposal tries the disk again.
        """
        core = self.core
        if core.is_stopped:
            return
        core.fail(effect)
        reason = Reason.DISK_FULL if is_full else Reason.DISK_ERROR
        leader = self._roles.leader
        if is_full and leader is not None and leader.discard_in_flight(reason.text.format(text)):
            self._roles.is_disk_ok = not leader.is_read_only
            self._roles.advance()
            return
        self._roles.is_disk_ok = False
        if self._roles.is_looking:
            self._roles.is_electing = False
            core.log(reason.text.format(text))
        core.leave(reason, text)
        self._roles.advance()

    def on_disk_ok(self) -> None:
        """Report that the disk accepts writes again. Failed effects that hold applied txns are requested again."""
        core = self.core
        if core.is_stopped or self._roles.is_disk_ok:
            return
        if core.history.end != core.durable:
            end = core.history.end
            core.stop(
                "I16",
                end[0],
                f"after a failure the log ends at {end[0]:#x}; it was reported up to {core.durable[0]:#x}",
            )
            return
        self._roles.is_disk_ok = True
        core.retry()
        if self._roles.leader is not None:
            self._roles.leader.disk_ok()
        self._roles.advance()

    def on_snapshot_sent(self, link: int, zxid: int, crc: int) -> None:
        """Report that a `SendSnapshot` is complete. It held the tree at the log position (`zxid`, `crc`)."""
        if self._roles.leader is not None and not self.core.is_stopped:
            self._roles.leader.snapshot_sent(link, zxid, crc)
            self._roles.advance()

    # --- calls from the state machine -------------------------------------------------------------

    def config_logged(self, membership: Membership, zxid: int) -> None:
        """Report a reconfiguration in a learned segment, or in the log's tail at startup.

        Quorums of both configurations are needed from now on. Do not call this for segments passed to `propose`.
        """
        self.core.config_logged(membership, zxid)
        self._roles.advance()

    def config_committed(self, membership: Membership) -> None:
        """Report a reconfiguration that was applied, or that arrived in a snapshot."""
        self.core.config_committed(membership)
        self._roles.advance()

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
        assert self._roles.leader is not None, "only a leader proposes"
        self._roles.leader.propose(segment, claims, new_config)
        if new_config is not None:
            self._roles.advance()

    def confirm(self) -> int:
        """Ask a quorum to confirm leadership (R17). Success is a `Confirmed` with this ticket or a later one."""
        assert self._roles.leader is not None and self._roles.leader.is_established, "only a leader is confirmed"
        ticket = self._roles.leader.heartbeats.confirm()
        self._roles.advance()
        return ticket

    @property
    @compiled
    def has_unsent_check(self) -> bool:
        """Whether a call of `confirm` needs one of `send_check` in the next millisecond."""
        return (
            self._roles.leader is not None
            and self._roles.leader.heartbeats.has_unsent_check
            and not self.core.is_stopped
        )

    @compiled
    def send_check(self) -> None:
        """Ask the quorum for the confirmations that have waited to share a Ping."""
        if self._roles.leader is not None and not self.core.is_stopped:
            self._roles.leader.heartbeats.send_check()

    def hand_over(self, *, retires: bool = False) -> None:
        """Transfer leadership if this server leads. A `Look` effect signals completion.

        Pass `retires` before a graceful shutdown. The server then stays out of elections, where the others would count
        its vote and wait for it after it has gone.
        """
        self._roles.is_retired = self._roles.is_retired or retires
        if self._roles.leader is not None and not self.core.is_stopped:
            self._roles.leader.hand_over()
            self._roles.advance()

    def offer_leadership(self, server_id: int) -> None:
        """If this server leads, hand over to that follower, provided that it has all txns within a moment."""
        if self._roles.leader is not None and not self.core.is_stopped:
            self._roles.leader.offer_leadership(server_id)
            self._roles.advance()

    @compiled
    def relay(self, link: int, message: LinkMessage) -> None:
        """Send a message from the state machine on a link from `Relay` or `Follow`. Drop it if the link is closed."""
        if self._roles.leader is not None:
            self._roles.leader.relay(link, message)
        elif self._roles.learner is not None:
            self._roles.learner.relay(link, message)


use_compiled(__name__)
