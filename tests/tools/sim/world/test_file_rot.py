"""Files that rot under simulated servers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tools.harness.plans import faults as fx
from tools.harness.plans import plan
from tools.harness.plans.case import LeaderRequest
from tools.sim.world.world import World


@pytest.mark.parametrize("file", fx.FILES)
def test_a_server_starts_after_a_scrub_whichever_file_has_rotted(file: str) -> None:
    faults = (fx.TakeCheckpoint(1_500, 1, 3), fx.FileRot(1_800, 1, file, 999, 77, 50), fx.Crash(2_400, 1, 50, 0, False))
    case = replace(plan.make(0, 3, is_bare=True), faults=faults, calm_ms=2_600, checkpoint_ms=0)
    world = World(replace(case, asks=tuple(ask for ask in case.asks if ask.at_ms < 1_700)))
    world.run()
    assert (world.observer.violations, world.counts["scrubs"], world.nodes[1].is_damaged) == ([], 1, False)


@pytest.mark.parametrize("second_down_ms", [3_000, 9_000])
def test_writes_go_on_if_the_longest_log_has_rotted_after_its_commit_point(second_down_ms: int) -> None:
    asks = (LeaderRequest(1_000, 1, 20), LeaderRequest(1_510, 1, 20), LeaderRequest(9_000, 1, 20))
    faults = (
        fx.Partition(1_500, 100, (fx.LEADER,)),
        fx.FileRot(1_550, fx.LEADER, fx.SEGMENT, 999, 400, 10),
        fx.Crash(1_560, -1, 3_000, 0, True),
        fx.Crash(1_560, -2, second_down_ms, 0, True),
    )
    case = replace(plan.make(0, 3, is_bare=True), observers=(), spares=(), drifts_ppm=(0,) * 3, is_grouped=False)
    world = World(replace(case, faults=faults, asks=asks, calm_ms=9_500, loses_servers=False))
    commits: list[int] = []
    for at_us in (8_900_000, 9_400_000):  # The bit is still flipped then.
        world.scheduler.call_at(at_us, lambda: commits.append(len(world.observer.committed)))
    world.run()
    assert (world.observer.violations, world.counts["FileRot"]) == ([], 1)
    assert commits[1] > commits[0]
