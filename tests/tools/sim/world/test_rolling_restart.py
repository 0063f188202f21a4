"""A simulated ensemble goes on through rolling restarts, and past the last sequence number."""

from dataclasses import replace
from random import Random

import pytest

from tools.harness.plans import plan as planning
from tools.harness.plans.faults import Roll
from tools.harness.plans.rolling import rolling_only
from tools.harness.plans.typical import typical
from tools.sim import simulation
from tools.sim.world.with_clients import ServingWorld
from zkstore.model.stat import COUNTER_MAX
from zkstore.model.txns import CreateTxn


@pytest.mark.parametrize("crashes", [False, True], ids=["in order", "by a crash each"])
def test_writes_continue_during_a_rolling_restart(crashes: bool) -> None:
    case = rolling_only(planning.make(0, 3), Random(0))
    outcome = simulation.run(replace(case, faults=(Roll(1_500, 100, crashes),), calm_ms=6_000))
    assert outcome.violations == ()
    assert outcome.checks["D2"] > 50
    assert (outcome.faults["rolled"], outcome.faults["clean stops"]) == (1, 0 if crashes else 3)


def test_sequence_numbers_wrap_below_zero() -> None:
    case = typical(planning.make(3, 3), Random(0))
    world = ServingWorld(
        replace(case, faults=(), clients=6, think_us=20_000, calm_ms=2_000, children_created=COUNTER_MAX - 2)
    )
    world.run()
    assert world.observer.violations == []
    assert world.verdict is not None and world.verdict.violations == []
    made = [txn.path for _, txn in world.history.txns if isinstance(txn, CreateTxn)]
    assert made.index(b"/queue/i-2147483647") < made.index(b"/queue/i--2147483648")
