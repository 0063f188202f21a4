"""Copying, moving and replacing the servers of an ensemble with only config files and restarts."""

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.interop.processes import ServerProcess, run_zkstore
from tests.waiting import wait_until
from zkstore.testing.ports import free_ports

pytestmark = pytest.mark.heavy


class Deployment:
    """The data directories and addresses of a set of servers."""

    def __init__(self, directory: Path, *numbers: int, says_clients: bool = True) -> None:
        directory.mkdir()
        self.directory = directory
        self.ports = dict(zip(numbers, free_ports(len(numbers) * 3)[::3], strict=True))
        self.clients = dict(zip(numbers, free_ports(len(numbers)), strict=True))
        self.servers: dict[int, ServerProcess] = {}
        self._says_clients = says_clients

    def launch(self, number: int, *members: int) -> ServerProcess:
        """Start one server whose configuration lists these members."""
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


MakeDeployment = Callable[..., Deployment]


@pytest.fixture
def make_deployment(tmp_path: Path) -> Iterator[MakeDeployment]:
    made: list[Deployment] = []

    def make(name: str, *numbers: int, **options: bool) -> Deployment:
        made.append(Deployment(tmp_path / name, *numbers, **options))
        return made[-1]

    yield make
    for deployment in made:
        for server in deployment.servers.values():
            if server.is_running:
                server.kill()


def shell(deployment: Deployment, number: int, *command: str) -> str:
    return run_zkstore("shell", "-server", deployment.servers[number].hosts, *command).stdout


def test_a_copied_ensemble_forms_in_any_start_order_beside_the_original(make_deployment: MakeDeployment) -> None:
    old, copy = make_deployment("old", 1, 2, 3), make_deployment("copy", 1, 2, 3, says_clients=False)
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


def test_a_server_is_replaced_by_a_new_one_and_restarts_of_the_others(make_deployment: MakeDeployment) -> None:
    deployment = make_deployment("site", 1, 2, 3, 4)
    for number in (1, 2, 3):
        deployment.launch(number, 1, 2, 3)
    for server in deployment.servers.values():
        server.wait_until_ready()
    shell(deployment, 1, "create", "/kept", "1")
    deployment.servers[3].stop()

    deployment.launch(4, 1, 2, 4).wait_until_ready()
    assert shell(deployment, 4, "get", "/kept") == "1\n"
    for number in (1, 2):
        deployment.servers[number].stop()
        deployment.launch(number, 1, 2, 4).wait_until_ready()
    wait_until(
        lambda: "server.4=" in shell(deployment, 4, "config") and "server.3=" not in shell(deployment, 4, "config")
    )
    deployment.servers[1].kill()
    wait_until(lambda: run_zkstore("shell", "-server", deployment.servers[4].hosts, "create", "/a", "").returncode == 0)
