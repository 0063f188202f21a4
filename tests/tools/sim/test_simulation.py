"""Whole simulation runs: the servers keep their guarantees, and a seed determines its run."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterable
from contextlib import closing
from dataclasses import replace
from functools import cache
from pathlib import Path
from random import Random

import pytest

from tools.harness.checkers.invariants import FAILOVER, FORKS, INVARIANTS, PROGRESS
from tools.harness.checkers.verdict import RULES
from tools.harness.plans import faults as fx
from tools.harness.plans import plan as planning
from tools.harness.plans.case import Case
from tools.harness.plans.failover import clean_changes
from tools.harness.plans.rolling import ROLLING_ONLY
from tools.sim import simulation, workers
from tools.sim.simulation import Outcome, Tally
from tools.sim.workers import Run
from tools.sim.world.world import World
from zkstore import native

pytestmark = [pytest.mark.first, pytest.mark.request_path]

ROOT = Path(__file__).parents[3]
REPEATED = (0, 5)
FULL = 14
"""A seed whose plan fills disks."""


def run_serving(seed: int) -> Outcome:
    return simulation.run(planning.make(seed))


def run_bare(seed: int) -> Outcome:
    return simulation.run(planning.make(seed, is_bare=True))


@cache
def first_run(seed: int) -> Outcome:
    """Return the reference run that others are compared with."""
    return run_serving(seed)


def only_rolls(case: Case) -> bool:
    return case.plan == ROLLING_ONLY


def run_all(seeds: range, run: Run) -> Tally:
    """Run the seeds on all cores, because several hundred take minutes."""
    tally = Tally()
    with closing(workers.outcomes(iter(seeds), run, os.cpu_count() or 1)) as outcomes:
        for outcome in outcomes:
            assert isinstance(outcome, Outcome), str(outcome)
            seed = outcome.case.seed
            assert not outcome.violations, f"python -m tools simulate --seed {seed}: {outcome.violations[0]}"
            tally.add(outcome)
    assert tally.runs == len(seeds)
    return tally


@pytest.mark.parametrize(("run", "seeds"), [(first_run, (*REPEATED, FULL, 1_001)), (run_bare, range(1_000, 1_004))])
def test_nothing_is_violated_in_a_few_runs(run: Callable[[int], Outcome], seeds: Iterable[int]) -> None:
    for seed in seeds:
        assert run(seed).violations == (), f"python -m tools simulate --seed {seed}"


@pytest.mark.parametrize(
    "runs", [pytest.param(13, marks=pytest.mark.thorough), pytest.param(900, marks=pytest.mark.long)]
)
def test_nothing_is_violated_and_every_rule_is_checked(runs: int) -> None:
    tally = run_all(range(runs), run_serving)
    # Some rules apply in few runs: D2 only when rolling restarts are the sole fault. Those runs come first.
    further = sorted(range(runs, runs + 60), key=lambda seed: not only_rolls(planning.make(seed)))
    for seed in further:
        if all(tally.checks[name] for name in (*RULES, "D2")):
            break
        outcome = run_serving(seed)
        assert not outcome.violations, f"python -m tools simulate --seed {seed}: {outcome.violations[0]}"
        tally.add(outcome)
    only_agreement = run_all(range(max(12, runs // 3)), run_bare)
    assert [name for name in (*RULES, "D2") if not tally.checks[name]] == []
    # "code" has no check to count, and runs without clients have no clients that wait.
    unchecked = [name for name in INVARIANTS if not only_agreement.checks[name]]
    assert unchecked == [*FORKS, *PROGRESS, *FAILOVER, "D1", "D2", "code"]
    assert tally.operations > 200 * tally.runs


def test_no_client_notices_clean_changes_of_leader() -> None:
    outcome = simulation.run(replace(clean_changes(planning.make(0), Random(0)), socket_bytes=2 << 10))
    assert outcome.violations == ()
    assert all(outcome.checks[name] for name in FAILOVER.keys() - {"S5", "S9"})  # Those need long faults, or slowness.
    assert outcome.faults["role Lead"] > 3
    assert outcome.faults["full sockets"] > 0


def test_the_same_seed_gives_the_same_run() -> None:
    for seed in REPEATED:
        one, other = first_run(seed), run_serving(seed)
        assert one.digest == other.digest
        assert (one.events, one.simulated_us, one.checks) == (other.events, other.simulated_us, other.checks)


def test_a_trace_changes_nothing() -> None:
    case = planning.make(REPEATED[0], is_bare=True)
    assert simulation.run(case).digest == simulation.run(case, with_trace=True).digest


def test_another_seed_gives_another_run() -> None:
    assert len({first_run(seed).digest for seed in (*REPEATED, FULL)}) == 3


def test_disks_are_full_in_some_runs() -> None:
    assert first_run(FULL).faults["DiskFull"] > 0


def test_a_process_of_the_other_build_that_hashes_differently_agrees() -> None:
    program = (
        "from tools.sim import simulation\n"
        "from tools.harness.plans import plan as planning\n"
        f"for seed in {REPEATED}:\n"
        "    for is_bare in (False, True):\n"
        "        print(simulation.run(planning.make(seed, is_bare=is_bare)).digest)\n"
    )
    hash_seed = "1" if os.environ.get("PYTHONHASHSEED") != "1" else "2"
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": str(ROOT)}
    environment["ZKSTORE_COMPILED"] = str(not native.is_used())
    done = subprocess.run(
        [sys.executable, "-c", program], cwd=ROOT, env=environment, capture_output=True, text=True, check=True
    )
    here = [run(seed).digest for seed in REPEATED for run in (first_run, run_bare)]
    assert done.stdout.split() == here


def test_a_case_that_was_stored_runs_as_before() -> None:
    stored = json.dumps(planning.make(REPEATED[1]).to_json())
    assert simulation.run(Case.from_json(json.loads(stored))).digest == first_run(REPEATED[1]).digest


def test_a_standalone_server_serves_through_crashes_and_a_full_disk() -> None:
    planned = planning.make(1, 3, is_bare=True)
    plan = (
        fx.DiskFull(at_ms=1_000, server=1, for_ms=500),
        fx.Crash(at_ms=2_000, server=1, down_ms=100, part_permille=500, is_power=True),
        fx.TakeCheckpoint(at_ms=2_500, server=1, kept=0),
        fx.CrashAt(at_ms=3_000, server=1, effect="Append", nth=3, moment=fx.AFTER, down_ms=200),
        fx.DiskFails(at_ms=4_000, server=1, for_ms=300),
    )
    alone = replace(planned, voters=(1,), observers=(), spares=(), drifts_ppm=(0,), faults=plan)
    outcome = simulation.run(alone)
    assert outcome.violations == ()
    assert outcome.faults["disk Promise"] == 0
    assert outcome.checks["I5"] > 20
    assert all(outcome.faults[type(fault).__name__] == 1 for fault in plan)


def test_a_sole_voter_with_a_full_disk_loses_no_visible_write() -> None:
    planned = replace(planning.make(1, 3), is_grouped=False, weights=(), calm_ms=6_000)
    full = tuple(fx.DiskFull(at_ms=at_ms, server=1, for_ms=300) for at_ms in range(1_000, 5_500, 700))
    alone = replace(planned, voters=(1,), observers=(), spares=(), drifts_ppm=(0,), faults=full, epoch_counter_max=40)
    outcome = simulation.run(alone)
    assert outcome.violations == () and outcome.faults["disk Adopt"] > 1
    changes = (fx.Reconfigure(at_ms=1_100, server=3, role="voter"), fx.Reconfigure(at_ms=3_900, server=3, role="leave"))
    watched = replace(planned, voters=(1,), observers=(2,), spares=(3,), drifts_ppm=(0, 0, 0), faults=(*full, *changes))
    outcome = simulation.run(watched)
    assert outcome.violations == () and outcome.checks["I3"] > 20
    started = replace(
        watched,
        faults=(
            fx.Crash(at_ms=1_000, server=1, down_ms=100, part_permille=300, is_power=True),
            fx.DiskFull(at_ms=1_150, server=1, for_ms=800),
        ),
        calm_ms=1_000,
    )
    outcome = simulation.run(started)
    assert outcome.violations == () and outcome.faults["disk Promise"] > 0


def test_a_follower_that_rejoins_its_leader_may_ask_for_a_waiting_clients_session_again() -> None:
    deaf = fx.Mute(at_ms=120, for_ms=900, server=1, hears=False)
    case = replace(
        planning.make(500_020),
        faults=(deaf, fx.Reset(at_ms=400, server=1)),
        voters=(1, 2, 3, 4, 7),
        drifts_ppm=(-749, 0, 0, 0, -5337),
        calm_ms=410,
        asks=(),
        clients=7,
        has_operator=False,
        keeper_users=0,
        has_team=False,
    )
    outcome = simulation.run(case)
    assert outcome.violations == ()
    assert (outcome.faults["role Lead"], outcome.faults["role Follow"]) == (1, 5)


def test_groups_of_equal_weight_elect_and_commit() -> None:
    case = next(case for case in map(planning.make, range(27, 1_000)) if case.is_grouped)
    outcome = simulation.run(case)
    assert outcome.violations == () and outcome.checks["I18"] > 50


def test_a_wiped_disk_loses_nothing_while_a_quorum_has_the_data() -> None:
    planned = replace(planning.make(3, 3, is_bare=True), is_grouped=False, observers=(), spares=(), drifts_ppm=(0,) * 3)
    faults = tuple(
        fx.WipeDisk(at_ms=at_ms, server=server, down_ms=50)
        for at_ms, server in ((1_500, 1), (3_000, 2), (4_500, 3), (7_000, 1))
    )
    outcome = simulation.run(replace(planned, faults=faults, calm_ms=7_000))
    assert outcome.violations == ()
    assert outcome.faults["WipeDisk"] == 4
    too_many = tuple(fx.WipeDisk(at_ms=2_000, server=server, down_ms=50) for server in (1, 2))
    outcome = simulation.run(replace(planned, faults=too_many, calm_ms=4_000))
    assert outcome.violations == ()
    assert outcome.faults["WipeDisk"] == 1


def test_weights_decide_quorums_and_can_be_reconfigured() -> None:
    planned = replace(planning.make(3, 5, is_bare=True), observers=(), spares=(), drifts_ppm=(0,) * 5)
    changes = tuple(fx.Reconfigure(at_ms=at_ms, server=1, role="regroup") for at_ms in range(1_500, 5_000, 500))
    case = replace(planned, is_grouped=True, weights=((1, 0), (2, 5)), faults=changes, calm_ms=6_000)
    outcome = simulation.run(case)
    assert outcome.violations == ()
    assert outcome.faults["Reconfigure"] >= 5


def test_a_new_epoch_starts_when_the_zxid_counter_runs_out() -> None:
    case = replace(planning.make(2, 3, is_bare=True), faults=(), epoch_counter_max=20)
    outcome = simulation.run(case)
    assert outcome.violations == ()
    assert outcome.faults["role Lead"] >= outcome.operations // 40


def test_edited_lines_apply_once_and_do_not_undo_a_later_reconfig() -> None:
    planned = replace(
        planning.make(3, 3, is_bare=True), is_grouped=False, observers=(), spares=(4,), drifts_ppm=(0,) * 4
    )
    restarts = tuple(
        fx.Crash(at_ms=5_000, server=server, down_ms=50, part_permille=0, is_power=False) for server in range(1, 5)
    )
    faults = (
        fx.NewLines(at_ms=1_500, server=4, role="voter", gap_ms=100),
        fx.Reconfigure(at_ms=4_000, server=4, role="observer"),
        *restarts,
    )
    world = World(replace(planned, faults=faults, calm_ms=7_000, loses_servers=False))
    world.run()
    assert world.observer.violations == []
    assert (world.counts["clean stops"], world.counts["Reconfigure"]) == (4, 1)
    assert (world.observer.config.voters, len(world.observer.config.members)) == ({1, 2, 3}, 4)
