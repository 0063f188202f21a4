"""Implements `loops.Loop` for asyncio."""

import _socket
import asyncio
import socket
import ssl
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final, cast

_TIMER_S_MAX: Final = 24 * 60 * 60  # A longer or infinite timeout is cut to one day.
_UNREAD_BYTES_MAX: Final = 1 << 20
_BUFFER_BYTES_MIN: Final = 1 << 12
_BUFFER_BYTES_MAX: Final = 1 << 18

_tasks: set[asyncio.Task[None]] = set()  # asyncio keeps only weak references to its tasks.


def _release(future: asyncio.Future[None] | None) -> None:
    if future is not None and not future.done():
        future.set_result(None)


class _TransportStream(asyncio.BufferedProtocol):
    """Adapts an asyncio transport to trio's stream interface. It raises OSError when the connection is broken.

    It has a buffer of its own, which grows with the replies. For a plain protocol, asyncio allocates 256 KiB at each
    read, which can take three system calls.
    """

    __slots__ = ("_buffer", "_buffer_bytes", "_end", "_is_full", "_loop", "_reader", "_unread", "_writer", "transport")

    transport: asyncio.Transport

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._buffer = memoryview(b"")
        self._buffer_bytes = _BUFFER_BYTES_MIN  # the least size for the next read
        self._unread = b""
        self._end: Exception | None = None
        self._is_full = False
        self._reader: asyncio.Future[None] | None = None
        self._writer: asyncio.Future[None] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def get_buffer(self, sizehint: int) -> memoryview:
        # With TLS, the hint is what has arrived. When the server closes, asyncio drops what does not fit.
        if (size := max(sizehint, self._buffer_bytes)) > len(self._buffer):
            self._buffer = memoryview(bytearray(size))
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._unread += self._buffer[:nbytes]
        self._buffer_bytes = min(4 * nbytes, _BUFFER_BYTES_MAX)
        if len(self._unread) > _UNREAD_BYTES_MAX:
            self.transport.pause_reading()
        _release(self._reader)

    def connection_lost(self, error: Exception | None) -> None:
        self._end = error or EOFError()
        _release(self._reader)
        self.resume_writing()

    def pause_writing(self) -> None:
        self._is_full = True

    def resume_writing(self) -> None:
        self._is_full = False
        _release(self._writer)

    async def send_all(self, data: bytes) -> None:
        if self._end is not None:
            # `receive_some` reports that the connection has ended, after it has returned the earlier replies.
            return
        self.transport.write(data)
        if self._is_full:
            self._writer = self._loop.create_future()
            await self._writer

    async def receive_some(self, _max_bytes: int) -> bytes:
        """Return everything that has arrived, regardless of the limit."""
        if not self._unread and self._end is None:
            self._reader = self._loop.create_future()
            await self._reader
        data, self._unread = self._unread, b""
        if len(data) > _UNREAD_BYTES_MAX and self._end is None:
            self.transport.resume_reading()
        if not data and self._end is not None and not isinstance(self._end, EOFError):
            raise self._end
        return data

    async def aclose(self) -> None:
        self.transport.abort()
        await asyncio.sleep(0)  # The socket is closed in the loop's next iteration.


class AsyncioLoop:
    """The running asyncio loop."""

    broken: tuple[type[Exception], ...] = (OSError,)

    def __init__(self, clock_s: Callable[[], float]) -> None:
        self._loop = asyncio.get_running_loop()
        self.now = clock_s
        self.latch = self._loop.create_future

    def is_current(self) -> bool:
        return asyncio.events._get_running_loop() is self._loop

    def spawn(self, function: Callable[[], Coroutine[Any, Any, None]], on_done: Callable[[], None]) -> None:
        def forget(task: asyncio.Task[None]) -> None:
            _tasks.discard(task)
            on_done()

        # With create_task, an eager task factory would run the task before the caller has stored it.
        task = asyncio.Task(function(), loop=self._loop, name="zkstore.client")
        _tasks.add(task)
        task.add_done_callback(forget)

    async def wait(self, latch: asyncio.Future[None], timeout_s: float) -> None:
        timer = self._loop.call_later(min(timeout_s, _TIMER_S_MAX), _release, latch)
        try:
            await latch
        finally:
            timer.cancel()

    async def addresses_of(self, host: str, port: int) -> list[str]:
        found: Sequence[tuple[Any, ...]]
        try:  # An IP address needs neither a thread nor the resolver of gevent or eventlet.
            found = _socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
        except socket.gaierror:
            found = await self._loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        return [str(sockaddr[0]) for *_, sockaddr in found]

    async def open_tcp(self, host: str, port: int) -> _TransportStream:
        _, stream = await self._loop.create_connection(_TransportStream, host, port)
        return stream

    async def adopt(self, connected: socket.socket) -> _TransportStream:
        _, stream = await self._loop.create_connection(_TransportStream, sock=connected)
        return stream

    async def start_tls(self, stream: _TransportStream, context: ssl.SSLContext, host: str) -> _TransportStream:
        plain = stream.transport
        try:
            secured = await self._loop.start_tls(plain, stream, context, server_hostname=host)
        except BaseException as error:
            plain.abort()
            if isinstance(error, ConnectionResetError):
                # asyncio reports it as a reset when the server closes the connection during the handshake.
                raise ssl.SSLEOFError from error
            raise
        stream.transport = cast(asyncio.Transport, secured)
        return stream

    def direct(self, stream: Any) -> Any:
        return stream
