"""A local ensemble, started by `zkstore serve --ensemble` and checked with `zkstore status`."""

import contextlib
import fcntl
import json
import os
import re
import selectors
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.interop.conftest import StartServer
from tests.interop.processes import ENVIRONMENT, ServerProcess, run_zkstore
from tests.waiting import DEADLINE_S, wait_until
from zkstore.testing.ports import free_ports

pytestmark = [pytest.mark.interop, pytest.mark.heavy]


FLAGS = ("--tick-ms", "500", "--reconfig-enabled", "true", "--skip-acl", "yes")


class LocalEnsemble:
    """`zkstore serve --ensemble 3` below one directory; `hosts` once it serves."""

    def __init__(self, directory: Path, *flags: str) -> None:
        self._flags = flags
        self._directory = directory
        self._log_file = directory.with_name("laptop.log")
        self.hosts = ""

    def start(self) -> None:
        command = [sys.executable, "-m", "zkstore", "serve", "--ensemble", "3", "--data-dir", str(self._directory)]
        with self._log_file.open("ab") as log:
            self.process = subprocess.Popen(
                [*command, "--client-port", "31811", *FLAGS, *self._flags],
                env=ENVIRONMENT,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )
        assert self.process.stdout is not None
        with selectors.DefaultSelector() as selector:
            selector.register(self.process.stdout, selectors.EVENT_READ)
            assert selector.select(DEADLINE_S), f"no ready line; the log says:\n{self.log_text()}"
        line = self.process.stdout.readline()
        assert "an ensemble of 3 with its data in" in line, self.log_text()
        self.hosts = line.split(" at ")[1].split(", ")[0]

    def member_line(self, number: int) -> str:
        """A server line for one more server, at ports that nobody listens on."""
        client, peer, election = free_ports(3)
        return f"server.{number}=127.0.0.1:{peer}:{election};127.0.0.1:{client}"

    def told(self, number: int) -> str:
        """Return a server's configuration without its per-server settings."""
        lines = self._lines_file(number).read_text(encoding="utf-8").splitlines()
        return "".join(f"{line}\n" for line in lines if line.startswith("server."))

    @property
    def secret_file(self) -> Path:
        """Return the ensemble's secret."""
        return self._directory / "ensemble.secret"

    def _lines_file(self, number: int) -> Path:
        """Return the file in which a server's members are configured."""
        told = self._directory / f"{number}.cfg"
        named = re.search("^dynamicConfigFile=(.*)$", told.read_text(encoding="utf-8"), re.MULTILINE)
        return told if named is None else Path(named[1])

    def add_server_line(self, number: int, line: str) -> None:
        """Add lines to a server's member configuration."""
        path = self._lines_file(number)
        path.write_text(f"{path.read_text(encoding='utf-8').rstrip()}\n{line}\n", encoding="utf-8")

    def forget(self, number: int, beginning: str) -> None:
        """Add lines to a server's configuration."""
        path = self._directory / f"{number}.cfg"
        lines = path.read_text(encoding="utf-8").splitlines(keepends=True)
        path.write_text("".join(line for line in lines if not line.startswith(beginning)), encoding="utf-8")

    def log_text(self) -> str:
        return self._log_file.read_text(encoding="utf-8")

    def server_process(self, number: int) -> int:
        """Find a server's pid by its command line."""
        told = f"--data-dir={self._directory / str(number)}"
        for path in Path("/proc").glob("[0-9]*/cmdline"):
            try:
                words = path.read_bytes().split(b"\0")
            except OSError:
                continue  # It has ended.
            if told.encode() in words:
                return int(path.parent.name)
        raise AssertionError(f"server {number} does not run")

    def stop(self) -> int:
        """Send Ctrl-C, and return the exit code."""
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(DEADLINE_S)

    def close(self) -> None:
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGINT)
            self.process.send_signal(signal.SIGINT)
            self.process.wait(DEADLINE_S)
        assert self.process.stdout is not None
        self.process.stdout.close()


