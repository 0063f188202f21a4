"""Sends the content of a response that is produced while it is sent."""

import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Final

import trio

from zkstore.net.http.messages import Producer
from zkstore.net.http.wire import LINGER_S, SEND_BYTES, Wire

_WORK_S: Final = 0.002
"""A streamed response uses the CPU for this long. Then all streamed responses pause for the same time."""
_PRODUCING: Final = trio.lowlevel.RunVar[trio.Lock]("producing")


class ContentStream:
    """The content of one response, after its head. `length` is what the head has promised, if anything."""

    def __init__(self, wire: Wire, length: int | None, *, is_chunked: bool) -> None:
        self._wire = wire
        self._left_bytes = length
        self._is_chunked = is_chunked
        self._sending = trio.Lock()

    async def send_all(self, content: Iterator[bytes] | Producer) -> None:
        """Send content that has an end."""
        if callable(content):
            await content(self._send_piece)
        else:
            await self._send_pieces(content)
        await self._finish()

    async def send_endless(self, producer: Producer, ends_s: float, has_gone: Callable[[], Awaitable[bool]]) -> None:
        """Send until the producer returns, until `ends_s`, or until `has_gone` returns True."""

        async def cancel_on_disconnect() -> None:
            if await has_gone():
                nursery.cancel_scope.cancel()

        try:
            async with trio.open_nursery() as nursery:
                nursery.cancel_scope.deadline = ends_s
                nursery.start_soon(cancel_on_disconnect)
                await producer(self._send_piece)
                nursery.cancel_scope.cancel()
        finally:
            with trio.CancelScope(shield=True, deadline=trio.current_time() + LINGER_S):
                await self._finish()

    async def _send_pieces(self, pieces: Iterator[bytes]) -> None:
        # All connections of this event loop share one lock, which the first of them creates.
        producing = _PRODUCING.get(trio.Lock())
        _PRODUCING.set(producing)
        is_done = False
        while not is_done:
            async with producing:
                gathered = bytearray()
                begin_s = time.thread_time()
                for piece in pieces:
                    gathered += piece
                    took_s = time.thread_time() - begin_s
                    if took_s > _WORK_S or len(gathered) > SEND_BYTES:
                        await trio.sleep(took_s)
                        break
                else:
                    is_done = True
            await self._send_piece(gathered.take_bytes())

    async def _send_piece(self, piece: bytes) -> None:
        async with self._sending:
            if self._left_bytes is not None:
                self._left_bytes -= len(piece)
                if self._left_bytes < 0:  # The client would take the rest for the next response.
                    raise ValueError("the response is longer than its Content-Length")
            if piece:  # An empty chunk would end the response.
                await self._wire.send(b"%x\r\n%b\r\n" % (len(piece), piece) if self._is_chunked else piece)

    async def _finish(self) -> None:
        if self._left_bytes:
            raise ValueError("the response is shorter than its Content-Length")
        if self._is_chunked:
            await self._wire.send(b"0\r\n\r\n")
