"""Measurements of a standalone server: throughput, watches, startup, recovery, and the cost of a large tree."""

import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from tools.bench import fanout
from tools.bench.measures import full_log, workloads
from tools.bench.measures.plan import (
    PARENTS,
    SIZE,
    Loads,
    MeasurePlan,
    alternating,
    measure_loads,
    progress,
    run_load,
    run_program,
    values_of,
    warm_up,
)
from tools.harness import load
from tools.harness.load_requests import Nodes, set_request
from tools.harness.report import BoundKind, Goal, LoadRow, ValueRow
from tools.harness.servers.under_test import RunningServer

SNAP_COUNT_OFTEN = 20_000
SNAP_COUNT_NEVER = 10_000_000
CHECKPOINT_BEGINS_S = 0.5
WATCHED_NODES = 100_000
WATCHERS = 100
FANOUTS = (1000, 5000)
RECOVERY_TXNS = 100_000
"""Txns to replay after the newest checkpoint. By default, both servers take the next checkpoint at this count."""
MEASURES = (
    "get", "set", "mix", "create", "fanout", "watches", "start", "big", "stall", "recovery", "purge", "workloads",
)  # fmt: skip

LOADS: Loads = (
    ("get", 1, 1, 1.3),
    ("get", 16, 1, 1.5),
    ("get", 100, 1, 2.2),
    ("get", 1000, 1, 2.0),
    ("get", 16, 16, 4.0),
    ("get", 100, 16, 6.0),
    ("set", 1, 1, 1.0),
    ("set", 16, 1, 1.2),
    ("set", 100, 1, 1.8),
    ("set", 16, 16, 2.2),
    ("set", 100, 16, 3.0),
    ("mix90", 100, 4, 2.5),
    ("create", 100, 4, 2.0),  # last, because it grows the tree
)
EMPTY_START = Goal(BoundKind.VALUE_AT_MOST, 0.35)
ONE_COMMAND = Goal(BoundKind.VALUE_AT_MOST, 0.2)
MEMORY = Goal(BoundKind.RATIO_AT_MOST, 0.5)
BIG_START = Goal(BoundKind.RATIO_AT_MOST, 0.4)
RECOVERY = Goal(BoundKind.RATIO_AT_MOST, 0.5)
FANOUT = Goal(BoundKind.RATIO_AT_MOST, 0.7)
WATCH_BYTES = Goal(BoundKind.VALUE_AT_MOST, 250)


def measure(plan: MeasurePlan, work: Path) -> list[LoadRow | ValueRow]:
    """Run the selected measurements."""
    rows: list[LoadRow | ValueRow] = [*workloads.measure(plan, work, 1), *measure_chosen_loads(plan, work)]
    for each in (full_log.measure, measure_fanout, measure_watches, measure_empty_start, measure_big_tree):
        rows += each(plan, work)
    return rows


def chosen_loads(plan: MeasurePlan) -> Loads:
    """Return the loads whose modes were selected."""
    return [entry for entry in LOADS if entry[0].removesuffix("90") in plan.only]


def measure_chosen_loads(plan: MeasurePlan, work: Path) -> list[LoadRow]:
    """Measure the throughput and latency of the selected loads."""
    chosen = chosen_loads(plan)
    if not chosen:
        return []
    with workloads.started(plan.programs(), work, 1) as servers:
        return measure_loads(plan, servers, chosen)


def measure_fanout(plan: MeasurePlan, work: Path) -> list[ValueRow]:
    """Measure the time from a setData until the last watcher is notified."""
    if "fanout" not in plan.only:
        return []
    rows = []
    with workloads.started(plan.programs(), work, 1) as servers:
        for server in servers:
            warm_up(plan, server, "state")  # It sets watches, and fires them.
        for conns in FANOUTS:
            row = ValueRow(f"last of {conns:,} watchers is told", "ms", FANOUT)
            progress(row.name)
            for index, server in alternating(servers, plan.rounds):
                values_of(row, index).append(run_program(server, "measure-watches", str(conns))["last_ms"])
            rows.append(row)
    return rows


