"""Request and connection limits, tested with kazoo and with many connections."""

import socket
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from tests.interop.conftest import Connect, StartServer
from tests.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.interop


def throttling(directory: Path, *lines: str) -> str:
    """Write a zoo.cfg with these lines, and return its path."""
    path = directory / "zoo.cfg"
    path.write_text("\n".join(["tickTime=200", "4lw.commands.whitelist=*", *lines, ""]))
    return str(path)


def mntr_value(client: KazooClient, name: str) -> int:
    """Return a value from `mntr`."""
    lines = [line.split("\t") for line in client.command(b"mntr").splitlines()]
    return next(int(value) for key, value in lines if key == name)


def test_with_a_low_limit_of_outstanding_requests_all_are_executed_in_order(
    start_server: StartServer, connect: Connect, tmp_path: Path
) -> None:
    server = start_server(throttling(tmp_path, "request_throttle_max_requests=3"))
    clients = [connect(server) for _ in range(4)]
    clients[0].create("/n")
    asked = [
        [client.create_async(f"/n/{number}-", sequence=True) for _ in range(200)]
        for number, client in enumerate(clients)
    ]
    for created in asked:
        numbers = [int(result.get(timeout=DEADLINE_S)[-10:]) for result in created]
        assert numbers == sorted(numbers)
    assert len(clients[0].get_children("/n")) == 800
    assert mntr_value(clients[0], "zk_request_throttle_wait_count") > 0
    assert mntr_value(clients[0], "zk_throttled_ops") == 0


def is_turned_away(address: tuple[str, int]) -> bool:
    try:
        with socket.create_connection(address, DEADLINE_S) as connection:
            return connection.recv(1) == b""
    except ConnectionResetError:  # It may come before `connect` has returned.
        return True


def test_rejected_connections_are_all_counted_but_few_are_logged(
    start_server: StartServer, connect: Connect, tmp_path: Path
) -> None:
    server = start_server(throttling(tmp_path, "maxClientCnxns=2"))
    client = connect(server)
    here = ("127.0.0.1", server.port)
    with socket.create_connection(here):
        for _ in range(100):
            assert is_turned_away(here)

    def told() -> int:
        further = [int(line.split()[0]) for line in server.logged(" more connections refused: ")]
        return len(server.logged("connection from", " refused: ")) + sum(further)

    wait_until(lambda: told() == 100)
    assert len(server.logged("refused")) < 20
    assert client.connected
