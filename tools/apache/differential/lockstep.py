"""Runs one script on several servers in lockstep: a step ends only when every server has sent all that it causes.

A *fence* ensures this. It is a read sent on every open connection after each step. Its reply follows everything that
the step caused on that connection, and carries the server's zxid, which is compared too.
"""

import socket
import struct
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from tools.apache.differential.replies import (
    CLOSED,
    FENCE_XID,
    NOT_OPEN,
    SILENT,
    ConnectionEnd,
    Normaliser,
    Seen,
    decode_connect_reply,
    decode_reply,
)
from tools.apache.differential.script import CloseLink, Connect, Frame, SendRequest, Step, encode
from tools.harness.servers.under_test import SUPER_CREDENTIAL
from zkstore.model import paths
from zkstore.model.acl import OPEN_ACL
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import XID_NOTIFICATION, Opcode
from zkstore.protocol.records import (
    AuthPacket,
    ConnectRequest,
    ConnectResponse,
    CreateRequest,
    DeleteRequest,
    PathWatchRequest,
    ReplyHeader,
    RequestHeader,
)
from zkstore.protocol.responses import ChildrenResponse

REPLY_S_MAX = 5.0
"""The timeout for a reply. Both servers normally reply within milliseconds."""

ZXID_AHEAD = 1 << 40
SESSION_UNKNOWN = 0x7E57
PASSWORD_BYTES = 16

_HEADER = struct.Struct(">iqi")
_LENGTH = struct.Struct(">i")
_CONTROL_TIMEOUT_MS = 40_000

Log = dict[str, list[Seen]]
"""What each connection received during one step."""


class NoReplyError(Exception):
    """A server did not send a required reply. The message names the server."""


class SessionCredentials(NamedTuple):
    """The id and password with which a client resumes its session."""

    session_id: int
    password: bytes


class BlockingConnection:
    """A blocking connection to one server."""

    def __init__(self, name: str, address: tuple[str, int]) -> None:
        self._name = name
        self._socket = socket.create_connection(address, timeout=REPLY_S_MAX)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._received = b""
        self.opcodes: dict[int, int] = {}
        """The opcode of each request that was sent, by xid."""

    def send(self, data: bytes) -> None:
        """Send all of `data`. Errors are ignored, because the next read reveals a closed connection."""
        with suppress(OSError):
            self._socket.sendall(data)

    def read_frame(self) -> bytes | None:
        """Return the next frame's payload, or None once the server has closed. Raise SilentError on timeout."""
        while True:
            if len(self._received) >= 4:
                (length,) = _LENGTH.unpack_from(self._received)
                if len(self._received) >= 4 + length:
                    payload, self._received = self._received[4 : 4 + length], self._received[4 + length :]
                    return payload
            try:
                data = self._socket.recv(1 << 16)
            except TimeoutError:
                raise NoReplyError(f"{self._name} did not reply within {REPLY_S_MAX:.0f} s") from None
            except OSError:
                data = b""
            if not data:
                return None
            self._received += data

    def request(self, xid: int, opcode: int, body: bytes) -> bytes:
        """Return a request's frame, and remember its opcode for decoding the reply."""
        self.opcodes[xid] = opcode
        return jute.buffer(RequestHeader(xid, opcode).encode() + body)

    def call(self, opcode: int, body: bytes) -> tuple[ReplyHeader, Reader]:
        """Send one request and return its reply. This is for control connections, which set no watches."""
        self.send(self.request(1, opcode, body))
        payload = self.read_frame()
        if payload is None:
            raise NoReplyError(f"{self._name} closed a connection instead of replying to {Opcode(opcode).name}")
        reader = Reader(payload)
        return ReplyHeader.decode(reader), reader

    def close(self) -> None:
        self._socket.close()


