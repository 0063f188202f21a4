"""Carries out a case's lasting `Slowness`, until all faults end. `plans.slowness` describes the kinds."""

from functools import partial

from tools.harness.plans.case import Slowness
from tools.harness.plans.slowness import DISTANT, NARROW, STALLS
from tools.sim.world.node import Node, NodeWorld

_RETRY_MS = 100


class SlowServers:
    """Keeps servers slow.

    Attributes:
        stalled: the servers that stand still just now because they are slow, and not for a fault.
    """

    def __init__(self, world: NodeWorld) -> None:
        self.stalled: set[int] = set()
        self._world = world
        for slowness in world.case.slowness:
            world.later(slowness.at_ms, partial(self._begin, slowness))

    def _begin(self, slowness: Slowness) -> None:
        world = self._world
        if (node := world.find(slowness.server)) is None:
            world.later(_RETRY_MS, partial(self._begin, slowness))
            return
        world.counts[f"slow: {slowness.kind}"] += 1
        routes = [route for pair, route in world.network.routes.items() if node.server_id in pair]
        if slowness.kind == DISTANT:
            for route in routes:
                route.late_us = 1000 * slowness.for_ms
        elif slowness.kind == NARROW:
            for route in routes:
                route.late_byte_ns = slowness.for_ms
        else:
            again = slowness if slowness.kind == STALLS else slowness._replace(server=node.server_id)
            world.later(slowness.every_ms, partial(self._begin, again))
            if node.host is not None and not node.is_paused:
                self.stalled.add(node.server_id)
                node.pause()
                world.later(slowness.for_ms, partial(self._wake, node, node.life))

    def _wake(self, node: Node, life: int) -> None:
        self.stalled.discard(node.server_id)
        if node.life == life:
            node.resume()
