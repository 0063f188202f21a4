"""Files that rot under simulated servers."""

from dataclasses import replace

import pytest

from tools.harness.plans import faults as fx
from tools.harness.plans import plan
from tools.harness.plans.case import LeaderRequest
from tools.sim.world.world import World


@pytest.mark.parametrize("file", fx.FILES)
def test_a_server_starts_after_a_scrub_whichever_file_has_rotted(file: str) -> None:
    faults = (
        fx.TakeCheckpoint(at_ms=1_500, server=1, kept=3),
        fx.FileRot(at_ms=1_800, server=1, file=file, place_permille=999, bit=77, scrub_after_ms=50),
        fx.Crash(at_ms=2_400, server=1, down_ms=50, part_permille=0, is_power=False),
    )
    case = replace(plan.make(0, 3, is_bare=True), faults=faults, calm_ms=2_600, checkpoint_ms=0)
    world = World(replace(case, asks=tuple(ask for ask in case.asks if ask.at_ms < 1_700)))
    world.run()
    assert (world.observer.violations, world.counts["scrubs"], world.nodes[1].is_damaged) == ([], 1, False)


@pytest.mark.parametrize("second_down_ms", [3_000, 9_000])
def test_writes_go_on_if_the_longest_log_has_rotted_after_its_commit_point(second_down_ms: int) -> None:
    asks = (
        LeaderRequest(at_ms=1_000, txns=1, size=20),
        LeaderRequest(at_ms=1_510, txns=1, size=20),
        LeaderRequest(at_ms=9_000, txns=1, size=20),
    )
    faults = (
        fx.Partition(at_ms=1_500, for_ms=100, servers=(fx.LEADER,)),
        fx.FileRot(at_ms=1_550, server=fx.LEADER, file=fx.SEGMENT, place_permille=999, bit=400, scrub_after_ms=10),
        fx.Crash(at_ms=1_560, server=-1, down_ms=3_000, part_permille=0, is_power=True),
        fx.Crash(at_ms=1_560, server=-2, down_ms=second_down_ms, part_permille=0, is_power=True),
    )
    case = replace(plan.make(0, 3, is_bare=True), observers=(), spares=(), drifts_ppm=(0,) * 3, is_grouped=False)
    world = World(replace(case, faults=faults, asks=asks, calm_ms=9_500, loses_servers=False))
    commits: list[int] = []
    for at_us in (8_900_000, 9_400_000):  # The bit is still flipped then.
        world.scheduler.call_at(at_us, lambda: commits.append(len(world.observer.committed)))
    world.run()
    assert (world.observer.violations, world.counts["FileRot"]) == ([], 1)
    assert commits[1] > commits[0]
