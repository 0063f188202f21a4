"""The acceptor: listening, moving to other ports, and pausing when descriptors run out."""

import errno
import select
import socket
from collections.abc import Iterator

import pytest

from tests.net.peers.ensemble import Ensemble, Server, vote
from zkstore.net.acceptor import Acceptor
from zkstore.net.listeners import Encryption, Listener, listen


class ExhaustedListener(socket.socket):
    """Listens in a process that has no descriptors left."""

    complaint = errno.EMFILE

    def accept(self) -> tuple[socket.socket, object]:
        raise OSError(self.complaint, "Too many open files")


@pytest.fixture
def epoll() -> Iterator[select.epoll]:
    with select.epoll() as epoll:
        yield epoll


def acceptor_of(epoll: select.epoll, *listeners: Listener) -> Acceptor:
    acceptor = Acceptor(epoll, "nobody gets in", lambda: None)
    acceptor.listen_on(listeners)
    return acceptor


def test_without_descriptors_it_pauses_and_then_goes_on(epoll: select.epoll, caplog: pytest.LogCaptureFixture) -> None:
    listening = ExhaustedListener()
    listening.bind(("127.0.0.1", 0))
    listening.listen()
    acceptor = acceptor_of(epoll, Listener(listening))
    with socket.create_connection(listening.getsockname()):
        assert epoll.poll(0) == [(listening.fileno(), select.EPOLLIN)]
        assert list(acceptor.accept(listening.fileno(), 10_000)) == []
        assert epoll.poll(0) == []
        line = "nobody gets in: Too many open files; raise the limit on open files (ulimit -n)"
        assert caplog.messages == [line]
        acceptor.tick(10_499)
        assert epoll.poll(0) == []
        acceptor.tick(10_500)
        assert epoll.poll(0) == [(listening.fileno(), select.EPOLLIN)]
        for now_ms in range(10_500, 20_000, 500):
            assert list(acceptor.accept(listening.fileno(), now_ms)) == []
            acceptor.tick(now_ms)
        assert len(caplog.messages) == 1, "it is told again at once"
        acceptor.tick(20_000)
        assert caplog.messages[1:] == [f"19 more times: {line}"]
    acceptor.close()


def test_a_listener_that_is_added_during_a_pause_is_paused_too(epoll: select.epoll) -> None:
    exhausted = ExhaustedListener()
    acceptor = acceptor_of(epoll, Listener(exhausted))
    assert list(acceptor.accept(exhausted.fileno(), 0)) == []
    moved = listen("127.0.0.1", 0, None)
    acceptor.listen_on(moved)
    with socket.create_connection(moved[0].socket.getsockname()):
        assert epoll.poll(0) == []
        acceptor.tick(500)
        assert epoll.poll(0) == [(moved[0].socket.fileno(), select.EPOLLIN)]
    acceptor.close()


def test_a_connection_that_is_gone_before_it_is_accepted_is_skipped(
    epoll: select.epoll, caplog: pytest.LogCaptureFixture
) -> None:
    listening = ExhaustedListener()
    listening.complaint = errno.ECONNABORTED
    acceptor = acceptor_of(epoll, Listener(listening))
    assert list(acceptor.accept(listening.fileno(), 0)) == []
    assert caplog.messages == []
    acceptor.close()


def test_accepted_connections_come_with_their_address_and_encryption(epoll: select.epoll) -> None:
    listeners = listen("127.0.0.1", 0, None, Encryption.EITHER)
    acceptor = acceptor_of(epoll, *listeners)
    descriptor = listeners[0].socket.fileno()
    with socket.create_connection(listeners[0].socket.getsockname()) as caller:
        [(accepted, where, encryption)] = acceptor.accept(descriptor, 0)
        assert (where, encryption) == (caller.getsockname(), Encryption.EITHER)
        accepted.close()
    acceptor.close()
    assert descriptor not in acceptor


def test_a_listener_that_is_kept_in_a_move_stays_open_and_the_others_are_closed(epoll: select.epoll) -> None:
    [kept], [left], [new] = (listen("127.0.0.1", 0, None) for _ in range(3))
    acceptor = acceptor_of(epoll, kept, left)
    acceptor.listen_on([kept, new])
    assert acceptor.listeners == [kept, new]
    assert left.socket.fileno() < 0
    for listener in (kept, new):
        socket.create_connection(listener.socket.getsockname()).close()
        assert epoll.poll(1) == [(listener.socket.fileno(), select.EPOLLIN)]
        assert len([each[0].close() for each in acceptor.accept(listener.socket.fileno(), 0)]) == 1
    acceptor.close()


@pytest.mark.trio
async def test_a_server_may_move_to_another_port_and_keeps_its_connections(three: Ensemble) -> None:
    moved = listen("127.0.0.1", 0, None)
    three[1].port.listen_on(moved)
    accepted = await three.link(1, 2)
    late = Server(4)
    late.port.set_members({1: [moved[0].socket.getsockname()]})
    three[1].port.admission.admits = lambda server_id: server_id == 4
    await three.start(late)
    three.tell(4, 1, vote(4))
    three.tell(2, 1, vote(2))
    await three.settle()
    assert sorted(three[1].votes) == [vote(2), vote(4)]
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(three[1].address)
    assert three[2].port.is_open(accepted)


def test_an_ipv4_client_of_a_dual_stack_socket_has_a_plain_address(epoll: select.epoll) -> None:
    [listener] = listen("0.0.0.0", 0, None)
    listener.socket.setblocking(False)
    acceptor = acceptor_of(epoll, listener)
    with socket.create_connection(("127.0.0.1", listener.socket.getsockname()[1])) as client:
        epoll.poll(5)
        [(accepted, address, _)] = acceptor.accept(listener.socket.fileno(), 0)
        assert address == client.getsockname()
        accepted.close()
    acceptor.close()
