"""What the log says when a connection or a session is lost, and how the client goes on."""

import logging
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio

from tests.client.conftest import PASSWORD, FakeConnection, FakeServer
from zkstore.client import Address, Client, SessionState
from zkstore.errors import SessionLostError
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.records import ConnectRequest, ConnectResponse, RequestHeader

pytestmark = pytest.mark.trio

Connect = Callable[..., Client]
Said = Callable[[], list[str]]
ONE = Address("one", 1)


class Ensemble:
    """Servers that keep sessions and a zxid, and that hang up on a client that has seen a later one."""

    def __init__(self, server: FakeServer) -> None:
        self.server = server
        self.zxid = 0x50
        self.sessions: set[int] = set()
        self.last_id = 0
        self.connection: FakeConnection

    async def serve(self, connection: FakeConnection) -> None:
        self.connection = connection
        asked = ConnectRequest.decode(Reader(await connection.frame() or b""))
        if asked.last_zxid_seen <= self.zxid:
            if not asked.session_id:
                self.last_id += 1
                self.sessions.add(self.last_id)
            session_id = asked.session_id or self.last_id
            timeout_ms = asked.timeout_ms if session_id in self.sessions else 0
            response = ConnectResponse(0, timeout_ms, session_id, PASSWORD, False)
            await connection.stream.send_all(jute.buffer(response.encode()))
            while (frame := await connection.frame()) is not None:
                await connection.reply(RequestHeader.decode(Reader(frame)).xid, zxid=self.zxid)
        await connection.stream.aclose()

    async def stop_for(self, seconds: float) -> None:
        self.server.unreachable.add(ONE)
        await self.connection.stream.aclose()
        await trio.sleep(seconds)
        self.server.unreachable.clear()


@asynccontextmanager
async def serving(server: FakeServer) -> AsyncIterator[Ensemble]:
    async def accept() -> None:
        while True:
            nursery.start_soon(ensemble.serve, await server._receiver.receive())

    ensemble = Ensemble(server)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(accept)
        yield ensemble
        nursery.cancel_scope.cancel()


@pytest.fixture
def said(caplog: pytest.LogCaptureFixture) -> Said:
    caplog.set_level(logging.INFO, "zkstore.client")
    return lambda: [f"{record.levelname} {record.getMessage()}" for record in caplog.records]


async def test_a_healthy_client_logs_nothing(
    server: FakeServer, autojump_clock: Any, connect: Connect, said: Said
) -> None:
    async with serving(server), connect() as client:
        await client.sync()
        await trio.sleep(100)
    assert said() == []


async def test_a_lost_connection_is_logged_with_its_reason_and_so_is_the_recovery(
    server: FakeServer, autojump_clock: Any, connect: Connect, said: Said
) -> None:
    async with serving(server) as ensemble, connect() as client:
        await ensemble.stop_for(2)
        await client.sync()
    lost, back = said()
    assert lost.startswith("WARNING lost the connection to one:1: the ") and lost.endswith("to resume session 0x1")
    assert back.startswith("INFO connected to one:1 after 2.") and back.endswith("resumed session 0x1")


async def test_a_lost_session_is_logged_with_what_was_lost_with_it(
    server: FakeServer, autojump_clock: Any, connect: Connect, said: Said
) -> None:
    async with serving(server) as ensemble, connect("one:1/app", renew_session=True) as client:
        watch = await client.add_watch("/orders")
        await ensemble.stop_for(100)
        await client.sync()
        with pytest.raises(SessionLostError):
            await watch.receive()
    _, lost, still, back = said()
    assert lost == (
        "WARNING session 0x1 was given up: no server confirmed it within 10000 ms (one:1: Connection refused). "
        "Its ephemeral znodes and its watches (of /orders) end with it. Opening a new session"
    )
    assert still.startswith("WARNING no connection for ") and "Connection refused" in still
    assert back.startswith("INFO connected") and back.endswith("opened the new session 0x2")


async def test_a_start_without_servers_is_logged(
    server: FakeServer, autojump_clock: Any, connect: Connect, said: Said
) -> None:
    server.unreachable.add(ONE)
    async with serving(server), connect(wait=False) as client:
        await trio.sleep(30)
        server.unreachable.clear()
        await client.sync()
    waiting, there = said()
    assert waiting == "WARNING no connection for 0.0 s (one:1: Connection refused); still trying"
    assert there.endswith("opened the new session 0x1")


@pytest.mark.parametrize("sessions", [set(), {1}], ids=["wiped", "restored"])
@pytest.mark.parametrize("renews", [True, None])
async def test_servers_that_went_back_end_the_session_and_the_log_says_so(
    server: FakeServer, autojump_clock: Any, connect: Connect, said: Said, renews: bool | None, sessions: set[int]
) -> None:
    async with serving(server) as ensemble, connect(renew_session=renews) as client:
        await client.sync()
        ensemble.zxid, ensemble.sessions = 2, set(sessions)
        await ensemble.stop_for(1)
        with pytest.raises(SessionLostError):
            await client.sync()
        if renews:
            await client.sync()
        assert (client.state, client.session_id) == (
            (SessionState.CONNECTED, 2) if renews else (SessionState.EXPIRED, 1)
        )
    assert sum("0x50" in line and "wiped or restored" in line for line in said()) == 1


async def test_a_server_that_lags_for_less_than_the_timeout_costs_no_session(
    server: FakeServer, autojump_clock: Any, connect: Connect
) -> None:
    async with serving(server) as ensemble, connect() as client:
        await client.sync()
        ensemble.zxid -= 1
        await ensemble.stop_for(0)
        await trio.sleep(8)
        ensemble.zxid += 1
        await client.sync()
        assert client.session_id == 1