@pytest.fixture
def _one_at_a_time() -> Iterator[None]:
    """Run these tests one at a time. Local ensembles pick the same ports, and could take those of a stopped one."""
    with Path(__file__).open("rb") as own:
        fcntl.flock(own, fcntl.LOCK_EX)
        yield


@pytest.fixture
def ensemble(tmp_path: Path, _one_at_a_time: None) -> Iterator[LocalEnsemble]:
    ensemble = LocalEnsemble(tmp_path / "three")
    ensemble.start()
    yield ensemble
    ensemble.close()


def test_one_command_starts_an_ensemble_and_ctrl_c_stops_it(ensemble: LocalEnsemble) -> None:
    first, second, third = ensemble.hosts.split(",")
    assert run_zkstore("shell", "-server", first, "create", "/a", "1").returncode == 0
    assert run_zkstore("shell", "-server", third, "sync", "/a").returncode == 0
    assert run_zkstore("shell", "-server", third, "get", "/a").stdout == "1\n"

    shown = run_zkstore("status", ensemble.hosts, "--wait", "1m")
    assert shown.returncode == 0, shown.stdout
    assert "2 of 2 others compared, and they agree" in shown.stdout
    assert sorted(line.split()[1] for line in shown.stdout.splitlines()[1:4]) == ["follower", "follower", "leader"]

    assert ensemble.stop() == 0
    assert ensemble.log_text().count('"server 2: stopped"') == 1
    ensemble.close()
    ensemble.add_server_line(2, "server.9=127.0.0.1:2999:3999;127.0.0.1:2199")
    ensemble.start()
    assert ensemble.hosts.split(",") == [first, second, third]
    assert ensemble.log_text().count("the server lines differ from the committed membership") == 1
    assert "server.9" not in run_zkstore("shell", "-server", second, "config").stdout
    assert run_zkstore("shell", "-server", second, "get", "/a").stdout == "1\n"


def test_no_command_line_shows_a_secret(tmp_path: Path, _one_at_a_time: None) -> None:
    ensemble = LocalEnsemble(tmp_path / "three", "--sasl-super-password", "for nobody's eyes")
    ensemble.start()
    shown = b""
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):  # It has ended.
            shown += path.read_bytes()
    assert str(tmp_path).encode() in shown
    assert b"nobody's eyes" not in shown
    assert ensemble.secret_file.read_bytes().strip() not in shown
    environ = Path(f"/proc/{ensemble.server_process(1)}/environ").read_bytes().split(b"\0")
    assert b"ZKSTORE_SASL_SUPER_PASSWORD=for nobody's eyes" in environ
    os.kill(ensemble.server_process(1), signal.SIGKILL)
    wait_until(lambda: "once you have set ZKSTORE_SASL_SUPER_PASSWORD to" in ensemble.log_text())
    assert "nobody's eyes" not in ensemble.log_text()
    ensemble.close()


def test_an_ensemble_created_without_a_secret_keeps_working_and_logs_how_to_add_one(ensemble: LocalEnsemble) -> None:
    assert ensemble.stop() == 0
    ensemble.close()
    ensemble.secret_file.unlink()
    for number in (1, 2, 3):
        ensemble.forget(number, "zkstore.ensembleSecretFile=")
    ensemble.start()
    [line] = [
        line for line in ensemble.log_text().splitlines() if "the servers of this ensemble have no secret" in line
    ]
    assert str(ensemble.secret_file) in line
    assert run_zkstore("shell", "-server", ensemble.hosts, "create", "/a").returncode == 0


