"""SASL DIGEST-MD5 with kazoo and with Apache's shell."""

import signal
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import AuthFailedError, KazooException
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.security import ACL, Id

from tests.interop.conftest import StartServer
from tests.interop.processes import ServerProcess
from tests.interop.shells import ShellOutput, zkcli
from tests.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.interop

SECRET = "it's a secret"
_MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule required"


@pytest.fixture
def users(tmp_path: Path) -> Path:
    path = tmp_path / "jaas.conf"
    path.write_text(f'Server {{ {_MODULE} user_super="hero" user_bob="{SECRET}"; }};')
    return path


@pytest.fixture
def server(start_server: StartServer, users: Path) -> ServerProcess:
    return start_server("--sasl-users-file", str(users))


def kazoo(server: ServerProcess, password: str) -> KazooClient:
    options = {"mechanism": "DIGEST-MD5", "username": "bob", "password": password}
    return KazooClient(server.hosts, sasl_options=options)


def refused(server: ServerProcess, password: str) -> None:
    """Assert that the login fails. Kazoo reports the failure, or a lost connection if the server closed it first."""
    client = kazoo(server, password)
    with pytest.raises((AuthFailedError, KazooTimeoutError)):
        client.start(DEADLINE_S)
        client.get("/")
    client.stop()
    client.close()
    wait_until(lambda: server.logged("authentication by sasl failed"))
    assert len(server.logged("authentication by sasl failed")) == 1


def test_kazoo_logs_in(server: ServerProcess) -> None:
    client = kazoo(server, SECRET)
    client.start(DEADLINE_S)
    client.create("/mine", b"x", acl=[ACL(31, Id("auth", ""))])
    assert client.get_acls("/mine")[0] == [ACL(31, Id("sasl", "bob"))]
    assert client.get("/mine")[0] == b"x"
    client.stop()
    client.close()


def test_kazoo_with_another_password_is_refused_and_no_secret_is_logged(server: ServerProcess) -> None:
    refused(server, "hunter2")
    for secret in (SECRET, "hunter2", "hero"):
        assert secret not in server.log_text()


def test_a_user_who_is_added_to_the_file_logs_in_and_one_who_is_taken_out_does_not(
    server: ServerProcess, users: Path
) -> None:
    users.write_text(f'Server {{ {_MODULE} user_bob="another secret"; }};')
    server.send(signal.SIGHUP)
    wait_until(lambda: server.logged("reloaded the users file"))
    client = kazoo(server, "another secret")
    client.start(DEADLINE_S)
    assert client.exists("/") is not None
    client.stop()
    client.close()
    refused(server, SECRET)
    assert "secret" not in server.log_text()


def apache(tmp_path: Path, server: ServerProcess, password: str, *lines: str) -> ShellOutput:
    path = tmp_path / "client.conf"
    path.write_text(f'Client {{ {_MODULE} username="bob" password="{password}"; }};')
    return zkcli(f"-Djava.security.auth.login.config={path}").run(server, *lines)


def heard(output: ShellOutput, state: str) -> bool:
    """Return whether the shell reported `state`. From 3.9 on, it appends a zxid."""
    return any(line.startswith(f"WatchedEvent state:{state} type:None path:null") for line in output.out)


@pytest.mark.thorough
def test_zkcli_logs_in(tmp_path: Path, server: ServerProcess) -> None:
    output = apache(tmp_path, server, SECRET, "create /for-bob x sasl:bob:r", "get /for-bob", "whoami")
    assert heard(output, "SaslAuthenticated")
    assert {"x", "sasl: bob"} <= set(output.out)


@pytest.mark.thorough
def test_zkcli_with_another_password_is_refused(tmp_path: Path, server: ServerProcess) -> None:
    output = apache(tmp_path, server, "hunter2", "ls /")
    assert heard(output, "AuthFailed")


def test_a_client_that_does_not_log_in_is_rejected_if_sasl_is_required(start_server: StartServer, users: Path) -> None:
    server = start_server("--sasl-users-file", str(users), "--require-sasl", "true")
    client = kazoo(server, SECRET)
    client.start(DEADLINE_S)
    assert client.exists("/")
    client.stop()
    client.close()
    stranger = KazooClient(server.hosts, connection_retry={"max_tries": 1}, command_retry={"max_tries": 1})
    stranger.start(DEADLINE_S)
    with pytest.raises(KazooException):
        stranger.get("/")
    stranger.stop()
    stranger.close()
