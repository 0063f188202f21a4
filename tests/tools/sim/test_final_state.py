"""When the simulator compares the servers' final states."""

from dataclasses import replace
from random import Random

import pytest

from tools.harness.plans import plan
from tools.harness.plans.faults import DiskSlow, DiskStall, Fault
from tools.harness.plans.typical import typical
from tools.sim.world.world import World


@pytest.mark.parametrize(
    "fault",
    [DiskStall(at_ms=0, server=1, for_ms=600_000), DiskSlow(at_ms=0, server=1, for_ms=600_000, factor=1_000_000)],
)
def test_healing_ends_a_write_that_hangs(fault: Fault) -> None:
    case = typical(plan.make(0), Random(0))
    world = World(replace(case, clients=0, asks=(), tick_ms=200, calm_ms=2_000, faults=(fault,)))
    waits_ms = []
    world.scheduler.call_at(1_999_000, lambda: waits_ms.append(world.nodes[1].host.peer.state.disk_wait_ms))
    world.run()
    assert waits_ms[0] > 1_000
    assert not world.observer.violations and world.served_us < 2_000_000