def measure_watches(plan: MeasurePlan, work: Path) -> list[ValueRow]:
    """Measure the memory per watch. Apache is skipped, because a JVM's size does not reflect so small a change."""
    if "watches" not in plan.only:
        return []
    nodes = Nodes(WATCHED_NODES, PARENTS)
    row = ValueRow(f"memory of each of {nodes.count:,} watches", "bytes", WATCH_BYTES)
    progress(row.name)
    for program in plan.zkstores():
        with RunningServer(program, work / f"watches-{program.name}") as server:
            server.wait_until_serving()
            load.fill(server.address, nodes, SIZE)
    for index, program in alternating(plan.zkstores(), plan.rounds):
        with RunningServer(program, work / f"watches-{program.name}") as server:
            server.wait_until_serving(nodes.path(nodes.count - 1))
            server.wait_until_idle()
            with load.sessions([server.address], WATCHERS) as socks:
                fanout.read_all(socks, nodes, SIZE, watch=False)  # so that buffers have the size that reading takes
                before = server.memory()
                fanout.read_all(socks, nodes, SIZE, watch=True)
                grown_mib = server.memory().resident_mib - before.resident_mib
            values_of(row, index).append(grown_mib * (1 << 20) / nodes.count)
    return [row]


def measure_empty_start(plan: MeasurePlan, work: Path) -> list[ValueRow]:
    """Time startup on an empty directory, up to the first reply. Also time one `zkstore shell` command."""
    if "start" not in plan.only:
        return []
    progress("start with an empty directory")
    row, command = ValueRow("start, empty", "s", EMPTY_START), ValueRow("zkstore shell get /", "s", ONE_COMMAND)
    processor, memory = ValueRow("processor time until it is idle", "s"), ValueRow("memory, empty", "MiB")
    for number, (index, program) in enumerate(alternating(plan.programs(), plan.rounds)):
        with RunningServer(program, work / f"empty-{number}-{program.name}") as server:
            values_of(row, index).append(server.wait_until_serving())
            server.wait_until_idle()
            values_of(processor, index).append(server.processor_s())
            values_of(memory, index).append(server.memory().resident_mib)
            if program in plan.zkstores():
                values_of(command, index).append(time_command(server))
    return [row, processor, memory, command]


def time_command(server: RunningServer) -> float:
    """Return the seconds that one `zkstore shell` command against this server takes."""
    address = f"{server.address[0]}:{server.address[1]}"
    began_s = time.perf_counter()
    subprocess.run(
        [sys.executable, "-m", "zkstore", "shell", "-server", address, "get", "/"],
        cwd=server.program.code,
        stdout=subprocess.DEVNULL,
        check=True,
    )
    return time.perf_counter() - began_s


def measure_big_tree(plan: MeasurePlan, work: Path) -> list[ValueRow]:
    """Measure memory, startup, recovery and stalls with a large tree, which is filled once through the protocol."""
    if not {"big", "recovery", "stall"} & set(plan.only):
        return []
    nodes = Nodes(plan.big_nodes, PARENTS)
    homes = [work / f"big-{program.name}" for program in plan.programs()]
    rows = fill_big_tree(plan, homes, nodes)
    if "big" in plan.only:
        rows += measure_big_start(plan, homes, nodes)
    else:
        rows = []
    if "recovery" in plan.only:
        rows += measure_recovery(plan, homes, nodes)
    if "stall" in plan.only:
        rows += measure_stalls(plan, homes, nodes)
    return rows


def fill_big_tree(plan: MeasurePlan, homes: Sequence[Path], nodes: Nodes) -> list[ValueRow]:
    """Create the znodes, and measure the time and memory that this takes."""
    filling = ValueRow(f"{nodes.count:,} creates, one client", "s")
    resident = ValueRow(f"memory, {nodes.count:,} znodes", "MiB", MEMORY)
    anonymous = ValueRow("  of it anonymous", "MiB")
    is_compared = plan.theirs_is_release and "big" in plan.only  # Filling Apache even once takes minutes.
    for index, program in alternating(plan.programs(), plan.rounds if is_compared else 1):
        progress(f"{program.name}: create {nodes.count:,} znodes")
        shutil.rmtree(homes[index], ignore_errors=True)
        with RunningServer(program, homes[index]) as server:
            server.wait_until_serving()
            warm_up(plan, server, "lock")  # It creates znodes, and leaves none.
            began = time.perf_counter()
            load.fill(server.address, nodes, SIZE)
            values_of(filling, index).append(time.perf_counter() - began)
            memory = server.memory()
            values_of(resident, index).append(memory.resident_mib)
            values_of(anonymous, index).append(memory.anonymous_mib)
    return [filling, resident, anonymous]


