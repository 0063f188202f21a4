"""The HTTP commands behind `zkstore lead` and `zkstore rebalance`. Each acts on the server that gets it."""

from __future__ import annotations

from typing import Final

import trio

from zkstore.consensus.leading.handover import OFFER_MS
from zkstore.consensus.peer import Peer
from zkstore.protocol.messages import LEADING, LOOKING
from zkstore.server.operator_commands import Call, Command, CommandError, Fields

_ELECTION_S: Final = 2.0
_POLL_S: Final = 0.005


class _Call(Call):
    """One call of a command that moves the leadership, or clients."""

    async def hand_over(self, given: Fields) -> Fields:
        """Hand the leadership to a follower, and return the next leader's id, or None if the election takes long."""
        peer, server_id = self._view.member.peer, _number(given, "server_id")
        self.subject = f"leadership to server {server_id}"
        if peer.role == LEADING and server_id == peer.settings.server_id and not peer.settings.is_standalone:
            return {"leader_id": server_id}
        if reason := _obstacle(peer, server_id):
            raise CommandError(409, reason)
        epoch = peer.epoch
        self._view.member.offer_leadership(server_id)
        self._view.settle()
        while peer.is_handing_over:
            await trio.sleep(_POLL_S)
        if peer.role == LEADING and peer.epoch == epoch:
            raise CommandError(409, f"server {server_id} did not catch up within {OFFER_MS} ms; the leader stays")
        with trio.move_on_after(_ELECTION_S):
            while peer.role == LOOKING:
                await trio.sleep(_POLL_S)
        return {"leader_id": None if peer.role == LOOKING else peer.leader_id}

    async def share(self, _: Fields) -> Fields:
        """Count the connected sessions, and those of them that could move."""
        if not self._view.is_serving():
            raise CommandError(503, "it has no leader")
        rebalancing = self._view.rebalancing
        return {"connections": rebalancing.count(), "movable": len(rebalancing.movable())}

    async def rebalance(self, given: Fields) -> Fields:
        """Set this server's share of the clients, and close up to `close_max` connections beyond it."""
        share, close_max = _number(given, "share"), _number({"close_max": 0, **given}, "close_max")
        self._view.rebalancing.set_share(share)
        closed = self._view.rebalancing.close_surplus(close_max)
        self._view.settle()
        self.subject = f"a share of {share} clients, {closed} connections closed"
        return {**await self.share(given), "closed": closed}


def _number(given: Fields, name: str) -> int:
    number = given.get(name)
    if type(number) is not int or not 0 <= number < 1 << 63:
        raise ValueError(f"{name} has to be a whole number from 0 on")
    return number


def _obstacle(peer: Peer, server_id: int) -> str:
    """Return why this server cannot hand over to that one now, or ""."""
    if peer.settings.is_standalone:
        return "this server runs standalone"
    if peer.role != LEADING:
        return f"this server does not lead; ask server {peer.leader_id}"
    if peer.is_handing_over:
        return "a handover is under way already"
    if server_id not in peer.config.by_id:
        return f"there is no server {server_id}; the voters are {', '.join(map(str, sorted(peer.config.voters)))}"
    if server_id not in peer.config.voters:
        return f"server {server_id} is an observer, and cannot lead"
    if not peer.config.weight(server_id):
        return f"server {server_id} has the weight 0, and cannot lead"
    learner = next((each for each in peer.learners() if each.server_id == server_id), None)
    if learner is None:
        return f"server {server_id} is not connected to the leader"
    if not (learner.is_up_to_date and learner.is_enrolled):
        return f"server {server_id} is still catching up"
    if learner.latency_ms >= OFFER_MS:
        return f"server {server_id} lags: it takes {learner.latency_ms} ms or more to store a write"
    if learner.silent_ms > peer.settings.tick_ms + OFFER_MS:
        return f"server {server_id} has been silent for {learner.silent_ms} ms"
    return ""


COMMANDS: Final = (
    Command("hand_over", _Call, _Call.hand_over, ("server_id",), "handOver"),
    Command("rebalance", _Call, _Call.rebalance, ("share", "close_max"), "rebalance"),
    Command("share", _Call, _Call.share),
)
