"""Keeps forked servers informed of this one's lineage, so that both sides come to the same result (`forks`).

It also decides when a server gives way: its whole log has no write, and a member that can lead has data of another
history, or a quorum serves another history. That loses nothing. A committed write is on the disks of a quorum, and
those servers stay and go on.
"""

from __future__ import annotations

from collections.abc import Set

from zkstore.consensus.election import FastLeaderElection
from zkstore.consensus.forks import NO_WRITES, REPEAT_MS_MAX, ForkKind
from zkstore.consensus.reasons import Reason
from zkstore.consensus.state import PeerState
from zkstore.protocol.messages import Vote
from zkstore.protocol.versions import RELEASE_0_7


class ForkNotices:
    """Decides when a forked server gets a vote, which carries the lineage."""

    def __init__(self, state: PeerState, election: FastLeaderElection) -> None:
        self._state = state
        self._election = election
        self._told: dict[int, tuple[int, object]] = {}  # when each forked server last got a vote, and its news
        self._has_epoch: dict[int, bool] = {}  # whether each server's last vote has shown one

    def is_of_fork(self, vote: Vote, *, leads: bool) -> bool:
        """Return whether a vote comes from a fork or is cast for one. Its sender gets the means to see that too."""
        state, sender = self._state, vote.sender
        self._has_epoch[sender] = vote.lineage is None or vote.lineage.adopted_epoch > 0
        is_forked = state.is_forked_from(sender, vote.lineage, leads=leads)
        is_rival = leads and state.is_established and state.leader is not None
        if (is_forked or is_rival) and vote.lineage is not None and self._tell(sender) and state.leader is not None:
            state.leader.outlive(sender, vote.lineage)
        return is_forked or (vote.adopted_epoch >= 0 and vote.leader in state.forked.by_id)

    def tick(self, possible_peers: Set[int]) -> None:
        """Keep both sides' counts up to date. A server that waits, or has forced members, sends no other votes."""
        state, forked = self._state, self._state.forked
        is_long = state.running_ms - state.leaderless_since_ms >= state.settings.init_ms
        if not state.is_established and (is_long or forked.must_wait):
            forked.has_leader = False
        forked.expire(state.running_ms)
        state.count_own_writes()
        for server_id, peer in forked.by_id.items():
            if peer.lineage and peer.fork.kind is not ForkKind.FOREIGN and self._tell(server_id) and state.leader:
                state.leader.outlive(server_id, peer.lineage)
        holder = self._holder() if forked.by_id else None
        if holder is not None and forked.all_writes == NO_WRITES and self._may_give_way(possible_peers):
            forked.gives_way_to = holder
            state.leave(Reason.GIVES_WAY, holder)

    def _holder(self) -> int | None:
        """Return a server whose history this one should take over if it has no write, or None.

        An observer's data is of no use to voters, because it can never lead them. If neither side has a write, the one
        that is left without a quorum gives way.
        """
        forked, lines = self._state.forked, self._state.local_members or self._state.config
        peers = {server_id: peer for server_id, peer in forked.by_id.items() if lines.weight(server_id) > 0}
        serving = {server_id for server_id, peer in peers.items() if peer.serves_other_history}
        holders = {server_id for server_id, peer in peers.items() if peer.has_other_data}
        return min(holders or (serving if not forked.has_leader and lines.has_quorum(serving) else ()), default=None)

    def _may_give_way(self, possible_peers: Set[int]) -> bool:
        """Return whether the others of this side can do the same. One that could not would be left without a quorum.

        So the leader goes first, because it has each write before its followers. A server without a leader waits for an
        election, if its side has a quorum. The first tick shows which servers are there.
        """
        state = self._state
        others = {each for each in possible_peers if self._has_epoch.get(each)} - state.forked.by_id.keys()
        if any(state.version_with(each) < RELEASE_0_7 for each in others & state.abilities.keys()):
            return False
        if state.is_established or state.is_catching_up:
            return state.leader is not None
        can_elect = state.is_enrolled and state.has_quorum({state.server_id, *others}) and not state.forked.must_wait
        wait_ms = state.settings.init_ms if can_elect else state.settings.tick_ms
        return state.running_ms - state.leaderless_since_ms >= wait_ms

    def _tell(self, server_id: int) -> bool:
        """Send a forked server a vote for its lineage, if there is news or a repeat is due. Return whether it was."""
        state, peer = self._state, self._state.forked.by_id.get(server_id)
        news = state.forked.must_wait, peer and (peer.theirs is None, peer.lineage and peer.lineage.writes is None)
        told_ms, told_news = self._told.get(server_id, (0, None))
        if news == told_news and state.running_ms - told_ms < min(state.settings.ping_ms, REPEAT_MS_MAX):
            return False
        self._told[server_id] = state.running_ms, news
        if state.is_looking and not state.is_electing:
            self._election.abstain(server_id)
        else:
            self._election.repeat_vote([server_id])
        return True
