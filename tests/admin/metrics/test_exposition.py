"""The output of `/metrics`: every name that dashboards query, with its type, and user text unchanged."""

import re
import shutil
import subprocess
from collections.abc import Iterator
from math import isnan
from pathlib import Path

import pytest
from prometheus_client.metrics_core import Metric as Family
from prometheus_client.parser import text_string_to_metric_families

from tests.admin.metrics.names import DRAWN, FURTHER, OF_BEANS
from tests.server.view_world import World
from tools.harness.raw_client import RawClient, connect_request, create, get_data, set_data
from zkstore.admin.metrics.exposition import text
from zkstore.admin.metrics.process import ProcessMetrics
from zkstore.common.summary import QUANTILES
from zkstore.protocol.opcodes import Opcode
from zkstore.server.metrics.metric import COUNTER
from zkstore.server.metrics.reading import for_prometheus
from zkstore.server.metrics.table import SECTIONS

NAMES_OF_USERS = (
    'quotes "and" {braces}',
    "ends\nof\r\nlines",
    "back\\slashes\\n",
    "tab\tand\x1b[31m",
    "Ωμέγα 漢字 🦒 \u202eabc",
)


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    world = World(tmp_path)
    yield world
    world.close()


def scrape(world: World) -> dict[str, Family]:
    exposed = text(for_prometheus(world.view), ProcessMetrics(None)).decode()
    return {family.name: family for family in text_string_to_metric_families(exposed)}


def value(families: dict[str, Family], name: str, **labels: str) -> float:
    [found] = [
        sample.value
        for family in families.values()
        for sample in family.samples
        if sample.name == name and sample.labels == labels
    ]
    return found


def test_a_running_server_does_not_look_restarted(world: World) -> None:
    """Restart alerts use `changes(process_start_time_seconds[15m])`."""
    assert len({value(scrape(world), "process_start_time_seconds") for _ in range(10)}) == 1


def test_every_name_that_dashboards_query_has_a_series(world: World) -> None:
    samples = set(
        re.findall(r"^(\w+)[ {]", text(for_prometheus(world.view), ProcessMetrics(None)).decode(), re.MULTILINE)
    )
    of_an_ensemble = {"ack_latency", "learner_handler_qp_size", "learner_handler_qp_time_ms"}
    of_traffic = {"read_per_namespace", "write_per_namespace"}
    asked = {*DRAWN, *FURTHER, *OF_BEANS} - of_an_ensemble - of_traffic
    assert {name for name in asked if not {name, f"{name}_count"} & samples} == set()


def test_panels_that_compute_with_settings_get_the_servers_own(world: World) -> None:
    families, config = scrape(world), world.view.config()
    assert value(families, "zookeeper_ticktime") == config.tick_ms
    assert value(families, "zookeeper_maxclientcnxnsperhost") == config.connections_per_address_max
    assert value(families, "zookeeper_minsessiontimeout") == 2 * config.tick_ms
    assert value(families, "zookeeper_maxsessiontimeout") == 20 * config.tick_ms


def test_panels_that_add_up_all_areas_of_memory_count_it_once(world: World) -> None:
    families = scrape(world)
    total = sum(sample.value for sample in families["jvm_memory_bytes_used"].samples)
    assert total == value(families, "jvm_memory_bytes_used", area="heap") > 0


def test_a_name_is_in_only_one_table() -> None:
    names = [metric.name for section in SECTIONS.values() for metric in section]
    assert len(names) == len(set(names))


def test_counters_go_by_the_names_of_old_and_of_new_releases(world: World) -> None:
    world.replica.stats.note_quota("/app/queue")
    exposed = text(for_prometheus(world.view), ProcessMetrics(None)).decode()
    assert '\nquota_exceeded_error_per_namespace{key="app"} 1.0\n' in exposed
    for metric in (metric for section in SECTIONS.values() for metric in section if metric.kind == COUNTER):
        name = metric.name.removesuffix("_total")
        what_follows = "{" if metric.label else " "
        has_alias = f"\n# TYPE {name} counter\n{name}{what_follows}" in exposed
        assert has_alias is not name.startswith("zkstore_"), name  # No old dashboard knows zkstore's own counters.
        assert f"\n# TYPE {name}_total counter\n{name}_total{what_follows}" in exposed


def test_a_summary_has_quantiles_count_and_sum_and_is_nan_when_empty(world: World) -> None:
    families = scrape(world)
    assert value(families, "updatelatency_count") == 0
    assert all(isnan(value(families, "updatelatency", quantile=str(quantile))) for quantile in QUANTILES)


def test_what_clients_do_is_counted(world: World) -> None:
    with RawClient(world.client_port) as client:
        client.send(connect_request())
        world.turn()
        client.send(create(1, b"/app", b"12345"))
        client.send(set_data(2, b"/app", b"54321"))
        client.send(get_data(3, b"/app"))
        world.turn()
        families = scrape(world)
    assert value(families, "op_count_create_total") == value(families, "op_count_get_data_total") == 1
    assert value(families, "op_count_total") == 3
    assert value(families, "updatelatency_count") == 2
    assert value(families, "num_alive_connections") == value(families, "zookeeper_numaliveconnections") == 1
    assert value(families, "fsynctime_count") >= 1
    assert value(families, "sync_processor_batch_size_sum") == value(families, "proposal_count_total")
    assert value(families, "zkstore_leader") == value(families, "zkstore_serving") == 1


@pytest.mark.parametrize("name", NAMES_OF_USERS)
def test_names_of_znodes_stay_text_in_labels(world: World, name: str) -> None:
    world.replica.load.namespaces.add(Opcode.GET_DATA, f"/{name}/below".encode(), 3, 0, 0, {})
    assert value(scrape(world), "read_per_namespace_count", key=name) == 3


@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs promtool, of Debian's package prometheus")
def test_promtool_accepts_it_and_complains_only_about_zookeepers_names(world: World) -> None:
    exposed = text(for_prometheus(world.view), ProcessMetrics(None))
    done = subprocess.run(["promtool", "check", "metrics"], input=exposed, capture_output=True, check=False)
    complaints = done.stderr.decode().splitlines()
    assert done.returncode in (0, 3), complaints
    assert [line for line in complaints if line.startswith(("zkstore_", "error"))] == []
