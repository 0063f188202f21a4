"""A scripted server that answers every request by itself."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

import trio

from zkstore.client import Client, Stat
from zkstore.errors import UnimplementedError
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ConnectRequest, ConnectResponse, RequestHeader
from zkstore.protocol.responses import PathResponse, StatResponse

Connect = Callable[..., Client]
STAT = Stat(1, 2, 3, 4, 5, 6, 7, 0, 1, 0, 11)
_END = b"\xff\xff\xff\xff\x01\xff\xff\xff\xff"
CHECKED = jute.int32(Opcode.CHECK) + b"\0" + jute.int32(0) + _END
EXPIRED = jute.NULL + b"\0" + 2 * jute.int32(-112) + _END


class Ensemble:
    """Serves every connection as ZooKeeper 3.4 would. A test changes what gets through."""

    def __init__(self) -> None:
        self.is_silent = False
        self.delay_s = 0.0
        self.multi: bytes | None = CHECKED  # With None, writes hang while other requests get replies.
        self.opcodes: list[int] = []
        self.closed: list[int] = []
        self.connections: list[Any] = []
        self._session_id = 0

    async def serve(self, connection: Any) -> None:
        self.connections.append(connection)
        if (payload := await connection.frame()) is None or self.is_silent:
            return
        asked = ConnectRequest.decode(Reader(payload))
        self._session_id += not asked.session_id
        session_id = asked.session_id or self._session_id
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            granted = ConnectResponse(0, asked.timeout_ms, session_id, bytes(16), False)
            await connection.stream.send_all(jute.buffer(granted.encode()))
            while (payload := await connection.frame()) is not None and not self.is_silent:
                xid, opcode = RequestHeader.decode(Reader(payload))
                self.opcodes.append(opcode)
                await trio.sleep(self.delay_s)
                if opcode in (Opcode.CREATE2, Opcode.CREATE_CONTAINER):
                    await connection.reply(xid, code=UnimplementedError.code)
                    await connection.stream.aclose()
                elif opcode == Opcode.CLOSE_SESSION:
                    self.closed.append(session_id)
                    await connection.reply(xid)
                elif opcode == Opcode.CREATE:
                    await connection.reply(xid, PathResponse(b"/a").encode())
                elif opcode != Opcode.MULTI:
                    await connection.reply(xid, StatResponse(STAT).encode())
                elif self.multi is not None:
                    await connection.reply(xid, self.multi)


@asynccontextmanager
async def serving(server: Any) -> AsyncIterator[Ensemble]:
    ensemble = Ensemble()

    async def accept() -> None:
        while True:
            nursery.start_soon(ensemble.serve, await server.accept())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(accept)
        yield ensemble
        nursery.cancel_scope.cancel()
