"""An operator's random steps reach each thing that a start can do, and ordinary seeds draw them."""

from dataclasses import replace
from random import Random

import pytest

from tools.harness.plans import plan as planning
from tools.harness.plans import starts
from tools.harness.plans.faults import Step
from tools.sim import simulation
from tools.sim.simulate import SeedRun


def test_ordinary_seeds_draw_every_step_with_observers_and_weights() -> None:
    cases = [case for case in map(SeedRun(None, is_bare=False).case, range(150)) if case.plan == starts.STARTS]
    assert {step.kind for case in cases for step in case.faults} == {*starts.KINDS}
    assert any(case.observers for case in cases) and any(case.weights for case in cases)


@pytest.mark.parametrize(
    ("steps", "happens", "needs_help"),
    [
        ([(starts.OLD_LOG, (1,))], "set aside", False),
        ([(starts.OLD_LOG, (1, 2))], "step: put an older log back", True),
        ([(starts.STOP, (1, 4)), (starts.WIPE, (2, 3))], "given way", False),
        ([(starts.STOP, (1, 4)), (starts.WIPE, (2, 3)), (starts.WRITE, (2,))], "operator's writes", True),
        ([(starts.STOP, (2, 3)), (starts.KEEP, (1,))], "forced lines", False),
    ],
)
def test_servers_need_an_operator_only_where_the_manual_says_so(steps, happens: str, needs_help: bool) -> None:
    taken = [Step(at_ms=0, kind=starts.WRITE, servers=(1, 2, 3)), Step(at_ms=4_000, kind=starts.WRITE, servers=())]
    taken += [Step(4_200 + 300 * number, *step) for number, step in enumerate(steps)]
    case = replace(starts.random_steps(planning.make(0), Random(0)), faults=tuple(taken), calm_ms=7_000)
    case = replace(case, voters=(1, 2, 3), observers=(4,), drifts_ppm=(0,) * 4, is_grouped=False, checkpoint_ms=0)
    outcome = simulation.run(case)
    assert outcome.violations == ()
    assert outcome.faults[happens] and outcome.faults["sides chosen"] == needs_help


@pytest.mark.parametrize("is_running", [True, False])
def test_wiped_voters_wait_only_while_a_voter_without_weight_runs_with_data(is_running: bool) -> None:
    stopped = () if is_running else (4,)
    steps = (Step(at_ms=2_200, kind=starts.STOP, servers=stopped), Step(2_500, starts.WIPE, (1, 2, 3)))
    case = replace(starts.random_steps(planning.make(0), Random(0)), faults=steps, calm_ms=7_000, checkpoint_ms=0)
    case = replace(case, voters=(1, 2, 3, 4), observers=(), drifts_ppm=(0,) * 4, is_grouped=True, weights=((4, 0),))
    outcome = simulation.run(case)
    assert outcome.violations == ()
    assert outcome.faults["sides chosen"] == is_running
