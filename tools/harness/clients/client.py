"""Simulated clients: state machines that speak the client protocol, as bytes, to whichever server they get.

A client does what ZooKeeper's own do: it pings, pipelines, gives up a connection that is silent for two thirds of the
session's timeout, looks for another server with its session's id, password and the last zxid that it saw, proves its
identity again, and registers its watches anew. What to ask is for its user (`workloads`) to say.

    AWAY       between two connections
    GREETING   the ConnectRequest is sent
    AT_WORK    welcomed: requests may be sent
    GONE       stopped, or its session is over
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from enum import IntEnum
from random import Random
from struct import Struct
from typing import Final, Protocol

from tools.harness.checkers.history import Call, Channel, RequestRecord, RunHistory
from zkstore.errors import ProtocolError
from zkstore.model import acl as acls
from zkstore.model.acl import Identity
from zkstore.model.watches import EventType, WatchKind
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import XID_AUTH, XID_NOTIFICATION, XID_PING, AddWatchMode, Opcode
from zkstore.protocol.records import (
    AddWatchRequest,
    AuthPacket,
    ConnectRequest,
    ConnectResponse,
    PathWatchRequest,
    RemoveWatchesRequest,
    SetWatches2,
)
from zkstore.protocol.responses import WatcherEvent

_NO_NODE = -101


class ClientWatches:
    """One client's watches, by kind and in order, so that it can register them again at another server."""

    __slots__ = ("_child", "_data", "_exist", "_persistent", "_recursive")

    def __init__(self) -> None:
        self._data: dict[bytes, None] = {}
        self._exist: dict[bytes, None] = {}
        self._child: dict[bytes, None] = {}
        self._persistent: dict[bytes, None] = {}
        self._recursive: dict[bytes, None] = {}

    def __bool__(self) -> bool:
        return bool(self._data or self._exist or self._child or self._persistent or self._recursive)

    def restoring(self, relative_zxid: int) -> SetWatches2:
        """The request that registers all of them, at a server from which the client has seen nothing yet."""
        return SetWatches2(
            relative_zxid,
            tuple(self._data),
            tuple(self._exist),
            tuple(self._child),
            tuple(self._persistent),
            tuple(self._recursive),
        )

    def note(self, call: Call) -> None:
        """A request has been answered; it may have left or removed a watch."""
        request = call.request
        if isinstance(request, PathWatchRequest):
            if request.watch and request.path is not None:
                self._note_read(call, request.path)
        elif call.code:
            return
        elif isinstance(request, AddWatchRequest):
            recursive = request.mode == AddWatchMode.PERSISTENT_RECURSIVE
            (self._recursive if recursive else self._persistent)[request.path or b"/"] = None
        elif isinstance(request, RemoveWatchesRequest) and call.opcode == Opcode.REMOVE_WATCHES:
            self._remove(request.path or b"/", request.type)

    def _note_read(self, call: Call, path: bytes) -> None:
        if call.code == 0:
            of_children = call.opcode in (Opcode.GET_CHILDREN, Opcode.GET_CHILDREN2)
            (self._child if of_children else self._data)[path] = None
        elif call.opcode == Opcode.EXISTS and call.code == _NO_NODE:
            self._exist[path] = None

    def _remove(self, path: bytes, kind: int) -> None:
        if kind in (WatchKind.DATA, WatchKind.ANY):
            self._data.pop(path, None)
            self._exist.pop(path, None)
        if kind in (WatchKind.CHILDREN, WatchKind.ANY):
            self._child.pop(path, None)
        if kind in (WatchKind.PERSISTENT, WatchKind.ANY):
            self._persistent.pop(path, None)
        if kind in (WatchKind.PERSISTENT_RECURSIVE, WatchKind.ANY):
            self._recursive.pop(path, None)

    def fired(self, event_type: int, path: bytes) -> None:
        """An event has come: what fires once is forgotten."""
        if event_type == EventType.NODE_CHILDREN_CHANGED:
            self._child.pop(path, None)
            return
        self._data.pop(path, None)
        self._exist.pop(path, None)
        if event_type == EventType.NODE_DELETED:
            self._child.pop(path, None)


