"""Two new servers try out their connections."""

import socket
from collections.abc import Callable

import pytest
import trio

from tests.waiting import until
from zkstore.consensus import membership
from zkstore.net.peers.authentication import EnsembleSecret
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.takeover.rehearsal import Rehearsal
from zkstore.testing.ports import free_ports

pytestmark = pytest.mark.trio


def start(nursery: trio.Nursery, server_id: int, ports: list[int], secret: str = "the same") -> Rehearsal:
    lines = "\n".join(f"server.{number}=127.0.0.1:{port}:{number}" for number, port in enumerate(ports, 1))
    rehearsal = Rehearsal(EnsembleConfig(server_id, membership.parse(lines), secret=EnsembleSecret((secret,))), None)
    nursery.start_soon(rehearsal.run)
    return rehearsal


async def until_peers(is_reached: Callable[..., object], *servers: Rehearsal) -> None:
    await until(lambda: is_reached(*("".join(each.request([])["peers"]) for each in servers)))


async def test_an_earlier_handshake_proves_nothing_in_the_next_rehearsal(nursery: trio.Nursery) -> None:
    ports = free_ports(2)
    first, second = start(nursery, 1, ports), start(nursery, 2, ports)
    await until_peers(lambda one, two: not one and not two, first, second)
    first.end()
    second.end()
    assert first.request([])["peers"]
    await until_peers(lambda one: "refused" in one, first)


async def test_different_secrets_are_named(nursery: trio.Nursery) -> None:
    ports = free_ports(2)
    servers = start(nursery, 1, ports), start(nursery, 2, ports, "another")
    await until_peers(lambda one, two: "different secret" in one and "different secret" in two, *servers)


async def test_a_connection_must_work_in_both_directions(nursery: trio.Nursery) -> None:
    first_port, second_port, closed_port = free_ports(3)
    servers = start(nursery, 1, [first_port, closed_port]), start(nursery, 2, [first_port, second_port])
    await until_peers(lambda one, two: "no handshake with server 2" in one and not two, *servers)


async def test_a_quorum_port_that_is_in_use_is_named(nursery: trio.Nursery) -> None:
    ports = free_ports(2)
    with socket.create_server(("127.0.0.1", ports[0])):
        await until_peers(lambda one: "cannot listen" in one, start(nursery, 1, ports))
