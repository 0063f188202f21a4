"""An ensemble of peers whose disks can be slow."""

from tests.consensus.harness import Node, World, members
from zkstore.consensus import effects as fx
from zkstore.protocol.versions import DEFAULT_SUPPORT


def ensemble(*voters: int, **settings: object) -> World:
    """Return a world in which the last server leads, and followers get LeaderAcks."""
    world = World(members(*(voters or (1, 2, 3))), **settings)
    world.start()
    for node in world.nodes.values():
        node.peer.set_abilities(dict.fromkeys(world.nodes, DEFAULT_SUPPORT))
    world.run(500)
    assert world.leader().server_id == max(world.nodes)
    return world


def write(world: World, duration_ms: int, *limping: Node, takes_ms: int = 300) -> None:
    """Propose every 50 ms. At the `limping` servers, each write of all that has queued up `takes_ms`."""
    writing = dict.fromkeys(limping, 1)
    for node in limping:
        node.is_slow = True
    for passed_ms in range(50, duration_ms + 1, 50):
        for node in world.nodes.values():
            if node.is_up and node.peer.can_propose:
                node.propose()
        world.run(50)
        if passed_ms % takes_ms == 0:
            for node in limping:
                node.step_disk(min(writing[node], len(node.pending_disk)))
                writing[node] = len(node.pending_disk)
            world.deliver()


def recover(world: World, *nodes: Node) -> None:
    for node in nodes:
        node.is_slow = False
        node.call("tick")
    world.run(3_000)
    world.check_agreement()


def warnings(node: Node) -> list[str]:
    return [effect.text for effect in node.story if isinstance(effect, fx.LogLine) and effect.is_warning]
