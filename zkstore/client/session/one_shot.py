"""A session for a program that runs one command and exits: one connection on a blocking socket, and no event loop.

Its methods are coroutines like those of `session`, so that both work with `Operations`. But they block instead of
suspending, and `finish` runs them. It receives no watch events. It exists because importing trio would more than double
the time of a single command.
"""

import random
import socket
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from itertools import product
from threading import Thread
from time import monotonic
from typing import Any, Final

from zkstore.client.connect_string import Address
from zkstore.client.session import sasl_login
from zkstore.client.session.frames import (
    CLOSE_S_MAX,
    PING,
    FrameBuffer,
    Heartbeat,
    PlannedRequest,
    Reply,
    auth_rejected_error,
    connection_loss_error,
    shake_hands,
)
from zkstore.common.ipv6_zones import with_numeric_zone
from zkstore.errors import AuthFailedError, ClientError, ConnectionLossError, ProtocolError
from zkstore.limits import PASSWORD_BYTES, RECEIVE_BYTES
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.keeper import Feature
from zkstore.protocol.opcodes import XID_AUTH, XID_NOTIFICATION, XID_PING, Opcode
from zkstore.protocol.records import AuthPacket, ConnectRequest, ReplyHeader, RequestHeader

OPEN_S_MAX: Final = 1.0
"""If opening takes longer, the caller falls back to `connect`, which shows the user what is being tried."""


_Endpoint = tuple[socket.AddressFamily, tuple[Any, ...]]
"""A server's address, in the form that the socket calls take."""


