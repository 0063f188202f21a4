"""Sends a request, and returns what the replica answers."""

from collections.abc import Callable
from typing import Any

from tests.replica.client import Client
from tests.replica.keeper.frames import Request
from tests.replica.world import World
from zkstore import limits
from zkstore.protocol import jute

MIB = 1 << 20


def turn(world: World) -> None:
    world.port.loop.turn()
    world.run_disk()


def exchange(client: Client, *requests: Request, meanwhile: Callable[[], object] = tuple) -> list[Any]:
    """Send the requests and read all output, as the client port would. Return the replies and the events."""
    connection, output = client.connection, []
    data = b"".join(jute.buffer(jute.int32(1) + jute.int32(opcode) + body) for opcode, body in requests)
    pieces = [data[:6]] + [data[at : at + limits.RECEIVE_BYTES] for at in range(6, len(data), limits.RECEIVE_BYTES)]
    while not client.is_ended and (pieces or connection.flow.hold or connection.waiting):
        if pieces and not connection.flow.is_paused:
            client.receive(pieces.pop(0))
        meanwhile()
        turn(client.world)
        assert connection.out_bytes < 2 * MIB
        output.append(client.output())
    connection.out, connection.out_bytes = output, sum(map(len, output))
    assert (client.world.tree.on_seal, connection.deferred_bytes) == ([], 0)
    return client.take()
