"""Builds request frames and trees, and runs a replica turn by turn."""

from struct import Struct

from tests.replica.client import Client, Reply, Verbs
from tests.replica.world import World
from tools.harness.turns import has_outstanding
from zkstore.model.acl import OPEN_ACL, Acl

TURN_NS = 200_000
_HEAD = Struct(">iii")


class Frames(Verbs[bytes]):
    """Each method returns its request's frame, with rising xids."""

    def __init__(self) -> None:
        self.xid = 0

    def _do(self, opcode: int, body: bytes) -> bytes:
        self.xid += 1
        return _HEAD.pack(8 + len(body), self.xid, opcode) + body


def turn(world: World, *arrivals: tuple[Client, bytes], has_disk: bool = True) -> int:
    """Take one turn, let the disk finish, and return the work."""
    began_ns = world.replica.turns.work_ns
    world.port.loop.turn([[(client.connection, data) for client, data in arrivals]])
    if has_disk:
        world.run_disk()
    return world.replica.turns.work_ns - began_ns


def finish(world: World, *clients: Client) -> list[list[Reply]]:
    """Take turns until nothing is left, and return each client's replies."""
    replies = [client.replies() for client in clients]
    while (
        world.replica.turns.is_busy
        or has_outstanding(world.replica)
        or any(c.connection.flow.hold or c.connection.out for c in clients)
    ):
        turn(world)
        for client, got in zip(clients, replies, strict=True):
            got += client.replies()
    return replies


def plant(world: World, paths: list[bytes], acl: tuple[Acl, ...] = OPEN_ACL) -> None:
    planter, frames = world.client(), Frames()
    turn(world, (planter, b"".join(frames.create(path, acl=acl) for path in paths)))
    assert {reply.code for reply in finish(world, planter)[0]} == {0}
