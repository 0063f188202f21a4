"""The compose and Kubernetes files are consistent with each other and with the server."""

import base64
import re
import shlex
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any, cast

import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

import tools.image
from zkstore.admin import probes
from zkstore.cli import init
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
        variables = service["environment"] | {"ZOO_DATA_DIR": str(tmp_path), "ZKSTORE_SUPER_DIGEST": ""}
        config, warnings = loading.load(None, {}, variables)
        assert warnings == []
        assert (config.client_port, ";" in variables["ZOO_SERVERS"]) == (2181, False)
        assert service["ports"] == [f"127.0.0.1:{2180 + number}:2181", f"127.0.0.1:{8079 + number}:8080"]
        assert config.ensemble is not None
        assert [(me := config.ensemble.me).server_id, me.addresses[0].host] == [number, name]
        assert f"{name}:{config.metrics_port}" in targets[0]["targets"]
    assert len(targets[0]["targets"]) == len(servers) == 3


def test_pods_are_the_servers_that_their_settings_name() -> None:
    stateful = by_kind()["StatefulSet"]
    spec, name = stateful["spec"], stateful["metadata"]["name"]
    variables = {each["name"]: each.get("value") for each in spec["template"]["spec"]["containers"][0]["env"]}
    numbers = range(spec["ordinals"]["start"], spec["ordinals"]["start"] + spec["replicas"])
    assert re.findall(r"server\.(\d)=([\w.-]+):2888:3888(?!;)", variables["ZOO_SERVERS"]) == [
        (str(number), f"{name}-{number}.{spec['serviceName']}") for number in numbers
    ]


@pytest.mark.parametrize("is_from_init", [True, False])
def test_a_pod_takes_either_kind_of_secret(tmp_path: Path, *, is_from_init: bool) -> None:
    secret = {"ensemble-secret": "0123456789abcdef"}
    if is_from_init:
        assert init.main(["--kubernetes", "shop", "--dir", str(tmp_path / "ensemble")]) == 0
        written = yaml.safe_load((tmp_path / "ensemble/kubernetes/secret.yaml").read_text())
        assert written["metadata"] == {"name": "zkstore", "namespace": "shop"}
        secret = {name: base64.b64decode(value).decode() for name, value in written["data"].items()}
    for name, text in secret.items():
        (tmp_path / name).write_text(text.replace("=/conf", f"={tmp_path}"))
    variables = {"ZOO_CONF_DIR": str(tmp_path), "ZKSTORE_DATA_DIR": str(tmp_path / "data"), "ZOO_MY_ID": "2"}
    for each in by_kind()["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]["env"][1:]:
        variables[each["name"]] = each.get("value") or secret.get(each["valueFrom"]["secretKeyRef"]["key"], "")
    config, _ = loading.load(None, {}, variables)
    assert (config.client_port, config.secure_client_port) == ((None, 2281) if is_from_init else (2181, None))
    assert config.four_letter_words >= {"mntr", "hash", "dirs"}
    assert config.ensemble is not None and config.ensemble.secret is not None
    assert (config.ensemble.me.addresses[0].host, config.close_root) == ("zkstore-2.zkstore-headless", is_from_init)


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


@pytest.mark.parametrize(("given", "chosen"), [("", "quick"), ("optimized", "optimized")])
def test_without_a_compiler_the_build_is_quick_unless_one_is_named(given: str, chosen: str) -> None:
    (choice,) = re.findall(r"(?ms)^RUN (if .*? fi) ", (FILES / "Containerfile").read_text())
    choice = choice.replace("/source", ".").replace("/opt/build/bin/python", shlex.quote(sys.executable))
    result = subprocess.run(
        ["/bin/sh", "-c", f'{choice} && echo "$ZKSTORE_BUILD"'],
        cwd=FILES.parents[1],
        env={"ZKSTORE_BUILD": given, "CC": "no-such-compiler"},
        capture_output=True,
        text=True,
        check=True,
    )
    assert result.stdout == f"{chosen}\n"
    assert ("cannot make the optimized build" in result.stderr) == (not given)


def test_every_selector_matches_the_pods_of_the_stateful_set() -> None:
    found = by_kind()
    labels = found["StatefulSet"]["spec"]["template"]["metadata"]["labels"]
    assert found["StatefulSet"]["spec"]["selector"]["matchLabels"] == labels
    assert found["PodDisruptionBudget"]["spec"]["selector"]["matchLabels"] == labels
    assert found["Service"]["spec"]["selector"] == labels


def test_the_image_locks_every_requirement_at_a_version_that_the_project_allows() -> None:
    project = tomllib.loads((FILES.parents[1] / "pyproject.toml").read_text())
    cython = [each for each in project["project"]["optional-dependencies"]["test"] if each.startswith("Cython")]
    for file, needed in (
        ("requirements.txt", project["project"]["dependencies"]),
        ("requirements-build.txt", [*project["build-system"]["requires"], *cython]),
    ):
        locked = dict(re.findall(r"^([\w-]+)==([\w.]+)", (FILES / file).read_text(), re.MULTILINE))
        assert [
            each for each in map(Requirement, needed) if locked[canonicalize_name(each.name)] not in each.specifier
        ] == []


@pytest.mark.parametrize(("has_zoo_cfg", "port"), [(False, 2181), (True, None)])
def test_a_tls_port_closes_a_pods_plain_port_only_with_a_zoo_cfg(
    tmp_path: Path, has_zoo_cfg: bool, port: int | None
) -> None:
    *_, stateful = yaml.safe_load_all((FILES / "kubernetes.yaml").read_text())
    [container] = stateful["spec"]["template"]["spec"]["containers"]
    variables = {each["name"]: each["value"] for each in container["env"] if "value" in each}
    variables |= {"ZOO_MY_ID": "1", "ZOO_CONF_DIR": str(tmp_path), "ZKSTORE_DATA_DIR": str(tmp_path)}
    variables |= {"ZKSTORE_SECURE_CLIENT_PORT": "2281", "ZKSTORE_TLS_CERTIFICATE_FILE": "server.pem"}
    if has_zoo_cfg:
        (tmp_path / "zoo.cfg").write_text("server.1=zk1:2888:3888\nserver.2=zk2:2888:3888\n")
    assert loading.load(None, {}, variables)[0].client_port == port