def test_a_killed_server_is_reported_with_the_command_that_starts_it_again(ensemble: LocalEnsemble) -> None:
    servers = json.loads(run_zkstore("status", "--json", ensemble.hosts).stdout)["servers"]
    number = next(number for number, server in enumerate(servers, 1) if server["mode"] == "leader")

    os.kill(ensemble.server_process(number), signal.SIGKILL)

    wait_until(lambda: f"server {number} has ended by SIGKILL; `zkstore serve " in ensemble.log_text())
    wait_until(lambda: "leads in epoch 2" in run_zkstore("status", _without(ensemble.hosts, number)).stdout)
    shown = run_zkstore("status", ensemble.hosts)
    assert shown.returncode == 1
    assert f"{servers[number - 1]['address']}: Connection refused" in shown.stdout
    assert run_zkstore("shell", "-server", _without(ensemble.hosts, number), "create", "/b").returncode == 0
    [command] = re.findall("`zkstore (serve [^`]*)` starts it again", ensemble.log_text())
    again = [sys.executable, "-m", "zkstore", *shlex.split(command)]
    with subprocess.Popen(again, env=ENVIRONMENT, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            assert run_zkstore("status", ensemble.hosts, "--wait", "1m").returncode == 0
            address = servers[number - 1]["address"]
            assert run_zkstore("shell", "-server", address, "create", "/b/c", "", "ip:10.9.9.9:r").returncode == 0
            assert run_zkstore("shell", "-server", address, "get", "/b/c").returncode == 0, "it has the same flags"
        finally:
            process.terminate()
    assert ensemble.stop() == 1
    assert f"because server {number} did not stop cleanly" in ensemble.log_text()


def test_servers_shut_down_cleanly_when_the_process_that_started_them_is_killed(
    ensemble: LocalEnsemble, tmp_path: Path
) -> None:
    assert run_zkstore("shell", "-server", ensemble.hosts, "create", "/a").returncode == 0
    servers = [Path(f"/proc/{ensemble.server_process(number)}") for number in (1, 2, 3)]

    ensemble.process.kill()

    wait_until(lambda: not any(server.exists() for server in servers))
    assert all((tmp_path / "three" / str(number) / "clean").exists() for number in (1, 2, 3))


def test_a_server_joins_a_running_ensemble_and_another_one_leaves_it(
    ensemble: LocalEnsemble, start_server: StartServer, tmp_path: Path
) -> None:
    line = ensemble.member_line(4)
    own_file = tmp_path / "4.cfg"
    own_file.write_text(f"{ensemble.told(1)}{line.replace(';', ':observer;')}\n", encoding="utf-8")
    stranger = ServerProcess(tmp_path / "stranger", str(own_file), *FLAGS, "--my-id", "4")
    stranger.launch()
    wait_until(lambda: stranger.logged("it refuses: ", "server 4 gives no proof", "zkstore.ensembleSecretFile"))
    stranger.kill()

    secret = ("--ensemble-secret-file", str(ensemble.secret_file))
    joining = start_server(str(own_file), *FLAGS, *secret, "--my-id", "4", data_dir=tmp_path / "4")
    assert "observer" in joining.ready_line
    changed = reconfig(ensemble.hosts, "-add", line)
    assert "Committed new configuration:" in changed.stdout
    assert f"{line.replace(';', ':participant;')}\n" in changed.stdout
    wait_until(lambda: b"Mode: follower" in joining.ask(b"srvr"))

    assert "server.1=" not in reconfig(ensemble.hosts, "-remove", "1").stdout
    assert run_zkstore("shell", "-server", joining.hosts, "create", "/by-the-new-one").returncode == 0


def test_a_change_that_could_not_work_is_refused_in_zkcli_s_words(ensemble: LocalEnsemble) -> None:
    nowhere = ensemble.member_line(8)

    refused = reconfig(
        ensemble.hosts,
        "-members",
        nowhere + "," + nowhere.replace("server.8", "server.9").replace("127.0.0.1", "127.0.0.2"),
    )
    assert "No quorum of new config is connected and up-to-date" in refused.stderr + refused.stdout
    assert refused.returncode == 1
    assert "Arguments are not valid" in reconfig(ensemble.hosts, "-remove", "1,2").stderr
    assert "version No is not valid" in reconfig(ensemble.hosts, "-v", "1", "-remove", "1").stderr
    assert run_zkstore("shell", "-server", ensemble.hosts, "config").stdout.startswith(ensemble.told(1).split(";")[0])


def reconfig(hosts: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return run_zkstore("shell", "-server", hosts, "reconfig", *arguments)


def _without(hosts: str, number: int) -> str:
    return ",".join(host for position, host in enumerate(hosts.split(","), 1) if position != number)
