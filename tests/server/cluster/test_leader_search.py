"""What an observer reports about an address at which it finds no leader."""

from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from zkstore.net.apache_link import Failure, FailureKind
from zkstore.net.peers.dialler import Dialler
from zkstore.server.cluster.leader_search import LeaderSearch

pytestmark = pytest.mark.trio

SILENT = "closes the connection without a word"
LOGIN = bytes.fromhex("5f2435013501edcc")
VOTE = bytes(44) + b"server.1=zk1:2888:3888:participant\nserver.2=zk2:2888:3888:observer\nversion=0"


def search() -> LeaderSearch:
    unused: Any = SimpleNamespace(login=None)
    return LeaderSearch(unused, unused, None, print)


@pytest.mark.parametrize(
    ("question", "answer", "found", "advice"),
    [
        (b"srvr", b"Zookeeper version: 3.8.0\nMode: standalone\n", "port for clients", "standaloneEnabled=false"),
        (b"srvr", b"Zookeeper version: 3.8.0\nMode: follower\n", "port for clients", "usually 2888"),
        (b"srvr", b"This ZooKeeper instance is not currently serving requests", "port for clients", "usually 2888"),
        (b"srvr", b"Zookeeper version: 3.9.4-zkstore-0.3.0\nMode: standalone\n", "a zkstore", "manual ensemble`"),
        (b"\x40", VOTE, "election port", "quorum ports: zk1:2888"),
        (LOGIN, LOGIN, "wants a SASL login", "fips-mode=false"),
        (b"\x16\x03", b"\x16\x03\x03", "speaks TLS", "sslQuorum=true"),
        (b"nothing", b"", SILENT, ""),
    ],
)
async def test_a_silent_port_is_probed_but_not_at_every_attempt(
    question: bytes, answer: bytes, found: str, advice: str
) -> None:
    heard = []

    async def port(stream: trio.SocketStream) -> None:
        heard.append(await stream.receive_some())
        if heard[-1].startswith(question):
            await stream.send_all(answer)

    async with trio.open_nursery() as nursery:
        (listener,) = await nursery.start(partial(trio.serve_tcp, port, 0, host="127.0.0.1"))
        failures = [Failure(Dialler([listener.socket.getsockname()], 5), SILENT, FailureKind.OTHER)]
        searching = search()
        said = await searching._explain(failures)
        heard.clear()
        assert await searching._explain(failures) == said
        nursery.cancel_scope.cancel()
    assert found in said and advice in said and not heard


@pytest.mark.parametrize(
    ("reason", "kind", "advice"),
    [
        ("connection refused", FailureKind.REFUSED, "standalone server cannot"),
        ("name or service not known", FailureKind.UNKNOWN_HOST, "spelling"),
        ("no answer within 2 s", FailureKind.UNREACHABLE, "firewall"),
        ("it answers b'HTTP/1.1 400 Illegal'", FailureKind.HTTP, "this is an HTTP port"),
        (
            "TLS: the other server does not accept our certificate",
            FailureKind.CERTIFICATE,
            "clientHostnameVerification=false",
        ),
    ],
)
async def test_advice_that_holds_for_several_servers_is_given_once(reason: str, kind: FailureKind, advice: str) -> None:
    said = await search()._explain([Failure(Dialler([], 1), reason, kind)] * 2)
    assert advice in said
    assert len(set(said.split(". "))) == len(said.split(". "))
