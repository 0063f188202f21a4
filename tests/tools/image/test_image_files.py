"""The compose and Kubernetes files are consistent with each other and with the server."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, cast

import yaml

import tools.image
from zkstore.admin import probes
from zkstore.server.config import loading
from zkstore.server.view import ServerView

FILES = Path(tools.image.__file__).parent
MONITORING = FILES.parents[1] / "zkstore" / "admin" / "metrics" / "files"


def by_kind() -> dict[str, Any]:
    return {each["kind"]: each for each in yaml.safe_load_all((FILES / "kubernetes.yaml").read_text())}


def test_composed_servers_make_one_ensemble_that_prometheus_watches(tmp_path: Path) -> None:
    services = yaml.safe_load((FILES / "compose.yaml").read_text())["services"]
    targets = yaml.safe_load((MONITORING / "prometheus.yml").read_text())["scrape_configs"][0]["static_configs"]
    servers = {name: service for name, service in services.items() if name != "prometheus"}
    for number, (name, service) in enumerate(servers.items(), 1):
        config, warnings = loading.load(None, {}, {**service["environment"], "ZOO_DATA_DIR": str(tmp_path)})
        assert warnings == []
        assert config.ensemble is not None
        assert [(me := config.ensemble.me).server_id, me.addresses[0].host] == [number, name]
        assert f"{name}:{config.metrics_port}" in targets[0]["targets"]
    assert len(targets[0]["targets"]) == len(servers) == 3


def test_pods_are_the_servers_that_their_settings_name() -> None:
    stateful = by_kind()["StatefulSet"]
    spec, name = stateful["spec"], stateful["metadata"]["name"]
    variables = {each["name"]: each.get("value") for each in spec["template"]["spec"]["containers"][0]["env"]}
    numbers = range(spec["ordinals"]["start"], spec["ordinals"]["start"] + spec["replicas"])
    assert re.findall(r"server\.(\d)=([\w.-]+):2888:3888;2181", variables["ZOO_SERVERS"]) == [
        (str(number), f"{name}-{number}.{spec['serviceName']}") for number in numbers
    ]


def test_kubernetes_probes_use_routes_that_the_server_has() -> None:
    container = by_kind()["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]
    paths = {route.path for route in probes.routes(cast(ServerView, None))}
    assert {
        container[probe]["httpGet"]["path"] for probe in ("startupProbe", "livenessProbe", "readinessProbe")
    } <= paths


def test_every_link_leads_to_a_script_of_the_image() -> None:
    rows = [line.split() for line in (FILES / "names.txt").read_text().splitlines() if line.startswith("/")]
    copied = (FILES / "Containerfile").read_text()
    assert len(dict(rows)) == len(rows) > 0
    assert [script for _, script in rows if Path(script).name not in copied] == []


def test_every_selector_matches_the_pods_of_the_stateful_set() -> None:
    found = by_kind()
    labels = found["StatefulSet"]["spec"]["template"]["metadata"]["labels"]
    assert found["StatefulSet"]["spec"]["selector"]["matchLabels"] == labels
    assert found["PodDisruptionBudget"]["spec"]["selector"]["matchLabels"] == labels
    assert found["Service"]["spec"]["selector"] == labels
