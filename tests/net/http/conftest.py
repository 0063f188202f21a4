"""One HTTP connection over an in-memory stream. Tests that wait also need `autojump_clock`."""

import re
from collections.abc import Callable
from contextlib import suppress
from unittest.mock import AsyncMock

import pytest
import trio
from trio.testing import memory_stream_pair

from zkstore.net.http.connection import Caller, ConnectionLimits, HttpConnection
from zkstore.net.http.memory import Lender
from zkstore.net.http.messages import Handler
from zkstore.net.http.slots import Slots

CALLER = Caller("127.0.0.1")
BOUNDS = ConnectionLimits(idle_s=30, age_s=600, head_bytes=4096)


class Client:
    """The client's end of the connection."""

    def __init__(self, stream: trio.StapledStream) -> None:
        self.stream = stream

    async def say(self, *pieces: bytes) -> None:
        for piece in pieces:
            await self.stream.send_all(piece)

    async def hear(self) -> bytes:
        """Return all that arrives until the server closes, without the date."""
        heard = b""
        while piece := await self.stream.receive_some(1 << 16):
            heard += piece
        return re.sub(rb"Date: [^\r]+\r\n", b"", heard)

    async def ask(self, *pieces: bytes) -> bytes:
        """Send data, and return all that comes back."""
        await self.say(*pieces)
        return await self.hear()


Dial = Callable[..., Client]


@pytest.fixture
def dial(nursery: trio.Nursery) -> Dial:
    """Return a function that connects to a server with a single handler for all requests."""

    def connect(handler: Handler, body_bytes_max: int = 0, lender: Lender | None = None) -> Client:
        ours, theirs = memory_stream_pair()

        async def serve() -> None:
            with suppress(trio.BrokenResourceError):
                slot = await Slots(1).take(CALLER.address)
                http = HttpConnection(
                    theirs, CALLER, BOUNDS, handler, AsyncMock(return_value=body_bytes_max), slot, lambda: lender
                )
                await http.serve()
            await trio.aclose_forcefully(theirs)

        nursery.start_soon(serve)
        return Client(ours)

    return connect
