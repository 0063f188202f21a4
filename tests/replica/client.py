"""A test client without sockets, with a method for each request and decoded replies."""

from __future__ import annotations

from typing import Any, NamedTuple

from tools.harness.turns import take_output
from zkstore.model.acl import OPEN_ACL
from zkstore.model.stat import Stat
from zkstore.protocol import jute
from zkstore.protocol.jute import AclList, Reader
from zkstore.protocol.multi import MultiRequest, MultiResponse, Op, Result
from zkstore.protocol.opcodes import XID_AUTH, XID_NOTIFICATION, Opcode
from zkstore.protocol.records import (
    AddWatchRequest,
    AuthPacket,
    CheckVersionRequest,
    ConnectRequest,
    ConnectResponse,
    CreateRequest,
    CreateTtlRequest,
    DeleteRequest,
    PathRequest,
    PathWatchRequest,
    RemoveWatchesRequest,
    ReplyHeader,
    SetAclRequest,
    SetDataRequest,
    SetWatches,
    SetWatches2,
)
from zkstore.protocol.responses import (
    AclResponse,
    Children2Response,
    ChildrenResponse,
    CreatedResponse,
    DataResponse,
    NumberResponse,
    PathResponse,
    StatResponse,
    WatcherEvent,
    WhoAmIResponse,
)
from zkstore.replica.clients.authentication import FAILURE_DELAY_MS
from zkstore.replica.connection import ClientConnection
from zkstore.replica.waiting import ConnectionState
lazy from tests.replica.world import World

SESSION_TIMEOUT_MS = 30_000


class Reply(NamedTuple):
    """One reply, with its body still encoded."""

    xid: int
    zxid: int
    code: int
    body: bytes

    @property
    def path(self) -> bytes | None:
        return PathResponse.decode(Reader(self.body)).path

    @property
    def stat(self) -> Stat:
        """The Stat at the end of the body."""
        return StatResponse.decode(Reader(self.body[-68:])).stat

    @property
    def data(self) -> bytes | None:
        return DataResponse.decode(Reader(self.body)).data

    @property
    def acl(self) -> AclList:
        return AclResponse.decode(Reader(self.body)).acl

    @property
    def children(self) -> list[bytes]:
        """The sorted names from getChildren, getChildren2 or getEphemerals."""
        return sorted(ChildrenResponse.decode(Reader(self.body)).children)

    @property
    def number(self) -> int:
        return NumberResponse.decode(Reader(self.body)).number

    @property
    def results(self) -> tuple[Result, ...]:
        return MultiResponse.decode(Reader(self.body)).results

    @property
    def codes(self) -> list[int]:
        """The error codes of a multi's results."""
        return [result.code for result in self.results]

    @property
    def identities(self) -> set[tuple[str | None, str | None]]:
        return set(WhoAmIResponse.decode(Reader(self.body)).identities)


class WatchEvent(NamedTuple):
    """One watch event."""

    type: int
    path: bytes | None
    zxid: int


