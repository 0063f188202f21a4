"""Files that rot under simulated servers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tools.harness.plans import faults as fx
from tools.harness.plans import plan
from tools.sim.world.world import World


@pytest.mark.parametrize("file", fx.FILES)
def test_a_server_starts_after_a_scrub_whichever_file_has_rotted(file: str) -> None:
    faults = (fx.TakeCheckpoint(1_500, 1, 3), fx.FileRot(1_800, 1, file, 999, 77, 50), fx.Crash(2_400, 1, 50, 0, False))
    case = replace(plan.make(0, 3, is_bare=True), faults=faults, calm_ms=2_600, checkpoint_ms=0)
    world = World(replace(case, asks=tuple(ask for ask in case.asks if ask.at_ms < 1_700)))
    world.run()
    assert (world.observer.violations, world.counts["scrubs"], world.nodes[1].is_damaged) == ([], 1, False)