_LENGTH: Final = Struct(">i")
_REPLY: Final = Struct(">iqi")
_REQUEST: Final = Struct(">iii")
_CONNECT_TIMEOUT_US: Final = 1_500_000
_AWAY_US_MAX: Final = 400_000
_HURRY_US_MAX: Final = 2_000
_LOYALTY: Final = 0.7
_ROUNDS_PER_TIMEOUT: Final = 6  # looks at the clock in one session timeout


class Transport(Protocol):
    """One end of a TCP connection, as the world gives it."""

    def send(self, data: bytes) -> None:
        """Bytes for the server; they wait while the connection is being made, and vanish once it is broken."""

    def close(self) -> None:
        """Close it; nothing more is reported of it."""


class Ear(Protocol):
    """What the world calls when something comes of a connection."""

    def received(self, data: bytes) -> None:
        """Bytes of the server."""

    def closed(self) -> None:
        """It is over, or could not be made."""


class ClientWorld(Protocol):
    """What clients need of the world around them."""

    @property
    def now_us(self) -> int:
        """True time."""

    def connect(self, server_id: int, ear: Ear) -> Transport:
        """Begin a connection to a server's client port."""

    def call_at(self, time_us: int, action: Callable[[], None]) -> None:
        """Call that once the time has come."""


class User(Protocol):
    """Decides what a client asks."""

    def connected(self) -> None:
        """Requests may be sent; what was under way before is lost."""

    def answered(self, call: Call) -> None:
        """One request has been answered; answers come in the order of the requests."""

    def told(self, event_type: int, path: bytes) -> None:
        """A watch event."""

    def lost(self) -> None:
        """The connection is gone and with it every answer that was to come."""

    def expired(self) -> None:
        """The session is over, and the client with it."""


class ClientState(IntEnum):
    """Where a client is; see the module."""

    AWAY = 0
    GREETING = 1
    AT_WORK = 2
    GONE = 3


class FrameLink:
    """One connection and the bytes that came in on it. An old one may still be spoken to; nobody listens."""

    __slots__ = ("_client", "_inbox", "connection")

    def __init__(self, client: CheckedClient) -> None:
        self._client: CheckedClient | None = client
        self._inbox = b""
        self.connection: Transport | None = None

    def forget(self) -> None:
        """Listen no more."""
        self._client = None

    def received(self, data: bytes) -> None:
        """Cut what came into frames."""
        data = self._inbox + data if self._inbox else data
        offset, end = 0, len(data)
        while self._client is not None and end - offset >= 4:
            (length,) = _LENGTH.unpack_from(data, offset)
            stop = offset + 4 + length
            if stop > end:
                break
            self._client.take(data[offset + 4 : stop])
            offset = stop
        self._inbox = data[offset:]

    def closed(self) -> None:
        """The server closed it, or it broke."""
        if self._client is not None:
            self._client.leave()


