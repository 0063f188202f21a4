"""Opening a connection to a server."""

import random
import socket
import ssl
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.authority import Authority
from zkstore.client import Address, dial_tcp, dial_tls
from zkstore.client.session.connection import ServerConnection
from zkstore.errors import ConnectionLossError

pytestmark = pytest.mark.trio


@pytest.mark.parametrize("name", ["a..b", "a" * 70], ids=["an empty label", "a label too long"])
@pytest.mark.parametrize("dial", [dial_tcp, dial_tls(ssl.create_default_context())], ids=["tcp", "tls"])
async def test_an_invalid_host_name_counts_as_an_unreachable_server(name: str, dial: object) -> None:
    with pytest.raises(OSError, match="invalid host name"):
        await dial(Address(name, 2181))  # type: ignore[operator]


class TwoServers(trio.abc.HostnameResolver):
    """A resolver that returns two addresses for every name, always in the same order."""

    async def getaddrinfo(self, host: Any, port: Any, *_: Any, **__: Any) -> Any:
        kind = trio.socket.SOCK_STREAM
        return [(trio.socket.AF_INET, kind, 0, "", (each, port)) for each in ("127.0.0.1", "127.0.0.2")]

    async def getnameinfo(self, *_: Any) -> Any:
        raise NotImplementedError


async def test_all_servers_of_one_name_get_their_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    trio.socket.set_custom_hostname_resolver(TwoServers())
    monkeypatch.setattr("zkstore.client.session.connection.random", random.Random(1))
    [first] = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port = first.socket.getsockname()[1]
    [second] = await trio.open_tcp_listeners(port, host="127.0.0.2")
    reached = set()
    async with first, second:
        for _ in range(10):
            async with await dial_tcp(Address("zookeeper.example", port)) as stream:
                assert isinstance(stream, trio.SocketStream)
                reached.add(stream.socket.getpeername()[0])
    assert reached == {"127.0.0.1", "127.0.0.2"}


async def test_the_error_says_when_a_server_requires_a_certificate(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    demanding = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.ca_file)
    demanding.load_cert_chain(authority.server_file)
    demanding.verify_mode = ssl.CERT_REQUIRED
    ours, theirs = socket.socketpair()

    def serve() -> None:
        with theirs, pytest.raises(ssl.SSLError):
            demanding.wrap_socket(theirs, server_side=True)

    stream = trio.SocketStream(trio.socket.from_stdlib_socket(ours))
    connection = ServerConnection(trio.SSLStream(stream, authority.client_context(), server_hostname="localhost"))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.to_thread.run_sync, serve)
        with pytest.raises(ConnectionLossError, match="requires a client certificate"):
            await connection.receive()
    await connection.aclose()
