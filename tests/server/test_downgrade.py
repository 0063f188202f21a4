"""`zkstore downgrade` on running servers: permissions, obstacles, persistence and the resulting format on disk."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from tests.waiting import wait_until
from tools.release.overflow_samples import QUEUE, import_queue
from zkstore import limits
from zkstore.cli import status
from zkstore.cli.main import main as zkstore
from zkstore.client import Client, connect, connect_blocking
from zkstore.errors import DiskFullError, NoAuthError
from zkstore.model.acl import digest_id
from zkstore.model.downgrade_request import DOWNGRADE, ORDER
from zkstore.storage import directory as directories
from zkstore.testing.servers import Ensemble, Server

pytestmark = pytest.mark.thorough

SUPER = b"super:who may all"
Captured = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def as_super(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run commands as super unless they give --auth, and shorten the one-minute wait."""
    monkeypatch.setenv("ZKSTORE_AUTH", f"digest:{SUPER.decode()}")
    monkeypatch.setattr(limits, "VERSION_SWITCH_DELAY_MS", 0)


@pytest.fixture
def three_servers(tmp_path: Path) -> Iterator[Ensemble]:
    with Ensemble(3, tmp_path, four_letter_words="*", super_digest=digest_id(SUPER)) as ensemble:
        yield ensemble


def addresses(ensemble: Ensemble) -> str:
    return ",".join(server.address for server in ensemble.servers.values())


def format_of(server: Server) -> int:
    version: int = json.loads((server.data_dir / "format").read_text())["format_version"]
    return version


@pytest.mark.heavy
def test_an_ensemble_is_lowered_while_it_serves_and_stays_there_until_that_is_taken_back(
    three_servers: Ensemble, capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    def advised(pattern: str) -> list[str]:
        assert zkstore(["status", named, "--wait", "2m"]) == 0
        for server in servers:
            with connect_blocking(server.address) as client:
                acknowledged.add(client.create("/order-", sequential=True)[1:])
        return re.findall(pattern, capsys.readouterr().out)[0].split()

    servers, named, acknowledged = three_servers.servers.values(), addresses(three_servers), set()
    wait_until(lambda: {format_of(server) for server in servers} == {2})
    monkeypatch.setattr(status, "VERSION", "another release")
    assert zkstore(advised("run `zkstore ([^`]*)` before going back")) == 0
    assert "servers can now go back to release 0.1.0" in capsys.readouterr().out
    wait_until(lambda: {format_of(server) for server in servers} == {1})
    three_servers.leader().restart()
    cancel = advised("is kept there until `zkstore ([^`]*)`: servers can go back")
    assert {format_of(server) for server in servers} == {1}
    assert zkstore(cancel) == 0
    wait_until(lambda: {format_of(server) for server in servers} == {2})
    assert zkstore(["downgrade", named, "--cancel"]) == 0
    assert "there is no downgrade to cancel" in capsys.readouterr().out
    for server in servers:
        with connect_blocking(server.address) as client:
            client.sync("/")
            assert set(client.children("/")) == acknowledged | {"zookeeper"}


@pytest.mark.heavy
def test_a_member_that_is_away_hinders_it_and_nothing_is_changed(three_servers: Ensemble, capsys: Captured) -> None:
    servers, named = three_servers.servers.values(), addresses(three_servers)
    wait_until(lambda: {format_of(server) for server in servers} == {2})
    away = next(server for server in servers if server is not three_servers.leader())
    away.stop()
    assert zkstore(["downgrade", named, "--timeout", "4000"]) == 1
    said = capsys.readouterr()
    assert "is down, and has to take part: start it as it was" in said.err and said.out == "nothing was changed\n"
    assert {format_of(server) for server in servers} == {2}


@pytest.mark.heavy
def test_only_super_may_request_or_cancel_it(three_servers: Ensemble, capsys: Captured) -> None:
    named = addresses(three_servers)
    assert zkstore(["downgrade", named, "--auth", "digest:bob:builder"]) == 1
    assert "only the user super may downgrade the ensemble" in capsys.readouterr().err
    assert zkstore(["downgrade", named]) == 0

    async def meddle(client: Client) -> None:
        for path in (ORDER, DOWNGRADE):
            with pytest.raises(NoAuthError):
                await client.set(path.decode(), b"")
        with pytest.raises(NoAuthError):
            await client.delete(ORDER.decode())

    async def run() -> None:
        async with connect(named) as client:
            await meddle(client)

    trio.run(run)


def test_a_full_disk_refuses_what_only_a_later_release_reads_until_the_version_is_recorded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Captured
) -> None:
    import_queue(tmp_path / "data")
    with Server(tmp_path / "data") as server:
        create = ["shell", "--server", server.address, "create", "-s", f"{QUEUE}/n-", ""]
        assert zkstore(create) == 0

        def refuse(*_: object) -> None:
            raise DiskFullError("no space left")

        with monkeypatch.context() as full:
            full.setattr(directories, "write_format", refuse)
            assert zkstore(create) == 1
        assert "SystemError" in capsys.readouterr().err
        assert format_of(server) == 1
        assert zkstore(create) == 0
        assert format_of(server) == 2
        assert f"Created {QUEUE}/n-2147483647" in capsys.readouterr().err


def test_a_standalone_server_downgrades_once_no_counter_is_negative(tmp_path: Path, capsys: Captured) -> None:
    import_queue(tmp_path / "data")
    server = Server(tmp_path / "data", four_letter_words="*", super_digest=digest_id(SUPER))
    with server:
        assert format_of(server) == 1
        at = ["--server", server.address]
        for _ in range(3):
            assert zkstore(["shell", *at, "create", "-s", f"{QUEUE}/n-", ""]) == 0
        assert format_of(server) == 2
        assert zkstore(["downgrade", server.address, "--timeout", "4000"]) == 1
        assert (
            f"sequence numbers below {QUEUE} have passed 2147483647, and release 0.1.0 cannot"
            in capsys.readouterr().err
        )
        assert zkstore(["shell", *at, "deleteall", QUEUE]) == 0
        assert zkstore(["downgrade", server.address]) == 0
        assert format_of(server) == 2, "the log has what the first release does not know"
        server.stop()
        assert format_of(server) == 1
        server.start()
        wait_until(lambda: server.run(lambda service: ORDER not in service.replica.tree.records))
        assert zkstore(["status", "--versions", server.address]) == 0
        assert "version is 5: servers can go back" in capsys.readouterr().out
