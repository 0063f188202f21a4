"""The servers write while name servers, proxies or firewalls fail."""

from random import Random

import pytest

from tools.harness.plans import lasting, middleboxes
from tools.harness.plans import plan as planning
from tools.sim import simulation


@pytest.mark.parametrize("seeds", [3, pytest.param(100, marks=pytest.mark.long)])
@pytest.mark.parametrize("kind", middleboxes.KINDS)
def test_servers_find_each_other_while_the_fault_lasts(kind: str, seeds: int) -> None:
    for seed in range(seeds):
        outcome = simulation.run(lasting.lasting_fault(planning.make(seed), Random(f"{kind} {seed}"), kind))
        assert outcome.violations == (), f"seed {seed}"
        assert outcome.faults["Middlebox"] and outcome.checks["I22"]
