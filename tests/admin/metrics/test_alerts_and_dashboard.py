"""The packaged files for Prometheus and Grafana: alerts fire when they should, and panels query existing metrics."""

import json
import re
import shutil
import subprocess
from importlib import resources
from pathlib import Path

import pytest
import yaml

from tests.admin.metrics.official import OFFICIAL, OWN
from tools.release import manual_tables
from zkstore import manual
from zkstore.server.health.kinds import WarningKind
from zkstore.server.metrics.table import SECTIONS

FILES = resources.files("zkstore.admin.metrics") / "files"

needs_promtool = pytest.mark.skipif(
    shutil.which("promtool") is None, reason="needs promtool, of Debian's package prometheus"
)


def known() -> set[str]:
    names = {metric.name for section in SECTIONS.values() for metric in section}
    process = {"process_cpu_seconds_total", "process_resident_memory_bytes", "up"}
    memory = {"jvm_memory_bytes_used", "jvm_memory_bytes_max"}
    return names | {f"{name}_{end}" for name in names for end in ("sum", "count")} | process | memory | {"op_count"}


def test_the_dashboard_queries_existing_metrics() -> None:
    board = json.loads((FILES / "dashboard.json").read_text())
    panels = [panel for panel in board["panels"] if panel["type"] != "row"]
    assert len({panel["id"] for panel in board["panels"]}) == len(board["panels"])
    asked = {name for panel in panels for target in panel["targets"] for name in re.findall(r"(\w+)\{", target["expr"])}
    assert asked - known() == set()
    assert any(name.startswith("zkstore_") for name in asked)


def test_alerts_query_existing_metrics() -> None:
    rules = (FILES / "alerts.yml").read_text()
    asked = set(re.findall(r"\b(?:zkstore|jvm|fsynctime|quorum|synced|looking|open|max|unrecoverable)_\w+", rules))
    assert {name for name in asked if "_" in name} - known() == {"max_over_time"}


def test_every_kind_of_warning_has_an_alert() -> None:
    kinds = re.findall(r'zkstore_warnings\{kind="(\w+)"\}', (FILES / "alerts.yml").read_text())
    assert sorted(kinds) == sorted(WarningKind)


def test_no_summary_begins_with_a_count_that_may_be_one() -> None:
    assert re.findall(r'summary: "\{\{ \$value.*', (FILES / "alerts.yml").read_text()) == []


def test_the_manual_gets_the_meaning_and_the_remedy_of_every_alert() -> None:
    [group] = yaml.safe_load((FILES / "alerts.yml").read_text())["groups"]
    notes = {rule["alert"]: rule["annotations"] for rule in group["rules"]}
    rows = [(name, each["description"], each["action"]) for name, each in notes.items()]
    assert manual_tables.table(("alert", "what it means", "what to do"), rows) in manual.page("alerts")


def check(tmp_path: Path, rules: str, causes: dict[str, dict[str, str]], *, fires: bool = True) -> None:
    """Check whether each alert fires on its cause. Only names are compared, because labels and texts may change."""
    (tmp_path / "rules.yml").write_text(rules)
    tests = [
        {
            "interval": "1m",
            "input_series": [{"series": series, "values": values} for series, values in cause.items()],
            "promql_expr_test": [
                {
                    "expr": f'count(ALERTS{{alertname="{name}",alertstate="firing"}}) > bool 0',
                    "eval_time": "50m" if name in OWN else "9m",
                    "exp_samples": [{"labels": "{}", "value": 1}] * fires,
                }
            ],
        }
        for name, cause in causes.items()
    ]
    # JSON is valid YAML.
    (tmp_path / "tests.yml").write_text(
        json.dumps({"rule_files": ["rules.yml"], "evaluation_interval": "1m", "tests": tests})
    )
    done = subprocess.run(
        ["promtool", "test", "rules", "tests.yml"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.thorough
@needs_promtool
def test_each_of_our_alerts_fires_on_its_cause(tmp_path: Path) -> None:
    rules = (FILES / "alerts.yml").read_text()
    assert set(OWN) == set(re.findall(r"alert: (\w+)", rules))
    check(tmp_path, rules, {name: {"zkstore_serving": "1x60", **cause} for name, cause in OWN.items()})


@needs_promtool
def test_no_alert_fires_for_another_program_with_metrics_of_the_same_names(tmp_path: Path) -> None:
    ours = {'zkstore_serving{job="zkstore",instance="1"}': "1x60"}
    borrowed = {name: {key: cause[key] for key in cause if "zkstore" not in key} | ours for name, cause in OWN.items()}
    check(tmp_path, (FILES / "alerts.yml").read_text(), borrowed, fires=False)


@needs_promtool
@pytest.mark.parametrize(
    ("job", "earlier", "fires"),
    [
        ("azkaban", (), False),
        ("prod-zk1", (), True),
        ("zookeeper", ("znode_count",), False),
        ("locks", ("znode_count", "zkstore_serving"), True),
    ],
)
def test_a_silent_target_is_known_by_its_earlier_metrics_or_else_by_its_job(
    tmp_path: Path, job: str, earlier: tuple[str, ...], fires: bool
) -> None:
    cause = {f'up{{job="{job}"}}': "1x5 0x55"} | {f'{name}{{job="{job}"}}': "1x5" for name in earlier}
    check(tmp_path, (FILES / "alerts.yml").read_text(), {"ZkstoreServerDown": cause}, fires=fires)


@needs_promtool
def test_an_observer_of_an_apache_ensemble_raises_no_missing_leader_alert(tmp_path: Path) -> None:
    rules = (FILES / "alerts.yml").read_text()
    causes = {"zkstore_leader": "0x60", "zkstore_observes_apache": "1x60"}
    check(tmp_path, rules, {"ZkstoreNoLeader": causes}, fires=False)


@needs_promtool
def test_each_official_alert_fires_on_its_cause(tmp_path: Path) -> None:
    rules = [{"alert": name, "expr": expression} for name, (expression, _) in OFFICIAL.items()]
    check(
        tmp_path,
        json.dumps({"groups": [{"name": "official", "rules": rules}]}),
        {name: cause for name, (_, cause) in OFFICIAL.items()},
    )


@needs_promtool
def test_promtool_accepts_the_example(tmp_path: Path) -> None:
    for name in ("prometheus.yml", "alerts.yml"):
        (tmp_path / name).write_text((FILES / name).read_text())
    done = subprocess.run(
        ["promtool", "check", "config", "prometheus.yml"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
