"""ClickHouse Keeper's features in an ensemble that is upgraded from the last release."""

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.interop.processes import ServerProcess
from tests.replica.keeper import frames
from tests.waiting import wait_until
from tools.harness import old_releases, raw_client
from tools.harness.raw_client import RawClient
from zkstore.testing.ports import free_ports

pytestmark = pytest.mark.heavy


def announces(server: ServerProcess) -> bool:
    with RawClient(server.port) as client:
        client.handshake()
        return client.call(raw_client.request(1, *frames.read(4, b"/keeper/feature_flags"))).code == 0


def test_the_last_release_announces_the_features_beside_an_upgraded_server(
    tmp_path: Path, released_code: Callable[[str], Path]
) -> None:
    """It withholds them until each other voter has sent the flag `takes_keeper_writes` in a handshake."""
    ports = free_ports(6)
    lines = [f"server.{n}=127.0.0.1:{ports[n - 1]}:{ports[n + 2]}" for n in (1, 2, 3)]
    (tmp_path / "zoo.cfg").write_text("\n".join(["tickTime=500", "initLimit=40", "syncLimit=20", *lines, ""]))
    released = old_releases.environment_for(released_code(old_releases.RELEASES[-1]))
    with ExitStack() as stack:
        servers = []
        for number, environment in enumerate((None, released, released), 1):
            flags = "--my-id", str(number), str(tmp_path / "zoo.cfg")
            server = ServerProcess(tmp_path / str(number), *flags, environment=environment)
            stack.callback(server.close)
            server.launch()
            servers.append(server)
        for server in servers:
            server.wait_until_ready()
        wait_until(lambda: all(map(announces, servers)))