class ServerDriver:
    """The connections and sessions that one script has on one server."""

    def __init__(self, name: str, address: tuple[str, int], root: bytes) -> None:
        self.name = name
        self.links: dict[str, BlockingConnection] = {}
        self._address = address
        self._root = root
        self._sessions: dict[str, SessionCredentials] = {}
        self._control = BlockingConnection(name, address)
        _join(self._control, 0, bytes(PASSWORD_BYTES))
        self._control.call(Opcode.AUTH, AuthPacket(0, "digest", SUPER_CREDENTIAL).encode())
        header, _ = self._control.call(Opcode.CREATE, CreateRequest(root, b"", OPEN_ACL, 0).encode())
        self._base_zxid = header.zxid

    @property
    def normaliser(self) -> Normaliser:
        """The normaliser for this server's zxids and session ids."""
        names = {session.session_id: label for label, session in self._sessions.items()}
        return Normaliser(self._base_zxid, lambda session_id: names.get(session_id, hex(session_id)))

    # --- steps ------------------------------------------------------------------------------------

    def begin(self, steps: Sequence[Step]) -> None:
        """Send the steps, which all belong to one connection."""
        first = steps[0]
        if isinstance(first, Connect | CloseLink):
            self.hang_up(first.link)
        if isinstance(first, Connect):
            self.links[first.link] = BlockingConnection(self.name, self._address)
        link = self.links.get(first.link)
        if link is not None:
            link.send(b"".join([self._bytes(link, step) for step in steps]))

    def end(self, steps: Sequence[Step]) -> list[Seen]:
        """Read the server's replies to the steps."""
        first = steps[0]
        link = self.links.get(first.link)
        if link is None:
            return [] if isinstance(first, CloseLink) else [NOT_OPEN]
        welcome = self._connected(first, link) if isinstance(first, Connect) else []
        if first.link not in self.links:
            return welcome
        return welcome + self._replies(first.link, link, sum(isinstance(step, SendRequest) for step in steps))

    def send_fences(self) -> None:
        """Send a fence on every open connection."""
        for link in self.links.values():
            link.send(link.request(FENCE_XID, Opcode.EXISTS, PathWatchRequest(b"/", False).encode()))

    def read_fences(self) -> Log:
        """Read each connection up to and including the reply to its fence."""
        return {label: self._until_fence(label, link) for label, link in list(self.links.items())}

    def hang_up(self, label: str) -> None:
        """Close a connection from the client's side."""
        link = self.links.pop(label, None)
        if link is not None:
            link.close()

    def _connect_bytes(self, step: Connect) -> bytes:
        session = self._sessions.get(step.session, SessionCredentials(SESSION_UNKNOWN, b"?" * PASSWORD_BYTES))
        if step.is_new:
            session = SessionCredentials(0, bytes(PASSWORD_BYTES))
        password = session.password if step.password_is_right else b"wrong".ljust(PASSWORD_BYTES)
        request = ConnectRequest(
            0, ZXID_AHEAD if step.is_ahead else 0, step.timeout_ms, session.session_id, password, step.read_only
        )
        return jute.buffer(request.encode())

    def _connected(self, step: Connect, link: BlockingConnection) -> list[Seen]:
        payload = link.read_frame()
        if payload is None:
            self.hang_up(step.link)
            return [CLOSED]
        if step.is_new:
            response = ConnectResponse.decode(Reader(payload))
            self._sessions[step.session] = SessionCredentials(response.session_id, response.password or b"")
        return [decode_connect_reply(payload, self.normaliser)]

    def _bytes(self, link: BlockingConnection, step: Step) -> bytes:
        if isinstance(step, Connect):
            return self._connect_bytes(step)
        if isinstance(step, SendRequest):
            return link.request(step.xid, step.opcode, encode(step, self._root, self._base_zxid))
        assert isinstance(step, Frame), f"{step} is not sent on an open connection"
        return _LENGTH.pack(step.length) + step.payload

    def _replies(self, label: str, link: BlockingConnection, count: int) -> list[Seen]:
        seen: list[Seen] = []
        while count:
            payload = self._next(label, link)
            if not isinstance(payload, bytes):
                return [*seen, payload]
            seen.append(decode_reply(payload, link.opcodes, self.normaliser))
            count -= _xid_of(payload) != XID_NOTIFICATION
        return seen

    def _until_fence(self, label: str, link: BlockingConnection) -> list[Seen]:
        seen: list[Seen] = []
        while True:
            payload = self._next(label, link)
            if not isinstance(payload, bytes):
                return [*seen, payload]
            seen.append(decode_reply(payload, link.opcodes, self.normaliser))
            if _xid_of(payload) == FENCE_XID:
                return seen

    def _next(self, label: str, link: BlockingConnection) -> bytes | ConnectionEnd:
        try:
            payload = link.read_frame()
        except NoReplyError:
            self.hang_up(label)
            return SILENT
        if payload is None:
            self.hang_up(label)
            return CLOSED
        return payload

    # --- cleanup ----------------------------------------------------------------------------------

    def clear(self) -> None:
        """Close the script's sessions and delete its znodes."""
        for label in list(self.links):
            self.hang_up(label)
        for session in self._sessions.values():
            link = BlockingConnection(self.name, self._address)
            if _join(link, session.session_id, session.password):
                link.call(Opcode.CLOSE_SESSION, b"")
            link.close()
        self._delete_children(b"/", {b"zookeeper"})
        self._delete_children(b"/zookeeper", {b"quota", b"config"})
        self._delete_children(b"/zookeeper/quota", set())
        self._control.call(Opcode.CLOSE_SESSION, b"")
        self._control.close()

    def _delete_children(self, parent: bytes, spared: set[bytes]) -> None:
        header, body = self._control.call(Opcode.GET_CHILDREN, PathWatchRequest(parent, False).encode())
        if header.code == 0:
            for name in ChildrenResponse.decode(body).children:
                if name not in spared:
                    path = paths.join(parent, name)
                    self._delete_children(path, set())
                    self._control.call(Opcode.DELETE, DeleteRequest(path, -1).encode())


def _join(link: BlockingConnection, session_id: int, password: bytes) -> bool:
    """Open or resume a session on a new connection. Return False if the session has ended."""
    link.send(jute.buffer(ConnectRequest(0, 0, _CONTROL_TIMEOUT_MS, session_id, password, False).encode()))
    payload = link.read_frame()
    return payload is not None and ConnectResponse.decode(Reader(payload)).session_id != 0


def _xid_of(payload: bytes) -> int | None:
    """Return the xid, or None if the payload is too short to be a reply."""
    return ReplyHeader.decode(Reader(payload)).xid if len(payload) >= _HEADER.size else None
