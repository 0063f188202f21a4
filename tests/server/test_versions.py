"""Upgrading and downgrading an ensemble's version."""

from __future__ import annotations

import json
import time
from pathlib import Path

import pytest

from tests.waiting import wait_until
from zkstore import limits
from zkstore.cli.main import main as zkstore
from zkstore.protocol import segment, versions
from zkstore.protocol.versions import Versions
from zkstore.storage import directory as directories
from zkstore.testing.servers import Ensemble, ServerFailedError
from zkstore.version import VERSION

pytestmark = pytest.mark.heavy


def status(ensemble: Ensemble, capsys: pytest.CaptureFixture[str]) -> dict[str, object]:
    capsys.readouterr()
    addresses = ",".join(server.address for server in ensemble.servers.values())
    assert zkstore(["status", addresses, "--json", "--wait", "1m"]) == 0
    said: dict[str, object] = json.loads(capsys.readouterr().out)
    return said


def wait_for_version(ensemble: Ensemble, version: int, *, on_disk: int) -> None:
    """Wait until all servers have committed `version`, and their directories show `on_disk` to older releases."""

    def versions() -> set[tuple[int, int]]:
        found = set()
        for server in ensemble.servers.values():
            agreed = server.run(lambda service: service.member.members.ensemble_version)
            found.add((agreed, directories.ensemble_version(directories.locate(server.data_dir))))
        return found

    wait_until(lambda: versions() == {(version, on_disk)}, versions)


def test_an_upgraded_ensemble_refuses_a_server_that_is_too_old(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(limits, "VERSION_SWITCH_DELAY_MS", 0)
    monkeypatch.setattr(versions, "SUPPORTED", Versions(5, 5))
    with Ensemble(3, tmp_path, four_letter_words="*") as ensemble:
        said = status(ensemble, capsys)
        assert (said["ensemble_version"], said["can_go_back"]) == (5, True)
        server = ensemble.servers[3]
        form = server.data_dir / "format"
        before = form.read_text()
        monkeypatch.setattr(versions, "SUPPORTED", Versions(5, 6))
        for each in ensemble.servers.values():
            assert form.read_text() == before
            each.restart()
        wait_for_version(ensemble, 6, on_disk=6)
        said = status(ensemble, capsys)
        assert (said["ensemble_version"], said["can_go_back"]) == (6, False)

        server.stop()
        kept = {path: path.read_bytes() for path in server.data_dir.rglob("*") if path.is_file()}
        monkeypatch.setattr(versions, "SUPPORTED", Versions(5, 5))
        too_old = f"has moved to version 6, and zkstore {VERSION} knows version 5"
        with pytest.raises(ServerFailedError, match=too_old):
            server.start()
        assert {path: path.read_bytes() for path in server.data_dir.rglob("*") if path.is_file()} == kept
        assert json.loads(form.read_text().partition("\n")[0])["format_version"] == 2, "which the first release refuses"
        monkeypatch.setattr(versions, "SUPPORTED", Versions(5, 6))
        server.start()


def test_an_ensemble_returns_to_the_previous_format(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "VERSION_SWITCH_DELAY_MS", 0)
    with Ensemble(3, tmp_path) as ensemble:
        wait_for_version(ensemble, 6, on_disk=6)
    with Ensemble(3, tmp_path, upgrade_hold=True) as ensemble:
        wait_for_version(ensemble, 5, on_disk=5)
        for server in ensemble.servers.values():
            server.stop()
    monkeypatch.setattr(versions, "SUPPORTED", Versions(5, 5))
    with Ensemble(3, tmp_path) as ensemble:
        wait_for_version(ensemble, 5, on_disk=5)
        for server in ensemble.servers.values():
            assert json.loads((server.data_dir / "format").read_text())["format_version"] == 1


@pytest.mark.python_alone
def test_a_log_that_a_newer_release_has_written_is_refused_and_not_set_aside(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Ensemble(3, tmp_path) as ensemble:
        monkeypatch.setattr(segment, "FORMAT_VERSION", 3)
        assert zkstore(["shell", "--server", ensemble.leader().address, "create", "/later", ""]) == 0
        server = ensemble.servers[3]
        server.crash()
        monkeypatch.undo()
        with pytest.raises(ServerFailedError, match=r"has format 3; this zkstore reads 1 to 2\. A newer zkstore"):
            server.start()
        assert not list(server.data_dir.glob("damaged-*"))


def test_an_ensemble_that_is_held_stays_where_servers_can_go_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(limits, "VERSION_SWITCH_DELAY_MS", 0)
    with Ensemble(2, tmp_path, four_letter_words="*", upgrade_hold=True) as ensemble:
        time.sleep(0.5)
        said = status(ensemble, capsys)
        assert (said["ensemble_version"], said["can_go_back"]) == (5, True)
