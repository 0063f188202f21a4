"""A simulated client: a state machine that speaks the client protocol, as bytes, to any server of an ensemble.

It pings, pipelines, and drops a silent connection, with the `habits` of one library. It then reconnects to another
server with its session id, password and last zxid, authenticates again, and restores its watches. Its listener (see
`workloads`) decides which requests to send.

    DISCONNECTED  between two connections
    CONNECTING    the ConnectRequest has been sent
    CONNECTED     requests may be sent
    CLOSED        stopped, or its session has ended
"""

from collections import deque
from collections.abc import Callable, Sequence
from enum import IntEnum
from functools import partial
from math import ceil, inf
from random import Random
from struct import Struct
from typing import Final, NamedTuple, Protocol

from tools.harness.checkers.history import Call, RecordedConnection, RequestRecord, RunHistory
from tools.harness.habits import OURS, Habits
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
    """A client's watches, by kind and in order, so that it can restore them after a reconnect."""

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
        """Build the setWatches2 request that restores all watches on a new connection."""
        return SetWatches2(
            relative_zxid,
            tuple(self._data),
            tuple(self._exist),
            tuple(self._child),
            tuple(self._persistent),
            tuple(self._recursive),
        )

    def note(self, call: Call) -> None:
        """Add or remove a watch according to a completed request."""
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
        """Remove the one-shot watches that an event has triggered."""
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
_FAST_RECONNECT_US_MAX: Final = 2_000
_SAME_SERVER_PROBABILITY: Final = 0.7
_STICKY_FAILURES_MAX: Final = 6  # No load balancer sends a client to a dead server for ever.


class Transport(Protocol):
    """The client's end of a real or simulated TCP connection."""

    def send(self, data: bytes) -> None:
        """Send bytes. They are buffered while connecting, and dropped once the connection is broken."""

    def close(self) -> None:
        """Close the connection. No more callbacks follow."""


class ConnectionHandler(Protocol):
    """The callbacks of a `Transport`."""

    def received(self, data: bytes) -> None:
        """Handle bytes from the server."""

    def closed(self) -> None:
        """Handle a connection that has closed or could not be established."""


class ClientWorld(Protocol):
    """The clock, timers and network that clients run on."""

    @property
    def now_us(self) -> int:
        """The true time."""

    def connect(self, server_id: int, handler: ConnectionHandler) -> Transport:
        """Start connecting to a server's client port."""

    def call_at(self, time_us: int, action: Callable[[], None]) -> None:
        """Schedule `action` to run at `time_us`."""


class ClientListener(Protocol):
    """Receives a client's callbacks, and decides which requests it sends."""

    def connected(self) -> None:
        """Handle a new connection. Requests that were in flight on the previous one are lost."""

    def replied(self, call: Call) -> None:
        """Handle a reply. Replies arrive in request order."""

    def notified(self, event_type: int, path: bytes) -> None:
        """Handle a watch event."""

    def lost(self) -> None:
        """Handle the loss of the connection and of all outstanding replies."""

    def expired(self) -> None:
        """Handle the end of the session, which also ends the client."""


class ClientSettings(NamedTuple):
    """What a program passes to its client, for each of its sessions.

    Attributes:
        is_loyal: whether it prefers its previous server when it reconnects.
        repeats_xids: whether all requests on one connection carry the same xid.
        one_address: returns the server behind its only address. Without that, it has a list of all servers.
    """

    timeout_ms: int
    credential: bytes | None = None
    is_loyal: bool = False
    repeats_xids: bool = False
    habits: Habits = OURS
    one_address: Callable[[Random], int] | None = None


class ClientState(IntEnum):
    """A client's connection state; see the module's docstring."""

    DISCONNECTED = 0
    CONNECTING = 1
    CONNECTED = 2
    CLOSED = 3


class FrameLink:
    """Splits one connection's bytes into frames. After `detach`, it ignores whatever still arrives."""

    __slots__ = ("_client", "_inbox", "connection")

    def __init__(self, client: RecordingClient) -> None:
        self._client: RecordingClient | None = client
        self._inbox = b""
        self.connection: Transport | None = None

    @property
    def is_detached(self) -> bool:
        """Whether nobody reads this connection any more."""
        return self._client is None

    def detach(self) -> None:
        """Stop passing frames to the client."""
        self._client = None

    def on_dialling(self, is_dialling: bool) -> None:
        """Tell the client that the machine drops its packets, or has accepted the connection after all."""
        if self._client is not None:
            self._client.on_dialling(is_dialling)

    def received(self, data: bytes) -> None:
        """Pass each complete frame to the client."""
        data = self._inbox + data if self._inbox else data
        offset, end = 0, len(data)
        while self._client is not None and end - offset >= 4:
            (length,) = _LENGTH.unpack_from(data, offset)
            stop = offset + 4 + length
            if stop > end:
                break
            self._client.handle_frame(data[offset + 4 : stop])
            offset = stop
        self._inbox = data[offset:]

    def closed(self) -> None:
        """Make the client reconnect, because the connection has closed or broken."""
        if self._client is not None:
            self._client.reconnect()


