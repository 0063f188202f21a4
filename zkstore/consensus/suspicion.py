"""Replaces a silent leader after about a tick, instead of `sync_ms`, if clients stay connected during elections.

A learner that hears nothing keeps its link, and only reports the silence, with a vote for nobody. It leaves once
a quorum of voters has no leader, or once a newer leader exists. So one bad link unseats nobody.

Leaving so early is a bet that the leader is dead. If the leader is soon back, the servers are merely slow, and more
elections would only restart the sessions' timeouts again and again. So the learners become *patient*: like ZooKeeper's
learners, they wait `sync_ms` for any leader. They stay patient until no leader has been silent for a while.

For example, a tick is 2 s, and the leader freezes for 5 s. After 2 s both followers report the silence to each other,
and elect a new leader. The old leader then returns without having restarted. So the servers become patient, and the
next freeze of 5 s causes no election.
"""

from typing import Final

from zkstore.consensus.core import Core
from zkstore.consensus.election import FastLeaderElection
from zkstore.consensus.leading.leader import Leader
from zkstore.consensus.learning.learner import DIALLING, Learner
from zkstore.consensus.reasons import Reason
from zkstore.protocol.messages import LEADING, LOOKING, Vote

_PATIENT_SYNC_LIMITS: Final = 15
"""A server stays patient for at least this many times `sync_ms`."""


