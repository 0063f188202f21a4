"""A stream to another server that is read and written from the client port's loop.

While clients are busy, that loop yields to other trio tasks only every few milliseconds. Serving the stream in a task
would add that delay to both incoming txns and forwarded writes.
"""

import os
from collections.abc import Callable
from functools import partial
from typing import Final

import trio

from zkstore import limits
from zkstore.common import system

_POLL_INTERVAL_S: Final = 0.005


class PeerStream:
    """Serves one stream at a time. Data that arrives outside `turn`, as it does over TLS, is delivered via `dispatch`.

    Attributes:
        descriptor: readable when `turn` has work to do.
    """

    def __init__(self, dispatch: Callable[[Callable[[], None]], None]) -> None:
        self._dispatch = dispatch
        self._poller = system.new_poller()
        self.descriptor = self._poller.fileno()
        self._source = -1
        self._on_data: Callable[[bytes], None] = lambda _: None
        self._is_full: Callable[[], bool] = lambda: False
        self._pause = trio.Event()  # `turn` sets it when the stream has ended, or the receiver is full.
        self._is_over = False
        self._error: OSError | None = None

    async def listen(
        self, stream: trio.abc.ReceiveStream, on_data: Callable[[bytes], None], is_full: Callable[[], bool]
    ) -> None:
        """Pass incoming data to `on_data` until the other side closes. Reading pauses while `is_full` returns True.

        Raises trio.BrokenResourceError.
        """
        if isinstance(stream, trio.SocketStream):
            await self._watch(stream.socket.fileno(), on_data, is_full)
            return
        async for data in stream:
            self._dispatch(partial(on_data, bytes(data)))
            while is_full():
                await trio.sleep(_POLL_INTERVAL_S)

    async def _watch(self, source: int, on_data: Callable[[bytes], None], is_full: Callable[[], bool]) -> None:
        self._source = source
        self._on_data = on_data
        self._is_full = is_full
        self._is_over = False
        self._error = None
        try:
            while not self._is_over:
                self._pause = trio.Event()
                self._poller.register(source, system.READABLE)
                try:
                    await self._pause.wait()
                finally:
                    self._poller.unregister(source)
                while is_full():
                    await trio.sleep(_POLL_INTERVAL_S)
        finally:
            self._source = -1
        if self._error is not None:
            raise trio.BrokenResourceError from self._error

    def try_send(self, data: bytes) -> int:
        """Write as much as the socket accepts without blocking, and return the number of bytes.

        The caller sends the rest through the stream. Over TLS, this writes nothing.
        """
        if self._source < 0:  # No plain socket is being watched.
            return 0
        try:
            return os.write(self._source, data)
        except OSError:
            return 0  # The next read or write will report the error.

    def turn(self) -> None:
        """Read and deliver the data that has arrived."""
        if not self._poller.poll(0) or self._pause.is_set():
            return
        try:
            data = os.read(self._source, limits.RECEIVE_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            data = b""
            self._error = error
        if data:
            self._on_data(data)
        self._is_over = not data
        if self._is_over or self._is_full():
            self._pause.set()

    def close(self) -> None:
        """Close the poller."""
        self._poller.close()
