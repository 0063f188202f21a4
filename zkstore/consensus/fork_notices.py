"""Keeps forked servers informed of this one's lineage, so that both sides come to the same result (`forks`).

It also decides when a server gives way: its whole log has no write, and a member has data of another history. That
loses nothing. A committed write is on the disks of a quorum, and those servers stay and go on.
"""

from __future__ import annotations

from collections.abc import Set

from zkstore.consensus.core import Core
from zkstore.consensus.forks import NO_WRITES, REPEAT_MS_MAX, ForkKind
from zkstore.consensus.reasons import Reason
from zkstore.consensus.roles import Roles
from zkstore.protocol.messages import Vote
from zkstore.protocol.versions import GIVING_WAY


class ForkNotices:
    """Decides when a forked server gets a vote, which carries the lineage."""

    def __init__(self, core: Core, roles: Roles) -> None:
        self._core = core
        self._roles = roles
        self._told: dict[int, tuple[int, object]] = {}  # when each forked server last got a vote, and in which state
        self._has_epoch: dict[int, bool] = {}  # whether each server's last vote has shown one

    def is_of_fork(self, vote: Vote, *, leads: bool) -> bool:
        """Return whether a vote comes from a fork or is cast for one. Its sender gets the means to see that too."""
        core, sender = self._core, vote.sender
        self._has_epoch[sender] = vote.lineage is None or vote.lineage.adopted_epoch > 0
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

    def tick(self, possible_peers: Set[int]) -> None:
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
        holder = next((server_id for server_id, peer in forked.by_id.items() if peer.has_other_data), None)
        if holder is not None and forked.all_writes == NO_WRITES and self._may_give_way(possible_peers):
            forked.gives_way_to = holder
            core.leave(Reason.GIVES_WAY, holder)

    def _may_give_way(self, possible_peers: Set[int]) -> bool:
        """Return whether the others of this side can do the same. One that could not would be left without a quorum.

        So the leader goes first, because it has each write before its followers. A server without a leader waits for an
        election, if its side has a quorum. The first tick shows which servers are there.
        """
        core, roles = self._core, self._roles
        others = {each for each in possible_peers if self._has_epoch.get(each)} - core.forked.by_id.keys()
        if any(core.version_with(each) < GIVING_WAY for each in others & core.abilities.keys()):
            return False
        if roles.is_established or roles.is_catching_up:
            return roles.leader is not None
        can_elect = core.is_enrolled and core.has_quorum({core.server_id, *others}) and not core.forked.must_wait
        wait_ms = core.settings.init_ms if can_elect else core.settings.tick_ms
        return core.now_ms - roles.leaderless_since_ms >= wait_ms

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
