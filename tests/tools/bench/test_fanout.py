"""Watch fan-out and the memory of watches, measured on a server with a handful of them."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tools.bench import fanout
from tools.bench.benchmark import make_plan, read_options
from tools.bench.measures import one_server
from tools.bench.measures.one_server import measure_fanout, measure_watches
from tools.bench.workloads.sockets import run_plain
from tools.harness import load
from tools.harness.load import LoadError
from tools.harness.load_requests import Nodes
from tools.harness.servers import under_test
from tools.harness.servers.under_test import RunningServer, four_letter_word
from zkstore.testing.ports import free_ports


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningServer]:
    with RunningServer(under_test.zkstore(), tmp_path_factory.mktemp("fanout")) as running:
        running.wait_until_serving()
        yield running


def watch_count(server: RunningServer) -> int:
    """Return the number of watches that the server reports."""
    found = re.search(rb"Total watches:(\d+)", four_letter_word(server.address, b"wchs"))
    assert found is not None
    return int(found[1])


def test_every_watcher_is_waited_for(server: RunningServer) -> None:
    result = fanout.run(server.address, 7, 2)
    assert (result.conns, result.rounds) == (7, 2)
    assert 0 < result.first_ms <= result.last_ms
    assert "conns=7" in result.line()


def test_every_http_waiter_is_waited_for(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    with RunningServer(under_test.zkstore(), tmp_path, settings={"admin.serverPort": str(port)}) as server:
        server.wait_until_serving()
        result = fanout.run_over_http(server.address, port, 7, 2)
    assert 0 < result.first_ms <= result.last_ms
    assert re.fullmatch(r"conns=7 .* rounds=2 slowest_read_ms=[\d.]+", result.line())


def test_a_watcher_that_is_not_notified_fails_the_measurement(
    server: RunningServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fanout, "watch", lambda socks: None)
    monkeypatch.setattr(fanout, "REPLY_TIMEOUT_S", 0.05)
    with pytest.raises(LoadError, match="3 connections were not notified"):
        fanout.run(server.address, 3, 1)


def test_each_znode_gets_one_watch(server: RunningServer) -> None:
    nodes = Nodes(250, 5)
    load.fill(server.address, nodes, 10)
    with load.sessions([server.address], 3) as socks:
        fanout.read_all(socks, nodes, 10, watch=False)
        assert watch_count(server) == 0
        fanout.read_all(socks, nodes, 10, watch=True)
        assert watch_count(server) == 250


def test_a_load_lists_the_requested_number_of_children(server: RunningServer) -> None:
    result = run_plain([server.address], "children", 1, 1, 0.05, nodes=Nodes(10, listed=120))
    assert result.requests > 0


def test_the_benchmark_has_a_row_for_each_number_of_watchers_and_one_for_their_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(one_server, "FANOUTS", (2, 3))
    monkeypatch.setattr(one_server, "WATCHED_NODES", 1_000)
    plan = make_plan(read_options(["--quick", "--no-apache", "--only", "fanout,watches"]))
    rows = [*measure_fanout(plan, tmp_path), *measure_watches(plan, tmp_path)]
    assert [row.name for row in rows] == [
        "last of 2 watchers is told",
        "last of 3 watchers is told",
        "memory of each of 1,000 watches",
    ]
    assert [len(row.ours) for row in rows] == [1, 1, 1]
    assert rows[0].ours[0] > 0