def measure_big_start(plan: MeasurePlan, homes: Sequence[Path], nodes: Nodes) -> list[ValueRow]:
    """Time startup after a clean shutdown, until the last znode can be read. Also measure the memory afterwards."""
    progress("start with the filled directory")
    start = ValueRow(f"start, {nodes.count:,} znodes", "s", BIG_START)
    resident = ValueRow("memory after that start", "MiB", MEMORY)
    anonymous = ValueRow("  of it anonymous", "MiB")
    for index, program in alternating(plan.programs(), plan.rounds):
        with RunningServer(program, homes[index]) as server:
            values_of(start, index).append(server.wait_until_serving(nodes.path(nodes.count - 1)))
            server.wait_until_idle()
            memory = server.memory()
            values_of(resident, index).append(memory.resident_mib)
            values_of(anonymous, index).append(memory.anonymous_mib)
    return [start, resident, anonymous]


def measure_recovery(plan: MeasurePlan, homes: Sequence[Path], nodes: Nodes) -> list[ValueRow]:
    """Time startup after kill -9 with the longest possible log to replay, until the last znode can be read."""
    row = ValueRow(f"recovery, {nodes.count:,} znodes and {RECOVERY_TXNS:,} txns", "s", RECOVERY)
    written = [nodes.path(number * 7919 % nodes.count) for number in range(RECOVERY_TXNS)]
    for index, program in alternating(plan.programs(), plan.rounds):
        progress(f"{program.name}: recovery after kill -9")
        with RunningServer(program, homes[index], snap_count=SNAP_COUNT_NEVER) as server:
            server.wait_until_serving()
            with load.setup_session(server.address) as client:
                client.send_all((set_request(1, path, b"z" * SIZE) for path in written), (0,))
            server.kill()
        with RunningServer(program, homes[index], snap_count=SNAP_COUNT_OFTEN) as server:
            values_of(row, index).append(server.wait_until_serving(nodes.path(nodes.count - 1)))
            # The server now writes a checkpoint. Stopping would abort it, and leave these txns to the next round.
            time.sleep(CHECKPOINT_BEGINS_S)
            server.wait_until_idle()
    return [row]


def measure_stalls(plan: MeasurePlan, homes: Sequence[Path], nodes: Nodes) -> list[ValueRow]:
    """Measure how checkpoints delay writes: run the same load on the large tree with many checkpoints and with none."""
    with_p99 = ValueRow("set 100x4, p99 with checkpoints", "ms")
    without_p99 = ValueRow("  p99 without", "ms")
    factor = ValueRow("  p99 with ÷ without", "×")
    longest = ValueRow("  longest stall with checkpoints", "ms")
    longest_without = ValueRow("  longest stall without", "ms")
    for index, (program, home) in enumerate(zip(plan.programs(), homes, strict=True)):
        results = []
        for snap_count in (SNAP_COUNT_OFTEN, SNAP_COUNT_NEVER):
            progress(f"{program.name}: set on the filled tree, snapCount={snap_count}")
            with RunningServer(program, home, snap_count=snap_count) as server:
                server.wait_until_serving()
                warm_up(plan, server, "set")
                run_load(server, "set", 100, 4, 3.0, nodes)
                results.append(run_load(server, "set", 100, 4, plan.stall_seconds, nodes))
        often, never = results
        values_of(with_p99, index).append(often.p99_us / 1000)
        values_of(without_p99, index).append(never.p99_us / 1000)
        values_of(factor, index).append(often.p99_us / max(1, never.p99_us))
        values_of(longest, index).append(often.longest_us / 1000)
        values_of(longest_without, index).append(never.longest_us / 1000)
    return [with_p99, without_p99, factor, longest, longest_without]
