"""One connection through the proxy: it passes frames both ways, and can lose a request or its reply."""

from __future__ import annotations

import socket
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from zkstore.client.session.deadline import PROBE_BODY
from zkstore.errors import ProtocolError
from zkstore.protocol import jute, keeper_handshake
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import MultiResponse
from zkstore.protocol.opcodes import XID_NOTIFICATION, Opcode
from zkstore.protocol.records import ConnectRequest, ConnectResponse, RequestHeader
from zkstore.testing.requests import Request

REQUESTS: Final = "requests"
REPLIES: Final = "replies"
REPLY_S_MAX: Final = 30.0


class _Input:
    """Reads a socket, and calls `on_chunk` before it hands out what has arrived. Raises OSError, also at the end."""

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

    def copy_to(self, sink: socket.socket) -> None:
        while self.peek(1):
            sink.sendall(self.take(len(self._buffer)))


class Relay:
    """A client's connection, and the one to the server that continues it. Each direction needs a thread.

    Attributes:
        session: the server's reply to the handshake, once there is one.
    """

    def __init__(self, client: socket.socket, server: socket.socket, on_chunk: Callable[[Relay, str], None]) -> None:
        self.session: ConnectResponse | None = None
        self.is_broken = False
        self._client, self._server = client, server
        self._requests = _Input(client, lambda: on_chunk(self, REQUESTS))
        self._replies = _Input(server, lambda: on_chunk(self, REPLIES))
        self._xid_end = 8
        self._is_opaque = self._is_detached = False
        self._outstanding: dict[bytes, deque[Request]] = {}  # by xid, which all auth requests share
        self._changed = threading.Condition()
        for each in (client, server):
            each.settimeout(None)
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def pass_requests(self, record: Callable[[int, bytes], Request]) -> tuple[Request, bytes]:
        """Forward requests until `record` gives one a fault. Return that one and its frame, unsent. Raises OSError."""
        if self._requests.peek(1) != b"\0":  # a four-letter word, or TLS
            self._is_opaque = True
            self._requests.copy_to(self._server)
        handshake = self._requests.frame()
        options = keeper_handshake.options_of(handshake)
        self._xid_end = end = 4 + options.xid_bytes
        self._server.sendall(handshake + self._requests.take(options.flag_bytes))
        while True:
            frame = self._requests.frame()
            opcode, body = int.from_bytes(frame[end : end + 4], signed=True), frame[end + 4 :]
            if opcode == Opcode.PING or (opcode == Opcode.MULTI and body == PROBE_BODY):  # Timers send these.
                self._server.sendall(frame)
            elif (request := record(opcode, body)).fault is None:
                self.send(request, frame)
            else:
                return request, frame

    def send(self, request: Request, frame: bytes) -> None:
        with self._changed:
            self._outstanding.setdefault(frame[4 : self._xid_end], deque()).append(request)
        self._server.sendall(frame)

    def wait_for_replies(self) -> None:
        with self._changed:
            self._changed.wait_for(lambda: self.is_broken or (self.session and not self._outstanding), REPLY_S_MAX)

    def pass_replies(self, on_session: Callable[[ConnectResponse], None], on_event: Callable[[], None]) -> None:
        """Forward all but the reply to a request with a fault, until the connection ends."""
        with suppress(OSError, ProtocolError):
            self._replies.peek(1)
            if self._is_opaque:
                self._replies.copy_to(self._client)
            frame = self._replies.frame()
            with self._changed:
                self.session = ConnectResponse.decode(Reader(frame[4:]))
                self._changed.notify_all()
            on_session(self.session)
            self._client.sendall(frame)
            while (frame := self._replies.frame()) and not self._is_detached:
                self._pass_reply(frame, on_event)
        if not self._is_detached:
            self.cut()

    def _pass_reply(self, frame: bytes, on_event: Callable[[], None]) -> None:
        xid = frame[4 : self._xid_end]
        if int.from_bytes(xid, signed=True) == XID_NOTIFICATION:
            on_event()
        if waiting := self._outstanding.get(xid):
            waiting[0].code = _code_of(waiting[0].opcode, Reader(frame[self._xid_end + 8 :]))
            if waiting[0].fault is not None:
                self.detach()
        if not self._is_detached:
            self._client.sendall(frame)
        if waiting:
            with self._changed:
                waiting.popleft()
                if not waiting:
                    del self._outstanding[xid]
                self._changed.notify_all()

    def detach(self) -> None:
        """Let the client hear nothing more until `cut`, not even that the server has closed the connection."""
        self._is_detached = True

    def end_requests(self) -> None:
        """Tell the server that no more requests come. It may still reply, as to `echo ruok | nc`."""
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


def _code_of(opcode: int, reply: Reader) -> int:
    if (code := reply.int32()) or opcode != Opcode.MULTI:
        return code
    return next((result.code for result in MultiResponse.decode(reply).results if result.code), 0)


def end_session(address: tuple[str, int], session: ConnectResponse) -> None:
    """Take a session over and close it, which its client cannot tell from an expiry. Raises OSError."""
    with socket.create_connection(address, REPLY_S_MAX) as server:
        replies = _Input(server)
        handshake = ConnectRequest(0, 0, session.timeout_ms, session.session_id, session.password, False)
        server.sendall(jute.buffer(handshake.encode()))
        if ConnectResponse.decode(Reader(replies.frame()[4:])).session_id:
            server.sendall(jute.buffer(RequestHeader(0, Opcode.CLOSE_SESSION).encode()))  # In the log, 0 is an expiry.
            replies.frame()
