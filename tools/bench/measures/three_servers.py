"""Measurements of a three-server ensemble: throughput, failover, follower catch-up, and failover with a large tree."""

from __future__ import annotations

import itertools
import signal
import threading
import time
from contextlib import ExitStack
from pathlib import Path

from tools.bench.measures import workloads
from tools.bench.measures.plan import (
    NODES,
    PARENTS,
    SIZE,
    Loads,
    MeasurePlan,
    alternating,
    measure_loads,
    progress,
    values_of,
    warm_up,
)
from tools.harness import load, report
from tools.harness.load_requests import Nodes, set_request
from tools.harness.report import BoundKind, Goal, LoadRow, ValueRow
from tools.harness.servers.ensemble_under_test import POLL_INTERVAL_S, SERVERS, EnsembleUnderTest
from tools.harness.servers.under_test import RESPONSE_TIMEOUT_S, ServerUnderTestError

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
SETTLE_S = 1.0
"""How long to wait between two failovers, once all three servers are serving."""

BASELINE_S = 3.0
"""How long a client writes undisturbed, as a baseline, before a follower starts to catch up."""

MEMORY = Goal(BoundKind.RATIO_AT_MOST, 0.6)
KILLED = Goal(BoundKind.RATIO_AT_MOST, 0.5)
KILLED_S = Goal(BoundKind.VALUE_AT_MOST, 0.3)
STOPPED_S = Goal(BoundKind.VALUE_AT_MOST, 0.15)
CATCH_UP = Goal(BoundKind.RATIO_AT_MOST, 0.5)
SLOWED = Goal(BoundKind.VALUE_AT_MOST, 1.1)
BIG_FACTOR = Goal(BoundKind.VALUE_AT_MOST, 1.2)


def measure(plan: MeasurePlan, work: Path) -> list[LoadRow | ValueRow]:
    """Run the selected measurements."""
    measures = {
        "loads": measure_all_loads,
        "failover": measure_failover,
        "catchup": measure_catch_up,
        "big": measure_big,
    }
    rows: list[LoadRow | ValueRow] = [*workloads.measure(plan, work, SERVERS)]
    return rows + [row for name in plan.only if name in measures for row in measures[name](plan, work)]


def measure_all_loads(plan: MeasurePlan, work: Path) -> list[LoadRow | ValueRow]:
    """Run all loads, and measure the servers' memory afterwards."""
    memory = ValueRow("memory of the three after these loads", "MiB", MEMORY)
    with ExitStack() as stack:
        ensembles = [stack.enter_context(EnsembleUnderTest(c, work / f"loads-{c.name}")) for c in plan.programs()]
        for ensemble in ensembles:
            ensemble.wait_until_serving()
        rows = measure_loads(plan, ensembles, LOADS)
        for index, ensemble in enumerate(ensembles):
            values_of(memory, index).append(ensemble.memory().resident_mib)
    return [*rows, memory]


def measure_failover(plan: MeasurePlan, work: Path) -> list[LoadRow | ValueRow]:
    """Repeatedly kill the leader and shut it down cleanly, and time each failover."""
    killed = ValueRow("leader killed: until a new connection's first write", "s", KILLED)
    in_seconds = ValueRow("  the same, in seconds", "s", KILLED_S)
    stopped = ValueRow("leader stopped in order: longest time without a write", "s", STOPPED_S)
    for index, program in enumerate(plan.programs()):
        progress(f"{program.name}: lose the leader {2 * plan.losses} times")
        with EnsembleUnderTest(program, work / f"failover-{program.name}") as ensemble:
            losses = [(killed, time_to_write_after_kill), (stopped, gap_of_a_clean_shutdown)] * plan.losses
            for number, (row, lose_leader) in enumerate(losses):
                ensemble.wait_until_serving()
                warm_up(plan, ensemble, "set", is_first=not number)  # Each loss starts a new JVM.
                values_of(row, index).append(lose_leader(ensemble))
    in_seconds.ours, in_seconds.theirs = killed.ours, killed.theirs
    return [killed, in_seconds, stopped]


def time_to_write_after_kill(ensemble: EnsembleUnderTest) -> float:
    """Return the seconds from kill -9 of the leader until another server acknowledges a write on a new connection."""
    leader = ensemble.wait_until_serving()
    time.sleep(SETTLE_S)
    began = time.perf_counter()
    ensemble.kill(leader, signal.SIGKILL)
    ensemble.wait_for_a_write(but=leader)
    seconds = time.perf_counter() - began
    ensemble.wait_for_exit(leader)
    ensemble.start(leader)
    return seconds


def gap_of_a_clean_shutdown(ensemble: EnsembleUnderTest) -> float:
    """Send the leader SIGTERM while a client writes to each follower. Return the longest gap between replies."""
    leader = ensemble.wait_until_serving()
    time.sleep(SETTLE_S)
    answered: list[float] = []
    is_over = threading.Event()
    writers = [
        threading.Thread(target=write_in_loop, args=(address, answered, is_over))
        for number, address in enumerate(ensemble.addresses)
        if number != leader
    ]
    for writer in writers:
        writer.start()
    time.sleep(SETTLE_S)
    began = time.perf_counter()
    ensemble.kill(leader, signal.SIGTERM)
    ensemble.wait_for_exit(leader)
    ensemble.wait_for_a_write(but=leader)
    time.sleep(SETTLE_S)
    is_over.set()
    for writer in writers:
        writer.join()
    times = sorted(moment for moment in answered if moment > began)
    ensemble.start(leader)
    return max(after - before for before, after in zip([began, *times], times, strict=False))


def write_in_loop(address: load.Address, answered: list[float], is_over: threading.Event) -> None:
    """Set a znode in a loop, reconnecting as needed, and append the time of each reply to `answered`."""
    while not is_over.is_set():
        try:
            load.fill(address, Nodes(1, listed=1), SIZE)
            with load.setup_session(address) as client:
                client.sock.settimeout(load.REPLY_TIMEOUT_S)
                while not is_over.is_set():
                    error, _ = client.call(set_request(1, NODES.path(0), b"x"))
                    if not error:
                        answered.append(time.perf_counter())
        except (OSError, load.LoadError):
            time.sleep(0.005)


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
    answered: list[float] = []
    is_over = threading.Event()
    writer = threading.Thread(target=write_in_loop, args=(ensemble.addresses[leader], answered, is_over))
    writer.start()
    time.sleep(BASELINE_S)
    began = time.perf_counter()
    seconds = catch_up(ensemble, leader, follower)
    is_over.set()
    writer.join()
    steps = [(at, at - before) for before, at in itertools.pairwise(answered)]
    calm = [step for at, step in steps if at < began]
    busy = [step for at, step in steps if began <= at < began + seconds]
    return report.median_or_zero(busy) / report.median_or_zero(calm)


def write_many(address: load.Address, count: int) -> int:
    """Commit at least `count` setData requests, and return the exact number."""
    load.fill(address, NODES, SIZE)
    done = 0
    with load.setup_session(address) as client:
        frames = [set_request(1, NODES.path(number), b"y" * SIZE) for number in range(NODES.count)]
        chunk = b"".join(frames)
        client.sock.sendall(chunk)
        while done < count:
            client.sock.sendall(chunk)
            for _ in frames:
                if client.receive()[1]:
                    raise ServerUnderTestError("a set failed")
            done += len(frames)
        for _ in frames:
            client.receive()
    return done + len(frames)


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
                medians.append(report.median_or_zero([time_to_write_after_kill(ensemble) for _ in range(plan.losses)]))
        values_of(row, index).append(medians[1] / medians[0])
    return [row]
