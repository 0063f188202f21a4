"""Divides the tests between the two gates, `.ci/run` and `.ci/release`. `pytest --part=NAME` runs one part.

A test belongs to the first part that takes it, and the last three parts take what is left, so every test is in a stage.
A part has either heavy tests or none: a busy core can cost an ensemble with a short tick its leader.

In a gate, a test that is skipped has failed, unless no installation could make it run.
"""

import re
from collections.abc import Collection, Generator
from typing import Final, Literal, NamedTuple

import pytest

from tests.trials import NEEDS_ALL


class Part(NamedTuple):
    """The tests of these kinds whose ids, without `tests/`, begin with one of these regular expressions.

    If the part has a `marker`, its tests must have that too.
    """

    kinds: Collection[Literal["light", "heavy", "long"]]
    patterns: Collection[str]
    marker: str | None = None


PARTS: Final = {
    "ensembles": Part(
        ["heavy"],
        [
            "interop/test_ensemble.py::test_writes_in_flight_when_all_are_killed",
            "interop/test_ensemble.py::test_what_was_acknowledged_survives_leaders_that_are_killed",
            "interop/test_leader_changes.py::test_clients_stay_connected",
            "released/test_upgrade.py::test_servers_are_upgraded",
            "test_manual.py::.*readme",
        ],
    ),
    "systemd": Part(["heavy"], ["provisioning/test_service_page.py"]),
    "systemd-changes": Part(["long"], ["provisioning/test_service_page.py"]),
    "operator": Part(["long"], ["provisioning/test_drawn_changes.py"]),
    "migration": Part(["long"], ["migration/"]),
    "in-use": Part(["long"], ["in_use/"]),
    "in-use-ensembles": Part(["heavy"], ["in_use/"]),
    "suites": Part(["heavy"], ["interop/test_kazoo_suite.py", "interop/test_tooz_suite.py", "interop/test_curator.py"]),
    "browsers": Part(["heavy"], ["web/in_browser/"]),
    "releases": Part(["heavy", "long"], ["released/"]),
    "debian-all": Part(["long"], [r"test_debian.py::.*\[all\]"]),
    "debian": Part(["long"], ["test_debian.py", "tools/image/test_image.py"]),
    "chart": Part(["long"], ["tools/image/test_chart_in_cluster.py"]),
    "searches": Part(["long"], ["tools/sim/exploration/"]),
    "clickhouse": Part(["long"], ["interop/test_clickhouse.py"]),
    "long-client": Part(["long"], ["client/"]),
    "long-servers": Part(["long"], ["interop/", "access/"]),
    "long-tools": Part(["long"], ["tools/(crash|sim)/"]),
    "prose": Part(
        ["light"],
        [
            "tools/test_main.py",
            "tools/crash/test_churn.py",
            "tools/release/test_manual_site.py",
            "tools/bench/test_distance.py",
        ],
    ),
    "prose-with-servers": Part(
        ["heavy"],
        [
            "test_manual.py",
            "test_installation_advice.py",
            "access/test_(cases|proxies).py",
            "cli/access/test_teams_page.py",
            "client/test_types.py",
            "interop/test_client_examples.py",
            "interop/test_followers_on_hosts.py",
            "interop/test_http_page.py",
            "testing/servers/test_ordinary_tests.py",
            "tools/crash/test_churn.py",
            "tools/bench/test_distance.py",
        ],
    ),
    # Each change keeps the thorough tests of storage, crashes, access, recipes and released formats.
    "slow": Part(
        ["light"],
        [
            "(admin|cli|common|installation|native|net|offline|plugins|testing)/",
            "client/(threads/|test_loops.py|test_types.py)",
            "in_use/test_large_writes.py::test_if_nothing_disturbs_it",
            "interop/(?!test_(crash|restarts|process).py)",
            "replica/test_connection_memory.py",
            "server/(history|runtime)/",
            "web/test_(assets|scripts).py",
        ],
        marker="thorough",
    ),
    "tools": Part(["light"], ["tools/"]),
    "tools-with-servers": Part(["heavy"], ["tools/"]),
    "long-rest": Part(["long"], [""]),
    "servers": Part(["heavy"], [""]),
    "package": Part(["light"], ["(?!tools/)"]),
}

_UNAVOIDABLE_SKIPS: Final = (
    # Each of these tests runs with the C extension or without it, and the gates try both.
    "it patches compiled code",
    "this process runs ",
    "the C extension is not built",
    # These need another user, kernel or file system than the gates run on.
    "root may write everywhere",
    "needs Linux 6.15",
    "this file system has no direct writes",
)


def part_of(test_id: str, markers: Collection[str]) -> str:
    """Return the part that takes a test."""
    kind = "long" if "long" in markers else "heavy" if "heavy" in markers else "light"
    for name, part in PARTS.items():
        if part.marker is not None and part.marker not in markers:
            continue
        if kind in part.kinds and any(_matches(pattern, test_id) for pattern in part.patterns):
            return name
    raise pytest.UsageError(f"no part takes {test_id}; correct PARTS in {__file__}")


def omits(name: str, file: str) -> bool:
    """Return whether the part surely takes no test of this file."""
    return not any(_matches(pattern.partition("::")[0], file) for pattern in PARTS[name].patterns)


def require_whole(name: str, test_ids: Collection[str]) -> None:
    """Refuse to run a part that has lost a test, as by a renaming."""
    for pattern in PARTS[name].patterns:
        if not any(_matches(pattern, test_id) for test_id in test_ids):
            raise pytest.UsageError(f"no test of the part {name} matches {pattern!r}; correct PARTS in {__file__}")


def _matches(pattern: str, test_id: str) -> bool:
    return re.match(pattern, test_id.removeprefix("tests/")) is not None


def _fail_if_skipped[Report: (pytest.TestReport, pytest.CollectReport)](report: Report) -> Report:
    if NEEDS_ALL and report.skipped and isinstance(report.longrepr, tuple):  # An expected failure has no tuple.
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if not any(each in reason for each in _UNAVOIDABLE_SKIPS):
            report.outcome, report.longrepr = "failed", f"A gate may not skip this test: {reason}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    return _fail_if_skipped((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    return _fail_if_skipped((yield))
