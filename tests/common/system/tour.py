"""A developer's typical tasks, which `test_other_pythons` runs under pytest in a restricted Python."""

import importlib
import os
import pkgutil
import re
import subprocess
import sys
import urllib.request
from collections.abc import Callable
from pathlib import Path

import pytest

import zkstore
from tests.authority import Authority
from tests.waiting import DEADLINE_MS, DEADLINE_S, wait_until
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.net import local_sockets
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Ensemble, Server


def test_the_server_fixture(zk_server: Server) -> None:
    large = os.urandom(900_000)
    with connect_blocking(zk_server.address, connect_timeout_ms=DEADLINE_MS) as client, client.lock("/lock"):
        client.create("/large", large)
    zk_server.crash()
    zk_server.start()
    with connect_blocking(zk_server.address, connect_timeout_ms=DEADLINE_MS) as client:
        assert client.get("/large")[0] == large


def test_the_ensemble_fixture(zk_ensemble: Ensemble) -> None:
    (leader := zk_ensemble.leader()).crash()
    assert zk_ensemble.leader(DEADLINE_S) is not leader
    leader.start()
    zk_ensemble.wait_until_serving(DEADLINE_S)


@pytest.fixture
def run(capfd: pytest.CaptureFixture[str]) -> Callable[..., str]:
    """Return a function that runs a command and returns its output."""

    def run(*words: object, code: int = 0) -> str:
        assert main([str(word) for word in words]) == code, capfd.readouterr()
        return "".join(capfd.readouterr())

    return run


def test_three_servers_with_tls(tmp_path: Path, run: Callable[..., str]) -> None:
    authority, data, log = Authority(tmp_path / "tls"), tmp_path / "three" / "1", tmp_path / "log"
    port = free_ports(1)[0]
    serve = [sys.executable, "-m", "zkstore", "serve", "--until-stdin-ends", "--ensemble=3", f"--client-port={port}"]
    serve += [f"--data-dir={data.parent}", "--port-unification=true", "--tls-client-auth=none", "--quorum-tls=true"]
    for kind in ("tls", "quorum-tls"):
        serve += [f"--{kind}-certificate-file={authority.server_file}", f"--{kind}-ca-file={authority.ca_file}"]
    with log.open("w") as out, subprocess.Popen(serve, stdin=subprocess.PIPE, stdout=out, stderr=out) as servers:
        wait_until(lambda: "an ensemble of 3" in log.read_text() or servers.poll() is not None, log.read_text)
        found = re.search(r"serves clients at (\S+), an ensemble", log.read_text())
        assert found is not None, log.read_text()
        addresses = found[1]
        run("shell", "-server", addresses, "--ca", authority.ca_file, "create", "/app", "one")
        wait_until(lambda: main(["status", addresses]) == 0)
        http = re.search(r"(http://[\d.]+:\d+)/\?token=", run("link", "--data-dir", data))
        assert http is not None
        with urllib.request.urlopen(f"{http[1]}/metrics", timeout=DEADLINE_S) as reply:
            assert b"process_start_time_seconds 1" in reply.read()
        if not local_sockets.is_visible():
            assert "does not show which servers run" in run("link", code=1)
    assert servers.returncode == 0, log.read_text()
    assert "Traceback" not in log.read_text()


def test_the_commands(zk_server: Server, tmp_path: Path, run: Callable[..., str]) -> None:
    data, address = zk_server.data_dir, zk_server.address
    run("shell", "-server", address, "create", "/app", "one")
    run("shell", "-server", address, "set", "/app", "two")
    run("backup", data, tmp_path / "backup.zkb")
    assert "nothing listens" not in run("diff", tmp_path / "backup.zkb", address, "--path", "/app")
    run("undo", data, "--subtree", "/app", "--since", "1h ago")
    zk_server.stop()
    run("verify", data)
    run("restore", tmp_path / "backup.zkb", tmp_path / "restored")
    run("export", "--format", "apache", data, tmp_path / "apache")
    run("import", tmp_path / "apache", tmp_path / "imported")
    run("diff", tmp_path / "restored", tmp_path / "imported", "--path", "/app")
    assert "one" in run("inspect", data, "history", "/app")
    run("forget", "/app", "--data-dir", data)
    assert "zk_server" in run("manual", "testing")


def test_every_module_can_be_imported() -> None:
    for module in pkgutil.walk_packages(zkstore.__path__, "zkstore."):
        if not module.name.endswith(("__main__", "_extension")):
            assert importlib.import_module(module.name).__doc__
