"""Rolls back an upgrade: three servers of a release are upgraded, switch to the newest version, and are downgraded."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from tests.waiting import DEADLINE_S, wait_until
from tools.harness import old_releases
from tools.release.overflow_samples import QUEUE, import_queue
from zkstore.cli.main import main as zkstore
from zkstore.model.acl import digest_id
from zkstore.storage import directory
from zkstore.testing.ports import free_ports

pytestmark = [pytest.mark.heavy, pytest.mark.first]

SUPER = "super:who may all"
IDS = (1, 2, 3)
NO_DELAY = "from zkstore import limits\nlimits.VERSION_SWITCH_DELAY_MS = 200\n"
"""Code that the current servers import first, so that they switch versions without the usual minute's delay."""


class Servers:
    """Three server processes, each running a release or the current code."""

    def __init__(self, home: Path, released: Path) -> None:
        (home / "sitecustomize.py").write_text(NO_DELAY)
        self._home = home
        self._codes = {"released": released, "today": Path(f"{home}{os.pathsep}{old_releases.ROOT}")}
        self._ports = free_ports(9)
        lines = [f"server.{n}=127.0.0.1:{self._ports[n + 2]}:{self._ports[n + 5]};{self._ports[n - 1]}" for n in IDS]
        settings = ["tickTime=500", "initLimit=40", "syncLimit=20", "4lw.commands.whitelist=*"]
        settings.append(f"DigestAuthenticationProvider.superDigest={digest_id(SUPER.encode())}")
        (home / "zoo.cfg").write_text("\n".join([*settings, *lines]) + "\n")
        self.hosts = ",".join(f"127.0.0.1:{port}" for port in self._ports[:3])
        self._running: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, number: int, release: str) -> None:
        """Start a server on its existing data, without waiting for it."""
        places = ["--data-dir", str(self._home / str(number)), "--my-id", str(number), str(self._home / "zoo.cfg")]
        with (self._home / f"log{number}").open("ab") as log:
            self._running[number] = subprocess.Popen(
                [sys.executable, "-m", "zkstore", "serve", *places],
                env=old_releases.environment_for(self._codes[release]),
                stdout=log,
                stderr=log,
            )

    def stop(self, number: int, how: signal.Signals) -> None:
        """Stop a server, and wait for its exit."""
        self._running[number].send_signal(how)
        self._running[number].wait(DEADLINE_S)

    def replace(self, number: int, release: str, how: signal.Signals = signal.SIGTERM) -> None:
        """Stop a server, restart it as another release, and wait until it serves."""
        self.stop(number, how)
        self.start(number, release)
        self.wait_for(number)

    def wait_for(self, number: int) -> None:
        """Wait until the server serves."""
        wait_until(lambda: "Mode: " in self._srvr(number))

    def leader_last(self) -> list[int]:
        """Replace all servers, in the given order."""
        return sorted(IDS, key=lambda number: "Mode: leader" in self._srvr(number))

    def close(self) -> None:
        """Stop all servers."""
        for process in self._running.values():
            process.kill()
            process.wait()

    def _srvr(self, number: int) -> str:
        with suppress(OSError), socket.create_connection(("127.0.0.1", self._ports[number - 1]), DEADLINE_S) as link:
            link.sendall(b"srvr")
            return link.makefile("rb").read().decode()
        return ""


@pytest.mark.parametrize(
    ("how", "release"),
    [
        # CI runs each release and each method once.
        pytest.param(how, release, marks=() if (age + way) % 2 else pytest.mark.long)
        for age, release in enumerate(old_releases.RELEASES)
        for way, how in enumerate((signal.SIGTERM, signal.SIGKILL))
    ],
    ids=lambda value: getattr(value, "name", None),
)
def test_an_ensemble_that_has_switched_versions_can_be_downgraded_to_a_release(
    tmp_path: Path,
    released_code: Callable[[str], Path],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    how: signal.Signals,
    release: str,
) -> None:
    def status() -> tuple[int, bool]:
        capsys.readouterr()
        zkstore(["status", servers.hosts, "--json"])
        said = json.loads(capsys.readouterr().out)
        return said["ensemble_version"], said["can_go_back"]

    monkeypatch.setenv("ZKSTORE_AUTH", f"digest:{SUPER}")
    servers = Servers(tmp_path, released_code(release))
    try:
        for number in IDS:
            servers.start(number, "released")
        for number in IDS:
            servers.wait_for(number)
        for number in servers.leader_last():
            servers.replace(number, "today")
        wait_until(lambda: status() == (6, False))
        assert zkstore(["shell", "--server", servers.hosts, "create", "/kept", "by all"]) == 0
        if release == old_releases.RELEASES[0]:  # Later releases speak version 6.
            assert zkstore(["downgrade", servers.hosts, "--timeout", "30000"]) == 0
            wait_until(lambda: status() == (5, True))
        for number in servers.leader_last():
            servers.replace(number, "released", how)
        wait_until(lambda: zkstore(["status", servers.hosts]) == 0)
        capsys.readouterr()
        assert zkstore(["shell", "--server", servers.hosts, "get", "/kept"]) == 0
        assert "by all" in capsys.readouterr().out
    finally:
        servers.close()


def test_an_empty_server_of_the_first_release_joins_although_the_history_has_overflowed_counters(
    tmp_path: Path,
    released_code: Callable[[str], Path],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("ZKSTORE_AUTH", f"digest:{SUPER}")
    import_queue(tmp_path / "queue")
    servers = Servers(tmp_path, released_code(old_releases.RELEASES[0]))
    shell = ["shell", "--server", servers.hosts]
    try:
        for number in IDS:
            shutil.copytree(tmp_path / "queue", tmp_path / str(number))
            servers.start(number, "today")
        for number in IDS:
            servers.wait_for(number)
        wait_until(lambda: directory.ensemble_version(directory.locate(tmp_path / "1", None)) == 6)
        for _ in range(3):
            assert zkstore([*shell, "create", "-s", f"{QUEUE}/n-", ""]) == 0
        assert "n--2147483648" in capsys.readouterr().err
        assert zkstore([*shell, "deleteall", QUEUE]) == 0
        assert zkstore(["downgrade", servers.hosts, "--timeout", "30000"]) == 0
        follower = servers.leader_last()[0]
        servers.stop(follower, signal.SIGKILL)
        shutil.rmtree(tmp_path / str(follower))
        servers.start(follower, "released")
        servers.wait_for(follower)
        wait_until(lambda: zkstore(["status", servers.hosts]) == 0)
    finally:
        servers.close()
