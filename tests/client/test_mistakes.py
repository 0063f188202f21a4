"""The habits of other clients work, or their errors name the cure."""

import asyncio
from typing import Any

import pytest

from zkstore.client import connect, connect_blocking
from zkstore.testing.servers import Server


def test_kazoos_names_lead_to_this_clients(zk_server: Server) -> None:
    with connect_blocking(zk_server.address) as blocking:
        clients: list[Any] = [blocking, connect(zk_server.address)]
        for client in clients:
            with pytest.raises(AttributeError, match=r"this client has children\(\)"):
                client.get_children("/")
            with pytest.raises(AttributeError, match="has no attribute 'other'"):
                client.other()
            with pytest.raises(TypeError, match="takes timeout_ms"):
                client.lock("/lock", timeout=5)
    for each in (client, client.lock("/a"), client.setting("/a", int, default=1), client.transaction()):
        with pytest.raises(TypeError, match=r"needs `async with`.*use connect_blocking"), each:
            pass


def test_awaiting_a_client_opens_it_once(zk_server: Server) -> None:
    async def use(unopened: Any) -> None:
        client = await unopened
        assert await client is client
        assert await client.children("/") == ["zookeeper"]
        await client.close()

    asyncio.run(use(connect(zk_server.address)))
