"""While one server stays half broken, the others write, and nobody serves an old tree."""

from __future__ import annotations

from random import Random

import pytest

from tools.harness.plans import lasting
from tools.harness.plans import plan as planning
from tools.sim import simulation


@pytest.mark.parametrize("seeds", [4, pytest.param(300, marks=pytest.mark.long)])
@pytest.mark.parametrize("kind", lasting.KINDS)
def test_the_others_go_on_while_the_fault_lasts(kind: str, seeds: int) -> None:
    cases = [lasting.lasting_fault(planning.make(seed), Random(f"{kind} {seed}"), kind) for seed in range(seeds)]
    outcomes = list(map(simulation.run, cases))
    assert [outcome.violations for outcome in outcomes] == [()] * seeds
    assert any(outcome.faults[f"lasting: {kind}"] and outcome.checks["I22"] for outcome in outcomes)
