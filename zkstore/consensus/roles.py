"""Takes a server from one role to the next.

    looking     wait until the disk queue is empty, then run an election
    leading     `leading.leader.Leader`, on the elected server
    following   `learning.learner.Learner`, on all other servers, including observers

While a slow disk keeps a server from voting, or it abstains, it follows any leader that the others establish.

A role ends as soon as anything puts it in doubt, and the server starts looking again. Only what a role wrote to disk
outlives it.
"""

from __future__ import annotations

from collections.abc import Set
from typing import final

from zkstore import limits
from zkstore.consensus.core import Core
from zkstore.consensus.effects import Gossip, Look
from zkstore.consensus.election import FastLeaderElection
from zkstore.consensus.leading.leader import Leader
from zkstore.consensus.learning.learner import Learner
from zkstore.consensus.progress import Abstention
from zkstore.consensus.reasons import Reason, Verdict
from zkstore.consensus.settings import RETRY_MS, SLOW_DISK_MS
from zkstore.consensus.suspicion import Suspicion
from zkstore.model.zxid import epoch_of
from zkstore.native import compiled, use_compiled
from zkstore.protocol.messages import LOOKING, REFUSAL, Join, LinkMessage, Refusal, Vote


@compiled
@final
class Roles:
    """One server's election, and the role that follows it. `Peer` documents the properties.

    Call `advance` after each event that has gone to the leader or the learner directly.
    """

    __slots__ = (
        "_abstention", "_announced_ms", "_config_changes", "_core", "_failures", "_first_choice", "_gone",
        "_has_left_epoch_0", "_last_leader", "_new_leader", "_next_link", "_retry_at_ms", "_started_ms", "_waiting",
        "election", "is_disk_ok", "is_electing", "is_established", "is_left_behind", "is_retired", "is_started",
        "leader", "leaderless_since_ms", "learner", "settings", "suspicion",
    )  # fmt: skip

    def __init__(self, core: Core) -> None:
        settings, now_ms = core.settings, core.now_ms
        self._core = core
        self.settings = settings
        self.election = FastLeaderElection(settings.server_id, settings.election)
        self.election.configure(core.config)
        self._config_changes = 0
        self.leader: Leader | None = None
        self.learner: Learner | None = None
        self.is_started = self.is_electing = self.is_established = self.is_left_behind = False
        self.is_disk_ok = True
        self.is_retired = False
        self._has_left_epoch_0 = False
        self._next_link = -1
        self._waiting: dict[int, tuple[int, Join | None]] = {}
        self._failures = 0
        self._retry_at_ms = self.leaderless_since_ms = now_ms
        self._first_choice: int | None = None
        self._last_leader: int | None = None
        self._gone: frozenset[int] = frozenset()
        self._new_leader: Vote | None = None  # the announcement of a leader that this server does not follow yet
        self._started_ms = now_ms
        self._announced_ms: dict[int, int] = {}  # when each member that is not in sync last got the leader's vote
        self._abstention = Abstention(settings)
        self.suspicion = Suspicion(self._core, self.election)

    @property
    def is_catching_up(self) -> bool:
        return self.learner is not None and self.learner.is_catching_up

    @property
    def epoch(self) -> int:
        role = self.leader or self.learner
        return role.epoch if role is not None and role.epoch else self._core.adopted_epoch

    @property
    def leader_id(self) -> int | None:
        if self.leader is not None:
            return self.settings.server_id
        return self.learner.leader if self.learner is not None else None

    @property
    def takes_part(self) -> bool:
        return self.is_disk_ok and not self.is_retired and not self._core.is_stopped

    @property
    def expects_leader(self) -> bool:
        return self.takes_part and not self._core.is_backlog_full and not self._core.is_disk_hung

    @property
    def next_due_ms(self) -> int | None:
        core, role = self._core, self.leader or self.learner
        is_settled = self.is_established and core.is_disk_idle and core.committed_zxid >= core.end[0]
        is_led = self.settings.is_standalone or core.now_ms - core.evidence.led_ms < self.settings.suspicion_ms
        retries = role is None and not (self.is_electing or core.forked.must_wait or self._is_out)
        dues = (
            None if is_settled and is_led else core.now_ms + self.settings.poll_ms,
            self.election.next_due_ms if self.is_electing else None,
            self._retry_at_ms if retries else None,
            role.next_due_ms if role is not None else None,
            self.suspicion.due_ms(self.learner),
        )
        return min((due for due in dues if due is not None), default=None)

    @property
    def is_looking(self) -> bool:
        return self.leader is None and self.learner is None

    @property
    def _is_out(self) -> bool:
        """Whether this server will certainly not lead soon."""
        return self._core.is_disk_hung or self._abstention.lasts(self._core.now_ms)

    # --- events -----------------------------------------------------------------------------------

    def start(self) -> None:
        """Validate the state read from disk, and start looking for a leader."""
        core = self._core
        self.is_started = True
        self._started_ms = self.leaderless_since_ms = core.now_ms
        if core.adopted_epoch > core.promised_epoch:
            core.stop(
                "I2", core.end[0], f"epoch {core.adopted_epoch} is adopted, but only {core.promised_epoch} promised"
            )
        elif core.committed_zxid > core.end[0]:
            core.stop("I16", core.committed_zxid, f"the log ends at {core.end[0]:#x}, before what is committed")
        core.effects.append(Look("the server is starting"))
        self.advance()

    def tick(self, possible_peers: Set[int]) -> None:
        """Run the timers of the election or the role."""
        core = self._core
        if self.leader is not None:
            self.leader.tick()
            self._announce_leadership(self.leader)
        elif self.learner is not None:
            self.learner.tick()
        elif self.is_electing:
            self.election.tick(core.now_ms, self._awaited_voters(possible_peers))
        self.suspicion.check(self.leader or self.learner, self._new_leader)
        for link, (since_ms, _) in list(self._waiting.items()):
            if core.now_ms - since_ms >= self.settings.init_ms or self._is_out:
                del self._waiting[link]
                core.close_link(link, f"server {self.settings.server_id} has no leader yet")
        self.advance()

    def on_vote(self, vote: Vote, *, leads: bool) -> None:
        """Process a vote from this history. `leads` means that its sender is an established leader."""
        core = self._core
        if self.learner is not None:
            self.learner.on_vote(vote, leads=leads)
        if vote.sender == self._last_leader and vote.state == LOOKING and vote.adopted_epoch < 0:
            core.evidence.failed_leader = vote.sender  # It abstains.
        vote = vote._replace(lineage=None)
        if leads and vote.adopted_epoch > self.epoch and core.is_voter(vote.sender):
            self._new_leader = vote
            self._abstention.end()
        if leads and self.is_looking and not self.is_electing:
            self.is_left_behind = vote.adopted_epoch == self.epoch
        self.suspicion.on_vote(vote)
        self.suspicion.check(self.leader or self.learner, self._new_leader)
        is_in_doubt = self.is_established and self.suspicion.suspects(self.learner)
        if is_in_doubt or (self.is_looking and not self.is_electing):
            self.advance()
            return  # The server does not reply, because its last vote is out of date.
        wrong = self.election.receive_vote(vote, core.now_ms)
        if wrong is not None:
            core.log(wrong)
        if not self.is_looking:
            futile = self.election.failure_reason()
            if futile is not None:
                core.leave(Reason.ELECTION_FAILED, futile)
        self.advance()

    def on_accepted(self, link: int) -> None:
        """Report that another server has dialled this one."""
        core = self._core
        if core.is_stopped:
            return
        if self.leader is not None:
            self.leader.accept(link)
        elif self.learner is not None:
            self._refuse_learner(link)
        elif len(self._waiting) < limits.WAITING_LINKS_MAX:
            # The learner may have finished its election first. Keep the link until we know whether we lead.
            self._waiting[link] = (core.now_ms, None)
        else:
            core.close_link(link, f"{limits.WAITING_LINKS_MAX} learners are already waiting")
        self.advance()

    @compiled
    def on_message(self, link: int, message: LinkMessage) -> None:
        """Process a message from a link."""
        core = self._core
        if core.is_stopped:
            return
        if self.learner is not None:
            self.learner.received(link, message)
        elif self.leader is not None:
            self.leader.received(link, message)
        elif link in self._waiting:
            since_ms, join = self._waiting[link]
            if join is None and isinstance(message, Join):
                self._waiting[link] = (since_ms, message)
            else:
                del self._waiting[link]
                core.close_link(link, f"a learner sent {message!r:.60} before a leader was elected")
        self.advance()

    def on_link_broken(self, link: int) -> None:
        """Report that a link has broken, or that a `Dial` has failed."""
        if self._core.is_stopped:
            return
        self._waiting.pop(link, None)
        if self.learner is not None:
            self.learner.on_link_broken(link)
        elif self.leader is not None:
            self.leader.on_link_broken(link)
        self.advance()

    def _announce_leadership(self, leader: Leader) -> None:
        """Repeat the vote to the members that are not in sync. One that lags, or has forced members, never asks."""
        core, announced_ms = self._core, self._announced_ms
        if self.is_established and core.leaving is None:
            absent = core.config.by_id.keys() - {each.server_id for each in leader.handlers() if each.is_up_to_date}
            since_ms = core.now_ms - self.settings.tick_ms
            due = {each for each in absent if announced_ms.get(each, since_ms) <= since_ms}
            announced_ms.update(dict.fromkeys(due, core.now_ms))
            self.election.repeat_vote(due)

    def _awaited_voters(self, possible_peers: Set[int]) -> Set[int]:
        """Return the voters to wait for in the first tick. One of them may have gone on without this server."""
        core = self._core
        if not core.config.version or core.now_ms - self._started_ms >= self.settings.tick_ms:
            return frozenset()
        return (core.voters & possible_peers) - core.forked.by_id.keys()

    # --- role changes -----------------------------------------------------------------------------

    @compiled
    def advance(self) -> None:
        """Make the role changes that follow from the event just processed."""
        core = self._core
        forked = core.forked
        must_wait = (forked.by_id or forked.is_outnumbered) and forked.must_wait  # Every write passes here.
        if must_wait and (self.is_electing or not self.is_looking):
            core.leave(Reason.FORKED)
        if self.is_established and core.leaving is None and core.config_changes == self._config_changes:
            # This is by far the most common case. At most there are votes to send.
            if self.election.gossip:
                self._flush_gossip()
        else:
            self._change_role()

    def _change_role(self) -> None:
        core = self._core
        while not core.is_stopped and self.is_started:
            if core.leaving is not None:
                self._end_role(core.leaving)
            elif core.forked.must_wait:
                break
            elif self.is_looking and self._abstention.lasts(core.now_ms):
                if self._abstention.should_announce(core.now_ms):
                    for member in sorted((core.config.by_id.keys() | core.voters) - {core.server_id}):
                        self.election.abstain(member, self.election.round + 1)
                break
            elif self.is_looking and not self.is_electing:
                is_ready = self.is_disk_ok and core.is_disk_idle and not self.is_retired
                if is_ready and core.now_ms >= self._retry_at_ms:
                    self._elect()
                elif self._new_leader is not None and self._can_join_ahead_of_disk():
                    self.election.follow(self._new_leader)
                    self._take_role(self._new_leader.leader, "this server's disk was too slow to vote")
                else:
                    break
            elif self.is_electing and self.election.decision is not None:
                self._take_role(self.election.decision.leader, self.election.decision.reason)
            else:
                break
        if core.config_changes != self._config_changes:
            self._config_changes = core.config_changes
            self.election.configure(core.config, core.pending[1] if core.pending else None)
        if not self.is_established and not core.is_stopped:
            role = self.leader or self.learner
            if role is not None and role.is_established:
                self.is_established = core.forked.has_leader = True
                core.forked.follows = self.leader is None
                self._failures, core.last_stall, self._last_leader = 0, None, self.leader_id
                if core.evidence.failed_leader == self.leader_id:
                    core.evidence.failed_leader = None
                self._abstention.end()
                self.election.establish(role.epoch)
        self._flush_gossip()

    def _can_join_ahead_of_disk(self) -> bool:
        """Return whether to follow a leader although the disk is busy. See `learning.learner`."""
        core = self._core
        is_slow = self.settings.runs_ahead_of_disk and not core.is_disk_idle and core.disk_latency_ms >= SLOW_DISK_MS
        return is_slow and self.expects_leader and core.is_enrolled and not core.is_replacing_log

    def force_local_members(self) -> None:
        """Force the locally configured members if they omit voters without which no quorum is possible.

        The omitted voters must have been unreachable for `init_ms`. A leader among them calls well within that time.
        """
        core, wanted = self._core, self._core.local_members
        if self.is_catching_up:
            return  # Old txns may name members that are gone, but the leader that sends them is reachable.
        if wanted is None or not core.config.version or core.has_quorum(set(wanted.by_id)):
            return
        is_early = core.now_ms - self.leaderless_since_ms < self.settings.init_ms
        if is_early or core.established_peers & (core.voters - wanted.by_id.keys()):
            return
        core.force_members(wanted)
        core.forked.by_id.clear()  # This server may be one of the survivors that it has waited for.
        self._config_changes = core.config_changes
        self.election.configure(core.config)
        self.is_electing = False
        if not self.is_looking:
            core.leave(Reason.MEMBERS_FORCED)

    def _flush_gossip(self) -> None:
        core, gossip = self._core, self.election.gossip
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
            self.is_electing = True
            # A slow server or a failed leader understates its log, so that it loses against an equal one. If a shorter
            # log wins that way, discovery fails, and the next election has the true zxid.
            is_weak = core.disk_latency_ms >= SLOW_DISK_MS or core.evidence.failed_leader == core.server_id
            understates = is_weak and self._first_choice is None and not self._failures
            zxid = max(0, core.durable[0] - 1) if understates else core.durable[0]
            self.election.start(
                core.now_ms,
                core.adopted_epoch,
                zxid,
                may_stand=not core.waits_to_join,
                first_choice=self._first_choice,
                gone=self._gone,
            )

    def _standalone_epoch(self) -> int:
        """Return the epoch for a standalone server: 0 until the data has had an epoch or its zxids have run out."""
        core = self._core
        needs_none = core.promised_epoch == 0 and core.ensemble_id is None and not self._has_left_epoch_0
        return 0 if needs_none else core.promised_epoch + 1

    def _take_role(self, leader: int, reason: str) -> None:
        core = self._core
        self.is_electing, self.is_left_behind, self._new_leader = False, False, None
        waiting, self._waiting = self._waiting, {}
        if self.settings.is_standalone:
            core.log("running standalone")
            self.leader = Leader(core)
            self.leader.begin_standalone(self._standalone_epoch())
        elif leader == self.settings.server_id:
            core.log(f"this server was elected leader: {reason}")
            self.leader = Leader(core, is_successor=self._first_choice == leader, is_first_try=not self._failures)
            self.leader.begin()
            for link, (_, join) in waiting.items():
                self.leader.accept(link)
                if join is not None:
                    self.leader.received(link, join)
        else:
            core.log(f"server {leader} was elected leader: {reason}")
            # One tick is usually enough to connect. Overloaded machines need longer, so double it on each failure.
            dial_ms = min(self.settings.tick_ms << min(self._failures, 10), self.settings.dial_ms_max)
            self.learner = Learner(core, leader, self._next_link, dial_ms)
            self.learner.begin()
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
        has_failed = self.leader is not None and self.leader.has_failed
        if self.is_established:
            self.leaderless_since_ms = core.now_ms
        self._first_choice, core.first_choice = core.first_choice, None
        self._gone = frozenset({self.learner.leader} if self.learner and Verdict.GONE in core.verdict else ())
        if self.leader is not None:
            self._has_left_epoch_0 = self._has_left_epoch_0 or (self.leader.is_standalone and not self.leader.epoch)
            self.leader.end(reason)
        elif self.learner is not None:
            self._next_link = self.learner.next_link
            self.learner.end()
            if Verdict.FAILED in core.verdict:
                core.evidence.failed_leader = self.learner.leader
        if not self.is_looking:
            core.effects.append(Look(reason))
            # Retry at once after the first failure. Back off after repeated ones, such as refusals by a leader.
            self._failures = 0 if self.is_established else self._failures + 1
            pause_ms = RETRY_MS * ((1 << min(self._failures - 1, 10)) - 1) if self._failures else 0
            # Empty servers would elect one of themselves again and again, while the only one with data pauses.
            is_needed = core.given_up_zxid >= 0 and not core.config.version
            self._retry_at_ms = core.now_ms + min(pause_ms, RETRY_MS if is_needed else self.settings.tick_ms)
        if has_failed:
            self._abstention.begin(core.now_ms)
            self._failures, core.evidence.failed_leader = 0, core.server_id
        self.leader = self.learner = None
        self.is_established = self.is_electing = core.forked.follows = False
        core.count_own_writes()


use_compiled(__name__)
