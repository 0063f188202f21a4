"""The sessions through which the storage API writes: one for each address and login that has written lately.

They hold no ephemerals and no watches. So each is only a connection and a queue, and is replaced when that is lost.
"""

from collections import deque
from collections.abc import Callable, Sequence
from itertools import batched
from struct import Struct
from typing import Final

import trio

from zkstore import limits
from zkstore.client.chroot import Chroot
from zkstore.client.operations import Operations
from zkstore.client.session.frames import PING, FrameBuffer, Heartbeat, PlannedRequest, Reply
from zkstore.client.watch_table import WatchTable
from zkstore.errors import ConnectionLossError, SessionExpiredError, SessionMovedError
from zkstore.model.sessions import negotiate
from zkstore.net.clients.client_port import ClientPort
from zkstore.net.clients.inner_connections import InnerCaller
from zkstore.protocol import jute
from zkstore.protocol.keeper import Feature
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ConnectRequest, ConnectResponse
from zkstore.replica.settings import ReplicaSettings

TIMEOUT_MS: Final = 10_000
CONNECT_TIMEOUT_MS: Final = 3_000
LINGER_S: Final = 30.0
"""How long a session stays open after its last use."""

_SESSIONS_MAX: Final = 4096
_PINGS_AT_ONCE: Final = 64
_UNANSWERED_PINGS_MAX: Final = 2  # That is two thirds of the timeout, after which any client gives up a connection.
_SESSION_GONE: Final = (SessionExpiredError.code, SessionMovedError.code)  # Such a request has had no effect.

_CONNECT: Final = jute.buffer(ConnectRequest(0, 0, TIMEOUT_MS, 0, bytes(limits.PASSWORD_BYTES), False).encode())
_REQUEST: Final = Struct(">iii")  # the frame's length, the xid and the opcode
_REPLY: Final = Struct(">iqi")  # the xid, the zxid and the error code
_NO_CHROOT: Final = Chroot("")


class _Call:
    """A request in flight. It has no `reply` if the connection was lost."""

    __slots__ = ("is_done", "reply")

    def __init__(self) -> None:
        self.is_done = trio.Event()
        self.reply: Reply | None = None


class _Session:
    """One session. Raises ConnectionRefusedError."""

    def __init__(self, port: ClientPort, caller: InnerCaller) -> None:
        self.is_granted = False
        self.has_answer = trio.Event()  # to the handshake
        self.calls: deque[_Call] = deque()
        self.used_s = 0.0
        self.unanswered_pings = 0
        self._port = port
        self._frames = FrameBuffer()
        self._xid = 0
        self.link = port.inner.open(caller, self._receive, limits.INNER_SESSION_BYTES)
        self.link.send(_CONNECT)

    def send(self, opcode: int, body: bytes) -> _Call:
        """Queue a request on an open session."""
        self._xid = self._xid % 0x7FFFFFFE + 1
        self.calls.append(call := _Call())
        self.link.send(_REQUEST.pack(8 + len(body), self._xid, opcode) + body)
        return call

    def _receive(self, data: bytes) -> None:
        self.unanswered_pings = 0
        if self.calls:
            self._port.share_thread()
        if not data:
            self.has_answer.set()
            while self.calls:
                self.calls.popleft().is_done.set()
        for frame in self._frames.add(data):
            if not self.has_answer.is_set():
                self.is_granted = ConnectResponse.decode(jute.Reader(frame)).timeout_ms > 0
                self.has_answer.set()
                continue
            xid, _, code = _REPLY.unpack_from(frame)
            if xid > 0:
                call = self.calls.popleft()
                call.reply = Reply(code, jute.Reader(frame, _REPLY.size))
                call.is_done.set()

    def loss_error(self) -> ConnectionLossError:
        """Return the error of a request that this session has not served."""
        return ConnectionLossError(self.link.connection.end_reason or "this server has no leader, or has lost it")


