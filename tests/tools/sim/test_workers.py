"""Several processes give the same outcomes as one, and a worker that dies is reported."""

import os
import signal
import sys
from contextlib import closing
from multiprocessing import active_children

import pytest

from tools.harness.plans import plan as planning
from tools.sim import simulation, workers
from tools.sim.simulation import Outcome
from tools.sim.workers import Died

FATAL = 1


def run_bare(seed: int) -> Outcome:
    return simulation.run(planning.make(seed, 3, is_bare=True))


def run_bare_and_die(seed: int) -> Outcome:
    if seed == FATAL:
        os.kill(os.getpid(), signal.SIGKILL)
    return run_bare(seed)


def run_and_leave(seed: int) -> Outcome:
    sys.exit(7)


def test_several_processes_do_what_one_does() -> None:
    alone = {outcome.case.seed: outcome for outcome in map(run_bare, range(3))}
    together = list(workers.outcomes(iter(range(3)), run_bare, 2))
    assert {outcome.case.seed: outcome for outcome in together if isinstance(outcome, Outcome)} == alone
    assert len(together) == 3
    assert active_children() == []


def test_one_process_runs_the_seeds_in_their_order() -> None:
    found = list(workers.outcomes(iter((4, 2)), run_bare, 1))
    assert [outcome.case.seed for outcome in found if isinstance(outcome, Outcome)] == [4, 2]


def test_a_dead_worker_is_reported_and_the_others_continue() -> None:
    found = list(workers.outcomes(iter(range(4)), run_bare_and_die, 2))
    (died,) = [one for one in found if isinstance(one, Died)]
    assert died.seed == FATAL and died.worker in (1, 2) and died.pid > 0
    assert str(died).endswith("died with SIGKILL while it ran seed 1")
    assert sorted(one.case.seed for one in found if isinstance(one, Outcome)) == [0, 2, 3]


def test_the_run_ends_when_all_workers_have_died(capfd: pytest.CaptureFixture[str]) -> None:
    found = list(workers.outcomes(iter(range(9)), run_and_leave, 2))
    assert sorted((one.seed, one.reason) for one in found if isinstance(one, Died)) == [
        (0, "exit code 7"),
        (1, "exit code 7"),
    ]
    assert len(found) == 2


def test_no_worker_outlives_its_generator() -> None:
    with closing(workers.outcomes(iter(range(1_000)), run_bare, 2)) as found:
        next(found)
        assert len(active_children()) == 2
    assert active_children() == []
