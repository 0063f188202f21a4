"""One connection through the proxy: it passes frames both ways, and can lose a request or its reply."""

import select
import socket
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from zkstore.common.system import clock_s
from zkstore.errors import AuthRequiredError, ProtocolError
from zkstore.protocol import jute, keeper_handshake
from zkstore.protocol.jute import Reader
from zkstore.protocol.noop_write import NOOP_WRITE_BODY
from zkstore.protocol.opcodes import XID_EXPIRY, XID_NOTIFICATION, Opcode
from zkstore.protocol.records import ConnectRequest, ConnectResponse, RequestHeader
from zkstore.testing.hidden_config import hide_config
from zkstore.testing.requests import Operations, Request

REQUESTS: Final = "requests"
REPLIES: Final = "replies"
REPLY_S_MAX: Final = 30.0


class _Input:
    """Reads a socket, and calls `on_chunk` whenever bytes arrive. Raises OSError, also at the end of the stream."""

    def __init__(self, source: socket.socket, on_chunk: Callable[[], None] = lambda: None) -> None:
        self._source = source
        self._on_chunk = on_chunk
        self._buffer = bytearray()

    def peek(self, count: int) -> bytes:
        while len(self._buffer) < count:
            chunk = self._source.recv(1 << 16)
            self._on_chunk()
            if not chunk:
                raise ConnectionResetError("the connection was closed")
            self._buffer += chunk
        return bytes(self._buffer[:count])

    def take(self, count: int) -> bytes:
        taken = self.peek(count)
        del self._buffer[:count]
        return taken

    def frame(self) -> bytes:
        return self.take(4 + int.from_bytes(self.peek(4)))

    def is_readable(self, timeout_s: float) -> bool:
        poller = select.poll()
        poller.register(self._source, select.POLLIN)
        return bool(self._buffer or poller.poll(timeout_s * 1000))

    def copy_to(self, sink: socket.socket) -> None:
        while self.peek(1):
            sink.sendall(self.take(len(self._buffer)))


class Hooks(NamedTuple):
    """The proxy's callbacks for a relay. Each may block, or raise OSError to end the connection.

    Attributes:
        on_chunk: bytes have arrived in this direction.
        on_handshake: returns the handshake to pass on. For a four-letter word or TLS, it is given an empty handshake.
        on_session: the server has replied to the handshake. The hook returns the timeout to tell the client.
        on_request: records a request by its opcode and body, and gives it its fault.
        on_event: a watch event is on its way to the client.
    """

    on_chunk: Callable[[Relay, str], None]
    on_handshake: Callable[[Relay, bytes], bytes]
    on_session: Callable[[Relay, ConnectResponse], int]
    on_request: Callable[[Relay, int, bytes], tuple[Request, Operations]]
    on_event: Callable[[Relay, Reader], None]


