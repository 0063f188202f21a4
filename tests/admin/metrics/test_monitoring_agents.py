"""Parses the server's output as Telegraf, Datadog, Zabbix and the exporters do."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.admin.asking import answer
from tests.admin.route_calls import ask
from tests.server.view_world import World
from zkstore.admin.four_letter_words import FourLetterWords

GAUGES = {
    "avg_latency",
    "max_latency",
    "min_latency",
    "packets_received",
    "packets_sent",
    "num_alive_connections",
    "outstanding_requests",
    "znode_count",
    "watch_count",
    "ephemerals_count",
    "approximate_data_size",
    "open_file_descriptor_count",
    "max_file_descriptor_count",
}
"""The keys of ZooKeeper 3.4, which all of these programs read."""


@pytest.fixture
def words(tmp_path: Path) -> Iterator[FourLetterWords]:
    """Yield the words of a server whose client has an ephemeral znode with an awkward name."""
    world = World(tmp_path / "data")
    with world.join():
        yield FourLetterWords(world.view, ["*"])
    world.close()


def test_telegraf_reads_every_line_of_mntr(words: FourLetterWords) -> None:
    """Telegraf stops at the first line that it cannot parse."""
    found = {}
    for line in answer(words, b"mntr").splitlines():
        match = re.match(r"^zk_(\w+)\s+([\w.\-]+)", line)
        assert match, line
        found[match[1]] = match[2]
    assert found.keys() >= GAUGES | {"version", "server_state"}
    assert all(re.fullmatch(r"-?\d+(\.\d+)?", found[name]) for name in GAUGES)


def test_exporters_find_a_value_after_a_tab_in_each_line(words: FourLetterWords) -> None:
    for line in answer(words, b"mntr").splitlines():
        key, value = line.split("\t")
        assert re.fullmatch(r"zk_\w+", key)
        assert value.strip()


def test_datadog_reads_stat_line_by_line(words: FourLetterWords) -> None:
    lines = iter(answer(words, b"stat").splitlines())
    version = re.match(r"Zookeeper version: (\d+)\.(\d+)\.(\d+)", next(lines))
    assert version
    assert tuple(map(int, version.groups())) > (3, 4, 4)
    assert next(lines) == "Clients:"
    clients = list(iter(lambda: next(lines), ""))
    assert all(re.match(r" /127\.0\.0\.1:\d+\[\d\]\(queued=\d+,recved=\d+,sent=\d+\)$", line) for line in clients)
    assert len(clients) == 1
    for form in (
        r"Latency min/avg/max: (\d+)/(\d+\.\d+)/(\d+)",
        r"Received: \d+",
        r"Sent: \d+",
        r"Connections: \d+",
        r"Outstanding: \d+",
        r"Zxid: 0x[0-9a-f]+",
        r"Mode: standalone",
        r"Node count: \d+",
    ):
        assert re.fullmatch(form, next(lines))


def test_datadog_and_probes_get_their_health_check_answered(words: FourLetterWords) -> None:
    assert answer(words, b"ruok") == "imok"


ZABBIX = [
    "approximate_data_size",
    "avg_election_time",
    "avg_fsynctime",
    "avg_latency",
    "avg_snapshottime",
    "bytes_received_count",
    "cnt_election_time",
    "cnt_fsynctime",
    "cnt_snapshottime",
    "commit_count",
    "connection_drop_count",
    "connection_rejected",
    "connection_revalidate_count",
    "diff_count",
    "ephemerals_count",
    "global_sessions",
    "local_sessions",
    "looking_count",
    "max_file_descriptor_count",
    "max_latency",
    "min_latency",
    "num_alive_connections",
    "open_file_descriptor_count",
    "outstanding_requests",
    "packets_received",
    "packets_sent",
    "revalidate_count",
    "snap_count",
    "uptime",
    "watch_count",
    "znode_count",
]
"""The fields that Zabbix's items read from /commands/monitor, each as a number."""

ZABBIX_CLIENT = [
    "avg_latency",
    "max_latency",
    "min_latency",
    "outstanding_requests",
    "packets_received",
    "packets_sent",
]


def test_zabbix_finds_every_item_over_http(tmp_path: Path) -> None:
    world = World(tmp_path / "data")
    with world.join():
        monitor, connections = (ask(world.view, f"/{name}").fields for name in ("monitor", "connections"))
    world.close()
    assert [name for name in ZABBIX if not isinstance(monitor.get(name), int | float)] == []
    assert monitor["server_state"] == "standalone"
    assert re.match(r"^([0-9.]+)", monitor["version"])
    assert connections["secure_connections"] == []
    (client,) = connections["connections"]
    assert re.fullmatch(r"[^:]+:\d+", client["remote_socket_address"])
    assert [name for name in ZABBIX_CLIENT if not isinstance(client.get(name), int | float)] == []