def finish[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("this has to be run by an event loop")


class SocketConnection:
    """A framed blocking socket. A failure raises ConnectionLossError, and silence raises TimeoutError."""

    def __init__(self, stream: socket.socket) -> None:
        self.stream = stream
        self._received = FrameBuffer()

    async def send(self, data: bytes) -> None:
        """Send one or more complete frames."""
        try:
            self.stream.sendall(data)
        except OSError as error:
            raise ConnectionLossError(f"the connection broke: {error}") from error

    async def receive(self) -> list[bytes]:
        """Wait for bytes, and return the payloads of the frames that they complete, which may be none."""
        try:
            data = self.stream.recv(RECEIVE_BYTES)
        except TimeoutError:
            raise
        except OSError as error:
            raise ConnectionLossError(f"the connection broke: {error}") from error
        if not data:
            raise ConnectionLossError("the server closed the connection")
        return self._received.add(data)


class OneShotSession:
    """An established session that does not reconnect."""

    def __init__(self, connection: SocketConnection, server: Address, timeout_ms: int, frames: list[bytes]) -> None:
        self.features: frozenset[Feature] | None = None
        self._connection = connection
        self._server = server
        self._heartbeat = Heartbeat.of(timeout_ms)
        self._frames = frames
        self._xid = 0
        self._identities_sent = 0
        self._end: ClientError | AuthFailedError | None = None

    @property
    def host(self) -> str:
        return self._server.host

    async def send_identities(self, identities: Iterable[tuple[str, bytes | None]]) -> None:
        """Send the client's identities. A rejection is raised by the next request."""
        for scheme, credential in identities:
            if scheme == sasl_login.SCHEME:
                try:
                    await sasl_login.log_in_by(self, credential)
                except AuthFailedError as error:
                    self._end = error
                    return
                continue
            packet = (
                RequestHeader(XID_AUTH, Opcode.AUTH).encode()
                + AuthPacket(type=0, scheme=scheme, credential=credential).encode()
            )
            await self._connection.send(jute.buffer(packet))
            self._identities_sent += 1

    async def request(self, opcode: int, body: bytes = b"", on_reply: Callable[[int], None] | None = None) -> Reply:
        """See `RequestSender.request`. After an error, every further request fails too."""
        (reply,) = await self.request_all([PlannedRequest(opcode, body, on_reply)])
        return reply

    async def request_all(self, requests: Sequence[PlannedRequest]) -> list[Reply]:
        if self._end is not None:
            raise self._end
        xids = [XID_AUTH if request.opcode == Opcode.AUTH else self._next_xid() for request in requests]
        frames = [
            jute.buffer(RequestHeader(xid, request.opcode).encode() + request.body)
            for xid, request in zip(xids, requests, strict=True)
        ]
        replies = []
        try:
            self._connection.stream.settimeout(self._heartbeat.silence_s_max)
            await self._connection.send(b"".join(frames))
            for xid, request in zip(xids, requests, strict=True):
                header, reply = await self._receive_reply(xid)
                if request.on_reply is not None:
                    request.on_reply(header.code)
                replies.append(Reply(header.code, reply))
        except AuthFailedError as error:
            self._end = error
            raise
        except (ConnectionLossError, ProtocolError) as error:
            self._end = connection_loss_error(max(frames, key=len), f"lost the connection to {self._server}: {error}")
            raise self._end from error
        return replies

    def _next_xid(self) -> int:
        self._xid += 1
        return self._xid

    async def _receive_reply(self, xid: int) -> tuple[ReplyHeader, Reader]:
        while True:
            while not self._frames:
                self._frames = await self._receive()
            reply = Reader(self._frames.pop(0))
            header = ReplyHeader.decode(reply)
            if header.xid == XID_AUTH and header.code == AuthFailedError.code:
                raise auth_rejected_error()
            if header.xid == XID_AUTH and self._identities_sent:
                self._identities_sent -= 1
            elif header.xid == xid:
                return header, reply
            elif header.xid > xid and header.xid not in (XID_PING, XID_NOTIFICATION):
                raise ProtocolError(f"a reply to request {header.xid}, which is not the next one")
            # Anything else is skipped, such as the reply to an interrupted request.

    async def _receive(self) -> list[bytes]:
        """Wait for frames for as long as the server answers pings."""
        since = monotonic()
        self._connection.stream.settimeout(self._heartbeat.ping_s)
        while True:
            try:
                return await self._connection.receive()
            except TimeoutError:
                if monotonic() - since >= self._heartbeat.silence_s_max:
                    raise ConnectionLossError(self._heartbeat.too_silent()) from None
                await self._connection.send(PING)

    async def close(self) -> None:
        """Close the session on the server too, so that its ephemerals are deleted at once."""
        self._heartbeat = Heartbeat(CLOSE_S_MAX, CLOSE_S_MAX)
        with self._connection.stream, suppress(ClientError, AuthFailedError):
            await self.request(Opcode.CLOSE_SESSION)


def open_session(
    addresses: Sequence[Address], *, timeout_ms: int, identities: Iterable[tuple[str, bytes | None]], read_only: bool
) -> OneShotSession | None:
    """Open a session with one of these servers. Returns None if none of them grants one quickly.

    `read_only` accepts a server without a quorum, but only as a last resort, because its data may be stale.
    """
    budget_s = min(OPEN_S_MAX, timeout_ms / 1000)
    servers = _look_up(addresses, budget_s / 2)
    random.shuffle(servers)
    read_only_rounds = (False, True) if read_only else (False,)
    for accepts_read_only, (address, place) in product(read_only_rounds, servers):
        stream: socket.socket | None = None
        try:
            stream = _dial(place, budget_s / len(servers))
            connection = SocketConnection(stream)
            # The zeros are the protocol version, the last zxid seen, and the session id, which asks for a new session.
            request = ConnectRequest(
                protocol_version=0,
                last_zxid_seen=0,
                timeout_ms=timeout_ms,
                session_id=0,
                password=bytes(PASSWORD_BYTES),
                read_only=accepts_read_only,
            )
            response, frames = finish(shake_hands(connection, request))
            if response.timeout_ms > 0:  # A server refuses a session by granting the timeout 0.
                session = OneShotSession(connection, address, response.timeout_ms, frames)
                finish(session.send_identities(identities))
                stream = None
                return session
        except OSError, ConnectionLossError, ProtocolError:
            continue
        finally:
            if stream is not None:
                stream.close()
    return None


def _look_up(addresses: Sequence[Address], timeout_s: float) -> list[tuple[Address, _Endpoint]]:
    """Resolve the addresses, and return the servers that were found within `timeout_s`."""
    found: list[tuple[Address, _Endpoint]] = []

    def look_up(address: Address) -> None:
        with suppress(OSError, UnicodeError):
            infos = socket.getaddrinfo(with_numeric_zone(address.host), address.port, type=socket.SOCK_STREAM)
            found.extend([(address, (family, place)) for family, _, _, _, place in infos])

    # Use threads, because getaddrinfo has no timeout.
    threads = [Thread(target=look_up, args=(address,), daemon=True) for address in addresses]
    until_s = monotonic() + timeout_s
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, until_s - monotonic()))
    return list(found)


def _dial(place: _Endpoint, timeout_s: float) -> socket.socket:
    """Connect a socket on which every operation times out after `timeout_s`. Raises OSError."""
    family, socket_address = place
    stream = socket.socket(family, socket.SOCK_STREAM)
    try:
        stream.settimeout(timeout_s)
        stream.connect(socket_address)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    except OSError:
        stream.close()
        raise
    return stream
