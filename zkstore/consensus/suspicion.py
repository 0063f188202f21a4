"""Replaces a silent leader after about a tick, where elections cost no connection. Otherwise that takes `sync_ms`.

A learner that hears nothing keeps its link, and only tells the other voters so, with a vote for nobody. It leaves once
a quorum of voters has no leader, or once a newer leader exists. So one bad link unseats nobody.

If the next leader falls silent as soon as it has begun, the load may be the cause. So each further one gets twice the
time, which prevents a chain of elections.
"""

from __future__ import annotations

from zkstore.consensus.core import Core
from zkstore.consensus.election import FastLeaderElection
from zkstore.consensus.leading.leader import Leader
from zkstore.consensus.learning.learner import DIALLING, Learner
from zkstore.consensus.reasons import Reason
from zkstore.protocol.messages import LOOKING, Vote


class Suspicion:
    """One server's view of whether its leader still works."""

    def __init__(self, core: Core, election: FastLeaderElection) -> None:
        self._announce_ms = core.running_ms
        self._core = core
        self._election = election
        self._patience_ms = core.settings.suspicion_ms
        self._chain_until_ms = core.running_ms  # A leader that falls silent before this continues a chain.

    def on_vote(self, vote: Vote) -> None:
        """Record whether the sender has a leader."""
        if vote.state == LOOKING and self._core.is_voter(vote.sender):
            self._core.evidence.looking_ms[vote.sender] = self._core.running_ms
        else:
            self._core.evidence.looking_ms.pop(vote.sender, None)

    def due_ms(self, learner: Learner | None) -> int | None:
        """Return when `check` must be called next, if at all."""
        begin_ms = self._begin_ms(learner)
        return None if begin_ms is None else max(begin_ms, self._announce_ms)

    def suspects(self, learner: Learner | None) -> bool:
        """Return whether this server has heard nothing from its leader for too long."""
        begin_ms = self._begin_ms(learner)
        return begin_ms is not None and self._core.running_ms >= begin_ms

    def _begin_ms(self, learner: Learner | None) -> int | None:
        core = self._core
        if learner is None or learner.stage == DIALLING or not core.keeps_connections:
            return None
        if not learner.is_established and core.is_replacing_log:
            return None  # A server that writes a snapshot stops reading its link.
        heard_ms = core.evidence.leader_heard_ms
        return heard_ms + (self._patience_ms if heard_ms < self._chain_until_ms else core.settings.suspicion_ms)

    def note_contact(self, role: Leader | Learner) -> int | None:
        """Record and return when the leader was last heard, or on the leader, a quorum."""
        heard_ms = role.heard_ms if isinstance(role, Leader) else self._core.evidence.leader_heard_ms
        if role.is_established and heard_ms is not None:
            self._core.evidence.on_led(heard_ms)
        return heard_ms

    def check(self, role: Leader | Learner | None, newest: Vote | None) -> None:
        """End the role if its leader is lost. `newest` is the announcement of another leader, if one has come."""
        core = self._core
        if role is None or core.settings.is_standalone:
            return
        heard_ms = self.note_contact(role)
        if isinstance(role, Learner):
            is_silent = self.suspects(role)
        else:
            is_silent = heard_ms is None or core.running_ms - heard_ms >= core.settings.suspicion_ms
        if not is_silent or not core.keeps_connections or core.leaving is not None:
            return
        if newest is not None and newest.adopted_epoch > role.epoch > 0:
            core.leave(Reason.LATER_LEADER, newest.sender, newest.adopted_epoch)
        elif isinstance(role, Learner):
            self._ask_voters(role)

    def _ask_voters(self, learner: Learner) -> None:
        core, settings = self._core, self._core.settings
        since_ms, heard_ms = core.running_ms - settings.suspicion_ms // 2, core.evidence.leader_heard_ms
        looking = {each for each, at_ms in core.evidence.looking_ms.items() if at_ms >= since_ms}
        if core.has_quorum({core.server_id, *looking}):
            is_chain = heard_ms < self._chain_until_ms
            self._patience_ms = min(2 * self._patience_ms, settings.silence_ms) if is_chain else settings.suspicion_ms
            self._chain_until_ms = core.running_ms + self._patience_ms
            core.leave(Reason.LEADER_SUSPECTED, learner.leader, core.running_ms - heard_ms)
        elif core.running_ms < self._announce_ms:
            return
        self._announce_ms = core.running_ms + settings.election.resend_min_ms
        for voter in sorted(core.voters - {core.server_id, learner.leader}):
            self._election.abstain(voter)
