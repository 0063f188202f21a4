"""The harness of the recipe tests: clients of a real server, behind proxies that can drop requests and replies."""

import uuid
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import anyio

from tests.waiting import until
from zkstore.client import Client, connect
from zkstore.errors import NoNodeError
from zkstore.testing.proxy import Proxy


def cut(proxy: Proxy) -> None:
    """Break the connection, and refuse new ones until `is_down` is reset."""
    proxy.is_down = True
    proxy.disconnect()


async def expire(proxy: Proxy, session_id: int | None = None) -> None:
    """End the client's session on the server, and let the client connect again."""
    cut(proxy)
    proxy.expire(session_id)
    proxy.is_down = False
    await anyio.lowlevel.checkpoint()


def opcodes(proxy: Proxy) -> list[int]:
    return [request.opcode for request in proxy.requests]


class Harness:
    """Makes clients below a unique chroot, which does not exist at first. `admin` is connected without a proxy."""

    admin: Client

    def __init__(self, port: int, stack: AsyncExitStack, chroot: str | None) -> None:
        self.port = port
        self.chroot = chroot or f"/{uuid.uuid4().hex}/app"
        self._stack = stack

    async def client(self, **options: Any) -> Client:
        return await self._stack.enter_async_context(connect(f"127.0.0.1:{self.port}{self.chroot}", **options))

    async def proxied(self, **options: Any) -> tuple[Client, Proxy]:
        proxy = self._stack.enter_context(Proxy(f"127.0.0.1:{self.port}{self.chroot}"))
        return await self._stack.enter_async_context(connect(proxy.address, **options)), proxy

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
    async with AsyncExitStack() as stack:
        harness = Harness(port, stack, chroot)
        harness.admin = await harness.client()
        yield harness
