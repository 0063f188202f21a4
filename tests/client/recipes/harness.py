"""The harness of the recipe tests: clients of a real server, behind proxies that can drop requests and replies."""

from __future__ import annotations

import uuid
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Any

import anyio
from anyio.abc import SocketAttribute, SocketStream, TaskGroup
from anyio.streams.buffered import BufferedByteReceiveStream

from tests.waiting import until
from zkstore.client import Client, connect
from zkstore.errors import NoNodeError
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import XID_NOTIFICATION, Opcode
from zkstore.protocol.records import ConnectRequest, ConnectResponse, RequestHeader

_GONE = (anyio.IncompleteRead, anyio.BrokenResourceError, anyio.ClosedResourceError, anyio.EndOfStream, OSError)


async def _frame(stream: BufferedByteReceiveStream) -> bytes:
    return await stream.receive_exactly(int.from_bytes(await stream.receive_exactly(4)))


class Proxy:
    """A TCP proxy between one client and the server.

    Attributes:
        requests: the opcodes that the client has sent, without pings.
        events: the number of watch events that the client was sent.
        lose_reply, lose_request: the connection breaks at the next request with this opcode.
        is_down: whether new connections are closed at once.
    """

    def __init__(self, port: int) -> None:
        self.requests: list[int] = []
        self.events = 0
        self.lose_reply: int | None = None
        self.lose_request: int | None = None
        self.is_down = False
        self._port = port
        self._connections: list[anyio.CancelScope] = []
        self._session: ConnectResponse | None = None

    def cut(self) -> None:
        """Break the connection, and refuse new ones until `is_down` is reset."""
        self.is_down = True
        for scope in self._connections:
            scope.cancel()

    async def expire(self) -> None:
        """End the client's session on the server."""
        assert self._session is not None
        request = ConnectRequest(0, 0, 10_000, self._session.session_id, self._session.password, False)
        self.cut()
        async with await anyio.connect_tcp("127.0.0.1", self._port) as stream:
            replies = BufferedByteReceiveStream(stream)
            for frame in (request.encode(), RequestHeader(1, Opcode.CLOSE_SESSION).encode()):
                await stream.send(jute.buffer(frame))
                await _frame(replies)
        self.is_down = False

    async def serve(self, near: SocketStream) -> None:
        doomed = None

        async def forward_requests() -> None:
            nonlocal doomed
            frames = BufferedByteReceiveStream(near)
            with suppress(*_GONE):
                await far.send(jute.buffer(await _frame(frames)))
                while frame := await _frame(frames):
                    header = RequestHeader.decode(Reader(frame))
                    self.requests += [] if header.opcode == Opcode.PING else [header.opcode]
                    if header.opcode == self.lose_request:
                        self.lose_request = None
                        break
                    if header.opcode == self.lose_reply:
                        self.lose_reply, doomed = None, header.xid
                    await far.send(jute.buffer(frame))
            group.cancel_scope.cancel()

        async with near:
            if self.is_down:
                return
            async with await anyio.connect_tcp("127.0.0.1", self._port) as far, anyio.create_task_group() as group:
                self._connections.append(group.cancel_scope)
                group.start_soon(forward_requests)
                frames = BufferedByteReceiveStream(far)
                with suppress(*_GONE):
                    frame = await _frame(frames)
                    self._session = ConnectResponse.decode(Reader(frame))
                    await near.send(jute.buffer(frame))
                    while (xid := int.from_bytes((frame := await _frame(frames))[:4], signed=True)) != doomed:
                        self.events += xid == XID_NOTIFICATION
                        await near.send(jute.buffer(frame))
                group.cancel_scope.cancel()


class Harness:
    """Makes clients below a unique chroot, which does not exist at first. `admin` is connected without a proxy."""

    admin: Client

    def __init__(self, port: int, stack: AsyncExitStack, proxies: TaskGroup, chroot: str | None) -> None:
        self.port = port
        self.chroot = chroot or f"/{uuid.uuid4().hex}/app"
        self._stack = stack
        self._proxies = proxies

    async def client(self, **options: Any) -> Client:
        return await self._stack.enter_async_context(connect(f"127.0.0.1:{self.port}{self.chroot}", **options))

    async def proxied(self, **options: Any) -> tuple[Client, Proxy]:
        proxy = Proxy(self.port)
        listener = await anyio.create_tcp_listener(local_host="127.0.0.1")

        async def serve() -> None:
            async with listener:
                await listener.serve(proxy.serve)

        self._proxies.start_soon(serve)
        address = f"127.0.0.1:{listener.extra(SocketAttribute.local_port)}{self.chroot}"
        return await self._stack.enter_async_context(connect(address, **options)), proxy

    async def contenders(self, path: str = "/lock") -> list[str]:
        try:
            return await self.admin.children(path)
        except NoNodeError:
            return []

    async def until_contenders(self, count: int, path: str = "/lock") -> None:
        async def has() -> bool:
            return len(await self.contenders(path)) == count

        await until(has)

    async def watch_count(self) -> int:
        async with await anyio.connect_tcp("127.0.0.1", self.port) as stream:
            await stream.send(b"mntr")
            text = b"".join([part async for part in stream])
        return int(text.split(b"zk_watch_count")[1].split()[0])


@asynccontextmanager
async def open_harness(port: int, chroot: str | None = None) -> AsyncIterator[Harness]:
    async with anyio.create_task_group() as proxies:
        async with AsyncExitStack() as stack:
            harness = Harness(port, stack, proxies, chroot)
            harness.admin = await harness.client()
            yield harness
        proxies.cancel_scope.cancel()
