"""Passes a command's requests to the server one at a time. Before each write, others may act, or the command fails."""

import select
import signal
import socket
import struct
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from enum import StrEnum
from typing import Final

from tools.harness import raw_client
from zkstore.protocol.opcodes import WRITES, XID_NOTIFICATION, Opcode
from zkstore.testing.ports import free_ports

_HEADER: Final = struct.Struct(">ii")
_CONNECTIONS_MAX: Final = 64
_CLOSE_XID: Final = 0x7FFFFFFF


class Interruption(StrEnum):
    """What happens to a command at one of its writes."""

    REQUEST_LOST = "request lost"
    REPLY_LOST = "reply lost"
    SESSION_ENDED = "session ended"
    """The command cannot tidy up."""
    KILLED = "kill -9"
    """The same, and the user gets no further output."""
    SERVER_DIED = "server died"
    """No connection succeeds until `Stepper.drain`."""
    CTRL_C = "Ctrl-C"
    TERMINATED = "SIGTERM"
    TERMINAL_LOST = "SIGHUP"
    """The user gets no further output."""


SIGNALS: Final = {
    Interruption.CTRL_C: signal.SIGINT,
    Interruption.TERMINATED: signal.SIGTERM,
    Interruption.TERMINAL_LOST: signal.SIGHUP,
}
"""These are only for a command that runs in this process's main thread, and handles them."""


class Stepper:
    """A relay at `address` that leads to `server`. It calls `before_write` when all earlier requests have replies."""

    def __init__(self, server: tuple[str, int], before_write: Callable[[], Interruption | None]) -> None:
        (port,) = free_ports(1)
        self.address = f"127.0.0.1:{port}"
        self._server = server
        self._before_write = before_write
        self._listener = socket.create_server(("127.0.0.1", port))
        self._clients: list[socket.socket] = []
        self._outside_relays: dict[socket.socket, Future[None]] = {}
        self._is_closed = False
        self._plays_dead = False
        self._threads = ThreadPoolExecutor(_CONNECTIONS_MAX, "stepper")
        self._accepting = self._threads.submit(self._accept)
        self._relays: list[Future[None]] = []

    def relay(self, client: socket.socket, server: socket.socket) -> Future[None]:
        """Take over two connected sockets, such as those of a session within the server's process."""
        client.setblocking(True)
        self._clients.append(client)
        relay = self._threads.submit(self._run, client, server)
        self._relays.append(relay)
        return relay

    def drain(self) -> None:
        """End the connections to `address`, as a command's exit does, and wait for their last requests."""
        while self._outside_relays:
            client, relay = self._outside_relays.popitem()
            _shut_down(client)
            relay.result()
        self._plays_dead = False

    def close(self) -> None:
        """End all connections, and raise what `before_write` has raised."""
        self._is_closed = True
        with self._listener, socket.create_connection(self._listener.getsockname()):
            self._accepting.result()
        for client in self._clients:
            _shut_down(client)
        self._threads.shutdown()
        for relay in self._relays:
            relay.result()

    def _accept(self) -> None:
        while True:
            client, _ = self._listener.accept()
            if self._is_closed:
                client.close()
                return
            if self._plays_dead:
                client.close()
                continue
            server = socket.create_connection(self._server)
            for each in (client, server):
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._outside_relays[client] = self.relay(client, server)

    def _run(self, client: socket.socket, server: socket.socket) -> None:
        with client, server, suppress(ConnectionError):
            _pass_frame(client, server)  # the handshake
            _pass_frame(server, client)
            poller = select.poll()
            poller.register(client, select.POLLIN)
            poller.register(server, select.POLLIN)
            while True:
                if server.fileno() in dict(poller.poll()):
                    _pass_frame(server, client)
                else:
                    client.sendall(self._answer(_receive(client), server))

    def _answer(self, request: bytes, server: socket.socket) -> bytes:
        """Return the server's answer to a request. Raises ConnectionError to cut the client off."""
        _, opcode = _HEADER.unpack_from(request)
        is_write = opcode in WRITES and opcode != Opcode.CLOSE_SESSION
        interruption = self._before_write() if is_write else None
        if interruption is Interruption.REQUEST_LOST:
            raise ConnectionResetError
        if interruption in SIGNALS:
            signal.pthread_kill(threading.main_thread().ident or 0, SIGNALS[interruption])
        answer = _exchange(server, raw_client.frame(request))
        if interruption in (Interruption.SESSION_ENDED, Interruption.KILLED):
            _exchange(server, raw_client.request(_CLOSE_XID, Opcode.CLOSE_SESSION))
        if interruption is Interruption.SERVER_DIED:
            self._plays_dead = True
        if interruption is not None and interruption not in SIGNALS:
            raise ConnectionResetError
        return answer


def _exchange(server: socket.socket, frame: bytes) -> bytes:
    """Send a request, and return its reply with the watch events that precede it."""
    server.sendall(frame)
    frames = b""
    while True:
        payload = _receive(server)
        frames += raw_client.frame(payload)
        xid, _ = _HEADER.unpack_from(payload)
        if xid != XID_NOTIFICATION:
            return frames


def _pass_frame(source: socket.socket, sink: socket.socket) -> None:
    sink.sendall(raw_client.frame(_receive(source)))


def _receive(source: socket.socket) -> bytes:
    return _read(source, int.from_bytes(_read(source, 4)))


def _read(source: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        chunk = source.recv(size - len(data), socket.MSG_WAITALL)
        if not chunk:
            raise ConnectionResetError
        data += chunk
    return data


def _shut_down(client: socket.socket) -> None:
    with suppress(OSError):  # Its relay may have closed it.
        client.shutdown(socket.SHUT_RDWR)
