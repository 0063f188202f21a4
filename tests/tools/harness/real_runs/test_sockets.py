"""Real time and real connections for the simulator's clients."""

import socket
from collections.abc import Iterator

import pytest

from tests.waiting import DEADLINE_S
from tools.harness.real_runs.sockets import Sockets

PATIENCE_US = 5_000_000


class Listening:
    """A `ConnectionHandler` that records its callbacks."""

    def __init__(self) -> None:
        self.data = b""
        self.closed_count = 0

    def received(self, data: bytes) -> None:
        self.data += data

    def closed(self) -> None:
        self.closed_count += 1


@pytest.fixture
def server() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        listening.settimeout(DEADLINE_S)
        yield listening


@pytest.fixture
def sockets(server: socket.socket) -> Iterator[Sockets]:
    world = Sockets({1: server.getsockname()})
    yield world
    world.close()


def run_until_told(sockets: Sockets, handler: Listening, size: int = 0) -> None:
    until_us = sockets.now_us + PATIENCE_US
    while sockets.now_us < until_us and not handler.closed_count and (not size or len(handler.data) < size):
        sockets.run(sockets.now_us + 10_000)


def test_bytes_are_delivered_whether_sent_before_or_after_connecting(sockets: Sockets, server: socket.socket) -> None:
    handler = Listening()
    wire = sockets.connect(1, handler)
    wire.send(b"early")
    accepted, _ = server.accept()
    with accepted:
        accepted.settimeout(DEADLINE_S)
        sockets.run(sockets.now_us + 20_000)
        wire.send(b", late")
        assert accepted.recv(len(b"early, late"), socket.MSG_WAITALL) == b"early, late"
        accepted.sendall(b"answer")
        run_until_told(sockets, handler, 6)
    assert handler.data == b"answer"


def test_a_client_is_notified_once_of_a_closed_connection(sockets: Sockets, server: socket.socket) -> None:
    handler = Listening()
    sockets.connect(1, handler)
    server.accept()[0].close()
    run_until_told(sockets, handler)
    sockets.run(sockets.now_us + 20_000)
    assert handler.closed_count == 1


def test_a_client_is_notified_of_a_refused_connection(sockets: Sockets, server: socket.socket) -> None:
    server.close()
    handler = Listening()
    sockets.connect(1, handler)
    run_until_told(sockets, handler)
    assert handler.closed_count == 1


def test_a_client_that_closes_its_connection_gets_no_callback(sockets: Sockets, server: socket.socket) -> None:
    handler = Listening()
    wire = sockets.connect(1, handler)
    accepted, _ = server.accept()
    sockets.run(sockets.now_us + 20_000)
    wire.send(b"last")
    wire.close()
    with accepted:
        accepted.settimeout(DEADLINE_S)
        assert accepted.recv(100) == b"last"
        assert accepted.recv(100) == b""
    sockets.run(sockets.now_us + 20_000)
    assert handler.closed_count == 0


def test_timers_fire_in_time_order(sockets: Sockets) -> None:
    called: list[str] = []
    now_us = sockets.now_us
    sockets.call_at(now_us + 2_000, lambda: called.append("second"))
    sockets.call_at(now_us + 1_000, lambda: called.append("first"))
    sockets.call_at(now_us + PATIENCE_US, lambda: called.append("never"))
    sockets.run(now_us + 20_000)
    assert called == ["first", "second"]
