"""Keeps forked servers informed of this one's lineage, so that both sides come to the same result (`forks`)."""

from __future__ import annotations

from zkstore.consensus.core import Core
from zkstore.consensus.forks import REPEAT_MS_MAX, ForkKind
from zkstore.consensus.roles import Roles
from zkstore.protocol.messages import Vote


class ForkNotices:
    """Decides when a forked server gets a vote, which carries the lineage."""

    def __init__(self, core: Core, roles: Roles) -> None:
        self._core = core
        self._roles = roles
        self._told: dict[int, tuple[int, object]] = {}  # when each forked server last got a vote, and in which state

    def is_of_fork(self, vote: Vote, *, leads: bool) -> bool:
        """Return whether a vote comes from a fork or is cast for one. Its sender gets the means to see that too."""
        core, sender = self._core, vote.sender
        is_forked = core.is_forked_from(sender, vote.lineage, leads=leads)
        is_rival = leads and self._roles.is_established and self._roles.leader is not None
        if (
            (is_forked or is_rival)
            and vote.lineage is not None
            and self._tell(sender)
            and self._roles.leader is not None
        ):
            self._roles.leader.outlive(sender, vote.lineage)
        return is_forked or (vote.adopted_epoch >= 0 and vote.leader in core.forked.by_id)

    def tick(self) -> None:
        """Keep both sides' counts up to date. A server that waits, or has forced members, sends no other votes."""
        core, forked = self._core, self._core.forked
        is_long = core.now_ms - self._roles.leaderless_since_ms >= core.settings.init_ms
        if not self._roles.is_established and (is_long or forked.must_wait):
            forked.has_leader = False
        forked.expire(core.now_ms)
        core.count_own_writes()
        for server_id, peer in forked.by_id.items():
            if peer.lineage and peer.fork.kind is not ForkKind.FOREIGN and self._tell(server_id) and self._roles.leader:
                self._roles.leader.outlive(server_id, peer.lineage)

    def _tell(self, server_id: int) -> bool:
        """Send a forked server a vote for its lineage, if there is news or a repeat is due. Return whether it was."""
        core, peer = self._core, self._core.forked.by_id.get(server_id)
        state = core.forked.must_wait, peer and (peer.theirs is None, peer.lineage and peer.lineage.writes is None)
        told_ms, told_state = self._told.get(server_id, (0, None))
        if state == told_state and core.now_ms - told_ms < min(core.settings.ping_ms, REPEAT_MS_MAX):
            return False
        self._told[server_id] = core.now_ms, state
        if self._roles.is_looking and not self._roles.is_electing:
            self._roles.election.abstain(server_id)
        else:
            self._roles.election.repeat_vote([server_id])
        return True
