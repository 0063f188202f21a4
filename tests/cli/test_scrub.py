"""`zkstore scrub` with a real server."""

import json
from dataclasses import asdict
from pathlib import Path

import pytest

from tests.waiting import DEADLINE_S, wait_until
from tools.crash.corruption.scrub_sweep import flip
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.control import local_servers
from zkstore.control.admin_ports import AdminClient, AdminPort
from zkstore.server.health.scrubs import Compaction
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


def test_a_compaction_repairs_first_and_shows_before_and_after(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with Server(tmp_path, admin_port=0) as server:
        wait_until(lambda: main(["scrub", "--compact", server.address]) == 0)  # Nothing is written yet.
        with connect_blocking(server.address) as client:
            client.create("/a")
        capsys.readouterr()
        flip(server.data_dir / "log" / "data.mdb", 16)
        assert main(["scrub", "--compact", server.address]) == 0
        shown = " ".join(capsys.readouterr().out.split())
        assert "repaired (log)" in shown and "before after log" in shown and "history from zxid 0x0" in shown
        assert "nothing can be freed" in shown and shown.endswith("compacted 1 of 1 server")
    assert main(["verify", str(server.data_dir)]) == 0


@pytest.mark.thorough
def test_only_super_may_compact_and_only_once_at_a_time(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    client = AdminClient(DEADLINE_S)
    with Server(tmp_path, admin_port=0) as server:
        wait_until(lambda: main(["scrub", server.address]) == 0)
        [port] = client.find([server.address]).values()
        assert isinstance(port, AdminPort)
        assert "not allowed" in client.ask(port._replace(token=""), "compact", {})
        with server.run(lambda service: service.checkpoints.lock):
            client.run(port, "compact", {})
            assert "another compaction" in client.ask(port, "compact", {})
            assert main(["scrub", "--compact", server.address]) == 1
    assert f"another compaction is running on {server.address}" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("first", "asked", "words"),
    [("full", [1, 2], "not compacted: no room"), ("restarts", [1], "restarted")],
)
def test_the_next_server_is_compacted_only_if_the_previous_one_is_known_to_be_done(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], first: str, asked: list[int], words: str
) -> None:
    requests = []

    def run(_: AdminClient, port: AdminPort, command: str, body: object = None) -> dict[str, object]:
        kind = first if port.address.port == 1 else "healthy"
        status: dict[str, object] = {"found": {}, "unrepaired": []}
        if command == "scrub_status":
            return {**status, "compaction": None}
        requests.append(port.address.port)
        result = Compaction("id", has_ended=kind != "restarts", failure="no room" if kind == "full" else None)
        return {**status, "compaction": asdict(result)}

    monkeypatch.setattr(AdminClient, "run", run)
    assert main(["scrub", "--compact", "http://127.0.0.1:1,http://127.0.0.1:2"]) == 1
    shown = capsys.readouterr().out
    assert requests == asked and words in shown and shown.endswith(f"compacted {asked.count(2)} of 2 servers\n")
