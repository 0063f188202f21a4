"""A simulated operator that restarts one server after the other, as `zkstore manual upgrade` describes."""

from typing import Final

from tools.harness.plans.faults import Roll
from tools.sim.world.member_host import MemberHost
from tools.sim.world.node import Node
from tools.sim.world.world import World

_POLL_US: Final = 100_000


class RollingRestart:
    """One pass over all members. It ends early when the faults end, or when `is_called_off` is set."""

    def __init__(self, world: World, fault: Roll) -> None:
        self.is_called_off = False
        self._world = world
        self._fault = fault
        self._lives = {server_id: node.life for server_id, node in world.nodes.items()}
        self._stopping: tuple[Node, int] | None = None

    def step(self) -> None:
        """Restart the next member if all are serving, and schedule the next step."""
        world = self._world
        if world.is_calm or self.is_called_off:
            return
        members = [node for server_id, node in world.nodes.items() if server_id in world.observer.config.by_id]
        left = [node for node in members if node.life == self._lives[node.server_id]]
        if not left:
            world.counts["rolled"] += 1
            return
        is_stopping = any(self._stopping == (node, node.life) for node in members)
        if all(map(_serves, members)) and not is_stopping:
            self._restart(min(left, key=lambda node: node.leads))
        world.scheduler.call_in(_POLL_US, self.step)

    def _restart(self, node: Node) -> None:
        def start_later() -> None:
            self._world.later(self._fault.down_ms, node.boot)

        self._stopping = node, node.life
        if self._fault.crashes:
            node.crash(0)
            start_later()
        else:
            node.stop(start_later)


def _serves(node: Node) -> bool:
    return isinstance(node.host, MemberHost) and node.host.replica.role.is_serving and not node.is_paused
