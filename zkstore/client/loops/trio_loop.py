"""Implements `loops.Loop` for trio."""

import contextvars
import socket
import ssl
from collections.abc import Callable, Coroutine, Generator
from typing import Any

import outcome
import trio
from trio.lowlevel import Abort, current_task, current_trio_token, enable_ki_protection, reschedule


class _Latch:
    __slots__ = ("_is_done", "_task")

    def __init__(self) -> None:
        self._is_done = False
        self._task: trio.lowlevel.Task | None = None

    def done(self) -> bool:
        return self._is_done

    @enable_ki_protection
    def set_result(self, _: None, /) -> None:
        self._is_done = True
        if self._task is not None:
            reschedule(self._task, outcome.Value(None))

    def __await__(self) -> Generator[Any]:
        return self._wait().__await__()

    @enable_ki_protection
    async def _wait(self) -> None:
        if not self._is_done:
            self._task = current_task()
            await trio.lowlevel.wait_task_rescheduled(self._abort)

    def _abort(self, _: object) -> Abort:
        self._task = None
        return Abort.SUCCEEDED


class _DirectStream:
    """Uses a stream's socket directly. The stream itself yields in each call, and tries to read before it waits."""

    def __init__(self, stream: trio.SocketStream, native: socket.socket) -> None:
        self._stream = stream
        self._native = native
        self.aclose = stream.aclose

    async def send_all(self, data: bytes) -> None:
        try:
            sent = self._native.send(data)
        except BlockingIOError:
            sent = 0
        except OSError as error:
            raise trio.BrokenResourceError from error
        if sent < len(data):
            await self._stream.send_all(memoryview(data)[sent:])

    async def receive_some(self, max_bytes: int) -> bytes:
        await trio.lowlevel.wait_readable(self._stream.socket)
        try:
            return self._native.recv(max_bytes)
        except BlockingIOError:
            return await self._stream.receive_some(max_bytes)
        except OSError as error:
            raise trio.BrokenResourceError from error


class TrioLoop:
    """The current `trio.run`."""

    broken: tuple[type[Exception], ...] = (trio.BrokenResourceError, trio.ClosedResourceError)
    latch = _Latch

    def __init__(self, clock_s: Callable[[], float]) -> None:
        self._token = current_trio_token()
        clock = trio.lowlevel.current_clock()
        # Use trio's clock only if it is a test's mock. trio does not export its real clock's class, so check the name.
        self.now = clock_s if type(clock).__name__ == "SystemClock" else clock.current_time

    def is_current(self) -> bool:
        try:
            return current_trio_token() is self._token
        except RuntimeError:
            return False

    def spawn(self, function: Callable[[], Coroutine[Any, Any, None]], on_done: Callable[[], None]) -> None:
        async def run() -> None:
            try:
                await function()
            finally:
                on_done()

        # Ctrl-C does not interrupt a system task, so the connection lasts until the session is closed.
        try:
            trio.lowlevel.spawn_system_task(run, name="zkstore.client", context=contextvars.copy_context())
        except RuntimeError:  # `trio.run` is shutting down.
            on_done()

    async def wait(self, latch: _Latch, timeout_s: float) -> None:
        with trio.move_on_after(timeout_s):
            await latch

    async def addresses_of(self, host: str, port: int) -> list[str]:
        return [str(sockaddr[0]) for *_, sockaddr in await trio.socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]

    async def open_tcp(self, host: str, port: int) -> trio.abc.Stream:
        return await trio.open_tcp_stream(host, port)

    async def adopt(self, connected: socket.socket) -> trio.abc.Stream:
        return trio.SocketStream(trio.socket.from_stdlib_socket(connected))

    async def start_tls(self, stream: trio.abc.Stream, context: ssl.SSLContext, host: str) -> trio.abc.Stream:
        secured = trio.SSLStream(stream, context, server_hostname=host)
        try:
            await secured.do_handshake()
        except BaseException:
            await trio.aclose_forcefully(secured)
            raise
        return secured

    def direct(self, stream: Any) -> Any:
        # trio has no public name for the socket that it wraps, and its descriptor is no file to pyfakefs or Windows.
        native = getattr(stream.socket, "_sock", None) if isinstance(stream, trio.SocketStream) else None
        return stream if native is None else _DirectStream(stream, native)
