"""Changes of leader in an upgrade. They close connections while a member runs 0.5.0, and keep them afterwards."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.interop.processes import ServerProcess, run_zkstore
from tests.waiting import wait_until
from tools.harness import old_releases
from tools.harness.raw_client import RawClient, create
from tools.harness.servers.ensemble import ServerNetwork

pytestmark = pytest.mark.heavy


def status(server: ServerProcess) -> str:
    return run_zkstore("status", server.hosts, "--wait", "2m").stdout


def lead(server: ServerProcess) -> None:
    """Move the leader there. A leader goes on if its successor is not ready at once."""
    wait_until(lambda: run_zkstore("lead", server.hosts, server.hosts).returncode == 0)


def test_a_stop_can_be_checked_once_an_upgraded_server_leads_as_advised(
    tmp_path: Path, released_code: Callable[[str], Path]
) -> None:
    lines = map(ServerNetwork((1, 2, 3)).line, (1, 2, 3))
    (config := tmp_path / "zoo.cfg").write_text("\n".join([*lines, "admin.enableServer=true", "admin.serverPort=0"]))
    old_code = old_releases.environment_for(released_code("74e34755"))
    *old, upgraded = servers = [
        ServerProcess(tmp_path / number, "--my-id", number, str(config), environment=code)
        for number, code in (("1", old_code), ("2", old_code), ("3", None))
    ]
    with ExitStack() as stack:
        for server in servers:
            stack.callback(server.close)
        for step in (ServerProcess.launch, ServerProcess.wait_until_ready):
            for server in old:
                step(server)
        upgraded.start()
        leader = next(number for number, server in enumerate(old, 1) if b"Mode: leader" in server.ask(b"srvr"))
        check = "status", "--ok-to-stop", str(leader), upgraded.hosts
        wait_until(lambda: "`zkstore lead SERVER`" in run_zkstore(*check).stdout, lambda: run_zkstore(*check))
        assert run_zkstore("shell", "-server", old[0].hosts, "create", "/meanwhile").returncode == 0
        wait_until(
            lambda: run_zkstore("lead", upgraded.hosts).returncode == 0, lambda: run_zkstore("lead", upgraded.hosts)
        )
        assert run_zkstore(*check, "--wait", "1m").returncode == 0
        assert run_zkstore("shell", "-server", upgraded.hosts, "get", "/meanwhile").returncode == 0


def test_connections_outlive_elections_once_the_last_member_is_upgraded(
    tmp_path: Path, released_code: Callable[[str], Path]
) -> None:
    lines = map(ServerNetwork((1, 2, 3)).line, (1, 2, 3))
    (config := tmp_path / "zoo.cfg").write_text("\n".join([*lines, "admin.enableServer=true", "admin.serverPort=0"]))
    old_code = old_releases.environment_for(released_code("dc6ee43d"))
    first, second, old, upgraded = servers = [
        ServerProcess(tmp_path / number, "--my-id", number, str(config), environment=code)
        for number, code in (("1", None), ("2", None), ("3", old_code), ("3", None))
    ]
    with ExitStack() as stack:
        for server in servers:
            stack.callback(server.close)
        for step in (ServerProcess.launch, ServerProcess.wait_until_ready):
            for server in (first, second, old):
                step(server)
        lead(first)
        assert "an election closes all clients' connections: a release before 0.6.0 runs on server 3" in status(first)
        with RawClient(second.port) as client:
            client.handshake()
            lead(second)
            assert client.reply() is None
            wait_until(lambda: second.logged("connections closed"))

        with RawClient(second.port) as client:
            client.handshake()
            old.stop()
            upgraded.start()
            wait_until(lambda: "an election closes" not in status(first))
            lead(first)
            assert client.call(create(1, b"/kept")).code == 0
            wait_until(lambda: second.logged("until there is a leader (they stay connected)"))
