"""Service discovery beside the programs whose formats it speaks: Prometheus and Curator's x-discovery."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

from tests.interop.curator import JARS
from tests.waiting import DEADLINE_S, wait_until
from tools.harness.servers.under_test import FAST_START_JAVA_OPTIONS
from zkstore.client import Endpoint, Instance, connect_blocking
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Server

pytestmark = [pytest.mark.interop, pytest.mark.heavy]

DISCOVERY_JARS = JARS + [
    Path(f"/usr/share/java/{name}.jar")
    for name in ("curator-x-discovery", "jackson-annotations", "jackson-core", "jackson-databind")
]


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    with Server() as server:
        yield f"127.0.0.1:{server.port}"


@pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs Debian's package prometheus")
def test_prometheus_finds_an_instance_and_follows_it(address: str, tmp_path: Path) -> None:
    [port] = free_ports(1)  # Prometheus's own, so that it is the instance that it scrapes
    job = {"job_name": "api"} | {
        f"{format}_sd_configs": [{"servers": [address], "paths": [f"/{format}"]}] for format in ("serverset", "nerve")
    }
    (tmp_path / "prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))

    def labels() -> dict[str, Any]:
        """Of all its targets together; none while it starts."""
        with (
            suppress(OSError, ValueError),
            closing(HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)) as connection,
        ):
            connection.request("GET", "/api/v1/targets")
            targets = json.load(connection.getresponse())["data"]["activeTargets"]
            return {key: value for target in targets for key, value in target["discoveredLabels"].items()}
        return {}

    command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=error"]
    with (
        connect_blocking(address) as client,
        client.announce("/serverset", "127.0.0.1", port, endpoints={"admin": 9990}, shard=3) as announcement,
        client.announce("/nerve", "localhost", port, format="nerve"),
        subprocess.Popen([*command, f"--web.listen-address=127.0.0.1:{port}"], cwd=tmp_path) as prometheus,
    ):
        wanted = {
            "__meta_serverset_path": "/serverset/member_0000000000",
            "__meta_serverset_endpoint_host": "127.0.0.1",
            "__meta_serverset_endpoint_port": str(port),
            "__meta_serverset_endpoint_port_admin": "9990",
            "__meta_serverset_shard": "3",
            "__meta_serverset_status": "ALIVE",
            "__meta_nerve_endpoint_host": "localhost",
            "__meta_nerve_endpoint_port": str(port),
        }
        try:
            wait_until(lambda: wanted.items() <= labels().items(), "Prometheus does not find the instances")
            announcement.update(status="STOPPING")
            wanted |= {"__meta_serverset_path": announcement.path, "__meta_serverset_status": "STOPPING"}
            wait_until(lambda: wanted.items() <= labels().items(), "Prometheus does not see the update")
        finally:
            prometheus.kill()


@pytest.mark.skipif(
    shutil.which("javac") is None or not all(jar.exists() for jar in DISCOVERY_JARS),
    reason="needs a JDK and Debian's package libcurator-discovery-java",
)
def test_curator_reads_our_instances_and_we_read_its(address: str) -> None:
    program = Path(__file__).with_name("CuratorDiscovery.java")
    command = [
        "java",
        *FAST_START_JAVA_OPTIONS,
        "-Xmx256m",
        "-cp",
        ":".join(map(str, DISCOVERY_JARS)),
        str(program),
        address,
    ]
    options: dict[str, Any] = {"endpoints": {"ssl": 443}, "metadata": {"zone": "a"}}
    with (
        connect_blocking(address) as client,
        client.announce("/services/api", "one", 1, format="curator", name="full", **options),
        client.announce("/services/api", "one", 2, format="curator", name="plain") as plain,
        client.discover("/services/api") as api,
    ):
        plain.update(status="STOPPING")
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as curator:
            wait_until(lambda: "text" in api or curator.poll() is not None, "Curator announces nothing")
            found = api.instances
            printed, _ = curator.communicate(timeout=DEADLINE_S)
    assert sorted(printed.splitlines()) == ["api full one 1 443 {zone=a} true", "api plain one 2 null null false"]
    assert found[1:] == [
        Instance("two", 2, {"ssl": Endpoint("two", 444)}, {"zone": "b"}, name="java", format="curator"),
        Instance("three", 3, {"ssl": Endpoint("three", 3)}, {"payload": "words"}, name="text", format="curator"),
    ]
