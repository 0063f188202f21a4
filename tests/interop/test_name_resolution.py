"""An ensemble on machines with different hosts files: where each server listens, and how its peers find it."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from tests.interop.processes import ENVIRONMENT
from tests.waiting import DEADLINE_S, wait_until
from tools.crash.nemesis.network import Namespaces
from tools.harness.servers.under_test import is_serving

pytestmark = [pytest.mark.interop, pytest.mark.heavy]

IDS = (1, 2, 3)
_WITH_HOSTS = ("unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"')


class Machine:
    """The machine of one server, which its peers know as "zk" plus its number."""

    def __init__(self, number: int, network: Namespaces, directory: Path, own_host: str) -> None:
        self.number = number
        self.address = network.address(number)
        self._hosts = directory / f"{number}.hosts"
        self._file = directory / f"{number}.cfg"
        self._log = directory / f"{number}.log"
        self._inside = network.prefix(number)
        hosts = {n: own_host if n == number else f"zk{n}" for n in IDS}
        lines = [f"server.{n}={host}:2888:3888;2181" for n, host in hosts.items()]
        settings = [f"dataDir={directory / str(number)}", "tickTime=500", "initLimit=20", "syncLimit=10"]
        self._file.write_text("\n".join([*settings, *lines, ""]), encoding="utf-8")
        self._process: subprocess.Popen[bytes] | None = None

    def know(self, addresses: dict[int, str]) -> None:
        """Rewrite the machine's hosts file."""
        lines = [f"{address} zk{number}\n" for number, address in addresses.items()]
        self._hosts.write_text("".join(["127.0.0.1 localhost\n", *lines]), encoding="utf-8")

    def start(self) -> None:
        serve = [sys.executable, "-m", "zkstore", "serve", "--my-id", str(self.number), str(self._file)]
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                [*self._inside, *_WITH_HOSTS, str(self._hosts), *serve], env=ENVIRONMENT, stdout=log, stderr=log
            )

    def is_serving(self) -> bool:
        assert self._process is not None
        assert self._process.poll() is None, self._log.read_text(encoding="utf-8")
        return is_serving((self.address, 2181))

    def members(self) -> list[str]:
        """Return the members as the server reports them to clients."""
        client = KazooClient(f"{self.address}:2181")
        client.start(timeout=DEADLINE_S)
        try:
            client.sync("/")
            return client.get("/zookeeper/config")[0].decode().splitlines()[:-1]
        finally:
            client.stop()
            client.close()

    def close(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()


@pytest.fixture
def network() -> Iterator[Namespaces]:
    try:
        network = Namespaces(IDS)
    except OSError as error:
        pytest.skip(f"no network namespaces for this user: {error}")
    yield network
    network.close()


def test_servers_find_each_other_although_their_machines_resolve_names_differently(
    network: Namespaces, tmp_path: Path
) -> None:
    places = {n: network.address(n) for n in IDS}
    with ExitStack() as stack:
        machines = [
            stack.enter_context(closing(Machine(n, network, tmp_path, own_host)))
            for n, own_host in zip(IDS, ("0.0.0.0", "zk2", "zk3"), strict=True)
        ]
        first, debian, pod = machines
        first.know({2: places[2]})
        debian.know({**places, 2: "127.0.1.1"})
        pod.know({2: places[2]})  # It does not know its own name yet.
        for machine in machines:
            machine.start()
        wait_until(debian.is_serving)
        first.know(places)
        pod.know(places)
        wait_until(lambda: first.is_serving() and pod.is_serving())
        assert {tuple(machine.members()) for machine in machines} == {
            tuple(f"server.{n}=zk{n}:2888:3888:participant;0.0.0.0:2181" for n in IDS)
        }