class Relay:
    """A client's connection to the proxy, and the matching connection to the server. Each direction needs a thread.

    Attributes:
        asked: the client's handshake, once there is one.
        session: the server's reply to it.
        is_detached: whether the client hears nothing more until `cut`, not even that the server has closed.
        heard_s: when a frame from the client was last forwarded to the server.
    """

    def __init__(self, client: socket.socket, server: socket.socket, hooks: Hooks) -> None:
        self.asked = ConnectRequest(
            protocol_version=0, last_zxid_seen=0, timeout_ms=0, session_id=0, password=None, read_only=None
        )
        self.session: ConnectResponse | None = None
        self.is_broken = False
        self.is_detached = False
        self.heard_s = clock_s()
        self.ports: tuple[int, int] = client.getpeername()[1], client.getsockname()[1]  # the client's, the proxy's
        self._client = client
        self._server = server
        self._hooks = hooks
        self._requests = _Input(client, lambda: hooks.on_chunk(self, REQUESTS))
        self._replies = _Input(server, lambda: hooks.on_chunk(self, REPLIES))
        self._xid_end = 8  # the offset in a frame after its length and its xid; Keeper's clients may use a longer xid
        self._is_opaque = False  # whether bytes are copied without being parsed
        self._has_server_left = False
        self._longest_silence_s = 0.0
        self._withheld = b""  # the reply to the request with the fault, which the client has not got
        self._outstanding: dict[bytes, deque[tuple[Request, Operations]]] = {}  # by xid, which auth requests share
        self._changed = threading.Condition()
        for each in (client, server):
            each.settimeout(None)
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    @property
    def longest_silence_s(self) -> float:
        """The longest time in which the server has heard nothing of the client, up to now."""
        return max(self._longest_silence_s, clock_s() - self.heard_s)

    def pass_requests(self) -> tuple[Request, Callable[[], None]]:
        """Forward requests until one gets a fault. Return it, and a function that sends it. Raises OSError."""
        # A handshake begins with its length, whose first byte is 0.
        if self._requests.peek(1) != b"\0":  # a four-letter word, or TLS
            self._is_opaque = True
            self._hooks.on_handshake(self, b"")
            self._requests.copy_to(self._server)

        handshake = self._requests.frame()
        options = keeper_handshake.options_of(handshake)
        self._xid_end = 4 + options.xid_bytes
        handshake += self._requests.take(options.flag_bytes)
        with suppress(ProtocolError):
            self.asked = ConnectRequest.decode(Reader(options.record_of(handshake)))
        self._server.sendall(self._hooks.on_handshake(self, handshake))
        self.heard_s = clock_s()

        while True:
            frame = self._requests.frame()
            self._longest_silence_s = self.longest_silence_s
            self.heard_s = clock_s()
            opcode, body = self._split(frame)
            # Timers send pings, and the no-op multis by which zkstore's client confirms its session. Their number
            # differs between runs, so they are not recorded, and get no faults.
            if opcode == Opcode.PING or (opcode == Opcode.MULTI and body == NOOP_WRITE_BODY):
                self._server.sendall(frame)
                continue
            request, operations = self._hooks.on_request(self, opcode, body)
            if request.fault is not None:
                return request, partial(self._send, request, operations, frame)
            self._send(request, operations, frame)
            if opcode == Opcode.CLOSE_SESSION:
                # No server executes what follows, so later requests are not recorded, and get no faults.
                self._requests.copy_to(self._server)

    def _split(self, frame: bytes) -> tuple[int, bytes]:
        """Return a request's opcode and body."""
        end = self._xid_end
        return int.from_bytes(frame[end : end + 4], signed=True), frame[end + 4 :]

    def _send(self, request: Request, operations: Operations, frame: bytes) -> None:
        with self._changed:
            self._outstanding.setdefault(frame[4 : self._xid_end], deque()).append((request, operations))
        self._server.sendall(frame)

    def wait_for_replies(self) -> None:
        with self._changed:
            self._changed.wait_for(
                lambda: self.is_broken or self._has_server_left or (self.session and not self._outstanding), REPLY_S_MAX
            )

    def pass_replies(self) -> None:
        """Forward the server's frames until the connection ends, or until the reply to a request with a fault."""
        with suppress(OSError, ProtocolError):
            self._replies.peek(1)
            if self._is_opaque:
                self._replies.copy_to(self._client)
            frame = self._replies.frame()
            session = ConnectResponse.decode(Reader(frame[4:]))
            timeout_ms = self._hooks.on_session(self, session)
            with self._changed:
                self.session = session
                self._changed.notify_all()
            # The timeout follows the frame's length and the protocol version.
            self._client.sendall(frame[:8] + jute.int32(timeout_ms) + frame[12:])
            while True:
                self._pass_reply(self._replies.frame())
        with self._changed:
            self._has_server_left = True
            self._changed.notify_all()
        if not self.is_detached:
            self.cut()

    def _pass_reply(self, frame: bytes) -> None:
        xid = frame[4 : self._xid_end]
        code_start = self._xid_end + 8  # after the zxid
        body_start = code_start + 4
        if int.from_bytes(xid, signed=True) == XID_NOTIFICATION and not self.is_detached:
            self._hooks.on_event(self, Reader(frame[body_start:]))

        if waiting := self._outstanding.get(xid):
            request, operations = waiting[0]
            operations.note_reply(request, Reader(frame[code_start:]))
            header, body = frame[4:body_start], frame[body_start:]
            frame = jute.buffer(header + hide_config(request.opcode, operations.body, body))
            if request.fault is not None:
                self.is_detached = True
                self._withheld = frame

        if not self.is_detached:
            self._client.sendall(frame)
        if waiting:
            with self._changed:
                waiting.popleft()
                if not waiting:
                    del self._outstanding[xid]
                self._changed.notify_all()

    def pass_withheld(self) -> None:
        """Let the client have the reply to the request with the fault."""
        with suppress(OSError):
            self._client.sendall(self._withheld)

    def swallow_next_request(self, timeout_s: float) -> None:
        """Wait for the client's next request, and lose it. Only a close is passed on, and gets its reply."""
        with suppress(OSError):
            if self._requests.is_readable(timeout_s) and not self._has_server_left:
                frame = self._requests.frame()
                opcode, _ = self._split(frame)
                if opcode == Opcode.CLOSE_SESSION:
                    self.is_detached = False
                    self._send(*self._hooks.on_request(self, opcode, b""), frame)
                    self.wait_for_replies()

    def has_client_left(self) -> bool:
        """Return whether the client has closed a connection whose handshake still waits."""
        with suppress(BlockingIOError):
            return not self._client.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        return False

    def close_session(self) -> bool:
        """Close a detached client's session, and return whether that worked.

        This uses the client's own connection to the server, so it works even if the server demands a login.
        """
        close = Request(0, Opcode.CLOSE_SESSION, "close", (), "")
        if self.is_detached and not self.is_broken and not self._has_server_left:
            with suppress(OSError):
                frame = jute.buffer(XID_EXPIRY.to_bytes(self._xid_end - 4, signed=True) + jute.int32(close.opcode))
                self._send(close, Operations(close.opcode, b""), frame)
                self.wait_for_replies()
        return close.code == 0

    def end_requests(self) -> None:
        """Tell the server that no more requests come. It may still reply, as it does for `echo ruok | nc`."""
        with suppress(OSError):
            self._server.shutdown(socket.SHUT_WR)

    def cut_client(self) -> None:
        with suppress(OSError):
            self._client.shutdown(socket.SHUT_RDWR)

    def cut(self) -> None:
        self.cut_client()
        with suppress(OSError):
            self._server.shutdown(socket.SHUT_RDWR)
        with self._changed:
            self.is_broken = True
            self._changed.notify_all()