class Suspicion:
    """One server's view of whether its leader still works.

    Attributes:
        session_timeout_ms_max: The longest session timeout. Each election restarts the timeouts, so patience must last
            longer than this, or dead clients' sessions might never expire.
    """

    def __init__(self, core: Core, election: FastLeaderElection) -> None:
        self.session_timeout_ms_max = 0
        self._announce_ms = core.running_ms
        # What a leader reads until this time may have waited in its sockets through a silence of `sync_ms`.
        self._stale_until_ms = 0
        self._core = core
        self._election = election

    def on_vote(self, vote: Vote) -> None:
        """Record whether the sender has a leader."""
        if vote.state == LOOKING and self._core.is_voter(vote.sender):
            self._core.evidence.looking_ms[vote.sender] = self._core.running_ms
        else:
            self._core.evidence.looking_ms.pop(vote.sender, None)
        if vote.state != LEADING:
            self._on_back(vote.sender, was_dead=vote.round == 1)  # A new process begins with the first round.

    def on_left(self, learner: Learner) -> None:
        """Remember a silent leader if this server leaves it before `sync_ms`, which ZooKeeper would have waited."""
        core, heard_ms = self._core, self._core.evidence.leader_heard_ms
        if self._listens(learner) and core.settings.suspicion_ms <= core.running_ms - heard_ms < core.settings.sync_ms:
            core.evidence.silent_leaders[learner.leader] = heard_ms

    def _on_back(self, server_id: int, *, was_dead: bool = False) -> None:
        """Become patient if a leader that we left for its silence is soon back, and has not restarted."""
        core = self._core
        heard_ms = core.evidence.silent_leaders.pop(server_id, None)
        if heard_ms is not None and core.running_ms - heard_ms < core.settings.silence_ms and not was_dead:
            self._be_patient()

    def _be_patient(self) -> None:
        for_ms = max(_PATIENT_SYNC_LIMITS * self._core.settings.sync_ms, 2 * self.session_timeout_ms_max)
        self._core.evidence.patient_until_ms = self._core.running_ms + for_ms

    def due_ms(self, learner: Learner | None) -> int | None:
        """Return when `check` must be called next, if at all."""
        begin_ms = self._begin_ms(learner)
        return None if begin_ms is None else max(begin_ms, self._announce_ms)

    def suspects(self, learner: Learner | None) -> bool:
        """Return whether this server has heard nothing from its leader for too long."""
        begin_ms = self._begin_ms(learner)
        return begin_ms is not None and self._core.running_ms >= begin_ms

    def _listens(self, learner: Learner) -> bool:
        """Return whether silence says anything about the leader.

        It says nothing while this server is still dialling, or is writing a snapshot and so does not read its link.
        """
        return learner.stage is not DIALLING and (learner.is_established or not self._core.is_replacing_log)

    def _begin_ms(self, learner: Learner | None) -> int | None:
        """Return when this learner begins to suspect its leader unless it hears from it, or None if it never does."""
        core, heard_ms = self._core, self._core.evidence.leader_heard_ms
        if learner is None or not self._listens(learner) or not core.keeps_connections:
            return None
        # Subtract our own pauses, so that the wait is in real time. A server that is paused again and again would
        # otherwise wait many times as long as ZooKeeper does.
        patience_ms = core.settings.sync_ms - core.evidence.paused_ms if core.evidence.is_patient else 0
        return heard_ms + max(core.settings.suspicion_ms, patience_ms)

    def note_contact(self, role: Leader | Learner, paused_ms: int = 0) -> int | None:
        """Record and return the time at which a learner last heard its leader, or a leader last heard a quorum."""
        core = self._core
        heard_ms = role.heard_ms if isinstance(role, Leader) else core.evidence.leader_heard_ms
        if role.is_established and heard_ms is not None:
            core.evidence.on_led(heard_ms)
            silent_ms = core.running_ms - heard_ms + paused_ms
            was_patient = heard_ms < core.evidence.patient_until_ms
            if isinstance(role, Leader) and silent_ms >= core.settings.sync_ms:
                # Even patient followers do not wait this long, so the leader's patience ends.
                core.evidence.patient_until_ms = 0
                self._stale_until_ms = core.running_ms + core.settings.suspicion_ms
            elif isinstance(role, Leader) and silent_ms >= core.settings.suspicion_ms and was_patient:
                # This silence makes the followers stay patient for longer. The leader extends its own deadline too,
                # because it tells each server that joins how long to stay patient.
                self._be_patient()
        return heard_ms

    def check(self, role: Leader | Learner | None, newest: Vote | None) -> None:
        """End the role if its leader is lost. `newest` is the announcement of another leader, if one has come."""
        core = self._core
        if role is None or core.settings.is_standalone:
            return
        heard_ms = self.note_contact(role)
        is_silent = heard_ms is None or core.running_ms - heard_ms >= core.settings.suspicion_ms
        if isinstance(role, Learner):
            is_silent = is_silent and self._listens(role)
            if role.is_established:
                self._on_back(role.leader)
            if is_silent and core.evidence.is_patient:
                self._be_patient()
        if not is_silent or not core.keeps_connections or core.leaving is not None:
            return
        if newest is not None and newest.adopted_epoch > role.epoch > 0:
            if isinstance(role, Leader) and self._has_led_lately():
                # This leader was replaced although it was only slow, so it becomes patient. A patient leader tells each
                # server that joins to be patient too, but the new leader may not be patient yet.
                self._be_patient()
            core.leave(Reason.LATER_LEADER, newest.sender, newest.adopted_epoch)
        elif isinstance(role, Learner) and self.suspects(role):
            self._ask_voters(role)

    def _has_led_lately(self) -> bool:
        """Return whether this leader was in touch with a quorum within the last `sync_ms`, in real time."""
        core, evidence = self._core, self._core.evidence
        away_ms = core.running_ms - evidence.led_ms + evidence.paused_ms
        return away_ms < core.settings.sync_ms and evidence.led_ms >= self._stale_until_ms

    def _ask_voters(self, learner: Learner) -> None:
        """Tell the other voters that the leader is silent, and leave it if a quorum has recently said the same."""
        core, settings = self._core, self._core.settings
        since_ms = core.running_ms - settings.suspicion_ms // 2
        heard_ms = core.evidence.leader_heard_ms
        looking = {each for each, at_ms in core.evidence.looking_ms.items() if at_ms >= since_ms}
        if core.has_quorum({core.server_id, *looking}):
            core.leave(Reason.LEADER_SUSPECTED, learner.leader, core.running_ms - heard_ms)
        elif core.running_ms < self._announce_ms:
            return
        self._announce_ms = core.running_ms + settings.election.resend_min_ms
        for voter in sorted(core.voters - {core.server_id, learner.leader}):
            self._election.abstain(voter)
