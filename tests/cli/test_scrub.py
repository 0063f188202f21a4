"""`zkstore scrub` with a real server."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.waiting import wait_until
from tools.crash.corruption.scrub_sweep import flip
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.control import local_servers
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Server


def test_a_scrub_reports_what_it_has_repaired(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with Server(tmp_path, admin_port=0) as server:
        wait_until(lambda: main(["scrub", server.address]) == 0)  # The HTTP handlers are loaded a moment later.
        assert capsys.readouterr().out.endswith(f"{server.address}: all files are intact\n")
        flip(server.data_dir / "log" / "data.mdb", 16)
        assert main(["scrub", server.address, "--json"]) == 0
        [report] = json.loads(capsys.readouterr().out)["servers"]
        assert report == {"server": server.address, "found": ["log"], "unrepaired": [], "failure": None}
        assert server.run(lambda service: service.view.warnings.counts())["damage"] == 1
    assert main(["verify", str(server.data_dir)]) == 0


@pytest.mark.thorough
def test_a_refused_backup_works_after_the_scrub_that_it_advises(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    backup = ["backup", str(tmp_path / "data"), str(tmp_path / "a.zkb")]
    with Server(tmp_path / "data", admin_port=0) as server, connect_blocking(server.address) as client:
        here = [each for each in local_servers.running() if each.data_dir == server.data_dir]
        monkeypatch.setattr(local_servers, "running", lambda: here)
        wait_until(lambda: main(["scrub"]) == 0)
        client.create("/before")
        with (server.data_dir / "log" / "journal").open("r+b") as journal:
            journal.seek(200 * 4096)
            journal.write(bytes(512))
        assert main(backup) == 1
        advised = capsys.readouterr().err.rpartition("let `zkstore ")[2].partition("`")[0]
        client.create("/meanwhile")
        assert (main(advised.split()), main(backup)) == (0, 0)
        client.create("/after")
        assert main(backup) == 1
        assert main([*backup, capsys.readouterr().err.partition("or add ")[2].split()[0]]) == 0
    assert main(["inspect", backup[-1], "ls", "/"]) == 0
    assert {"before", "meanwhile", "after"} <= set(capsys.readouterr().out.split())


def test_a_server_that_is_down_fails_the_command(capsys: pytest.CaptureFixture[str]) -> None:
    [port] = free_ports(1)
    assert main(["scrub", f"127.0.0.1:{port}"]) == 1
    assert capsys.readouterr().out == f"127.0.0.1:{port}: not running\n"
