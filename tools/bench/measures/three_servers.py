"""Measurements of a three-server ensemble: throughput, failover, follower catch-up, and failover with a large tree."""

import itertools
import signal
import time
from collections.abc import Callable
from pathlib import Path

from tools.bench.measures import failover, workloads
from tools.bench.measures.plan import (
    NODES,
    PARENTS,
    SIZE,
    Loads,
    MeasurePlan,
    Rows,
    alternating,
    measure_loads,
    progress,
    values_of,
    warm_up,
)
from tools.harness import load, report
from tools.harness.load_requests import Nodes, plain_requests
from tools.harness.report import BoundKind, Goal, LoadRow, ValueRow
from tools.harness.servers.ensemble_under_test import POLL_INTERVAL_S, SERVERS, EnsembleUnderTest
from tools.harness.servers.under_test import RESPONSE_TIMEOUT_S

LOADS: Loads = (
    ("set", 1, 1, 1.0),
    ("set", 15, 1, 1.2),
    ("set", 99, 1, 1.5),
    ("set", 99, 16, 1.5),
    ("get", 99, 1, 1.2),
    ("get", 99, 16, 2.0),
    ("mix90", 99, 4, 2.0),
)
MEASURES = ("loads", "failover", "catchup", "big", "workloads")
BASELINE_S = 3.0
"""How long a client writes undisturbed, as a baseline, before a follower starts to catch up."""

MEMORY = Goal(BoundKind.RATIO_AT_MOST, 0.6)
CATCH_UP = Goal(BoundKind.RATIO_AT_MOST, 0.5)
SLOWED = Goal(BoundKind.VALUE_AT_MOST, 1.1)
BIG_FACTOR = Goal(BoundKind.VALUE_AT_MOST, 1.2)


def measure(plan: MeasurePlan, work: Path) -> list[LoadRow | ValueRow]:
    """Run the selected measurements."""
    measures: dict[str, Callable[[MeasurePlan, Path], Rows]] = {
        "loads": measure_all_loads,
        "failover": failover.measure,
        "catchup": measure_catch_up,
        "big": measure_big,
    }
    rows: list[LoadRow | ValueRow] = [*workloads.measure(plan, work, SERVERS)]
    return rows + [row for name in plan.only if name in measures for row in measures[name](plan, work)]


def measure_all_loads(plan: MeasurePlan, work: Path) -> list[LoadRow | ValueRow]:
    """Run all loads, and measure the servers' memory afterwards."""
    memory = ValueRow("memory of the three after these loads", "MiB", MEMORY)
    with workloads.started(plan.programs(), work, SERVERS) as ensembles:
        rows = measure_loads(plan, ensembles, LOADS)
        for index, ensemble in enumerate(ensembles):
            values_of(memory, index).append(ensemble.memory().resident_mib)
    return [*rows, memory]


def measure_catch_up(plan: MeasurePlan, work: Path) -> list[LoadRow | ValueRow]:
    """Time a follower that is far behind, from its start until it serves everything that the leader has.

    A second run, a quarter as far behind, measures how much the catch-up slows a client that writes to the leader.
    """
    row = ValueRow(f"a follower {plan.behind_txns:,} txns behind, until in step", "s", CATCH_UP)
    slowed = ValueRow("  a write at the leader meanwhile ÷ before, median", "×", SLOWED)
    turns = alternating(plan.programs(), plan.rounds if plan.theirs_is_release else 1)
    for number, (index, program) in enumerate(turns):
        progress(f"{program.name}: leave a follower {plan.behind_txns:,} txns behind, twice")
        with EnsembleUnderTest(program, work / f"catchup-{number}-{program.name}") as ensemble:
            ensemble.wait_until_serving()
            warm_up(plan, ensemble, "set")
            leader, follower = leave_behind(ensemble, plan.behind_txns)
            values_of(row, index).append(catch_up(ensemble, leader, follower))
            leader, follower = leave_behind(ensemble, plan.behind_txns // 4)
            values_of(slowed, index).append(slowdown(ensemble, leader, follower))
    return [row, slowed]


def leave_behind(ensemble: EnsembleUnderTest, count: int) -> tuple[int, int]:
    """Stop one follower and commit `count` txns without it. Return the leader and that follower."""
    leader = ensemble.wait_until_serving()
    follower = (leader + 1) % len(ensemble.addresses)
    ensemble.kill(follower, signal.SIGTERM)
    ensemble.wait_for_exit(follower)
    write_many(ensemble.addresses[leader], count)
    return leader, follower


def catch_up(ensemble: EnsembleUnderTest, leader: int, follower: int) -> float:
    """Start the follower, and return the seconds until it has reached the leader's current zxid."""
    target = zxid_of(ensemble, leader)
    began = time.perf_counter()
    ensemble.start(follower)
    while (ensemble.srvr_field(follower, "Mode") or "") != "follower" or zxid_of(ensemble, follower) < target:
        time.sleep(POLL_INTERVAL_S)
    return time.perf_counter() - began


def slowdown(ensemble: EnsembleUnderTest, leader: int, follower: int) -> float:
    """Return a client's median write latency while the follower catches up, divided by the median before."""
    with failover.Writer(ensemble.addresses[leader]) as writer:
        time.sleep(BASELINE_S)
        began = time.perf_counter()
        seconds = catch_up(ensemble, leader, follower)
    steps = [(at, at - before) for before, at in itertools.pairwise(writer.answered)]
    calm = [step for at, step in steps if at < began]
    busy = [step for at, step in steps if began <= at < began + seconds]
    return report.median_or_zero(busy) / report.median_or_zero(calm)


def write_many(address: load.Address, count: int) -> None:
    """Commit `count` setData requests."""
    load.fill(address, NODES, SIZE)
    frames = itertools.cycle(plain_requests("set", NODES, SIZE))
    with load.setup_session(address) as client:
        client.send_all(itertools.islice(frames, count), (0,))


def zxid_of(ensemble: EnsembleUnderTest, number: int) -> int:
    """Return the last zxid that a server has applied, or -1 if it is not serving."""
    return int(ensemble.srvr_field(number, "Zxid", RESPONSE_TIMEOUT_S) or "-1", 16)


def measure_big(plan: MeasurePlan, work: Path) -> list[LoadRow | ValueRow]:
    """Compare failover with a large tree and with a small one. This is measured for zkstore only."""
    row = ValueRow(f"failover with {plan.big_nodes:,} znodes ÷ with 1,000", "×", BIG_FACTOR)
    for index, program in enumerate(plan.zkstores()):
        medians = []
        for count in (NODES.count, plan.big_nodes):
            progress(f"{program.name}: lose the leader {plan.losses} times with {count:,} znodes")
            with EnsembleUnderTest(program, work / f"big-{count}-{program.name}") as ensemble:
                leader = ensemble.wait_until_serving()
                load.fill(ensemble.addresses[leader], Nodes(count, PARENTS if count > NODES.count else 0), SIZE)
                waits_s = [failover.change_leader(ensemble, failover.KILL)[0] for _ in range(plan.losses)]
                medians.append(report.median_or_zero(waits_s))
        values_of(row, index).append(medians[1] / medians[0])
    return [row]
