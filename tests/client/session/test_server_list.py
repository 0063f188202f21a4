"""How a session finds a working server despite slow DNS and unresponsive servers."""

import random
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio

from tests.client.conftest import FakeConnection, FakeServer
from zkstore.client import Address, Client, SessionState, connect
from zkstore.client.loops.trio_loop import TrioLoop
from zkstore.client.session.connection import plain_reason
from zkstore.errors import ConnectionLossError

pytestmark = pytest.mark.trio


class Network:
    """A fake DNS and servers by IP address. Every server grants sessions, unless one of the sets below lists it."""

    def __init__(self, server: FakeServer) -> None:
        self.server = server
        self.names: dict[str, list[str] | OSError] = {}
        self.look_up_s: dict[str, float] = {}
        self.silent: set[str] = set()  # These accept connections, but never reply.
        self.dropping: set[str] = set()  # These drop all packets.
        self.connections: list[FakeConnection] = []

    async def addresses_of(self, host: str, _port: int) -> list[str]:
        await trio.sleep(self.look_up_s.get(host, 0))
        found = self.names.get(host, socket.gaierror(socket.EAI_NONAME, "Name or service not known"))
        if isinstance(found, OSError):
            raise found
        return found

    async def open_tcp(self, host: str, port: int) -> trio.abc.Stream:
        if host in self.dropping:
            await trio.sleep_forever()
        return await self.server.dial(Address(host, port))

    @asynccontextmanager
    async def client(self, servers: str, seed: int = 0, **options: Any) -> AsyncIterator[Client]:
        async def serve(connection: FakeConnection) -> None:
            self.connections.append(connection)
            await connection.handshake()
            await connection.until_closed()

        async def accept() -> None:
            while True:
                connection = await self.server.accept()
                if connection.address.host not in self.silent:
                    nursery.start_soon(serve, connection)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept)
            async with connect(servers, rng=random.Random(seed), **options) as client:
                yield client
            nursery.cancel_scope.cancel()

    async def cut(self, client: Client) -> None:
        """Break the connection, and wait for the next."""
        states = client.states()
        await self.connections[-1].stream.aclose()
        assert [(await states.receive()) for _ in range(3)][1:] == [SessionState.SUSPENDED, SessionState.CONNECTED]


@pytest.fixture
def network(server: FakeServer, monkeypatch: pytest.MonkeyPatch) -> Network:
    network = Network(server)
    monkeypatch.setattr(TrioLoop, "addresses_of", network.addresses_of)
    monkeypatch.setattr(TrioLoop, "open_tcp", network.open_tcp)
    return network


async def test_slow_look_ups_run_side_by_side_and_take_no_time_from_a_server(
    network: Network, autojump_clock: Any
) -> None:
    network.names = {name: ["10.0.0.1"] for name in "abc"}
    network.look_up_s = dict.fromkeys("abc", 8)
    async with network.client("a,b,c"):
        assert trio.current_time() == pytest.approx(8)


@pytest.mark.parametrize("seed", range(3))
async def test_a_name_that_is_never_answered_does_not_hold_up_the_others(
    network: Network, autojump_clock: Any, seed: int
) -> None:
    network.names, network.look_up_s = {"b": ["10.0.0.2"]}, {"a": 1000}
    async with network.client("a,b,unknown", seed) as client:
        assert client.server == Address("b", 2181)
        assert trio.current_time() < 1


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("options", [{}, {"timeout_ms": 40_000, "connect_timeout_ms": 3000}], ids=["usual", "hasty"])
async def test_each_address_of_a_name_gets_its_share_of_the_time(
    network: Network, autojump_clock: Any, seed: int, options: Any
) -> None:
    network.names = {"zk": ["10.0.0.1", "10.0.0.2", "10.0.0.3"]}
    network.silent, network.dropping = {"10.0.0.1"}, {"10.0.0.2"}
    async with network.client("zk", seed, **options):
        assert network.connections[-1].address.host == "10.0.0.3"


async def test_a_name_is_looked_up_again_and_its_old_address_serves_while_that_is_slow_or_fails(
    network: Network,
    autojump_clock: Any,
) -> None:
    network.names["zk"] = ["10.0.0.1"]
    async with network.client("zk") as client:
        for reply, takes_s in ((["10.0.0.2"], 0), (socket.gaierror(socket.EAI_AGAIN, "later"), 0), (["10.0.0.3"], 50)):
            await trio.sleep(2)
            network.names["zk"], network.look_up_s["zk"] = reply, takes_s
            await network.cut(client)
            assert network.connections[-1].address.host == "10.0.0.2"


async def test_a_dial_that_is_too_slow_for_its_share_gets_more_time(network: Network, autojump_clock: Any) -> None:
    async def dial(address: Address) -> Any:
        await trio.sleep(4)
        return await network.server.dial(address)

    async with network.client("a,b,c", dial=dial, connect_timeout_ms=20_000) as client:
        assert client.state is SessionState.CONNECTED


async def test_the_error_says_of_each_server_what_went_wrong(network: Network, autojump_clock: Any) -> None:
    network.names, network.look_up_s = {"zk": ["10.0.0.1", "10.0.0.2"]}, {"slow": 1000}
    network.server.unreachable, network.dropping = {Address("10.0.0.1", 1)}, {"10.0.0.2"}
    with pytest.raises(ConnectionLossError) as caught:
        await connect("zk:1,slow:1,typo:1").open()
    assert (
        "(slow:1: DNS has not answered yet; typo:1: its name cannot be looked up: Name or service not "
        "known; zk:1 (10.0.0.1): Connection refused; zk:1 (10.0.0.2): no answer)"
    ) in str(caught.value)


async def test_the_positive_numbers_of_macos_for_unknown_names_are_not_read_as_errno() -> None:
    assert plain_reason(socket.gaierror(8, "nodename nor servname provided")).endswith("nodename nor servname provided")
