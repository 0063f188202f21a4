"""The asyncio loop of a thread of the client. It is safe across a fork, and uses nothing that is monkey-patched."""

import _socket
import asyncio
import encodings.idna  # noqa: F401 - Import it now: a fork during its lazy import would leave it locked in the child.
import logging
import math
import selectors
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from zkstore.client.background import green
from zkstore.common.system import clock_s

_BUSY_POLL_INTERVAL_S: Final = 0.0005
"""While the loop has work, it looks at its sockets only this often. A request takes several turns of the loop."""


class _PollSelector(selectors.SelectSelector):
    """A selector that uses poll, which keeps no state in the kernel.

    An epoll instance would be shared with a forked child, which could then unregister the parent's sockets.
    The standard library's PollSelector cannot be used, because gevent patches it and eventlet deletes it.
    """

    def __init__(self) -> None:
        super().__init__()
        self._poll = green.original("select", "poll")()
        self._in, self._out = green.original("select", "POLLIN"), green.original("select", "POLLOUT")
        self._keys: dict[int, selectors.SelectorKey] = {}
        self._polled_s = -math.inf

    def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        key = super().register(fileobj, events, data)
        reads, writes = events & selectors.EVENT_READ, events & selectors.EVENT_WRITE
        self._poll.register(key.fd, (self._in if reads else 0) | (self._out if writes else 0))
        self._keys[key.fd] = key
        return key

    def unregister(self, fileobj: Any) -> selectors.SelectorKey:
        key = super().unregister(fileobj)
        self._poll.unregister(key.fd)
        del self._keys[key.fd]
        return key

    def modify(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        self.unregister(fileobj)
        return self.register(fileobj, events, data)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout == 0 and clock_s() < self._polled_s + _BUSY_POLL_INTERVAL_S:
            return []
        ready = []
        for fd, found in self._poll.poll(None if timeout is None else math.ceil(max(timeout, 0) * 1000)):
            # An error wakes both the reader and the writer.
            events = 0
            if found & ~self._out:
                events |= selectors.EVENT_READ
            if found & ~self._in:
                events |= selectors.EVENT_WRITE
            ready.append((self._keys[fd], events & self._keys[fd].events))
        self._polled_s = clock_s()
        return ready


class PrivateLoop(asyncio.SelectorEventLoop):
    """The event loop of a blocking client, or of a session that has outlived its client.

    Attributes:
        hub: gevent's or eventlet's scheduler, which runs callbacks and log handlers if threads are greenlets.
    """

    def __init__(self) -> None:
        self.hub: green.Hub | None = None
        self._logger_count = 0  # how many loggers the process had at the last `send_logs_to_hub`
        try:
            selector: selectors.BaseSelector = _PollSelector()
        except AttributeError:  # Windows has no poll.
            selector = selectors.SelectSelector()
        super().__init__(selector)

    @classmethod
    def runner(cls) -> Callable[[Callable[[], Awaitable[None]]], None]:
        """Return a function that runs an async function in a new such loop. That loop logs as the caller's does."""
        former = asyncio.get_running_loop()

        def run(function: Callable[[], Awaitable[None]]) -> None:
            loop = cls()
            if isinstance(former, PrivateLoop):
                loop.hub = former.hub
            asyncio.run(function(), loop_factory=lambda: loop)

        return run

    def time(self) -> float:
        """Read a clock that freezegun does not patch, so that the client still pings in a test that freezes time."""
        return clock_s()

    def send_logs_to_hub(self) -> None:
        """Give each of the client's loggers the filter for that. A recipe's logger appears with its first use."""
        if len(logging.root.manager.loggerDict) == self._logger_count:
            return
        names = list(logging.root.manager.loggerDict)
        for name in names:
            if f"{name}.".startswith("zkstore.client."):
                logging.getLogger(name).addFilter(_log_in_hub)
        self._logger_count = len(names)

    def run_in_executor[T](self, executor: Any, func: Callable[..., T], *args: Any) -> asyncio.Future[T]:  # type: ignore[override]
        """Run `func`, such as a name look-up, in a daemon thread instead of asyncio's pool.

        Python waits for that pool at exit, and shuts it down when the main thread ends, although other threads may
        still need to reconnect.
        """
        future: asyncio.Future[T] = self.create_future()

        def work() -> None:
            settle: Callable[[], None]
            try:
                settle = partial(future.set_result, func(*args))
            except Exception as error:  # noqa: BLE001 - The task that waits gets it.
                settle = partial(future.set_exception, error)
            with suppress(RuntimeError):  # The loop is closed.
                self.call_soon_threadsafe(lambda: None if future.cancelled() else settle())

        green.start_native_thread(work, "zkstore look-up")
        return future

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        return await self.run_in_executor(None, partial(green.original("socket", "getaddrinfo"), host, port, **options))

    async def create_connection(self, factory: Any, host: Any = None, port: Any = None, **options: Any) -> Any:  # type: ignore[override]
        if host is None or options or not green.is_patched("socket"):
            return await super().create_connection(factory, host, port, **options)
        failure = OSError(f"{host} has no address")
        for family, kind, protocol, _, address in await self.getaddrinfo(host, port, type=socket.SOCK_STREAM):
            try:
                connected = await self._connect(_socket.socket(family, kind, protocol), address)
            except OSError as error:
                failure = error
            else:
                return await super().create_connection(factory, sock=connected)
        raise failure

    async def _connect(self, native: Any, address: Any) -> Any:
        try:
            native.setblocking(False)
            await self.sock_connect(native, address)
        except BaseException:
            native.close()
            raise
        return native

    def _read_from_self(self) -> None:
        """Read the wake-up bytes once. asyncio would read until that fails, and this loop gets no signals."""
        with suppress(BlockingIOError):
            self._ssock.recv(4096)

    def _make_self_pipe(self) -> None:
        """Override how asyncio creates the sockets that wake its loop, so that they are not monkey-patched."""
        base: Any = super()
        if not green.is_patched("socket"):
            base._make_self_pipe()
            return
        self._ssock, self._csock = _socket.socketpair()
        self._ssock.setblocking(False)
        self._csock.setblocking(False)
        base._add_reader(self._ssock.fileno(), self._read_from_self)


def hub_of_running_loop() -> green.Hub | None:
    loop = asyncio._get_running_loop()
    return loop.hub if isinstance(loop, PrivateLoop) else None


def _log_in_hub(record: logging.LogRecord) -> bool:
    """A log filter that hands records to the hub, since only greenlets may use the handlers' locks and sockets.

    Returns True if there is no hub, so that this thread logs the record itself.
    """
    hub = hub_of_running_loop()
    if hub is not None:
        hub.soon(partial(hub.spawn, partial(logging.getLogger(record.name).handle, record)))
    return hub is None
