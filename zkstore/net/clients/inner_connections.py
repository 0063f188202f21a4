"""Connections without a socket, through which the server itself acts for its HTTP callers.

The replica treats them like any other: ACLs, quotas, limits and the audit log apply, and history names the caller. The
client port serves them in its turns, so the writes of many callers share one commit.
"""

from collections.abc import Awaitable, Callable, Iterable
from itertools import islice
from typing import Final, NamedTuple

import trio

from zkstore import limits
from zkstore.common import system
from zkstore.model.acl import Identity
from zkstore.replica.clients.authentication import add_identities
from zkstore.replica.connection import ClientConnection
from zkstore.replica.replica import Replica
from zkstore.replica.waiting import ConnectionState

_FED_AT_ONCE: Final = 64

type Receiver = Callable[[bytes], None]
"""Takes a connection's output, and b"" when the connection has ended. It runs within a turn, so it must be brief."""


class InnerCaller(NamedTuple):
    """On whose behalf a connection acts. The caller has authenticated as `identities`, and needs no further login.

    ACLs are checked against `host`, and `http_address` is for the audit log.
    """

    host: str
    port: int
    identities: tuple[Identity, ...]
    http_address: str


class InnerConnection:
    """The client's end of one connection."""

    def __init__(self, connection: ClientConnection, receiver: Receiver, wake: Callable[[InnerConnection], None]):
        self.connection = connection
        self.receiver = receiver
        self.unread = bytearray()
        self.is_closed = False
        self._wake = wake

    def send(self, data: bytes) -> None:
        """Queue bytes for the port's next turn."""
        if not self.is_closed:
            self.unread += data
            self._wake(self)

    def close(self) -> None:
        """Drop the connection in the port's next turn. Its session stays until it expires."""
        if not self.is_closed:
            self.is_closed = True
            self._wake(self)


class InnerConnections:
    """One port's inner connections. The port calls `feed` when `descriptor` is readable, and `deliver` with output."""

    def __init__(self, replica: Replica, log_end: Callable[[ClientConnection, str], None]) -> None:
        self.by_connection: dict[ClientConnection, InnerConnection] = {}
        self._replica = replica
        self._log_end = log_end
        self._due: dict[InnerConnection, None] = {}
        self._wakeup: system.Wakeup | None = system.Wakeup()
        self.descriptor = self._wakeup.descriptor

    def open(self, caller: InnerCaller, receiver: Receiver, fixed_bytes: int) -> InnerConnection:
        """Open a connection that takes `fixed_bytes` while idle. Raises ConnectionRefusedError."""
        if self._wakeup is None:
            raise ConnectionRefusedError("the server has stopped")
        if (refusal := self._replica.memory.refusal_reason(fixed_bytes)) is not None:
            raise ConnectionRefusedError(refusal)
        connection = self._replica.open_connection((caller.host, caller.port), fixed_bytes)
        connection.is_preauthenticated = True
        connection.http_address = caller.http_address
        inner = self.by_connection[connection] = InnerConnection(connection, receiver, self._wake)
        add_identities(self._replica, connection, caller.identities)
        return inner

    def dialler(self, caller: InnerCaller) -> Callable[[object], Awaitable[trio.abc.Stream]]:
        """Return the `dial` function for a whole client."""

        async def dial(_address: object) -> trio.abc.Stream:
            return InnerStream(self, caller)

        return dial

    def _wake(self, inner: InnerConnection) -> None:
        if not self._due and self._wakeup is not None:
            self._wakeup.set()
        self._due[inner] = None

    def feed(self) -> None:
        """Pass on the queued input. Like a socket, a connection is read in pieces, and not while it is paused."""
        arrived = []
        for inner in list(islice(self._due, _FED_AT_ONCE)):
            del self._due[inner]
            connection = inner.connection
            if inner.is_closed:
                self._drop(inner)
            elif inner.unread and not connection.flow.is_paused:
                data = inner.unread.take_bytes(min(len(inner.unread), limits.RECEIVE_BYTES))
                connection.stats.transferred_bytes += len(data)
                arrived.append((connection, data))
                if inner.unread:
                    self._due[inner] = None
        if not self._due and self._wakeup is not None:
            self._wakeup.clear()
        self._replica.receive_all(arrived)

    def deliver(self, ready: Iterable[ClientConnection]) -> None:
        """Hand over the output of those connections that are inner ones."""
        for connection in ready:
            if (inner := self.by_connection.get(connection)) is None:
                continue
            if connection.out:
                data = b"".join(connection.out)
                connection.out.clear()
                connection.out_bytes = 0
                connection.stats.transferred_bytes += len(data)
                inner.receiver(data)
            if connection.state is ConnectionState.ENDED:
                if connection.end_reason is not None:
                    self._log_end(connection, connection.end_reason)
                self._drop(inner)
            elif self._replica.gate.on_sent(connection) and inner.unread:
                self._wake(inner)

    def _drop(self, inner: InnerConnection) -> None:
        if self.by_connection.pop(inner.connection, None) is not None:
            inner.is_closed = True
            inner.unread.clear()
            inner.connection.on_socket_closed()
            inner.receiver(b"")
            del inner.receiver  # It refers back to the connection, and a server rarely collects such cycles.

    def close(self) -> None:
        """Drop all connections, and open no more."""
        for inner in list(self.by_connection.values()):
            self._drop(inner)
        if self._wakeup is not None:
            self._wakeup.close()
            self._wakeup = None


class InnerStream(trio.abc.Stream):
    """An inner connection as a stream. Raises ConnectionRefusedError."""

    def __init__(self, connections: InnerConnections, caller: InnerCaller) -> None:
        self._received = bytearray()
        self._has_news = trio.Event()
        self._inner = connections.open(caller, self._receive, limits.INNER_CLIENT_BYTES)

    def _receive(self, data: bytes) -> None:
        self._received += data
        self._has_news.set()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Return the next output, or b"" at its end."""
        await self._has_news.wait()
        data = self._received.take_bytes(min(len(self._received), max_bytes or limits.RECEIVE_BYTES))
        if not self._received and not self._inner.is_closed:
            self._has_news = trio.Event()
        return data

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Queue bytes. The client's own window limits how many."""
        await trio.lowlevel.checkpoint()
        self._inner.send(bytes(data))

    async def wait_send_all_might_not_block(self) -> None:
        """Return at once."""
        await trio.lowlevel.checkpoint()

    async def aclose(self) -> None:
        """Drop the connection."""
        self._inner.close()
        await trio.lowlevel.checkpoint()