class CheckedClient:
    """One session's client, from its first connection to its end. Another session needs another client.

    Attributes:
        state: see the module.
        call: what can be asked: `request`, while `is_at_work`.
    """

    def __init__(
        self,
        world: ClientWorld,
        history: RunHistory,
        random: Random,
        servers: Sequence[int],
        user: User,
        *,
        timeout_ms: int,
        credential: bytes | None = None,
        is_loyal: bool = False,
    ) -> None:
        """One that `is_loyal` tries the server that it comes from more often than others."""
        self._world = world
        self._history = history
        self._random = random
        self._is_loyal = is_loyal
        self._servers = list(servers)
        random.shuffle(self._servers)
        self._user = user
        self._timeout_ms = timeout_ms
        self._credential = credential
        self._identities = () if credential is None else (Identity("digest", acls.digest_id(credential)),)
        self.state = ClientState.AWAY
        self.session_id = 0
        self.last_zxid = 0
        self._password = bytes(16)
        self._timeout_us = timeout_ms * 1000
        self._xid = 0
        self._link: FrameLink | None = None
        self._channel: Channel | None = None
        self._pending: deque[Call] = deque()
        self._pings: deque[Call] = deque()
        self._greeted_us = self._sent_us = self._received_us = 0
        self._watches = ClientWatches()
        self._restoring: Call | None = None

    @property
    def is_at_work(self) -> bool:
        """Whether requests may be sent."""
        return self.state == ClientState.AT_WORK

    @property
    def pending_count(self) -> int:
        """Requests that have no answer yet."""
        return len(self._pending)

    # --- what the user wants ----------------------------------------------------------------------

    def start(self) -> None:
        """Look for a server."""
        self._greet()
        self._arm()

    def request(self, opcode: int, record: RequestRecord | None) -> Call:
        """Send a request."""
        assert self._channel is not None, "a request needs a connection"
        self._xid += 1
        call = self._history.called(self._channel, self._xid, opcode, record, self._world.now_us)
        self._pending.append(call)
        self._send(self._xid, opcode, b"" if record is None else record.encode())
        return call

    def hop(self, quietly: bool) -> None:
        """Leave this server for the next one; if `quietly`, without telling it."""
        link = self._link
        if link is not None and quietly:
            link.connection = None
        self.leave()

    def stop(self) -> None:
        """Vanish without a word: the session is left to expire."""
        self._drop()
        if self.session_id:
            self._history.silenced(self.session_id, self._world.now_us)
        self.state = ClientState.GONE

    # --- connections ------------------------------------------------------------------------------

    def _greet(self) -> None:
        """Try the next server."""
        if self.state != ClientState.AWAY:
            return
        if self._is_loyal and self.session_id and self._random.random() < _LOYALTY:
            self._servers.insert(0, self._servers.pop())
        server_id = self._servers.pop(0)
        self._servers.append(server_id)
        self.state = ClientState.GREETING
        self._greeted_us = self._received_us = self._sent_us = self._world.now_us
        if not self.session_id:
            self._history.session_asked()
        link = self._link = FrameLink(self)
        request = ConnectRequest(0, self.last_zxid, self._timeout_ms, self.session_id, self._password, False)
        link.connection = self._world.connect(server_id, link)
        link.connection.send(jute.buffer(request.encode()))

    def leave(self) -> None:
        """This connection is over: look for another one after a while."""
        was_at_work = self.state == ClientState.AT_WORK
        self._drop()
        self.state = ClientState.AWAY
        # Some hurry, and so find servers that lag behind the one that they come from.
        away_us = self._random.choice((_HURRY_US_MAX, _AWAY_US_MAX))
        self._world.call_at(self._world.now_us + self._random.randrange(100, away_us), self._greet)
        if was_at_work:
            self._user.lost()

    def _drop(self) -> None:
        link, self._link = self._link, None
        if link is not None:
            link.forget()
            if link.connection is not None:
                link.connection.close()
        if self._channel is not None:
            self._channel.closed_us = self._world.now_us
            self._channel = None
        self._pending.clear()
        self._pings.clear()

    def _arm(self) -> None:
        self._world.call_at(self._world.now_us + self._timeout_us // _ROUNDS_PER_TIMEOUT, self._look_at_clock)

    def _look_at_clock(self) -> None:
        """Ping after a third of the timeout without a request, leave after two thirds without an answer."""
        if self.state == ClientState.GONE:
            return
        now_us = self._world.now_us
        if self.state == ClientState.GREETING and now_us - self._greeted_us > _CONNECT_TIMEOUT_US:
            self.leave()
        elif self.state == ClientState.AT_WORK:
            if now_us - self._received_us > self._timeout_us * 2 // 3:
                self.leave()
            elif now_us - self._sent_us >= self._timeout_us // 3:
                self.ping()
        self._arm()

    def ping(self) -> None:
        """Say that the client lives, and learn how far the server is."""
        assert self._channel is not None, "a ping needs a connection"
        self._pings.append(self._history.called(self._channel, XID_PING, Opcode.PING, None, self._world.now_us))
        self._send(XID_PING, Opcode.PING, b"")

    def _send(self, xid: int, opcode: int, body: bytes) -> None:
        self._sent_us = self._world.now_us
        if self._link is not None and self._link.connection is not None:
            self._link.connection.send(_REQUEST.pack(8 + len(body), xid, opcode) + body)

    # --- what comes -------------------------------------------------------------------------------

    def take(self, frame: bytes) -> None:
        """One frame of the server."""
        self._received_us = self._world.now_us
        try:
            if self.state == ClientState.GREETING:
                self._take_welcome(ConnectResponse.decode(Reader(frame)))
                return
            reader = Reader(frame)
            xid, zxid, code = _REPLY.unpack(reader.fixed(_REPLY.size))
            if xid == XID_NOTIFICATION:
                self._take_event(zxid, WatcherEvent.decode(reader))
            elif xid == XID_PING:
                self._take_answer(self._pings, xid, zxid, code, b"")
            elif xid != XID_AUTH:
                self._take_answer(self._pending, xid, zxid, code, frame[16:])
            elif code:
                self._complain(f"an auth packet was answered with {code}")
        except ProtocolError as error:
            self._complain(f"{frame[:64]!r}: {error}")

    def _complain(self, text: str) -> None:
        self._history.complain("answer order", self.last_zxid, f"{self._channel!r}: {text}")
        self.leave()

    def _take_welcome(self, response: ConnectResponse) -> None:
        now_us = self._world.now_us
        if response.timeout_ms == 0:
            self._history.refused(self.session_id, now_us, self._servers[-1])
            self._end()
            return
        link, password = self._link, response.password
        assert link is not None and password is not None
        self.session_id, self._password = response.session_id, password
        self._timeout_us = response.timeout_ms * 1000
        self._channel = self._history.welcomed(
            self.session_id, self._timeout_us, self._password, self._servers[-1], self._greeted_us, now_us
        )
        self.state = ClientState.AT_WORK
        if self._credential is not None:
            self._channel.identities = self._identities
            self._send(XID_AUTH, Opcode.AUTH, AuthPacket(0, "digest", self._credential).encode())
        if self._watches:
            self._restoring = self.request(Opcode.SET_WATCHES2, self._watches.restoring(self.last_zxid))
        self._user.connected()

    def _end(self) -> None:
        self._drop()
        self.state = ClientState.GONE
        self._user.expired()

    def _take_answer(self, queue: deque[Call], xid: int, zxid: int, code: int, body: bytes) -> None:
        self._history.counts["answer order"] += 1
        if not queue or queue[0].xid != xid:
            self._complain(f"an answer to {xid}, expected was one to {queue[0] if queue else 'nothing'}")
            return
        call = queue.popleft()
        self._history.answered(call, zxid, code, body, self._world.now_us)
        if xid == XID_PING:
            return
        self.last_zxid = max(self.last_zxid, zxid)
        self._watches.note(call)
        if call.opcode == Opcode.CLOSE_SESSION:
            self._history.silenced(self.session_id, self._world.now_us)
            self._end()
        elif call is not self._restoring:
            self._user.answered(call)

    def _take_event(self, zxid: int, event: WatcherEvent) -> None:
        if self._channel is None or event.path is None:
            return
        self._history.told(self._channel, zxid, event.type, event.path, self._world.now_us)
        self._watches.fired(event.type, event.path)
        self._user.told(event.type, event.path)
