"""The client port serves more sockets than one batch holds, while some are full, half closed or reset.

Socket pairs are used because they deliver bytes at once, and in the same portions every time.
"""

import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from random import Random

import pytest

from tests.net.conftest import World
from tests.trials import trials
from tools.harness.raw_client import connect_request, create, get_data, set_data
from zkstore.net.clients.client_socket import PortSettings
from zkstore.protocol.jute import Reader

pytestmark = pytest.mark.request_path


@pytest.fixture
def crowd() -> Iterator[tuple[World, list[socket.socket]]]:
    """A world, and client sockets with open sessions. The port's ends have small buffers."""
    with closing(World(PortSettings(connections_per_address_max=0))) as world, ExitStack() as stack:
        clients = []
        for number in range(40):
            ours, theirs = socket.socketpair()
            clients.append(stack.enter_context(ours))
            ours.setblocking(False)
            theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4_096)
            world.adopt(theirs, number)
            ours.send(connect_request(timeout_ms=20_000))
            world.turn()
            ours.recv(100)
        yield world, clients


def xids_of(replies: bytes) -> list[int]:
    reader, xids = Reader(replies), []
    while reader.remaining:
        xids.append(Reader(reader.buffer() or b"").int32())
    return xids


@pytest.mark.parametrize("seed", range(trials(8)))
def test_each_client_that_stays_gets_all_its_replies_in_order(
    crowd: tuple[World, list[socket.socket]], seed: int
) -> None:
    (world, clients), random = crowd, Random(seed)
    clients[0].send(create(1, b"/small", b"s") + create(2, b"/big", bytes(7_000)))
    world.turn()
    clients[0].recv(100)
    requests = (get_data(1, b"/small"), get_data(2, b"/big"), set_data(3, b"/small", b"t"))
    asked: dict[socket.socket, list[int]] = {client: [] for client in clients}
    received = dict.fromkeys(clients, b"")

    def read(readers: list[socket.socket]) -> None:
        for client in readers:
            with suppress(BlockingIOError):
                received[client] += client.recv(1 << 20)
        world.turn()
        for each in world.port.clients.values():
            assert sum(map(len, each.connection.out)) - each.sent_bytes == each.connection.out_bytes

    for _ in range(8):
        for client in clients:
            xids = random.choices((1, 2, 3), k=random.choice((1, 1, 3, 12)))
            client.sendall(b"".join(requests[xid - 1] for xid in xids))
            asked[client] += xids
        clients.pop().shutdown(socket.SHUT_WR)
        del asked[gone := clients.pop()]
        gone.close()  # With unread replies, this causes a reset.
        world.turn()
        read(random.sample(clients, len(clients) // 2))
    for _ in range(200):
        read(list(asked))
    assert {client: xids_of(received[client]) for client in asked} == asked
    assert len(world.port.clients) == len(clients)


def test_a_request_of_several_reads_takes_one_turn(crowd: tuple[World, list[socket.socket]]) -> None:
    world, (client, *_) = crowd
    client.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 200_000)
    client.sendall(create(1, b"/large", bytes(150_000)))
    world.turn()
    assert xids_of(client.recv(100)) == [1]
