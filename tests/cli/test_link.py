"""`zkstore link`, and what its token opens."""

import json
import stat
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from zkstore.cli.main import main
from zkstore.testing.servers import Server


def test_the_link_and_its_token_are_those_of_the_last_start(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def printed(*flags: str) -> str:
        assert main(["link", *flags]) == 0
        return capsys.readouterr().out.strip()

    def is_super(address: str, token: str) -> bool:
        with urlopen(Request(f"{address}api/about", headers={"Authorization": f"Bearer {token}"})) as reply:
            return json.load(reply)["is_super"]

    place = ("--data-dir", str(tmp_path))
    with Server(tmp_path, admin_port=0) as server:
        old = printed("--token", *place)
        server.restart()
        address, token = printed(*place).split("?token=")
        assert token == printed("--token", *place)
        assert token in printed()
        assert stat.S_IMODE((tmp_path / "owner-token").stat().st_mode) == 0o600
        assert is_super(address, token)
        assert not is_super(address, old)
        with pytest.raises(HTTPError) as refused:
            urlopen(f"{address}?token={old}")
        with refused.value:
            assert "`zkstore link` prints the current one" in refused.value.read().decode()
    assert main(["link", *place]) == 1
    assert f"no server runs on {tmp_path}" in capsys.readouterr().err


def test_a_server_without_an_http_port_has_no_link(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with Server(tmp_path):
        assert main(["link", "--data-dir", str(tmp_path)]) == 1
    assert "has no HTTP port" in capsys.readouterr().err