class Verbs[T]:
    """A method for each request. The subclass decides what they return, `T`."""

    def _do(self, opcode: int, body: bytes) -> T:
        raise AssertionError("a subclass sends it")

    def create(self, path: bytes, data: bytes | None = b"", flags: int = 0, acl: AclList = OPEN_ACL) -> T:
        return self._do(Opcode.CREATE, CreateRequest(path, data, acl, flags).encode())

    def create2(self, path: bytes, data: bytes | None = b"", flags: int = 0, acl: AclList = OPEN_ACL) -> T:
        return self._do(Opcode.CREATE2, CreateRequest(path, data, acl, flags).encode())

    def create_container(self, path: bytes, flags: int = 4, acl: AclList = OPEN_ACL) -> T:
        return self._do(Opcode.CREATE_CONTAINER, CreateRequest(path, b"", acl, flags).encode())

    def create_ttl(self, path: bytes, ttl_ms: int, flags: int = 5) -> T:
        return self._do(Opcode.CREATE_TTL, CreateTtlRequest(path, b"", OPEN_ACL, flags, ttl_ms).encode())

    def delete(self, path: bytes, version: int = -1) -> T:
        return self._do(Opcode.DELETE, DeleteRequest(path, version).encode())

    def set_data(self, path: bytes, data: bytes | None = b"", version: int = -1) -> T:
        return self._do(Opcode.SET_DATA, SetDataRequest(path, data, version).encode())

    def set_acl(self, path: bytes, acl: AclList, version: int = -1) -> T:
        return self._do(Opcode.SET_ACL, SetAclRequest(path, acl, version).encode())

    def multi(self, *ops: Op) -> T:
        return self._do(Opcode.MULTI, MultiRequest(ops).encode())

    def multi_read(self, *ops: Op) -> T:
        return self._do(Opcode.MULTI_READ, MultiRequest(ops).encode())

    def exists(self, path: bytes, watch: bool = False) -> T:
        return self._do(Opcode.EXISTS, PathWatchRequest(path, watch).encode())

    def get_data(self, path: bytes, watch: bool = False) -> T:
        return self._do(Opcode.GET_DATA, PathWatchRequest(path, watch).encode())

    def get_children(self, path: bytes, watch: bool = False) -> T:
        return self._do(Opcode.GET_CHILDREN, PathWatchRequest(path, watch).encode())

    def get_children2(self, path: bytes, watch: bool = False) -> T:
        return self._do(Opcode.GET_CHILDREN2, PathWatchRequest(path, watch).encode())

    def get_acl(self, path: bytes) -> T:
        return self._do(Opcode.GET_ACL, PathRequest(path).encode())

    def sync(self, path: bytes | None = b"/") -> T:
        return self._do(Opcode.SYNC, PathRequest(path).encode())

    def get_ephemerals(self, prefix: bytes | None = None) -> T:
        return self._do(Opcode.GET_EPHEMERALS, PathRequest(prefix).encode())

    def get_all_children_number(self, path: bytes) -> T:
        return self._do(Opcode.GET_ALL_CHILDREN_NUMBER, PathRequest(path).encode())

    def who_am_i(self) -> T:
        return self._do(Opcode.WHO_AM_I, b"")

    def add_watch(self, path: bytes, mode: int) -> T:
        return self._do(Opcode.ADD_WATCH, AddWatchRequest(path, mode).encode())

    def check_watches(self, path: bytes, kind: int) -> T:
        return self._do(Opcode.CHECK_WATCHES, RemoveWatchesRequest(path, kind).encode())

    def remove_watches(self, path: bytes, kind: int) -> T:
        return self._do(Opcode.REMOVE_WATCHES, RemoveWatchesRequest(path, kind).encode())

    def set_watches(self, request: SetWatches | SetWatches2) -> T:
        opcode = Opcode.SET_WATCHES if isinstance(request, SetWatches) else Opcode.SET_WATCHES2
        return self._do(opcode, request.encode())

    def close(self) -> T:
        return self._do(Opcode.CLOSE_SESSION, b"")


class Ops:
    """Operations for `multi` and `multi_read`."""

    @staticmethod
    def create(path: bytes, data: bytes | None = b"", flags: int = 0, opcode: int = Opcode.CREATE) -> Op:
        return Op(opcode, CreateRequest(path, data, OPEN_ACL, flags))

    @staticmethod
    def delete(path: bytes, version: int = -1) -> Op:
        return Op(Opcode.DELETE, DeleteRequest(path, version))

    @staticmethod
    def set_data(path: bytes, data: bytes | None = b"", version: int = -1) -> Op:
        return Op(Opcode.SET_DATA, SetDataRequest(path, data, version))

    @staticmethod
    def check(path: bytes, version: int = -1) -> Op:
        return Op(Opcode.CHECK, CheckVersionRequest(path, version))

    @staticmethod
    def get_data(path: bytes) -> Op:
        return Op(Opcode.GET_DATA, PathWatchRequest(path, False))

    @staticmethod
    def get_children(path: bytes) -> Op:
        return Op(Opcode.GET_CHILDREN, PathWatchRequest(path, False))


