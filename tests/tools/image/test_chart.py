"""The Helm chart: its values reach the servers' settings, and the manifest is its output."""

import base64
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

import tools.image
from tests.trials import require
from tests.waiting import DEADLINE_S, wait_until
from zkstore.cli import backup
from zkstore.client import connect_blocking
from zkstore.model.acl import digest_id
from zkstore.server.config import loading
from zkstore.testing.servers import Ensemble, Server

pytestmark = pytest.mark.thorough

FILES = Path(tools.image.__file__).parent
ALL_PARTS = ("backup.enabled=true", "monitoring.enabled=true", "monitoring.dashboard=true")
PLAIN = ("tls.enabled=false", f"superDigest={digest_id(b'super:pw')}")


def helm(command: str, *values: str, chart: Path = FILES / "chart") -> subprocess.CompletedProcess[str]:
    require("helm")
    words = ["helm", *command.split(), str(chart), *(f"--set={value}" for value in values)]
    return subprocess.run(words, capture_output=True, text=True, check=False)


def rendered(*values: str) -> dict[str, Any]:
    done = helm("template zkstore --namespace shop", *values)
    assert done.returncode == 0, done.stderr
    return by_name(done.stdout)


def by_name(text: str) -> dict[str, Any]:
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in yaml.safe_load_all(text) if each}


def test_the_manifest_is_the_charts_output() -> None:
    assert by_name((FILES / "kubernetes.yaml").read_text()) == rendered("tls.optional=true"), "see its first lines"


@pytest.mark.parametrize("values", [(), (*ALL_PARTS, *PLAIN)])
def test_the_chart_passes_helms_lint(values: tuple[str, ...]) -> None:
    done = helm("lint --strict", *values)
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize(
    ("values", "said"),
    [
        (("replicaCount=5",), "replicaCount"),
        (("replicas=0",), "replicas"),
        (("tls.enabled=false", "backup.enabled=true"), "set superDigest"),
    ],
)
def test_a_wrong_value_is_refused(values: tuple[str, ...], said: str) -> None:
    done = helm("template zkstore", *values)
    assert (done.returncode, said in done.stderr) == (1, True)


@pytest.mark.parametrize(
    ("before", "after", "has_tls", "is_refused"),
    [(3, 1, False, True), (5, 3, False, True), (5, 4, False, False), (6, 3, True, True), (5, 4, True, False)],
)
def test_an_upgrade_does_not_remove_a_majority(
    tmp_path: Path, before: int, after: int, has_tls: bool, is_refused: bool
) -> None:
    checks = shutil.copytree(FILES / "chart", tmp_path / "chart") / "templates/checks.yaml"
    lines = "".join(f"server.{number}=pod:2888:3888\n" for number in range(1, after + 1)) * has_tls
    live = {"data": {"zoo.cfg": base64.b64encode(lines.encode()).decode()}, "spec": {"replicas": before}}
    checks.write_text(re.sub(r":= lookup .* }}", f":= fromJson `{json.dumps(live)}` }}}}", checks.read_text()))
    done = helm("template zkstore", f"replicas={after}", *(() if has_tls else PLAIN), chart=tmp_path / "chart")
    assert (done.returncode, "lose its majority" in done.stderr) == (is_refused, is_refused), done.stderr


def test_a_copy_works_as_a_subchart_with_a_condition(tmp_path: Path) -> None:
    shutil.copytree(FILES / "chart", tmp_path / "charts/zkstore", symlinks=True)
    dependency = {"name": "zkstore", "version": "*", "condition": "zkstore.enabled"}
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent))
    values = (f"zkstore.{each}" for each in ("enabled=true", *ALL_PARTS))
    done = helm("template zkstore --namespace shop", *values, chart=tmp_path)
    assert by_name(done.stdout) == rendered(*ALL_PARTS), done.stderr


def test_without_a_cluster_the_claim_of_the_backups_is_kept_and_is_no_hook() -> None:
    claim = rendered("backup.enabled=true")["PersistentVolumeClaim/zkstore-backup"]
    assert claim["metadata"]["annotations"] == {"helm.sh/resource-policy": "keep"}


