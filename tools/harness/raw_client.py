"""A blocking client that sends raw bytes, for malformed requests and for tests that check every reply."""

import socket
import ssl
import struct
from typing import Final, NamedTuple

from zkstore.model.acl import OPEN_ACL
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import XID_PING, Opcode
from zkstore.protocol.records import ConnectRequest, ConnectResponse, CreateRequest, PathWatchRequest, SetDataRequest
from zkstore.protocol.responses import ChildrenResponse, DataResponse

TIMEOUT_S: Final = 120
"""The socket timeout and the default session timeout. It is long enough for the busiest machine."""

_LENGTH: Final = struct.Struct(">i")
_HEADER: Final = struct.Struct(">ii")
_REPLY: Final = struct.Struct(">iqi")


def frame(payload: bytes) -> bytes:
    """Prefix a payload with its length."""
    return _LENGTH.pack(len(payload)) + payload


def request(xid: int, opcode: int, body: bytes = b"") -> bytes:
    """Build a request frame."""
    return frame(_HEADER.pack(xid, opcode) + body)


def create(xid: int, path: bytes, data: bytes = b"", flags: int = 0) -> bytes:
    """Build a create frame with the open ACL."""
    return request(xid, Opcode.CREATE, CreateRequest(path, data, OPEN_ACL, flags).encode())


def set_data(xid: int, path: bytes, data: bytes, version: int = -1) -> bytes:
    """Build a setData frame."""
    return request(xid, Opcode.SET_DATA, SetDataRequest(path, data, version).encode())


def get_data(xid: int, path: bytes, *, watch: bool = False) -> bytes:
    """Build a getData frame."""
    return request(xid, Opcode.GET_DATA, PathWatchRequest(path, watch).encode())


def connect_request(
    timeout_ms: int = 10_000, session_id: int = 0, password: bytes = bytes(16), last_zxid: int = 0
) -> bytes:
    """Build a ConnectRequest frame."""
    return frame(ConnectRequest(0, last_zxid, timeout_ms, session_id, password, False).encode())


class Reply(NamedTuple):
    """One frame from the server. A watch event has xid -1."""

    xid: int
    zxid: int
    code: int
    body: bytes


class RawClient:
    """One socket to a server, from the loopback address `source`.

    Attributes:
        name: this end's address, as it appears in the server's log.
        session_id, password: the session's credentials, set by the handshake.
    """

    def __init__(
        self,
        port: int,
        *,
        receive_buffer: int | None = None,
        source: str = "127.0.0.1",
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.socket = socket.socket()
        if receive_buffer is not None:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
        self.socket.settimeout(TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.bind((source, 0))
        host, own_port = self.socket.getsockname()
        self.name = f"{host}:{own_port}"
        self._is_refused = False
        try:
            self.socket.connect(("127.0.0.1", port))
        except ConnectionResetError:  # the server may reject the connection before `connect` returns
            self._is_refused = True
        if tls is not None and not self._is_refused:
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.session_id = 0
        self.password = bytes(16)
        self._received = bytearray()

    def handshake(self, timeout_ms: int = TIMEOUT_S * 1000) -> ConnectResponse:
        """Open a new session, or resume the one in `session_id`."""
        self.send(connect_request(timeout_ms, self.session_id, self.password))
        payload = self.receive_frame()
        assert payload is not None, "the server closed the connection during the handshake"
        response = ConnectResponse.decode(Reader(payload))
        self.session_id, self.password = response.session_id, response.password or b""
        return response

    def send(self, data: bytes) -> None:
        """Send the bytes unchanged."""
        self.socket.sendall(data)

    def receive_frame(self) -> bytes | None:
        """Return the next frame's payload, or None if the server has closed the connection."""
        received = self._received
        if self._is_refused:
            return None
        while len(received) < 4 or len(received) < 4 + _LENGTH.unpack_from(received)[0]:
            try:
                data = self.socket.recv(1 << 16)
            except ConnectionResetError:
                return None
            if not data:
                return None
            received += data
        end = 4 + _LENGTH.unpack_from(received)[0]
        payload = bytes(received[4:end])
        del received[:end]
        return payload

    def reply(self) -> Reply | None:
        """Return the next reply or event, or None if the server has closed the connection."""
        payload = self.receive_frame()
        if payload is None:
            return None
        xid, zxid, code = _REPLY.unpack_from(payload)
        return Reply(xid, zxid, code, payload[_REPLY.size :])

    def call(self, sent: bytes) -> Reply:
        """Send one request, and return the next reply."""
        self.send(sent)
        reply = self.reply()
        assert reply is not None, "the server closed the connection"
        return reply

    def ping(self) -> Reply:
        return self.call(request(XID_PING, Opcode.PING))

    def get(self, path: bytes) -> bytes | None:
        """Return a znode's data, or None if the read fails."""
        reply = self.call(get_data(1, path))
        return None if reply.code else DataResponse.decode(Reader(reply.body)).data

    def children(self, path: bytes) -> set[bytes]:
        reply = self.call(request(1, Opcode.GET_CHILDREN, PathWatchRequest(path, False).encode()))
        assert reply.code == 0, f"getChildren of {path!r} gave {reply.code}"
        return set(ChildrenResponse.decode(Reader(reply.body)).children)

    def is_closed_by_server(self) -> bool:
        """Discard frames until the server closes the connection, and return True. A timeout raises TimeoutError."""
        while self.receive_frame() is not None:
            pass
        return True

    def close(self) -> None:
        """Close the socket without closing the session."""
        self.socket.close()

    def __enter__(self) -> RawClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
