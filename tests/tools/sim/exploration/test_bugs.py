"""The model checker finds a violation for each bug that is patched in."""

import sys
from collections.abc import Callable
from random import Random

import pytest

from tests.tools.sim.exploration.bugs import BUGS, Patch, the_leader_does_not_compare_histories
from tools.sim.exploration.scenarios import SCENARIOS, WALK


@pytest.mark.parametrize(("bug", "scenario", "invariants"), BUGS, ids=lambda value: getattr(value, "__name__", ""))
@pytest.mark.python_alone
def test_a_bug_is_found(
    bug: Callable[[Patch], None],
    scenario: str,
    invariants: set[str],
    monkeypatch: Patch,
) -> None:
    with monkeypatch.context() as patch:
        # Patch the bug in after the script, so that it is the search that finds it.
        exploration, start = SCENARIOS[scenario].begin()
        bug(patch)
        exploration.servers.clear_steps()
        report = exploration.explore(start, states_max=sys.maxsize)
    assert report.violation is not None
    assert report.violation.partition(":")[0] in invariants, report.violation
    assert report.trace
    assert all(str(action).startswith("server ") for action in report.trace)


@pytest.mark.python_alone
def test_a_walk_finds_a_bug_too(monkeypatch: Patch) -> None:
    the_leader_does_not_compare_histories(monkeypatch)
    found = set()
    for seed in range(300):
        exploration, start = WALK.begin()
        report = exploration.walk(start, Random(seed), steps_max=1_000)
        if report.violation is not None:
            found.add(report.violation.partition(":")[0])
            break
    assert found <= {"I4", "I5", "I14"}
    assert found


def test_a_seed_reproduces_its_walk() -> None:
    first, again = (
        exploration.walk(start, Random(3), steps_max=300) for exploration, start in (WALK.begin(), WALK.begin())
    )
    assert first.violation is None
    assert first.trace == again.trace
    assert len(first.trace) > 100