def test_size_storage_and_settings_reach_the_pods(tmp_path: Path) -> None:
    more = ("env[0].name=ZKSTORE_HISTORY_BYTES_MAX", "env[0].value=2G", "resources.limits.memory=4Gi", "image.tag=v1")
    found = rendered(*PLAIN, "name=zk", "replicas=5", "storage.size=50Gi", "storage.className=fast", *more)
    spec = found["StatefulSet/zk"]["spec"]
    [container], [claim] = spec["template"]["spec"]["containers"], spec["volumeClaimTemplates"]
    assert (spec["replicas"], container["image"], container["resources"]["limits"]) == (
        5,
        "zkstore:v1",
        {"memory": "4Gi"},
    )
    assert (claim["spec"]["storageClassName"], claim["spec"]["resources"]["requests"]["storage"]) == ("fast", "50Gi")
    assert "/tmp" in [each["mountPath"] for each in container["volumeMounts"]]
    variables = {each["name"]: each["value"] for each in container["env"] if "value" in each}
    variables |= {"ZOO_MY_ID": "5", "ZKSTORE_ENSEMBLE_SECRET": found["Secret/zk"]["data"]["ensemble-secret"]}
    config, warnings = loading.load(None, {}, variables | {"ZKSTORE_DATA_DIR": str(tmp_path)})
    assert config.ensemble is not None
    assert (warnings, config.history_bytes_max, config.super_digest) == ([], 2 << 30, digest_id(b"super:pw"))
    assert (config.ensemble.me.addresses[0].host, len(config.ensemble.others)) == ("zk-5.zk-headless", 4)


def test_monitoring_has_the_alerts_and_the_dashboard_and_only_servers_are_selected() -> None:
    found = rendered(*ALL_PARTS, "monitoring.labels.release=prometheus")
    files = FILES.parents[1] / "zkstore/admin/metrics/files"
    assert found["PrometheusRule/zkstore"]["spec"] == yaml.safe_load((files / "alerts.yml").read_text())
    assert json.loads(found["ConfigMap/zkstore-dashboard"]["data"]["zkstore.json"])["uid"] == "zkstore"
    monitor, job = found["PodMonitor/zkstore"], found["CronJob/zkstore-backup"]["spec"]["jobTemplate"]["spec"]
    assert monitor["metadata"]["labels"]["release"] == "prometheus"
    labels = found["StatefulSet/zkstore"]["spec"]["template"]["metadata"]["labels"]
    assert monitor["spec"]["selector"]["matchLabels"] == labels != job["template"]["metadata"]["labels"]


def test_the_cron_jobs_command_makes_a_backup(tmp_path: Path) -> None:
    job = rendered(*PLAIN, "backup.enabled=true", "replicas=1")["CronJob/zkstore-backup"]["spec"]["jobTemplate"]
    _, _, *words = job["spec"]["template"]["spec"]["containers"][0]["command"]
    (tmp_path / "super.auth").write_text("digest:super:pw\n")
    with Server(tmp_path / "data", super_digest=digest_id(b"super:pw")) as server:
        places = {"zkstore-1.zkstore-headless.shop.svc:2181": server.address, "/login": tmp_path}
        for there, here in {"/backups": tmp_path / "backups", **places}.items():
            words = [word.replace(there, str(here)) for word in words]
        assert backup.main(words) == 0
    assert len(list(tmp_path.glob("backups/zkstore-*.zkb"))) == 1


@pytest.mark.heavy
def test_a_pod_that_is_to_stop_waits_while_another_server_is_down(tmp_path: Path) -> None:
    require("curl")
    pod = by_name((FILES / "kubernetes.yaml").read_text())["StatefulSet/zkstore"]["spec"]["template"]["spec"]
    _, wait_s, *command, script = pod["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]
    assert int(wait_s) < pod["terminationGracePeriodSeconds"]
    waited, service = tmp_path / "waited", tmp_path / "service"
    for name, text in {"sleep": f"touch {waited}", "getent": f"test -e {service}"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    with Ensemble(3, tmp_path / "three", admin_port=0, tick_ms=2_000) as ensemble:
        last = ensemble.leader()
        down = ensemble.followers()[0]
        url = (last.data_dir / "owner-link").read_text().partition("/?")[0]
        [number] = [key for key, each in ensemble.servers.items() if each is last]
        path = f"{tmp_path}:{Path(sys.executable).parent}:{os.environ['PATH']}"
        environ = {"PATH": path, "ZOO_MY_ID": str(number), "ZKSTORE_SERVER": last.address}
        command.append(script.replace("http://127.0.0.1:8080", url))
        down.stop()
        assert subprocess.run(command, env=environ, timeout=DEADLINE_S, check=False).returncode == 0, "no Service"
        waited.unlink()
        service.touch()
        with subprocess.Popen(command, env=environ) as hook:
            try:
                wait_until(waited.exists)
                with connect_blocking(last.address) as client:
                    client.create("/meanwhile")
                assert hook.poll() is None
                down.start()
                assert hook.wait(DEADLINE_S) == 0
            finally:
                hook.kill()
