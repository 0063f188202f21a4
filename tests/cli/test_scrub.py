"""`zkstore scrub` with a real server."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.waiting import wait_until
from tools.crash.corruption.scrub_sweep import flip
from zkstore.cli.main import main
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


def test_a_server_that_is_down_fails_the_command(capsys: pytest.CaptureFixture[str]) -> None:
    [port] = free_ports(1)
    assert main(["scrub", f"127.0.0.1:{port}"]) == 1
    assert capsys.readouterr().out == f"127.0.0.1:{port}: not running\n"