class StorageSessions:
    """The sessions of one server. `run` must be running."""

    def __init__(self, port: ClientPort, settings: ReplicaSettings) -> None:
        timeout_ms = negotiate(TIMEOUT_MS, settings.session_timeout_ms_min, settings.session_timeout_ms_max)
        self._port = port
        self._sessions: dict[object, _Session] = {}  # The least recently used comes first.
        self._no_watches = WatchTable(bytes.decode)
        self._ping_s = Heartbeat.of(timeout_ms).ping_s
        self._has_sessions = trio.Event()

    def client(self, caller: InnerCaller) -> Operations:
        """Return a caller's operations. Each request finds or opens the session anew, so none meets a closed one."""
        return Operations(_Sender(self, caller), _NO_CHROOT, self._no_watches)

    async def request(self, caller: InnerCaller, opcode: int, body: bytes) -> Reply:
        """Send a request, and wait for its reply. Raises ConnectionLossError."""
        for _ in range(2):
            session = self._session_of(caller)
            if not session.is_granted:
                await self._wait_until_open(session)
            if session.link.is_closed:
                continue
            call = session.send(opcode, body)
            await call.is_done.wait()
            if call.reply is None:
                break
            if call.reply.code not in _SESSION_GONE:
                return call.reply
            session.link.close()
        raise session.loss_error()

    def _session_of(self, caller: InnerCaller) -> _Session:
        key = caller.host, caller.http_address, caller.identities
        session = self._sessions.pop(key, None)
        if session is None or session.link.is_closed:
            if len(self._sessions) >= _SESSIONS_MAX:  # Far fewer requests can be in progress, so the oldest is idle.
                self._close(next(iter(self._sessions)))
            try:
                session = _Session(self._port, caller)
            except ConnectionRefusedError as error:
                raise ConnectionLossError(str(error)) from None
            self._has_sessions.set()
        session.used_s = trio.current_time()
        self._sessions[key] = session
        return session

    async def _wait_until_open(self, session: _Session) -> None:
        with trio.move_on_after(CONNECT_TIMEOUT_MS / 1000):
            await session.has_answer.wait()
        if not session.is_granted:
            session.link.close()
            raise session.loss_error()

    def _close(self, key: object) -> None:
        session = self._sessions.pop(key)
        if session.is_granted:
            session.send(Opcode.CLOSE_SESSION, b"")  # The server ends the connection after its reply.
        else:
            session.link.close()

    async def run(self) -> None:
        """Keep the sessions alive, and close the unused ones, until cancelled."""
        while True:
            await self._has_sessions.wait()
            await trio.sleep(self._ping_s)
            for some in batched(list(self._sessions.items()), _PINGS_AT_ONCE, strict=False):
                for key, session in some:
                    if self._sessions.get(key) is session:
                        self._look_after(key, session)
                await trio.lowlevel.checkpoint()
            if not self._sessions:
                self._has_sessions = trio.Event()

    def _look_after(self, key: object, session: _Session) -> None:
        if session.link.is_closed or session.unanswered_pings >= _UNANSWERED_PINGS_MAX:
            del self._sessions[key]
            session.link.close()
        elif not session.calls and trio.current_time() - session.used_s >= LINGER_S:
            self._close(key)
        elif session.is_granted:
            session.unanswered_pings += 1
            session.link.send(PING)


class _Sender:
    """The `RequestSender` of one caller."""

    __slots__ = ("_caller", "_sessions", "features")

    host: Final = ""

    def __init__(self, sessions: StorageSessions, caller: InnerCaller) -> None:
        self.features: frozenset[Feature] | None = None
        self._sessions = sessions
        self._caller = caller

    async def request(self, opcode: int, body: bytes = b"", on_reply: Callable[[int], None] | None = None) -> Reply:
        assert on_reply is None, "only a watch needs this"
        return await self._sessions.request(self._caller, opcode, body)

    async def request_all(self, requests: Sequence[PlannedRequest]) -> list[Reply]:
        return [await self.request(*each) for each in requests]
