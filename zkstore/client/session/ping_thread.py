"""Keeps a session alive while its event loop is blocked: `connect(..., ping_thread=True)`.

A thread with its own loop holds the connection to the server, and relays all frames through a socket pair. When the
session falls silent, the thread sends the requests that keep it alive and extend its deadline. It does not reconnect:
if the connection breaks while the loop is blocked, the deadline passes as it would without the thread.
"""

import socket
from collections.abc import Callable
from contextlib import suppress
from threading import Thread
from typing import Any, Final

import anyio

from zkstore.client import loops
from zkstore.client.connect_string import Address
from zkstore.client.session.connection import ServerConnection, StreamDialler
from zkstore.client.session.deadline import MARGIN, NO_SESSION_CODES, NOOP_INTERVAL, SessionLifetime, is_committed
from zkstore.client.session.frames import FrameBuffer
from zkstore.errors import ConnectionLossError, ProtocolError
from zkstore.model.integers import unpack_int32
from zkstore.protocol import jute
from zkstore.protocol.noop_write import NOOP_WRITE_BODY, XID_PING_THREAD
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import PathWatchRequest, RequestHeader

_OWN_REPLY_PREFIX: Final = jute.int32(XID_PING_THREAD)
_READ: Final = jute.buffer(
    RequestHeader(XID_PING_THREAD, Opcode.EXISTS).encode() + PathWatchRequest(b"/", watch=False).encode()
)
# While a lock relies on the session (`reliers`), only a committed write extends the deadline; see `deadline`.
_NOOP_WRITE: Final = jute.buffer(RequestHeader(XID_PING_THREAD, Opcode.MULTI).encode() + NOOP_WRITE_BODY)
_CODE_OFFSET: Final = 12  # A reply's error code follows its xid and zxid.
_POLL_INTERVAL_S: Final = 0.02


class PingThread:
    """The relay thread of one connection.

    It starts to keep the session alive once `Session` has set `life`, which holds the session's deadline.
    """

    def __init__(self) -> None:
        self.life: SessionLifetime | None = None
        self.error: Exception | None = None
        self._sent_s = 0.0
        self._in_flight: tuple[float, bytes] | None = None  # when this thread's own request was sent, and its frame

    async def open(self, dial: StreamDialler, address: Address) -> Any:
        """Return a stream to the server. If the server is unreachable, the stream ends and `error` says why."""
        ours, theirs = socket.socketpair()
        backend = loops.running() or "asyncio"

        def run() -> None:
            with theirs:
                anyio.run(self._run, theirs, dial, address, backend=backend)

        Thread(target=run, name="zkstore.client ping", daemon=True).start()
        return await loops.current().adopt(ours)

    async def _run(self, near: socket.socket, dial: StreamDialler, address: Address) -> None:
        # Frames are buffered in channels, so that neither direction can block the thread.
        requests, replies = loops.Mailbox[bytes](), loops.Mailbox[bytes]()
        session = ServerConnection(await loops.current().adopt(near.dup()))
        try:
            async with anyio.create_task_group() as group:
                group.start_soon(self._take_requests, session, requests, group.cancel_scope.cancel)
                group.start_soon(self._serve, dial, address, requests, replies)
                await _relay(replies, session)
                group.cancel_scope.cancel()
        finally:
            await session.aclose()

    async def _take_requests(
        self, session: ServerConnection, requests: loops.Mailbox[bytes], on_end: Callable[[], None]
    ) -> None:
        received = FrameBuffer()
        with suppress(ConnectionLossError, ProtocolError):
            while True:
                # Relay only whole frames, so that this thread's own requests never land inside one.
                if frames := received.add(await session.receive_bytes()):
                    requests.send_nowait(b"".join(map(jute.buffer, frames)))
                    self._sent_s = loops.clock_s()
        on_end()

    async def _serve(
        self, dial: StreamDialler, address: Address, requests: loops.Mailbox[bytes], replies: loops.Mailbox[bytes]
    ) -> None:
        try:
            server = ServerConnection(await dial(address))
        except Exception as error:  # noqa: BLE001
            self.error = error
            replies.close()
            return
        try:
            async with anyio.create_task_group() as group:
                group.start_soon(_relay, requests, server)
                group.start_soon(self._keep_alive, requests)
                try:
                    while True:
                        frames = [frame for frame in await server.receive() if not self._take_own(frame)]
                        replies.send_nowait(b"".join(map(jute.buffer, frames)))
                except (ConnectionLossError, ProtocolError) as error:
                    self.error = error
                group.cancel_scope.cancel()
        finally:
            replies.close()
            await server.aclose()

    async def _keep_alive(self, requests: loops.Mailbox[bytes]) -> None:
        while (life := self.life) is None:
            await anyio.sleep(_POLL_INTERVAL_S)
        while life.time_left_s:
            # Wait a little longer than the session does, so that the thread stays silent while the loop runs.
            # The session writes after NOOP_INTERVAL, and pings after at most a third of the timeout.
            pause_s = life.deadline.timeout_s * (NOOP_INTERVAL * 1.2 if life.deadline.reliers else 0.4)
            if self._in_flight is None and loops.clock_s() >= self._sent_s + pause_s:
                self._sent_s = loops.clock_s()
                request = _NOOP_WRITE if life.deadline.reliers else _READ
                self._in_flight = life.now(), request
                requests.send_nowait(request)
            await anyio.sleep(life.deadline.timeout_s * NOOP_INTERVAL / 4)

    def _take_own(self, frame: bytes) -> bool:
        """Handle `frame` if it is the reply to this thread's own request, and return whether it was."""
        if self._in_flight is None or self.life is None or not frame.startswith(_OWN_REPLY_PREFIX):
            return False
        sent_s, request = self._in_flight
        self._in_flight = None
        deadline = self.life.deadline
        now_s = self.life.now()
        # An error such as NoAuth, for an unreadable root, also proves that the session is alive.
        (code,) = unpack_int32(frame, _CODE_OFFSET)
        # Do not extend the deadline at the last moment: the session's thread may just have seen it pass.
        if code not in NO_SESSION_CODES and self.life.time_left_s > deadline.timeout_s * MARGIN:
            deadline.on_reply(sent_s, now_s)
            if request is _NOOP_WRITE and code == 0 and is_committed(frame):
                deadline.on_commit(sent_s, now_s)
        return True


async def _relay(channel: loops.Mailbox[bytes], connection: ServerConnection) -> None:
    with suppress(ConnectionLossError):
        async for data in channel:
            if data:
                await connection.send(data)