def renew_session(address: tuple[str, int], session: ConnectResponse) -> None:
    """Take a session over for a moment, which restarts its timeout. Raises OSError."""
    with socket.create_connection(address, REPLY_S_MAX) as server:
        _resume(server, session)


def end_session(address: tuple[str, int], session: ConnectResponse) -> bool:
    """Take a session over and close it, which its client cannot tell from an expiry. Raises OSError.

    Return False if the server wants a login first.
    """
    with socket.create_connection(address, REPLY_S_MAX) as server:
        if not _resume(server, session):
            return True
        server.sendall(jute.buffer(RequestHeader(XID_EXPIRY, Opcode.CLOSE_SESSION).encode()))
        # The error code follows the reply's length, xid and zxid.
        return Reader(_Input(server).frame()[16:]).int32() != AuthRequiredError.code


def _resume(server: socket.socket, session: ConnectResponse) -> bool:
    """Resume the session on this socket, and return whether the server has accepted it."""
    handshake = ConnectRequest(
        protocol_version=0,
        last_zxid_seen=0,
        timeout_ms=session.timeout_ms,
        session_id=session.session_id,
        password=session.password,
        read_only=False,
    )
    server.sendall(jute.buffer(handshake.encode()))
    return bool(ConnectResponse.decode(Reader(_Input(server).frame()[4:])).session_id)
