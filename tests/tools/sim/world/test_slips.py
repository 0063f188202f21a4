"""Each of the operator's mistakes is simulated, and harms only the server that it concerns."""

from random import Random

import pytest

from tools.harness.plans import plan as planning
from tools.harness.plans import slips
from tools.sim import simulation


@pytest.mark.parametrize("seeds", [1, pytest.param(100, marks=pytest.mark.long)])
@pytest.mark.parametrize("kind", slips.KINDS)
def test_the_healthy_servers_go_on_and_the_odd_one_is_cured(kind: str, seeds: int) -> None:
    cases = [slips.erring_operator(planning.make(seed), Random(f"{kind} {seed}"), kind) for seed in range(seeds)]
    outcomes = list(map(simulation.run, cases))
    assert [outcome.violations for outcome in outcomes] == [()] * seeds
    assert any(
        outcome.faults[f"slip: {kind}"] and outcome.checks["F4" if kind == slips.SPLIT else "F2"]
        for outcome in outcomes
    )
    assert any(outcome.checks["F3"] for outcome in outcomes) == (
        kind not in (slips.OLD_DISK, slips.WRONG_LINES, slips.MISSED_RECONFIG)
    )
