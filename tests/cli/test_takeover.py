"""`zkstore takeover` when the new servers are invalid or unreachable."""

from pathlib import Path

import pytest

from tests.authority import Authority
from zkstore.cli import main
from zkstore.testing.ports import free_ports
from zkstore.testing.servers.server import Server


def test_abort_names_the_servers_that_it_could_not_reach(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (nobody,) = free_ports(1)
    with Server(tmp_path) as alone:
        servers = f"{alone.address},127.0.0.1:{nobody}"
        assert main.main(["takeover", "abort", servers]) == 1
        complaint = capsys.readouterr().err
        assert f"{alone.address}: it cannot take part in a takeover" in complaint
        assert f"127.0.0.1:{nobody}: " in complaint


def test_a_certificate_that_is_not_accepted_is_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    ours, other = Authority(tmp_path / "ours"), Authority(tmp_path / "other")
    files = {"tls_certificate_file": str(ours.server_file), "tls_ca_file": str(ours.ca_file)}
    with Server(tmp_path / "data", port_unification="true", **files) as server:
        for command in (["takeover", "status"], ["status"]):
            assert main.main([*command, server.address, "--ca", str(other.ca_file)]) == 1
            assert "certificate is of an authority that is not trusted here" in capsys.readouterr().out


def test_an_invalid_host_is_reported(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.main(["takeover", "status", "a..b:2181"]) == 1
    assert "this is not a valid host name" in capsys.readouterr().out
