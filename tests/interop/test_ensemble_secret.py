"""Adding a secret to a running ensemble, also one with servers of a release that has no secrets."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NodeExistsError

from tests.interop.processes import ServerProcess
from tests.waiting import DEADLINE_S, wait_until
from tools.harness import old_releases
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Ensemble
from zkstore.version import VERSION

pytestmark = [pytest.mark.interop, pytest.mark.heavy]

IDS = (1, 2, 3)
SECRET = "0123456789abcdef"
OTHER = SECRET[::-1]


class Writer:
    """Creates znodes until it is stopped. `written` holds the acknowledged ones."""

    def __init__(self, hosts: str) -> None:
        self.written: list[str] = []
        self._stops = threading.Event()
        self._client = KazooClient(hosts, timeout=10)
        self._client.start(timeout=DEADLINE_S)
        self._thread = threading.Thread(target=self._write)
        self._thread.start()

    def _write(self) -> None:
        number = 0
        while not self._stops.is_set():
            path = f"/w{number}"
            with contextlib.suppress(NodeExistsError):  # The reply to an earlier attempt was lost with its server.
                self._client.retry(self._client.create, path)
            self.written.append(path)
            number += 1

    def writes_on(self) -> None:
        """Wait until another write is acknowledged."""
        before = len(self.written)
        wait_until(lambda: len(self.written) > before + 3)

    def stop(self) -> None:
        self._stops.set()
        self._thread.join()
        self._client.stop()
        self._client.close()


def names_at(hosts: str) -> set[str]:
    """The paths below the root, as one server has them."""
    client = KazooClient(hosts)
    try:
        client.start(timeout=DEADLINE_S)
        client.sync("/")
        return {f"/{name}" for name in client.get_children("/")}
    finally:
        client.stop()
        client.close()


def test_a_running_ensemble_is_given_a_secret_and_then_another_one() -> None:
    steps = (
        {"ensemble_secret": SECRET, "ensemble_secret_optional": "true"},
        {"ensemble_secret": SECRET, "ensemble_secret_optional": "false"},
        {"ensemble_secret": f"{OTHER},{SECRET}"},
        {"ensemble_secret": OTHER},
    )
    with Ensemble(3) as ensemble:
        writer = Writer(ensemble.address)
        try:
            for step in steps:
                for number in IDS:
                    ensemble[number].stop()
                    ensemble[number]._settings.update(step)
                    ensemble[number].start()
                    ensemble.wait_until_serving()
                    writer.writes_on()
        finally:
            writer.stop()
        for number in IDS:
            assert set(writer.written) <= names_at(ensemble[number].address)
        ensemble[3].stop()
        ensemble[3]._settings["ensemble_secret"] = SECRET
        ensemble[3].start(is_waiting=False)
        ensemble[1].wait_until_serving()
        assert not ensemble[3].is_serving


class Mixed:
    """Two servers of the current code and one of the first release."""

    def __init__(self, directory: Path, released: Path) -> None:
        self._directory = directory
        ports = free_ports(6)
        self._lines = [f"server.{n}=127.0.0.1:{ports[n - 1]}:{ports[n + 2]}" for n in IDS]
        old = old_releases.environment_for(released)
        self.servers = {
            n: ServerProcess(
                directory / str(n), "--my-id", str(n), str(self._file(n)), environment=old if n == 3 else None
            )
            for n in IDS
        }

    def _file(self, number: int) -> Path:
        return self._directory / f"{number}.cfg"

    def tell(self, number: int, *settings: str) -> None:
        """Write a server's configuration, which applies from its next start."""
        common = ["tickTime=200", "initLimit=25", "syncLimit=10", "4lw.commands.whitelist=*"]
        self._file(number).write_text("\n".join([*common, *settings, *self._lines, ""]), encoding="utf-8")

    def start(self, *numbers: int) -> None:
        for number in numbers:
            self.servers[number].launch()
        for number in numbers:
            self.servers[number].wait_until_ready()
            is_todays = f"zkstore {VERSION} " in self.servers[number].ready_line
            assert is_todays == (number != 3), "the third one is of the release"

    def restart(self, number: int) -> None:
        self.servers[number].stop()
        self.start(number)

    def leader(self) -> int:
        """Wait for a leader, and return it."""
        leading: list[int] = []

        def is_there() -> bool:
            running = {n: server for n, server in self.servers.items() if server.is_running}
            leading[:] = [n for n, server in running.items() if b"Mode: leader" in server.ask(b"srvr")]
            return bool(leading)

        wait_until(is_there)
        return leading[0]

    def work_together(self, name: str) -> None:
        """Write through each server, and check that all have the data."""
        for number, server in self.servers.items():
            client = KazooClient(server.hosts)
            client.start(timeout=DEADLINE_S)
            client.create(f"/{name}-{number}")
            client.stop()
            client.close()
        for server in self.servers.values():
            assert {f"/{name}-{number}" for number in IDS} <= names_at(server.hosts)


@pytest.fixture
def mixed(tmp_path: Path, released_code: Callable[[str], Path]) -> Iterator[Mixed]:
    mixed = Mixed(tmp_path, released_code(old_releases.RELEASES[0]))
    yield mixed
    for server in mixed.servers.values():
        server.close()


def test_a_server_of_the_first_release_is_accepted_until_a_secret_is_required(mixed: Mixed) -> None:
    for number in IDS:
        mixed.tell(number)
    mixed.start(1, 3)
    if mixed.leader() == 1:
        mixed.restart(1)  # There is one other server that can take over.
    mixed.start(2)
    assert mixed.leader() == 3
    mixed.work_together("it-leads")
    mixed.restart(3)
    assert mixed.leader() != 3
    mixed.work_together("it-follows")

    for number in (1, 2):
        mixed.servers[number].stop()
        mixed.tell(number, f"zkstore.ensembleSecret={SECRET}", "zkstore.ensembleSecretOptional=true")
        mixed.start(number)
    mixed.work_together("it-has-no-secret")
    assert mixed.servers[1].logged("server 3 has no secret yet")

    for number in (1, 2):
        mixed.servers[number].stop()
        mixed.tell(number, f"zkstore.ensembleSecret={SECRET}")
    mixed.start(1, 2)
    wait_until(lambda: mixed.servers[1].logged("server 3 gives no proof that it belongs to this ensemble"))
    wait_until(lambda: mixed.servers[3].logged("it refuses: ", "zkstore.ensembleSecret"))
