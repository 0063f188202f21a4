"""`zkstore lead` and `zkstore rebalance` with real servers and clients."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.waiting import wait_until
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.control import admin_ports, local_servers, rebalancing
from zkstore.model.acl import digest_id
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Ensemble, Server

pytestmark = pytest.mark.heavy

Capture = pytest.CaptureFixture[str]


@pytest.fixture
def ensemble(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Ensemble]:
    monkeypatch.setattr(rebalancing, "_RECONNECT_S", 60.0)
    monkeypatch.setattr("zkstore.server.rebalancing.SHARE_MS", 600_000)
    settings = {"super_digest": digest_id(b"super:secret"), "audit_enabled": True, "audit_file": "audit.log"}
    with Ensemble(3, tmp_path, tick_ms=2_000, admin_port=0, **settings) as running:
        wait_until_all_answer(running)
        yield running


def wait_until_all_answer(ensemble: Ensemble) -> None:
    """A server loads its HTTP handlers, and so takes orders, a moment after it has begun to serve."""
    for server in ensemble.servers.values():
        wait_until(lambda: main(["rebalance", "--dry-run", server.address]) == 0)  # noqa: B023


def run(capsys: Capture, ensemble: Ensemble, *words: str, code: int = 0) -> Any:
    capsys.readouterr()
    assert main([*words, ensemble.address, "--json", "--timeout-ms", "60000"]) == code, capsys.readouterr()
    return json.loads(capsys.readouterr().out)


def id_of(ensemble: Ensemble, server: Server) -> int:
    return next(number for number, each in ensemble.servers.items() if each is server)


def counts(ensemble: Ensemble) -> list[int]:
    return [each.run(lambda service: len(service.replica.by_session)) for each in ensemble.servers.values()]


def test_leadership_moves_by_id_and_by_address_and_sessions_stay(ensemble: Ensemble, capsys: Capture) -> None:
    former, (first, second) = ensemble.leader(), ensemble.followers()
    with connect_blocking(ensemble.address) as client:
        client.create("/alive", ephemeral=True)
        for server, name in ((first, str(id_of(ensemble, first))), (second, second.address)):
            wait_until(lambda: main(["lead", name, former.address]) == 0)  # noqa: B023 - it may still be joining.
            assert ensemble.leader() is server
            ensemble.wait_until_serving()
        assert run(capsys, ensemble, "lead", second.address)["former_leader_id"] == id_of(ensemble, second)
        assert client.exists("/alive")
    former.stop()
    audit = (former.data_dir / "audit.log").read_text().replace("\t", " ")
    assert f"user=owner ip=127.0.0.1 operation=handOver target=leadership to server {id_of(ensemble, first)}" in audit


def test_lead_says_why_it_refuses(ensemble: Ensemble, capsys: Capture) -> None:
    leader, follower = ensemble.leader(), ensemble.followers()[0]
    number = id_of(ensemble, follower)
    port = admin_ports.port_of(next(each for each in local_servers.running() if each.data_dir == leader.data_dir))
    assert port is not None
    follower.stop()
    wait_until(lambda: leader.run(lambda service: len(service.member.peer.state.learners())) == 1)
    for words, reason in (
        (["9", leader.address], "there is no server 9; the voters are 1, 2, 3"),
        ([str(number), f"http://{port.address}"], "not allowed"),
        ([str(number), f"http://{port.address}", "--auth", "digest:super:secret"], "is not connected to the leader"),
        ([follower.address, leader.address], "not running"),
    ):
        assert main(["lead", *words]) == 1
        assert reason in capsys.readouterr().err
    assert ensemble.leader() is leader


def test_lead_refuses_a_server_that_lags(ensemble: Ensemble, capsys: Capture, monkeypatch: pytest.MonkeyPatch) -> None:
    leader, (asked, wanted) = ensemble.leader(), ensemble.followers()
    monkeypatch.setattr("zkstore.server.commands.moves.OFFER_MS", 0)  # Any latency is too long now.

    def refusal() -> str:
        assert main(["lead", wanted.address, asked.address]) == 1
        return capsys.readouterr().err

    wait_until(lambda: f"server {id_of(ensemble, wanted)} lags" in refusal())  # At first, it may be catching up.
    assert ensemble.leader() is leader


def test_an_observer_passes_orders_on_but_cannot_lead(tmp_path: Path, capsys: Capture) -> None:
    ports = iter(free_ports(6))
    kinds = {1: "participant", 2: "participant", 3: "observer"}
    lines = [f"server.{n}=127.0.0.1:{next(ports)}:{next(ports)}:{kind}" for n, kind in kinds.items()]
    servers = [Server(tmp_path / str(n), server_id=n, lines=lines, tick_ms=2_000, admin_port=0) for n in kinds]

    def refusal() -> str:
        assert main(["lead", "3", servers[2].address]) == 1
        return capsys.readouterr().err

    with ExitStack() as stack:
        for server in servers:
            stack.callback(server.close)
            server.start(is_waiting=False)
        wait_until(lambda: "server 3 is an observer, and cannot lead" in refusal())


def test_a_follower_passes_the_order_on_and_audits_it(ensemble: Ensemble, capsys: Capture) -> None:
    asked, wanted = ensemble.followers()
    wait_until(lambda: main(["lead", str(id_of(ensemble, wanted)), asked.address]) == 0)  # It may still be joining.
    assert ensemble.leader() is wanted
    asked.stop()
    assert "operation=handOver" in (asked.data_dir / "audit.log").read_text()


def test_one_member_shows_the_load_of_all_and_names_one_that_is_down(ensemble: Ensemble, capsys: Capture) -> None:
    def troubles() -> list[str | None]:
        capsys.readouterr()
        assert main(["top", ensemble[1].address, "--json", "--timeout-ms", "60000"]) == 0
        return [each["trouble"] for each in json.loads(capsys.readouterr().out)["servers"]]

    wait_until(lambda: troubles() == [None, None, None])
    ensemble[3].stop()
    wait_until(lambda: troubles() == [None, None, "cannot be reached"])


def test_rebalance_moves_no_more_clients_than_it_must(ensemble: Ensemble, capsys: Capture) -> None:
    ensemble[3].stop()
    with ExitStack() as stack:
        clients = [stack.enter_context(connect_blocking(ensemble.address)) for _ in range(12)]
        for number, client in enumerate(clients):
            client.create(f"/{number}", ephemeral=True)
        ensemble.start()
        wait_until_all_answer(ensemble)
        before = counts(ensemble)
        needed = sum(max(0, count - 4) for count in before)
        planned = run(capsys, ensemble, "rebalance", "--dry-run")["servers"]
        assert counts(ensemble) == before and before[2] == 0
        done = run(capsys, ensemble, "rebalance")
        assert (done["servers"], done["not_resumed"]) == (planned, 0)
        assert counts(ensemble) == [4, 4, 4] and sum(row["closed"] for row in planned) == needed
        assert all(client.exists(f"/{number}") for number, client in enumerate(clients))
        assert not any(row["closed"] for row in run(capsys, ensemble, "rebalance")["servers"])
        assert all(each.run(lambda it: it.view.rebalancing._share) > 12 for each in ensemble.servers.values())


def test_clients_that_know_one_server_come_back_and_are_not_closed_again(ensemble: Ensemble, capsys: Capture) -> None:
    with ExitStack() as stack:
        clients = [stack.enter_context(connect_blocking(ensemble[1].address)) for _ in range(3)]
        report = run(capsys, ensemble, "rebalance", code=1)
        assert [(row["closed"], row["after"]) for row in report["servers"]] == [(2, 3), (0, 0), (0, 0)]
        assert "know too few addresses" in report["findings"][0]
        assert all(client.exists("/") for client in clients)


@pytest.mark.parametrize(
    ("before", "movable", "after"),
    [
        ([15, 17, 0], [15, 17, 0], [11, 11, 10]),
        ([3, 4, 4], [3, 4, 4], [3, 4, 4]),
        ([9, 3, 0], [1, 3, 0], [8, 2, 2]),
        ([0, 0], [0, 0], [0, 0]),
    ],
)
def test_shares_are_as_even_as_the_movable_clients_allow(
    before: list[int], movable: list[int], after: list[int]
) -> None:
    assert rebalancing.shares(before, movable) == after
