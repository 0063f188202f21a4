"""A simulated operator that performs a rolling upgrade or downgrade, as `zkstore manual upgrade` describes.

A downgrade first lowers the ensemble's version with a downgrade request. Each server is replaced only when all are
serving, and the leader goes last.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tools.harness.plans import faults as fx
from tools.sim.world.host import SimulatedHost
from tools.sim.world.member_host import MemberHost
from tools.sim.world.mixed_versions import NEWER, OLDER, MixedNode
from tools.sim.world.world import World
from zkstore.model import downgrade_request
from zkstore.model.acl import OPEN_ACL
from zkstore.model.downgrade_request import DOWNGRADE, ORDER, DowngradeRequest
from zkstore.model.forget_requests import SUPER_ACL
from zkstore.model.tree import Tree
from zkstore.protocol.multi import MultiRequest, Op
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CreateRequest, DeleteRequest
from zkstore.replica import server_writes
from zkstore.replica.leading.downgrade import WITHDRAW_DOWNGRADE

_POLL_US: Final = 100_000
_BLOCKED_US_MAX: Final = 5_000_000
"""How long the operator waits for the blockers of a downgrade to clear."""


class ManualOperator:
    """One pass over all servers. It ends when all are replaced, a downgrade stays blocked, or another pass begins."""

    def __init__(self, world: World, fault: fx.Roll) -> None:
        self.is_called_off = False
        self._world = world
        self._fault = fault
        self._ability = NEWER if fault.is_later else OLDER
        self._until_us = world.scheduler.now_us + _BLOCKED_US_MAX
        self._replaced: tuple[MixedNode, int] | None = None

    def begin(self) -> None:
        """Schedule the first step. Each step schedules the next."""
        self._soon(self._replace_next if self._fault.is_later else self._request_downgrade)

    def _soon(self, action: Callable[[], None]) -> None:
        world = self._world
        world.scheduler.call_in(_POLL_US, lambda: None if world.is_calm or self.is_called_off else action())

    # --- zkstore downgrade ------------------------------------------------------------------------

    def _request_downgrade(self) -> None:
        world, leader = self._world, self._world.find(fx.LEADER)
        if not isinstance(leader, MixedNode) or not isinstance(leader.host, MemberHost):
            self._soon(self._request_downgrade)
            return
        tree = leader.host.replica.tree
        request = downgrade_request.find(tree)
        if leader.ability.versions == OLDER.versions or (request is not None and request.hindrances == ()):
            world.counts["orders done"] += 1
            self._replace_next()
        elif world.scheduler.now_us > self._until_us:
            _write(leader, WITHDRAW_DOWNGRADE)
        else:
            if request is None:
                _write(
                    leader,
                    _multi(
                        _create(DOWNGRADE, b""), _create(ORDER, downgrade_request.encode(DowngradeRequest("alice")))
                    ),
                )
            for path in sorted(tree.overflowed) if request is not None and request.hindrances else ():
                _write(leader, _multi(*_recreate_ops(tree, path)))
            self._soon(self._request_downgrade)

    # --- one server after the other ---------------------------------------------------------------

    def _replace_next(self) -> None:
        world = self._world
        nodes = [node for node in world.nodes.values() if isinstance(node, MixedNode)]
        left = [node for node in nodes if node.ability.versions != self._ability.versions]
        if not left:
            world.counts["rolled"] += 1
            return
        node = min(left, key=lambda node: node.leads)
        if all(map(_serves, nodes)) and self._replaced != (node, node.life):
            self._replaced = node, node.life
            fault = self._fault
            node.replace(fx.Replace(fault.at_ms, node.server_id, fault.down_ms, fault.is_later, False, fault.crashes))
        self._soon(self._replace_next)


def _serves(node: MixedNode) -> bool:
    return isinstance(node.host, MemberHost) and node.host.replica.role.is_serving


def _write(node: MixedNode, request: bytes) -> None:
    """Submit a multi as the super user."""

    def ask(host: SimulatedHost) -> bool:
        assert isinstance(host, MemberHost), "servers with clients have trees"
        server_writes.write(host.replica, Opcode.MULTI, request)
        return True

    node.do(ask)


def _multi(*ops: Op) -> bytes:
    return MultiRequest(ops).encode()


def _create(path: bytes, data: bytes) -> Op:
    return Op(Opcode.CREATE, CreateRequest(path, data, SUPER_ACL, 0))


def _recreate_ops(tree: Tree, path: bytes) -> list[Op]:
    """Return the ops that delete and recreate a queue whose sequence numbers have passed 2147483647."""
    below = sorted((each for each in tree.records if each.startswith(path + b"/")), reverse=True)
    deleted = [Op(Opcode.DELETE, DeleteRequest(each, -1)) for each in (*below, path)]
    return [*deleted, Op(Opcode.CREATE, CreateRequest(path, b"", OPEN_ACL, 0))]