class Sending(Verbs[int]):
    """`client.send`: each method only sends its request, and returns the xid."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def _do(self, opcode: int, body: bytes) -> int:
        return self._client.request(opcode, body)


class Client(Verbs[Reply]):
    """One connection. Each method sends a request, lets the disk finish, and returns the reply. See also `send`."""

    def __init__(self, world: World, host: str, port: int) -> None:
        self.world = world
        self.connection: ClientConnection = world.replica.open_connection((host, port))
        self.send = Sending(self)
        self.session_id = 0
        self.password = bytes(16)
        self.timeout_ms = 0
        self._xid = 0
        self._events: list[WatchEvent] = []

    @property
    def is_blocked(self) -> bool:
        """Whether a request waits at the gate, or the next one would because of the earlier ones."""
        return bool(self.connection.flow.hold or self.world.replica.gate.own_reason(self.connection))

    # --- bytes ------------------------------------------------------------------------------------

    def receive(self, data: bytes) -> None:
        """Deliver these bytes to the server."""
        self.world.serve((self.connection, data))

    def output(self) -> bytes:
        """Return the bytes that the server has sent since the last call."""
        data = take_output(self.world.replica, self.connection)
        if self.world.replica.turns.is_busy:
            self.world.serve()
        return data

    def frames(self) -> list[bytes]:
        """Return the same, split into frames."""
        reader = Reader(self.output())
        frames = []
        while reader.remaining:
            frame = reader.buffer()
            assert frame is not None
            frames.append(frame)
        return frames

    @property
    def has_unread_input(self) -> bool:
        """Whether the server has received bytes that it has not consumed."""
        return bool(self.connection.inbox or self.connection.flow.held_bytes)

    @property
    def is_ended(self) -> bool:
        return self.connection.state == ConnectionState.ENDED

    # --- the handshake ----------------------------------------------------------------------------

    def send_connect(self, **changes: Any) -> None:
        """Send a ConnectRequest, for a new session unless `changes` say otherwise."""
        request = ConnectRequest(0, 0, SESSION_TIMEOUT_MS, 0, bytes(16), False)._replace(**changes)
        self.receive(jute.buffer(request.encode()))

    def connect_response(self) -> ConnectResponse:
        """Return the ConnectResponse, which must be the only output."""
        (frame,) = self.frames()
        response = ConnectResponse.decode(Reader(frame))
        assert response.password is not None
        self.session_id, self.timeout_ms, self.password = response.session_id, response.timeout_ms, response.password
        return response

    def connect(self, **changes: Any) -> Client:
        """Perform a whole handshake."""
        self.send_connect(**changes)
        self.world.run_disk()
        self.connect_response()
        return self

    def reconnect(self, **changes: Any) -> Client:
        """Return a new connection for the same session."""
        return self.world.raw_client().connect(**{"session_id": self.session_id, "password": self.password, **changes})

    def disconnect(self) -> None:
        """Break the connection."""
        self.connection.on_socket_closed()
        self.world.serve()

    # --- requests ---------------------------------------------------------------------------------

    def request(self, opcode: int, body: bytes, xid: int | None = None) -> int:
        if xid is None:
            self._xid += 1
            xid = self._xid
        self.receive(jute.buffer(jute.int32(xid) + jute.int32(opcode) + body))
        return xid

    def take(self) -> list[Reply | WatchEvent]:
        """Return the replies and events since the last call, in the order in which they were sent."""
        taken: list[Reply | WatchEvent] = []
        for frame in self.frames():
            reader = Reader(frame)
            xid, zxid, code = ReplyHeader.decode(reader)
            if xid == XID_NOTIFICATION:
                event = WatcherEvent.decode(reader)
                assert (code, event.state, reader.remaining) == (0, 3, 0)
                taken.append(WatchEvent(event.type, event.path, zxid))
            else:
                taken.append(Reply(xid, zxid, code, frame[16:]))
        return taken

    def replies(self) -> list[Reply]:
        """Like `take`, but return only the replies. The events stay available through `events`."""
        taken = self.take()
        self._events += [item for item in taken if isinstance(item, WatchEvent)]
        return [item for item in taken if isinstance(item, Reply)]

    def events(self) -> list[tuple[int, bytes | None]]:
        """Return the type and path of all events since the last call, in order."""
        self._events += [item for item in self.take() if isinstance(item, WatchEvent)]
        events, self._events = self._events, []
        return [(event.type, event.path) for event in events]

    def _do(self, opcode: int, body: bytes) -> Reply:
        before = self.replies()
        assert not before, f"nobody took {before}"
        xid = self.request(opcode, body)
        self.world.run_disk()
        (reply,) = self.replies()
        assert reply.xid == xid
        return reply

    def login_reply(self) -> Reply:
        """Return the reply to an auth or sasl packet. If the login has failed, time passes until it comes."""
        if self.connection in self.world.replica.failed_logins:
            self.world.replica.now_ms += FAILURE_DELAY_MS
            self.world.replica.tick()
        (reply,) = self.replies()
        return reply

    def add_auth(self, scheme: str, credential: bytes | None) -> int:
        """Send an auth packet, and return the code of its reply."""
        self.request(Opcode.AUTH, AuthPacket(0, scheme, credential).encode(), xid=XID_AUTH)
        reply = self.login_reply()
        assert (reply.xid, reply.zxid, reply.body) == (XID_AUTH, 0, b"")
        return reply.code

    def stat(self, path: bytes) -> Stat:
        """Return the Stat of an existing znode."""
        return self.exists(path).stat

    def children2(self, path: bytes) -> Children2Response:
        return Children2Response.decode(Reader(self.get_children2(path).body))

    def created2(self, reply: Reply) -> CreatedResponse:
        return CreatedResponse.decode(Reader(reply.body))
