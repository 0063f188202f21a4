"""Ensembles that operators copy, move and renew by files and restarts alone, with real servers."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.interop.processes import ServerProcess, run_zkstore
from tests.waiting import wait_until
from zkstore.testing.ports import free_ports

pytestmark = pytest.mark.heavy


class Site:
    """Where servers have their data, and their addresses."""

    def __init__(self, directory: Path, *numbers: int, says_clients: bool = True) -> None:
        directory.mkdir()
        self.directory = directory
        self.ports = dict(zip(numbers, free_ports(len(numbers) * 3)[::3], strict=True))
        self.clients = dict(zip(numbers, free_ports(len(numbers)), strict=True))
        self.servers: dict[int, ServerProcess] = {}
        self._says_clients = says_clients

    def launch(self, number: int, *members: int) -> ServerProcess:
        """Start one server, whose lines name these."""
        lines = ["tickTime=300", "initLimit=25", "syncLimit=10"]
        for member in members:
            clients = f";127.0.0.1:{self.clients[member]}" if self._says_clients else ""
            lines.append(f"server.{member}=127.0.0.1:{self.ports[member]}:{member}{clients}")
        config = self.directory / f"{number}.cfg"
        config.write_text("\n".join(lines))
        server = ServerProcess(self.directory / str(number), "--my-id", str(number), str(config))
        server.port = self.clients[number]
        self.servers[number] = server
        server.launch()
        return server


MakeSite = Callable[..., Site]


@pytest.fixture
def make_site(tmp_path: Path) -> Iterator[MakeSite]:
    made: list[Site] = []

    def make(name: str, *numbers: int, **options: bool) -> Site:
        made.append(Site(tmp_path / name, *numbers, **options))
        return made[-1]

    yield make
    for site in made:
        for server in site.servers.values():
            if server.is_running:
                server.kill()


def shell(site: Site, number: int, *command: str) -> str:
    return run_zkstore("shell", "-server", site.servers[number].hosts, *command).stdout


def test_a_copy_comes_together_in_any_order_beside_the_ensemble_that_it_was_made_of(make_site: MakeSite) -> None:
    old, copy = make_site("old", 1, 2, 3), make_site("copy", 1, 2, 3, says_clients=False)
    for number in (1, 2, 3):
        old.launch(number, 1, 2, 3)
    for server in old.servers.values():
        server.wait_until_ready()
    shell(old, 1, "create", "/kept", "1")
    for number, server in old.servers.items():
        server.stop()
        shutil.copytree(server.data_dir, copy.directory / str(number))
        server.launch()
    for server in old.servers.values():
        server.wait_until_ready()

    for number in (3, 1):
        copy.launch(number, 1, 2, 3)
    for number in (3, 1):
        copy.servers[number].wait_until_ready()
    copy.launch(2, 1, 2, 3).wait_until_ready()
    assert {number: server.port for number, server in copy.servers.items()} == copy.clients
    assert shell(copy, 2, "get", "/kept") == "1\n"
    shell(copy, 2, "create", "/of-the-copy", "")
    wait_until(lambda: f"server.1=127.0.0.1:{copy.ports[1]}" in shell(copy, 2, "config"))
    assert "of-the-copy" not in shell(old, 1, "ls", "/")
    assert f"server.1=127.0.0.1:{old.ports[1]}" in shell(old, 1, "config")


def test_a_server_is_replaced_by_a_new_one_and_restarts_of_the_others(make_site: MakeSite) -> None:
    site = make_site("site", 1, 2, 3, 4)
    for number in (1, 2, 3):
        site.launch(number, 1, 2, 3)
    for server in site.servers.values():
        server.wait_until_ready()
    shell(site, 1, "create", "/kept", "1")
    site.servers[3].stop()

    site.launch(4, 1, 2, 4).wait_until_ready()
    assert shell(site, 4, "get", "/kept") == "1\n"
    for number in (1, 2):
        site.servers[number].stop()
        site.launch(number, 1, 2, 4).wait_until_ready()
    wait_until(lambda: "server.4=" in shell(site, 4, "config") and "server.3=" not in shell(site, 4, "config"))
    site.servers[1].kill()
    wait_until(lambda: run_zkstore("shell", "-server", site.servers[4].hosts, "create", "/a", "").returncode == 0)
