"""The event loop primitives that the client needs beyond anyio: cheap waiting, detached tasks, a clock and sockets.

anyio's events and streams cost more than the rest of a request, and its tasks cannot outlive their parent.
`asyncio_loop` and `trio_loop` implement these primitives natively. Only the module for the running loop is imported.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Generator
from typing import Any, Protocol, Self
lazy import socket
lazy import ssl

import anyio
import anyio.lowlevel

from zkstore.common.system import clock_s as clock_s
lazy from zkstore.client.loops.asyncio_loop import AsyncioLoop
lazy from zkstore.client.loops.trio_loop import TrioLoop


class Latch(Protocol):
    """A one-time signal that a single task awaits. asyncio's Future satisfies this protocol as it is."""

    def done(self) -> bool: ...

    def set_result(self, result: None, /) -> None: ...

    def __await__(self) -> Generator[Any]: ...


def release(latch: Latch | None) -> None:
    """Wake the task that awaits `latch`, unless the latch is done already."""
    if latch is not None and not latch.done():
        latch.set_result(None)


class ByteStream(Protocol):
    """A bidirectional byte stream with trio's interface."""

    async def send_all(self, data: bytes, /) -> None: ...

    async def receive_some(self, max_bytes: int, /) -> bytes | bytearray: ...

    async def aclose(self) -> None: ...


class Loop(Protocol):
    """The interface to one running event loop."""

    broken: tuple[type[Exception], ...]
    """The exceptions that its streams raise when they are broken or closed."""
    now: Callable[[], float]
    """The clock: `clock_s`, or a test's mock clock. Any thread may call it."""

    def latch(self) -> Latch: ...

    def is_current(self) -> bool:
        """Return whether the caller runs in this loop."""

    def spawn(self, function: Callable[[], Coroutine[Any, Any, None]], on_done: Callable[[], None]) -> None:
        """Start a detached task, which has no parent task."""

    async def wait(self, latch: Any, timeout_s: float) -> None:
        """Await `latch` for at most `timeout_s`."""

    async def addresses_of(self, host: str, port: int) -> list[str]:
        """Resolve a host name to its IP addresses."""

    async def open_tcp(self, host: str, port: int) -> ByteStream: ...

    async def adopt(self, connected: socket.socket) -> ByteStream:
        """Wrap a socket that is connected already."""

    async def start_tls(self, stream: Any, context: ssl.SSLContext, host: str) -> ByteStream:
        """Do the TLS handshake on a stream from `open_tcp`. The stream is closed if that fails."""

    def direct(self, stream: Any) -> Any:
        """Return the cheapest way to use a stream that nobody else uses. Its sending need not be a checkpoint."""


def running() -> str | None:
    """Return "asyncio" or "trio" for the caller's loop, or None outside of a loop. It imports neither library."""
    trio, asyncio = sys.modules.get("trio"), sys.modules.get("asyncio")
    if trio is not None:
        try:
            trio.lowlevel.current_task()
        except RuntimeError, AttributeError:  # AttributeError means that another thread is still importing trio.
            pass
        else:
            return "trio"
    if asyncio is not None and asyncio.events._get_running_loop() is not None:
        return "asyncio"
    return None


def current() -> Loop:
    """Return the loop in which the caller runs."""
    name = running()
    if name == "trio":
        return TrioLoop(clock_s)
    if name == "asyncio":
        return AsyncioLoop(clock_s)
    raise RuntimeError("this needs asyncio or trio running; without an event loop, use connect_blocking()")


class Task:
    """A detached task, which any other task may cancel and join. `function` must handle its own errors."""

    __slots__ = ("_function", "_loop", "_on_done", "_scope", "_waiters", "is_done")

    def __init__(
        self, loop: Loop, function: Callable[[], Awaitable[object]], on_done: Callable[[Task], object] = lambda _: None
    ) -> None:
        self._loop = loop
        self._function = function
        self._on_done = on_done
        self._scope = anyio.CancelScope()
        self._waiters: list[Latch] = []
        self.is_done = False
        loop.spawn(self._run, self._note_done)

    async def _run(self) -> None:
        with self._scope:
            await self._function()

    def _note_done(self) -> None:
        self.is_done = True
        self._on_done(self)
        for waiter in self._waiters:
            release(waiter)

    def cancel(self) -> None:
        self._scope.cancel()

    async def join(self) -> None:
        """Wait for the task to end. A Ctrl-C or asyncio cancellation that arrives meanwhile is raised afterwards."""
        interruption: BaseException | None = None
        with anyio.CancelScope(shield=True):
            while not self.is_done:
                latch = self._loop.latch()
                self._waiters.append(latch)
                try:
                    await latch
                except (KeyboardInterrupt, anyio.get_cancelled_exc_class()) as error:
                    interruption = error
        if interruption is not None:
            raise interruption


def wants_trio() -> bool:
    """Return whether to use trio's channels and errors. Outside of a loop, use them if trio is imported."""
    return "trio" in sys.modules and running() != "asyncio"


def end_of_channel() -> type[Exception]:
    """Return the exception type that a channel raises after its last item."""
    return sys.modules["trio"].EndOfChannel if wants_trio() else anyio.EndOfStream


class Mailbox[T]:
    """A queue of unlimited size, for asyncio and trio. You can create it before the event loop starts."""

    def __init__(self) -> None:
        self._items: deque[T] = deque()
        self._waiters: list[Latch] = []
        self._error: Exception | None = None
        self.closed = False

    async def receive(self) -> T:
        """Return the next item. After the last one it raises trio.EndOfChannel, or anyio.EndOfStream under asyncio."""
        if self._items or self.closed:
            await anyio.lowlevel.checkpoint()
        while not self._items and not self.closed:
            latch = current().latch()
            self._waiters.append(latch)
            try:
                await latch
            finally:
                self._waiters.remove(latch)
        return self.receive_nowait()

    def receive_nowait(self) -> T:
        """Return the next item if there is one. Otherwise raise trio.WouldBlock, or anyio.WouldBlock under asyncio."""
        if self._items:
            return self._items.popleft()
        if self.closed:
            raise self._error or end_of_channel()
        raise sys.modules["trio"].WouldBlock if wants_trio() else anyio.WouldBlock

    def send_nowait(self, item: T) -> None:
        """Internal: add an item."""
        if not self.closed:
            self._items.append(item)
            self._wake()

    def close(self) -> None:
        """Stop accepting items. Those that have arrived can still be received."""
        self.closed = True
        self._wake()

    async def aclose(self) -> None:
        """Stop accepting items. This is the async form of `close`."""
        self.close()

    def _wake(self) -> None:
        for waiter in self._waiters:
            release(waiter)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        try:
            return await self.receive()
        except end_of_channel():
            raise StopAsyncIteration from None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()
