"""The nemesis on real servers: recorded client histories under faults pass the checkers."""

from pathlib import Path

import pytest

from tools.crash.loads import run
from tools.crash.nemesis.case import NemesisCase
from tools.harness.real_runs.faults import SERVER_KINDS
from zkstore.errors import ConfigError

pytestmark = [pytest.mark.interop, pytest.mark.heavy, pytest.mark.first]

PROCESSES_ONLY = ("kill", "pause", "restart", "clock", "members")


def run_and_check(case: NemesisCase, tmp_path: Path) -> None:
    told: list[str] = []
    outcome = run(case, tmp_path, told.append, lambda: None)
    assert outcome.problems == [], "\n".join(told)
    assert sum(outcome.struck.values()) > 2
    assert outcome.txns > 100
    assert outcome.verdict is not None
    only_simulated = {"bounds", "past", "leavers"}
    with_time_limits = {"expiry at last", "timeliness"}  # These grow with the machine's load, and can outlast the run.
    assert set(outcome.verdict.unchecked_rules()) <= only_simulated | with_time_limits


def test_three_servers_keep_every_promise_while_processes_clocks_and_members_change(tmp_path: Path) -> None:
    run_and_check(NemesisCase(1, for_ms=20_000, kinds=PROCESSES_ONLY), tmp_path)


@pytest.mark.long
@pytest.mark.parametrize(("seed", "servers"), [(2, 3), (3, 5)])
def test_servers_keep_every_promise_under_all_faults_available_here(seed: int, servers: int, tmp_path: Path) -> None:
    run_and_check(NemesisCase(seed, servers, for_ms=120_000, clients=12), tmp_path)


def test_an_unknown_kind_of_fault_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="there is no kind 'plague'; choose from " + ", ".join(SERVER_KINDS)):
        run(NemesisCase(1, kinds=("plague",)), tmp_path, print, lambda: None)