class RecordingClient:
    """The client of one session, from its first connection to its end. It records everything in a `RunHistory`.

    `request` may be called only while `is_connected` is true.
    """

    def __init__(
        self,
        world: ClientWorld,
        history: RunHistory,
        random: Random,
        servers: Sequence[int],
        user: ClientListener,
        settings: ClientSettings,
    ) -> None:
        self._world = world
        self._history = history
        self._random = random
        self._servers = list(servers)
        random.shuffle(self._servers)
        self._listener = user
        self._settings = settings
        self._habits = settings.habits
        self._address_count = 1 if settings.one_address else len(servers)
        self.state = ClientState.DISCONNECTED
        self.session_id = 0
        self.last_zxid = 0
        self._password = bytes(16)
        self._timeout_us = settings.timeout_ms * 1000
        self._xid = self._first_xid = self._failures = 0
        self._timer_us = -1
        self._burst: list[bytes] | None = None
        self._link: FrameLink | None = None
        self._channel: RecordedConnection | None = None
        self._pending: deque[Call] = deque()
        self._pings: deque[Call] = deque()
        self._connect_sent_us = self._sent_us = self._received_us = self._pinged_us = 0
        self._accepted_us: int | None = 0  # None while it dials
        self._watches = ClientWatches()
        self._restoring: Call | None = None
        self._last_read: Call | None = None

    @property
    def is_connected(self) -> bool:
        """Whether requests may be sent."""
        return self.state == ClientState.CONNECTED

    @property
    def server_id(self) -> int:
        """The server of the current or last connection."""
        return self._servers[-1]

    @property
    def pending_count(self) -> int:
        """The number of requests that await a reply."""
        return len(self._pending)

    # --- called by the listener -----------------------------------------------------------------------

    def start(self) -> None:
        """Start connecting."""
        self._connect()

    def request(self, opcode: int, record: RequestRecord | None) -> Call:
        """Send a request."""
        assert self._channel is not None, "a request needs a connection"
        self._xid += 1
        call = self._history.called(self._channel, self._xid, opcode, record, self._world.now_us)
        self._pending.append(call)
        if self._settings.repeats_xids:
            call.sent_xid = self._first_xid
        self._send(call.sent_xid, opcode, b"" if record is None else record.encode())
        return call

    def request_in_burst(self, requests: Sequence[tuple[int, RequestRecord | None]]) -> None:
        """Send requests in one piece, so that the server reads them all at once."""
        burst: list[bytes] = []
        self._burst = burst
        for opcode, record in requests:
            self.request(opcode, record)
        self._burst = None
        self._write(b"".join(burst))

    def hop(self, quietly: bool) -> None:
        """Move to the next server. With `quietly`, abandon the old connection without closing it."""
        self._drop(quietly=quietly)
        self.reconnect()

    def stop(self, *, quietly: bool = False) -> None:
        """Stop without closing the session, so that it has to expire. For `quietly`, see `hop`."""
        self._drop(quietly=quietly)
        if self.session_id:
            self._history.silenced(self.session_id, self._world.now_us)
        self.state = ClientState.CLOSED

    # --- connections ------------------------------------------------------------------------------

    def _connect(self) -> None:
        """Connect to the next server."""
        if self.state != ClientState.DISCONNECTED:
            return
        settings = self._settings
        if self.session_id and self._world.now_us - self._received_us > self._timeout_us * self._habits.resumes:
            self.stop()
            self._listener.expired()
            return
        is_dropped = settings.one_address and self._failures > _STICKY_FAILURES_MAX
        if (
            settings.is_loyal
            and self.session_id
            and self._random.random() < _SAME_SERVER_PROBABILITY
            and not is_dropped
        ):
            server_id = self.server_id
        else:
            server_id = settings.one_address(self._random) if settings.one_address else self._servers[0]
        self._servers.remove(server_id)
        self._servers.append(server_id)
        self.state = ClientState.CONNECTING
        self._connect_sent_us = self._accepted_us = self._sent_us = self._pinged_us = self._world.now_us
        if not self.session_id:
            self._history.session_requested()
        else:
            self._history.sessions[self.session_id].attempts.append((self._world.now_us, server_id))
        self._first_xid = self._xid + 1
        self._arm()
        link = self._link = FrameLink(self)
        request = ConnectRequest(0, self.last_zxid, settings.timeout_ms, self.session_id, self._password, True)
        link.connection = self._world.connect(server_id, link)
        link.connection.send(jute.buffer(request.encode()))

    def on_dialling(self, is_dialling: bool) -> None:
        """See `FrameLink`. Some libraries have a limit of their own for the dial."""
        if is_dialling != (self._accepted_us is None):
            self._accepted_us = None if is_dialling else self._world.now_us
            self._arm()

    def reconnect(self) -> None:
        """Drop the connection, and reconnect after a random delay."""
        was_connected = self.state == ClientState.CONNECTED
        if self._channel is not None:
            self._channel.is_lost = True
        self._drop()
        self.state = ClientState.DISCONNECTED
        self._failures += 1
        away_us = self._random.randrange(100, _FAST_RECONNECT_US_MAX + 1000 * self._habits.pause_ms)
        rounds, tried = divmod(self._failures, self._address_count)
        if not tried:  # Once the session is lost anyway, longer pauses would only make the runs longer.
            pause_us = 1000 * self._habits.round_pause_ms
            away_us += min(pause_us << rounds - 1, self._timeout_us) if self._habits.backs_off else pause_us
        self._world.call_at(self._world.now_us + away_us, self._connect)
        if was_connected:
            self._listener.lost()

    def _drop(self, *, quietly: bool = False) -> None:
        link, self._link = self._link, None
        if link is not None:
            if self.state == ClientState.CONNECTING:
                self._note_connect()
            link.detach()
            if link.connection is not None and not quietly:
                link.connection.close()
        if self._channel is not None:
            self._channel.closed_us, self._channel.has_sent_eof = self._world.now_us, not quietly
            self._channel = None
        self._pending.clear()
        self._pings.clear()

    def _note_connect(self) -> None:
        if self._accepted_us is not None:
            # A session that ends in slices is reported as expired only once all of its ephemerals are gone.
            tombstones = (each for each in self._history.closings if each.is_tombstone)
            closing_us = (each.applied_us for each in tombstones if each.session_id == self.session_id)
            self._history.connects.append((self.server_id, self._accepted_us, next(closing_us, self._world.now_us)))

    @property
    def _deadline_us(self) -> float:
        """When to give the server up, unless that depends on the next ping."""
        habits = self._habits
        if self.is_connected:
            return self._received_us + self._timeout_us * 2 // 3 if habits.gives_up == "reply" else inf
        if not self.session_id:
            return self._connect_sent_us + _CONNECT_TIMEOUT_US
        share = 1 / self._address_count
        if self._accepted_us is None:
            return self._connect_sent_us + min(self._timeout_us * (habits.dial or share), 1000 * habits.dial_ms)
        return self._accepted_us + self._timeout_us * (habits.connect or share)

    @property
    def _ping_us(self) -> int:
        pings = self._habits.pings
        since_us = max(self._pinged_us, self._sent_us * (pings != "clock"), self._received_us * (pings == "traffic"))
        return since_us + self._timeout_us // 3

    def _arm(self) -> None:
        if (due_us := min(self._deadline_us, self._ping_us if self.is_connected else inf)) < inf:
            self._timer_us = ceil(due_us)
            self._world.call_at(self._timer_us, partial(self._check_timers, self._timer_us))

    def _check_timers(self, timer_us: int) -> None:
        if timer_us != self._timer_us or self.state in (ClientState.DISCONNECTED, ClientState.CLOSED):
            return
        now_us, habits = self._world.now_us, self._habits
        is_ping_due = self.is_connected and now_us >= self._ping_us
        # kazoo looks for the reply to its ping only while nothing else arrives.
        misses_ping = self._pings and self._received_us <= self._sent_us and habits.gives_up == "ping"
        if now_us >= self._deadline_us or (is_ping_due and misses_ping):
            self.reconnect()
            return
        if is_ping_due:
            self._pinged_us = now_us
            if not (habits.pings == "idle" and self._pending):
                self.ping()
        self._arm()

    def ping(self) -> None:
        """Send a ping, which keeps the session alive and reveals the server's zxid."""
        assert self._channel is not None, "a ping needs a connection"
        self._pings.append(self._history.called(self._channel, XID_PING, Opcode.PING, None, self._world.now_us))
        self._send(XID_PING, Opcode.PING, b"")

    def _send(self, xid: int, opcode: int, body: bytes) -> None:
        self._sent_us = self._world.now_us
        self._write(_REQUEST.pack(8 + len(body), xid, opcode) + body)

    def _write(self, data: bytes) -> None:
        if self._burst is not None:
            self._burst.append(data)
        elif self._link is not None and self._link.connection is not None:
            self._link.connection.send(data)

    # --- incoming frames ------------------------------------------------------------------------------

    def handle_frame(self, frame: bytes) -> None:
        """Handle one frame from the server."""
        self._received_us = self._world.now_us
        if self._channel is not None:
            self._channel.heard_us = self._received_us
        try:
            if self.state == ClientState.CONNECTING:
                self._handle_connect_response(ConnectResponse.decode(Reader(frame)))
                return
            reader = Reader(frame)
            xid, zxid, code = _REPLY.unpack(reader.fixed(_REPLY.size))
            if xid == XID_NOTIFICATION:
                self._handle_event(zxid, WatcherEvent.decode(reader))
            elif xid == XID_PING:
                if self._pings:  # A server that delays a client also sends ping replies that nobody asked for.
                    self._handle_reply(self._pings, xid, zxid, code, b"")
            elif xid != XID_AUTH:
                self._handle_reply(self._pending, xid, zxid, code, frame[16:])
            elif code:
                self._violate(f"an auth packet was answered with {code}")
        except ProtocolError as error:
            self._violate(f"{frame[:64]!r}: {error}")

    def _violate(self, text: str) -> None:
        self._history.violate("answer order", self.last_zxid, f"{self._channel!r}: {text}")
        self.reconnect()

    def _handle_connect_response(self, response: ConnectResponse) -> None:
        now_us = self._world.now_us
        if response.timeout_ms == 0:
            self._history.refused(self.session_id, now_us, self._servers[-1])
            self._end()
            return
        link, password = self._link, response.password
        assert link is not None and password is not None
        self.session_id, self._password = response.session_id, password
        self._timeout_us = response.timeout_ms * 1000
        self._channel = self._history.connected(
            self.session_id, self._timeout_us, self._password, self._servers[-1], self._connect_sent_us, now_us
        )
        self._channel.session.habits = self._habits
        self._channel.session.has_list = self._address_count > 1 and not self._settings.is_loyal
        self._note_connect()
        self.state, self._failures = ClientState.CONNECTED, 0
        self._arm()
        if (credential := self._settings.credential) is not None:
            self._channel.identities = (Identity("digest", acls.digest_id(credential)),)
            self._send(XID_AUTH, Opcode.AUTH, AuthPacket(0, "digest", credential).encode())
        if self._watches:
            self._restoring = self.request(Opcode.SET_WATCHES2, self._watches.restoring(self.last_zxid))
        if response.read_only:  # It reads once, and looks for a server that takes writes.
            self._channel.is_read_only = True
            self._last_read = self.request(Opcode.EXISTS, PathWatchRequest(b"/", False))
            return
        self._listener.connected()

    def _end(self) -> None:
        self._drop()
        self.state = ClientState.CLOSED
        self._listener.expired()

    def _handle_reply(self, queue: deque[Call], xid: int, zxid: int, code: int, body: bytes) -> None:
        self._history.counts["answer order"] += 1
        if not queue or queue[0].sent_xid != xid:
            self._violate(f"an answer to {xid}, expected was one to {queue[0] if queue else 'nothing'}")
            return
        call = queue.popleft()
        self._history.replied(call, zxid, code, body, self._world.now_us)
        if xid == XID_PING:
            return
        self.last_zxid = max(self.last_zxid, zxid)
        self._watches.note(call)
        if call.opcode == Opcode.CLOSE_SESSION:
            self._history.silenced(self.session_id, self._world.now_us)
            self._end()
        elif call is self._last_read:
            self.hop(quietly=False)
        elif call is not self._restoring:
            self._listener.replied(call)

    def _handle_event(self, zxid: int, event: WatcherEvent) -> None:
        if self._channel is None or event.path is None:
            return
        self._history.notified(self._channel, zxid, event.type, event.path, self._world.now_us)
        self._watches.fired(event.type, event.path)
        self._listener.notified(event.type, event.path)
