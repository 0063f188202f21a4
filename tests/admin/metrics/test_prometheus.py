"""A real Prometheus scrapes a busy ensemble that is configured by a zoo.cfg written for Apache ZooKeeper."""

import json
import shutil
import socket
import subprocess
import threading
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.admin.metrics.names import DRAWN, FURTHER
from tests.admin.metrics.official import OFFICIAL
from tests.waiting import DEADLINE_S, wait_until
from tools.harness.raw_client import RawClient, create, get_data, set_data
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Server

pytestmark = [
    pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs Debian's package prometheus"),
    pytest.mark.heavy,
]


class Prometheus:
    """A Prometheus process that scrapes every second."""

    def __init__(self, directory: Path, targets: list[int]) -> None:
        [self.port] = free_ports(1)
        rules = [{"alert": name, "expr": expression} for name, (expression, _) in OFFICIAL.items()]
        jobs = [{"job_name": "zookeeper", "static_configs": [{"targets": [f"127.0.0.1:{port}" for port in targets]}]}]
        every = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        groups = [{"name": "official", "rules": rules}]
        (directory / "rules.yml").write_text(json.dumps({"groups": groups}))  # JSON is valid YAML.
        (directory / "prometheus.yml").write_text(
            json.dumps({"global": every, "rule_files": ["rules.yml"], "scrape_configs": jobs})
        )
        self.log = directory / "prometheus.log"
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                [
                    "prometheus",
                    "--config.file=prometheus.yml",
                    "--storage.tsdb.path=data",
                    f"--web.listen-address=127.0.0.1:{self.port}",
                ],
                cwd=directory,
                stdout=log,
                stderr=log,
            )

    def ask(self, path: str, **query: str) -> Any:
        """Call its API. Return None while it does not respond."""
        url = f"http://127.0.0.1:{self.port}/api/v1/{path}?{urllib.parse.urlencode(query)}"
        try:
            with urllib.request.urlopen(url, timeout=DEADLINE_S) as response:
                return json.load(response)["data"]
        except urllib.error.HTTPError as error:  # 503 while it starts. The error holds the socket open.
            error.close()
            return None
        except OSError:
            return None

    def value(self, expression: str) -> float:
        """Return the value of an expression with one result, or -1 if there is none yet."""
        found = self.ask("query", query=expression)
        return float(found["result"][0]["value"][1]) if found and found["result"] else -1

    def firing(self) -> set[str]:
        """Return the alerts that are firing."""
        found = self.ask("alerts") or {"alerts": []}
        return {alert["labels"]["alertname"] for alert in found["alerts"] if alert["state"] == "firing"}


@pytest.fixture(scope="module")
def ensemble(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[dict[int, Server], dict[int, int]]]:
    """Yield three servers and their metrics ports."""
    ports = free_ports(12)
    numbers = (1, 2, 3)
    lines = ["initLimit=25", "syncLimit=10", "maxClientCnxns=0"]
    lines += [f"server.{n}=127.0.0.1:{ports[3 * n - 3]}:{ports[3 * n - 2]}" for n in numbers]
    lines += ["metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"]
    scraped = {n: ports[8 + n] for n in numbers}
    root = tmp_path_factory.mktemp("ensemble")
    with ExitStack() as stack:
        servers = {}
        for n in numbers:
            own = [*lines, f"metricsProvider.httpPort={scraped[n]}", "metricsProvider.httpHost=127.0.0.1"]
            servers[n] = Server(root / str(n), server_id=n, lines=own, client_port=ports[3 * n - 1], tick_ms=200)
            servers[n].start(is_waiting=False)
            stack.callback(servers[n].close)
        for server in servers.values():
            server.wait_until_serving()
        yield servers, scraped


@pytest.fixture(scope="module")
def prometheus(
    ensemble: tuple[dict[int, Server], dict[int, int]], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Prometheus]:
    """Yield a Prometheus, while clients keep each server busy."""
    servers, scraped = ensemble
    found = Prometheus(tmp_path_factory.mktemp("prometheus"), list(scraped.values()))
    is_over = threading.Event()
    workers = [threading.Thread(target=work, args=(server.port, n, is_over)) for n, server in servers.items()]
    try:
        for worker in workers:
            worker.start()
        wait_until(lambda: found.value("sum(up)") == 3, "not all servers are scraped")
        yield found
    finally:
        is_over.set()
        for worker in workers:
            worker.join()
        found.process.terminate()
        found.process.wait()


def work(port: int, number: int, is_over: threading.Event) -> None:
    """Write and read until `is_over` is set or the server stops."""
    path = b"/load-%d" % number
    with RawClient(port) as client:
        try:
            client.handshake()
            client.send(create(1, path))
            client.reply()
            xid = 1
            while not is_over.wait(0.01):
                xid += 2
                client.send(set_data(xid, path, b"x" * 100) + get_data(xid + 1, path))
                client.reply()
                client.reply()
        except OSError:
            pass


def test_every_name_that_dashboards_ask_for_has_a_series(prometheus: Prometheus) -> None:
    asked = {*DRAWN, *FURTHER}

    def missing() -> set[str]:
        names = set(prometheus.ask("label/__name__/values") or ())
        return {name for name in asked if not {name, f"{name}_count"} & names}

    wait_until(lambda: not missing(), f"no series of {missing()}")


def test_scraped_values_match_the_workload(prometheus: Prometheus) -> None:
    wait_until(lambda: prometheus.value("sum(zkstore_leader)") == 1, "there is one leader")
    wait_until(lambda: prometheus.value("sum(rate(op_count_set_data[10s]))") > 1, "writes are counted")
    wait_until(lambda: prometheus.value("sum(rate(op_count_get_data_total[10s]))") > 1, "reads are counted")
    wait_until(lambda: prometheus.value('max(updatelatency{quantile="0.5"})') >= 0, "writes take their time")
    wait_until(lambda: prometheus.value("max(scrape_duration_seconds)") > 0, "scrapes are timed")


def test_the_official_alerts_are_evaluated_and_fire_on_their_cause(
    prometheus: Prometheus, ensemble: tuple[dict[int, Server], dict[int, int]]
) -> None:
    servers, _ = ensemble
    wait_until(lambda: prometheus.ask("rules") is not None, "rules can be asked for")
    healthy = {
        rule["name"] for group in prometheus.ask("rules")["groups"] for rule in group["rules"] if rule["health"] == "ok"
    }
    assert healthy == set(OFFICIAL)
    with ExitStack() as stack:
        for _ in range(310):
            stack.enter_context(socket.create_connection(("127.0.0.1", servers[1].port)))
        wait_until(lambda: {"many_connections", "many_files"} <= prometheus.firing(), "too many connections")
    leader = next(server for server in servers.values() if server.mode == "leader")
    leader.crash()
    wait_until(lambda: {"down", "election"} <= prometheus.firing(), "the leader is gone, and another is elected")
