"""Simulated clients go on writing while one of three disks stands still."""

from dataclasses import replace
from random import Random

import pytest

from tools.harness.plans import plan as planning
from tools.harness.plans.case import Case
from tools.harness.plans.faults import LEADER, DiskStall
from tools.harness.plans.typical import sick_disk
from tools.sim import simulation
from zkstore.consensus import core


def stalled(server: int) -> Case:
    case = sick_disk(planning.make(0, 3), Random(0))
    return replace(
        case, tick_ms=500, clients=6, calm_ms=4_500, faults=(DiskStall(at_ms=1_500, server=server, for_ms=3_000),)
    )


@pytest.mark.parametrize("server", [LEADER, -1])
def test_no_write_waits_for_a_disk_that_stands_still(server: int) -> None:
    outcome = simulation.run(stalled(server))
    assert outcome.violations == ()
    assert outcome.checks["D1"] > 20
    assert bool(outcome.faults["sent HandOver"]) == (server == LEADER)


@pytest.mark.python_alone
@pytest.mark.parametrize("far_server", [0, 2])
def test_a_server_that_waits_for_its_own_disk_is_found(far_server: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(core, "LATE_DISK_MS", 60_000)
    # A leader would hand over, which can end the wait just in time.
    follower = replace(stalled(-1), far_server=far_server)
    assert "D1" in {violation.invariant for violation in simulation.run(follower).violations}
