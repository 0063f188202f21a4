"""While one server stays half broken, the others write, and nobody serves an old tree."""

from collections.abc import Iterable
from dataclasses import replace
from random import Random

import pytest

from tools.harness.plans import lasting
from tools.harness.plans import plan as planning
from tools.harness.plans.faults import LEADER, Crash, Lasting
from tools.sim import simulation


@pytest.mark.parametrize("seeds", [4, pytest.param(300, marks=pytest.mark.long)])
@pytest.mark.parametrize("kind", lasting.KINDS)
def test_the_others_go_on_while_the_fault_lasts(kind: str, seeds: int) -> None:
    cases = [lasting.lasting_fault(planning.make(seed), Random(f"{kind} {seed}"), kind) for seed in range(seeds)]
    outcomes = list(map(simulation.run, cases))
    assert [outcome.violations for outcome in outcomes] == [()] * seeds
    assert any(outcome.faults[f"lasting: {kind}"] and outcome.checks["I22"] for outcome in outcomes)


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param([75], id="an observer replies"),
        pytest.param([269], id="a ping passes"),
        pytest.param([31, 84], id="a short syncLimit"),
        pytest.param(range(400), id="many", marks=pytest.mark.long),
    ],
)
def test_a_leader_that_restarts_with_a_txn_that_it_cannot_send_gives_way(seeds: Iterable[int]) -> None:
    for seed in seeds:
        random = Random(seed)
        case = lasting.lasting_fault(planning.make(seed), random, lasting.SENDS_NO_LARGE)
        latency_us = random.choice((300, 2_000, 30_000))
        sync_ms = case.tick_ms * case.sync_limit
        loss = Lasting(3 * case.tick_ms, LEADER, lasting.SENDS_NO_LARGE)
        crash_ms = loss.at_ms + random.randrange(sync_ms * 3 // 2)
        crash = Crash(crash_ms, LEADER, down_ms=random.randrange(10, 200), part_permille=1000, is_power=False)
        case = replace(case, clients=0, latency_us=latency_us, calm_ms=loss.at_ms + 5 * sync_ms, faults=(loss, crash))
        outcome = simulation.run(case)
        assert outcome.violations == (), f"seed {seed}"
        assert outcome.checks["I22"]
