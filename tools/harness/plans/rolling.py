"""Plans with rolling restarts."""

from dataclasses import replace
from random import Random
from typing import Final

from tools.harness.plans.case import Case
from tools.harness.plans.faults import Fault, Roll
from tools.harness.plans.typical import typical, with_members

ROLLING_ONLY: Final = "rolling restarts only"
"""The name of the plan that has no other fault. It checks how long the restarts make clients wait."""


def rolling_restarts(case: Case, random: Random) -> list[Fault]:
    """Return a rolling restart for every few seconds of the case."""
    times_ms = range(random.randrange(500, 2_500), case.calm_ms, random.choice((4_000, 7_000)))
    return [Roll(at_ms, random.choice((10, 100, 500)), crashes=random.random() < 0.4) for at_ms in times_ms]


def rolling_only(case: Case, random: Random) -> Case:
    """Return a typical case with two rolling restarts."""
    down_ms, crashes = random.choice((100, 700)), random.random() < 0.5
    case = with_members(typical(case, random), random, 3)
    return replace(case, plan=ROLLING_ONLY, faults=(Roll(1_500, down_ms, crashes), Roll(6_500, down_ms, crashes)))
