"""The HTTP commands behind `zkstore lead` and `zkstore rebalance`.

Any member accepts these commands. It checks the caller's rights, audits the call, and passes an order on to the
server that has to act. The order's result has the key `trouble` if that server cannot answer or serve, and `refusal` if
it declines.
"""

import logging
from collections.abc import Mapping
from typing import Final

import trio

from zkstore.consensus.leading.handover import OFFER_MS
from zkstore.consensus.state import PeerState
from zkstore.errors import NoAuthError
from zkstore.protocol.messages import LEADING
from zkstore.server.commands.operator_commands import Call, Command, CommandError, Fields
from zkstore.server.http_rights import HttpRights
from zkstore.server.rebalancing import UNLIMITED_SHARE
from zkstore.server.reports import ensemble_reports
from zkstore.server.reports.ensemble_reports import Reporter
from zkstore.server.view import ServerView

logger = logging.getLogger(__name__)

_ELECTION_S: Final = 6.0
_POLL_S: Final = 0.005


class _Call(Call):
    """One call of a command that moves the leadership, or clients."""

    async def hand_over(self, given: Fields) -> Fields:
        """Have the leader hand over, and return the next leader's id, or None if the election takes long."""
        state = self._view.member.peer.state
        server_id = _number(given, "server_id")
        self.subject = f"leadership to server {server_id}"
        former_id = state.leader_id
        epoch = state.epoch
        if state.settings.is_standalone:
            raise CommandError(409, "this server runs standalone")
        if former_id is None:
            raise CommandError(503, "the ensemble has no leader")
        if server_id == former_id:
            return {"former_leader_id": former_id, "leader_id": former_id}

        await self._order(former_id, "hand_over", server_id=server_id)
        with trio.move_on_after(_ELECTION_S):
            while state.epoch == epoch or not self._view.is_serving() or self._view.is_read_only():
                await trio.sleep(_POLL_S)
            return {"former_leader_id": former_id, "leader_id": state.leader_id}
        return {"former_leader_id": former_id, "leader_id": None}

    async def share(self, _: Fields) -> Fields:
        """Count each member's connected sessions, and how many of them could move to another server."""
        return {"servers": await ensemble_reports.listed(self._view, "share", self._rights, {})}

    async def rebalance(self, given: Fields) -> Fields:
        """Set a server's share of the clients, and close up to `close_max` connections beyond it."""
        given = {"close_max": 0, "server_id": self._view.member.peer.state.settings.server_id, **given}
        share, close_max, server_id = (_number(given, name) for name in ("share", "close_max", "server_id"))
        self.subject = f"a share of {share if share < UNLIMITED_SHARE else 'all'} clients for server {server_id}"
        result = await self._order(server_id, "rebalance", share=share, close_max=close_max)
        self.subject += f", {result['closed']} connections closed"
        return result

    async def _order(self, to: int, name: str, **numbers: int) -> Fields:
        """Have the server `to` carry out one of `ORDERS`, and return its result. Raises CommandError."""
        parameters = {key: str(number) for key, number in numbers.items()}
        result = await ensemble_reports.ask(self._view, to, name, self._rights, parameters)
        if "trouble" in result:
            raise CommandError(503, f"server {to} {result['trouble']}")
        if "refusal" in result:
            raise CommandError(409, result["refusal"])
        return result


# --- the orders, at the server that carries them out ----------------------------------------------


async def _hand_over(view: ServerView, rights: HttpRights, order: Mapping[str, str]) -> Fields:
    _check(rights)
    state = view.member.peer.state
    server_id = int(order["server_id"])
    if reason := _obstacle(state, server_id):
        return {"refusal": reason}

    logger.info("handing the leadership to server %d, as an operator has asked", server_id)
    epoch = state.epoch
    view.member.offer_leadership(server_id)
    view.port.settle()

    while state.is_handing_over:
        await trio.sleep(_POLL_S)
    if state.role == LEADING and state.epoch == epoch:
        return {"refusal": f"server {server_id} did not catch up within {OFFER_MS} ms; the leader stays"}
    return {}


async def _share(view: ServerView, rights: HttpRights, _: Mapping[str, str]) -> Fields:
    _check(rights)
    return _counts(view)


async def _rebalance(view: ServerView, rights: HttpRights, order: Mapping[str, str]) -> Fields:
    _check(rights)
    counts = _counts(view)
    if "trouble" in counts:
        return counts
    view.rebalancing.set_share(int(order["share"]))
    closed = view.rebalancing.close_surplus(int(order["close_max"]))
    view.port.settle()
    # `set_share` has reset the count of resumed sessions, so report the count from before.
    return {**_counts(view), "closed": closed, "resumed": counts["resumed"]}


def _check(rights: HttpRights) -> None:
    if not rights.is_super:
        raise NoAuthError


def _counts(view: ServerView) -> Fields:
    config = view.config()
    rebalancing = view.rebalancing
    port = {"client_port": config.client_port or config.secure_client_port}
    if not view.is_serving() or view.is_read_only():
        return {**port, "trouble": "has no leader"}
    counts = {"connections": rebalancing.count(), "movable": len(rebalancing.movable())}
    return {**port, **counts, "resumed": rebalancing.resumed_count()}


def _number(given: Fields, name: str) -> int:
    number = given.get(name)
    if type(number) is not int or not 0 <= number < 1 << 63:
        raise ValueError(f"{name} has to be a whole number from 0 on")
    return number


def _obstacle(state: PeerState, server_id: int) -> str:
    """Return why this server cannot hand the leadership to `server_id` now, or ""."""
    if state.role != LEADING:
        return f"server {state.settings.server_id} leads no longer; try again"
    if state.is_handing_over:
        return "a handover is under way already"
    if server_id not in state.config.by_id:
        return f"there is no server {server_id}; the voters are {', '.join(map(str, sorted(state.config.voters)))}"
    if server_id not in state.config.voters:
        return f"server {server_id} is an observer, and cannot lead"
    if not state.config.weight(server_id):
        return f"server {server_id} has the weight 0, and cannot lead"

    learner = next((each for each in state.learners() if each.server_id == server_id), None)
    if learner is None:
        return f"server {server_id} is not connected to the leader"
    if not (learner.is_up_to_date and learner.is_enrolled):
        return f"server {server_id} is still catching up"
    if learner.latency_ms >= OFFER_MS:
        return f"server {server_id} lags: it takes {learner.latency_ms} ms or more to store a write"
    if learner.silent_ms > state.settings.tick_ms + OFFER_MS:
        return f"server {server_id} has been silent for {learner.silent_ms} ms"
    return ""


ORDERS: Final[Mapping[str, Reporter]] = {"hand_over": _hand_over, "rebalance": _rebalance, "share": _share}

COMMANDS: Final = (
    Command("hand_over", _Call, _Call.hand_over, ("server_id",), "handOver"),
    Command("rebalance", _Call, _Call.rebalance, ("share", "close_max", "server_id"), "rebalance"),
    Command("share", _Call, _Call.share),
)
