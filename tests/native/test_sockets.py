"""The client port on real sockets behaves the same with and without the C extension.

Socket pairs are used because they deliver bytes at once, and in the same portions every time.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from random import Random
from typing import TYPE_CHECKING, Any

import pytest

from tests.net.conftest import World
from tests.trials import trials
from tools.harness.raw_client import connect_request, create, get_data, set_data
from zkstore import limits, native
from zkstore.net.clients.client_socket import ClientSocket, PortSettings

if TYPE_CHECKING:
    from zkstore.native._extension import Extension

IN, OUT = 1, 4


@contextmanager
def port_with(count: int) -> Iterator[tuple[World, list[socket.socket], list[ClientSocket]]]:
    """Yield a world, client sockets with open sessions, and the port's ends, which have small buffers."""
    with closing(World(PortSettings(connections_per_address_max=0))) as world, ExitStack() as stack:
        clients = []
        for number in range(count):
            ours, theirs = socket.socketpair()
            clients.append(stack.enter_context(ours))
            ours.setblocking(False)
            theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4_096)
            world.port.adopt(theirs, ("10.0.0.1", number), ())
            ours.send(connect_request(timeout_ms=20_000))
            world.turn()
            ours.recv(100)
        yield world, clients, list(world.port.clients.values())


def transcript(seed: int) -> list[object]:
    """Return what the clients read, and the port's state for each, after every round."""
    random = Random(seed)
    told: list[object] = []
    with port_with(40) as (world, clients, connections):
        clients[0].send(create(1, b"/small", b"s") + create(2, b"/big", bytes(7_000)))
        world.turn()
        acts: dict[Callable[[socket.socket], object], int] = {
            lambda client: client.send(get_data(1, b"/small")): 20,
            lambda client: client.send(get_data(2, b"/big") * random.choice((1, 3, 12))): 6,
            lambda client: client.send(set_data(3, b"/small", b"t") + get_data(4, b"/big") * 2): 6,
            lambda client: client.send(get_data(5, b"/small")[: random.randint(1, 9)]): 1,
            lambda client: client.shutdown(socket.SHUT_WR): 1,
            lambda client: client.shutdown(socket.SHUT_RD): 1,
            socket.socket.close: 1,  # With unread replies, this causes a reset.
        }
        for _ in range(8):
            for client, act in zip(clients, random.choices(list(acts), list(acts.values()), k=40), strict=True):
                with suppress(OSError):
                    act(client)
            world.turn()
            for client in random.sample(clients, 30):
                with suppress(OSError):
                    told.append(client.recv(1 << 20))
            world.turn()
            for each in connections:
                talk = each.connection
                unsent = b"".join(talk.out)[each.sent_bytes :]
                assert len(unsent) == talk.out_bytes
                told.append((unsent, talk.state, talk.inbox, talk.sent, each.interest, each.is_half_closed))
        told.append((world.replica.stats.connections_lost, world.replica.tree.digest))
    return told


@pytest.mark.parametrize("seed", range(trials(8)))
def test_the_port_does_the_same_both_ways(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    compiled = transcript(seed)
    monkeypatch.setattr(native, "extension", None)
    for one, other in zip(compiled, transcript(seed), strict=True):
        assert one == other


def test_all_that_has_arrived_is_received_in_order_over_several_batches(extension: Extension) -> None:
    with port_with(70) as (world, clients, connections):
        sizes = [(1, 40_000, limits.RECEIVE_BYTES, limits.RECEIVE_BYTES + 1)[number % 4] for number in range(70)]
        sent = [Random(number).randbytes(size) for number, size in enumerate(sizes)]
        for client, data in zip(clients, sent, strict=True):
            client.sendall(data)
        arrived, left = extension.receive_all([(each, IN) for each in world.port.clients], world.port.clients, print)
        assert left == []
        assert list(arrived) == [each.connection for each in connections]
        assert list(arrived.values()) == [data[: limits.RECEIVE_BYTES] for data in sent]


def test_python_receives_where_anything_is_special(extension: Extension) -> None:
    with port_with(6) as (world, clients, connections):
        tls, draining, writable, plain, _silent, _ended = connections
        for client in clients[:4]:
            client.send(b"x")
        clients[5].close()
        channel: Any = object()
        tls.channel, draining.draining_until_ms = channel, 1
        events = [(each.socket.fileno(), IN | OUT if each is writable else IN) for each in connections] + [(-1, IN)]
        arrived, left = extension.receive_all(events, world.port.clients, print)
        assert arrived == {plain.connection: b"x"}
        assert sorted(left) == sorted(events[:3] + events[4:])
        assert [each.socket.recv(9) for each in (tls, draining, writable)] == [b"x"] * 3


def test_a_reset_just_before_the_receive_is_reported_and_not_taken_for_an_end_of_file(extension: Extension) -> None:
    with port_with(1) as (world, [client], [connection]):
        connection.socket.send(b"unread")
        client.close()
        errors: list[tuple[ClientSocket, type[OSError]]] = []
        events = [(connection.socket.fileno(), IN)]
        got = extension.receive_all(events, world.port.clients, lambda each, error: errors.append((each, type(error))))
        assert (got, errors) == (({}, []), [(connection, ConnectionResetError)])


def test_python_sends_where_anything_is_special(extension: Extension) -> None:
    with port_with(9) as (_, clients, connections):
        for each in connections:
            each.connection.send_frame(b"one")
            each.connection.send_frame(b"two")
        tls, draining, waiting, begun, paused, ended, long, plain, unknown = connections
        channel: Any = object()
        tls.channel, draining.draining_until_ms, waiting.interest, begun.sent_bytes = channel, 1, IN | OUT, 1
        paused.connection.paused = True
        ended.connection.end(None)
        long.connection.send_frame(bytes(limits.RECEIVE_BYTES))
        known = {each.connection: each for each in connections if each is not unknown}
        assert extension.send_all([each.connection for each in connections], known) == connections[:7]
        assert (clients[7].recv(9), plain.connection.out, plain.connection.out_bytes) == (b"onetwo", [], 0)
        for client in clients[:7] + clients[8:]:
            with pytest.raises(BlockingIOError):
                client.recv(9)
