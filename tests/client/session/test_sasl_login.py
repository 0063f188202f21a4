"""SASL logins at a server that requires them."""

from collections.abc import Iterator

import pytest

from zkstore.cli.main import main
from zkstore.client import connect
from zkstore.errors import AuthFailedError, AuthRequiredError
from zkstore.testing.servers.server import Server


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with Server(require_sasl="true", sasl_passwords="bob=builder:1") as running:
        yield running


@pytest.mark.trio
async def test_a_client_that_logs_in_while_connecting_is_served(server: Server) -> None:
    async with connect(server.address, auth=[("sasl", b"bob:builder:1")]) as client:
        await client.create("/a")
        assert ("sasl", "bob") in await client.who_am_i()


@pytest.mark.trio
async def test_a_client_that_logs_in_afterwards_is_served(server: Server) -> None:
    async with connect(server.address) as client:
        await client.add_auth("sasl", b"bob:builder:1")
        assert ("sasl", "bob") in await client.who_am_i()


@pytest.mark.parametrize(("password", "code"), [("builder:1", 0), ("breaker", 1)])
def test_a_single_command_can_log_in(
    server: Server, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], password: str, code: int
) -> None:
    monkeypatch.setenv("ZKSTORE_AUTH", f"sasl:bob:{password}")
    assert main(["shell", "-server", server.address, "ls", "/"]) == code
    said = capsys.readouterr()
    assert "zookeeper" in said.out if code == 0 else "AuthFailed" in said.err


@pytest.mark.trio
async def test_other_clients_are_rejected(server: Server) -> None:
    with pytest.raises(AuthFailedError):
        async with connect(server.address, auth=[("sasl", b"bob:breaker")]):
            pass
    async with connect(server.address) as client:
        with pytest.raises(AuthRequiredError):
            await client.get("/")
