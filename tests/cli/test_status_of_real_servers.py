"""`zkstore status` and `zkstore limits` on the machine of one member, and from elsewhere."""

import json
import socket
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.waiting import wait_until
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.client.connect_string import Address
from zkstore.control import local_servers
from zkstore.control.status import survey
from zkstore.server.metrics.reading import for_mntr
from zkstore.testing.servers import Ensemble, Server

pytestmark = [pytest.mark.heavy, pytest.mark.localhost]

Run = Callable[..., tuple[int, str]]


@pytest.fixture
def run_at(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Run:
    """Runs a command as if only one server, or none, were on this machine."""
    running = local_servers.running
    monkeypatch.setattr(survey, "DEFAULT_ADDRESS", Address("localhost", 1))

    def run(server: Server | None, *words: str) -> tuple[int, str]:
        here = [each for each in running() if server and server.port in each.addresses.client_ports]
        monkeypatch.setattr(local_servers, "running", lambda: here)
        return main(list(words)), "".join(capsys.readouterr())

    return run


def id_of(server: Server) -> str:
    return str(server.run(lambda service: service.view.facts().server_id))


@pytest.mark.parametrize("http", [{"admin_port": 0}, {}], ids=["by HTTP", "without HTTP"])
def test_one_member_shows_all_and_names_those_that_are_down(tmp_path: Path, run_at: Run, http: Any) -> None:
    with Ensemble(3, tmp_path, tick_ms=2_000, four_letter_words="srvr", **http) as ensemble:
        leader, (here, other) = ensemble.leader(), ensemble.followers()
        code, text = run_at(here, "status", "--wait", "2m", "--json")
        shown = json.loads(text)
        assert (code, shown["health"][0]["failures_tolerated"]) == (0, 1)
        assert [each["sessions"] for each in shown["servers"]] == [0, 0, 0]
        assert run_at(here, "status", "--ok-to-stop", other.address, "--wait", "2m")[0] == 0
        assert [run_at(here, "status", "--ok-to-stop", name)[0] for name in ("9", "127.0.0.1", "")] == [2, 2, 2]

        lines = leader.run(lambda service: list(service.member.members.lines()))
        (tmp_path / "all.cfg").write_text("\n".join(lines))
        (tmp_path / "two.cfg").write_text("\n".join(lines[:2]))
        code, text = run_at(here, "status", "--members", f"{tmp_path}/all.cfg", "--wait", "2m")
        assert (code, text.splitlines()) == (0, [*lines, "yes: the ensemble has committed the file's members"])
        assert run_at(here, "status", "--members", f"{tmp_path}/two.cfg", "--timeout-ms", "60000")[0] == 1

        gone = id_of(other)
        other.crash()
        wait_until(lambda: "-> Start it." in run_at(here, "status")[1])
        assert run_at(here, "status", "--ok-to-stop", id_of(here))[0] == 1
        assert run_at(here, "status", "--ok-to-stop", gone, "--wait", "2m")[0] == 0
        code, text = run_at(None, "status", here.address, "--timeout-ms", "60000")
        assert code == 1 and f"server {gone}: it cannot be reached" in text and "refused" not in text
        figures = leader.run(lambda service: for_mntr(service.view))
        assert (figures["zkstore_failures_tolerated"], figures["missing_zkstore_faults"]) == (0, 1)

        leader.crash()
        wait_until(lambda: "there is no quorum without servers" in run_at(here, "status")[1])
        code, text = run_at(here, "status", "--members", f"{tmp_path}/all.cfg", "--json")
        assert (code, json.loads(text)["committed"]) == (3, "unknown")


def test_a_disk_that_hangs_on_an_idle_ensemble_forbids_the_next_stop(
    tmp_path: Path, run_at: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Ensemble(3, tmp_path, tick_ms=2_000, admin_port=0) as ensemble:
        here, sick = ensemble.followers()
        assert run_at(here, "status", "--wait", "2m")[0] == 0
        log, is_mended = sick.run(lambda service: service._store.log), threading.Event()

        def hanging(write: Callable[..., object]) -> Callable[..., object]:
            return lambda *arguments, **options: is_mended.wait() and write(*arguments, **options)

        for name in ("append", "set_epochs"):
            monkeypatch.setattr(log, name, hanging(getattr(log, name)))
        try:
            assert run_at(here, "status", "--ok-to-stop", id_of(here))[0] == 1
            wait_until(lambda: f"({sick.address}): its disk has stored nothing" in run_at(here, "status")[1])
        finally:
            is_mended.set()
        assert run_at(here, "status", "--ok-to-stop", id_of(here), "--wait", "2m")[0] == 0


def test_a_client_port_that_refuses_is_explained(tmp_path: Path, run_at: Run) -> None:
    with Server(tmp_path, admin_port=0, connections_max=1) as server, connect_blocking(server.address):
        code, text = run_at(server, "status", "--timeout-ms", "60000")
    assert code == 1
    assert "it refuses new clients: there are already 1 connections in all (maxCnxns)" in text


def test_watches_that_do_not_fit_are_explained(tmp_path: Path, run_at: Run) -> None:
    with Server(tmp_path, admin_port=0) as server:

        def overfill(service: Any) -> bool:
            connection = service.replica.open_connection(("127.0.0.1", 1))
            return connection.try_reserve(1 << 60)

        assert not server.run(overfill)
        code, text = run_at(server, "status", "--timeout-ms", "60000")
    assert code == 1
    assert "it has no memory for its clients' watches (connections hold" in text


def test_a_wrong_token_shows_no_figures_and_a_long_line_gets_no_reply(tmp_path: Path) -> None:
    def ask(line: bytes) -> bytes:
        with socket.create_connection(("127.0.0.1", server.port)) as connection, connection.makefile("rb") as reply:
            connection.sendall(line)
            return reply.read()

    with Server(tmp_path, four_letter_words="srvr") as server:
        assert ask(b"hlth" + bytes(300)) == b""
        assert json.loads(ask(b"hlth \xff wrong\n"))["servers"][0].keys() == {"server_id", "is_own", "facts"}


def test_limits_counts_what_another_member_has_delayed_once(tmp_path: Path, run_at: Run) -> None:
    def delayed() -> int:
        return there.run(lambda service: service.replica.stats.requests_delayed)

    with Ensemble(3, tmp_path, tick_ms=2_000, admin_port=0) as ensemble:
        here, there = ensemble.followers()
        assert run_at(here, "limit", "/busy", "5")[0] == 0
        with connect_blocking(there.address) as client:
            wait_until(lambda: [client.exists("/busy") for _ in range(3)] and delayed())
        wait_until(lambda: f'"count": {delayed()},' in run_at(here, "limits", "--json")[1])
