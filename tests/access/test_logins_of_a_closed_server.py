"""How operators get into a server that has only a TLS port, as those of `zkstore init` do."""

import json
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from tests.authority import Authority
from zkstore.cli.common import server_options
from zkstore.cli.main import main as zkstore
from zkstore.client import Acl, connect_blocking, profile
from zkstore.client.session.connection import dial_tls
from zkstore.control import local_servers
from zkstore.control.status import survey
from zkstore.errors import AuthFailedError
from zkstore.model.acl import digest_id
from zkstore.testing.servers import Server

pytestmark = pytest.mark.thorough

Captured = pytest.CaptureFixture[str]


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "the tls files")


@pytest.fixture
def server(tmp_path: Path, authority: Authority, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    """Its ports stand in for the usual ones, and it is the only server on the machine."""
    tls = {"tls_certificate_file": authority.server_file, "tls_ca_file": authority.ca_file, "admin_force_https": True}
    ports = {"client_port": -1, "secure_client_host": "127.0.0.1", "secure_client_port": 0, "admin_port": 0}
    with Server(tmp_path / "data", super_digest=digest_id(b"super:p:w"), close_root=True, **ports, **tls) as running:
        [found] = [each for each in local_servers.running() if each.data_dir == running.data_dir]
        [port] = found.addresses.client_ports
        monkeypatch.setattr(profile, "TLS_PORT", port)
        monkeypatch.setattr(server_options, "_LOCAL_TLS", (f"localhost:{port}",))
        monkeypatch.setattr(survey, "DEFAULT_TLS_ADDRESS", survey.DEFAULT_TLS_ADDRESS._replace(port=port))
        monkeypatch.setattr(survey, "DEFAULT_PORT", int(url_of(running).rpartition(":")[2]))
        monkeypatch.setattr(server_options, "listens_on_loopback", lambda asked: asked == port)
        yield running


def url_of(server: Server) -> str:
    return (server.data_dir / "owner-link").read_text().partition("/?")[0]


def test_the_servers_user_is_super_in_the_shell(server: Server, authority: Authority, capfd: Captured) -> None:
    assert (
        zkstore(["shell", "create", "/shop", "hello", "x509:CN=shop:cdrwa"]) == zkstore(["shell", "get", "/shop"]) == 0
    )
    assert "hello" in capfd.readouterr().out
    assert zkstore(["shell", "--auth", "digest:other:pw", "get", "/shop"]) == 1
    dial = dial_tls(authority.client_context(authority.client("billing")))
    with (
        pytest.raises(AuthFailedError),
        connect_blocking(server.address, dial=dial, auth=[("owner", b"guess")]) as client,
    ):
        client.create("/other", acl=(Acl(31, "auth", ""),))


@pytest.mark.usefixtures("server")
def test_another_user_sees_the_status_and_is_told_how_to_do_more(
    capfd: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(local_servers, "running", list)
    assert zkstore(["status"]) == 0
    assert "runs standalone" in capfd.readouterr().out
    assert (zkstore(["status", "--ok-to-stop", "1"]), zkstore(["shell", "help"])) == (1, 0)
    with pytest.raises(SystemExit, match="2"):
        zkstore(["shell", "ls", "/"])
    assert "with sudo" in capfd.readouterr().err


def test_the_web_login_takes_the_line_of_an_auth_file_and_names_a_wrong_password(
    server: Server, authority: Authority
) -> None:
    def log_in(user: str, password: str) -> str:
        body = json.dumps({"scheme": "digest", "user": user, "password": password}).encode()
        request = Request(f"{url_of(server)}/api/login", body, {"Content-Type": "application/json"})
        try:
            with urlopen(request, context=authority.client_context()) as response:
                return str(response.status)
        except HTTPError as error:
            with error:
                return error.read().decode()

    assert {log_in("super", "p:w"), log_in("super", "digest:super:p:w\n"), log_in("", "digest:super:p:w")} == {"200"}
    assert "the password is wrong" in log_in("super", "digest:super:other")
