"""What all measurements share: the plan, the order of the servers' turns, and running the load generator."""

import json
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from tools.harness import load
from tools.harness.load_requests import Nodes
from tools.harness.report import BoundKind, Goal, LoadRow, ValueRow
from tools.harness.servers.ensemble_under_test import EnsembleUnderTest
from tools.harness.servers.under_test import CHECKOUT, RunningServer, ServerPair, ServerUnderTest, ServerUnderTestError

SIZE = 100
NODES = Nodes(1000)
PARENTS = 1000
MANY_WRITES = 10_000
WARM_UP_CONNECTIONS = 30
"""Java compiles what runs often, so its warm-up has many clients, even for a load of one."""

FIRST_WARM_UP_FACTOR = 3
"""The first load's warm-up is longer, because Java then compiles the code that all requests share."""


Subject = RunningServer | EnsembleUnderTest
Rows = Sequence[LoadRow | ValueRow]
Loads = Sequence[tuple[str, int, int, float]]
"""Each entry is (mode or workload, connections, requests in flight per connection, target ratio)."""


@dataclass(frozen=True, slots=True)
class MeasurePlan(ServerPair):
    """What to measure, for how long and how often. Apache runs each kind of load for `warm_up_s` before it counts."""

    only: tuple[str, ...]
    seconds: float
    rounds: int
    warm_up_s: float
    stall_seconds: float
    losses: int
    behind_txns: int
    big_nodes: int
    history_bytes: int
    theirs_is_release: bool = False
    first_run_s: float = 2.0  # Each load first runs unmeasured, to fill the caches.

    @property
    def warms_up_java(self) -> bool:
        """Whether the baseline is Apache, and gets a warm-up."""
        return self.theirs is not None and not self.theirs_is_release and self.warm_up_s > 0

    def zkstores(self) -> list[ServerUnderTest]:
        """Return the servers for a measurement that does not apply to Apache. This checkout comes first."""
        return self.programs() if self.theirs_is_release else [self.ours]


def alternating[T](subjects: Sequence[T], rounds: int) -> Iterator[tuple[int, T]]:
    """Yield (index, subject) once per round. The order alternates, because going first biases a result."""
    numbered = list(enumerate(subjects))
    for number in range(rounds):
        yield from reversed(numbered) if number % 2 else numbered


def load_name(mode: str, conns: int, depth: int, *, is_tls: bool = False) -> str:
    """Return a load's label in the table."""
    return f"{mode.removesuffix('90')} {conns}x{depth}" + " TLS" * is_tls


def progress(message: str) -> None:
    """Print a progress message to stderr. Only results go to stdout."""
    print(f"{time.strftime('%H:%M:%S')} {message}", file=sys.stderr, flush=True)


def values_of(row: ValueRow, index: int) -> list[float]:
    """Return the row's list of values for server `index`, where 0 is this checkout."""
    return row.theirs if index else row.ours


def run_load(
    subject: Subject, mode: str, conns: int, depth: int, seconds: float, nodes: Nodes = NODES, *, size: int = SIZE
) -> load.LoadResult:
    """Run one load in a separate process, over TLS if the servers have it."""
    settings = ["--size", str(size), "--nodes", str(nodes.count), "--parents", str(nodes.parents)]
    settings += ["--tls"] if subject.tls_addresses else []
    return load.LoadResult(**run_program(subject, "load", mode, str(conns), str(depth), str(seconds), *settings))


def run_round(subject: Subject, mode: str, conns: int, depth: int, seconds: float) -> load.LoadResult:
    """Run one load. After many writes, wait for any checkpoint to finish, so that it cannot slow the other server."""
    result = run_load(subject, mode, conns, depth, seconds)
    if mode != "get" and result.requests_per_s * seconds >= MANY_WRITES:
        subject.wait_until_idle()
    return result


def run_program(subject: Subject, program: str, *arguments: str) -> dict[str, Any]:
    """Run a load generator of `python -m tools`, and return its JSON output. Raise ServerUnderTestError if it fails."""
    addresses = ",".join(f"{host}:{port}" for host, port in subject.tls_addresses or subject.addresses)
    command = [sys.executable, "-m", "tools", program, addresses, *arguments, "--json"]
    done = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    if done.returncode:
        raise ServerUnderTestError(f"{subject.program.name}: {' '.join(arguments)} failed: {done.stderr.strip()}")
    figures: dict[str, Any] = json.loads(done.stdout)
    return figures


def warm_up(plan: MeasurePlan, subject: Subject, mode: str, *, is_first: bool = True) -> None:
    """If the subject is Apache, run a kind of load until Java has compiled it."""
    if plan.warms_up_java and subject.program.name != plan.ours.name:
        seconds = plan.warm_up_s * (2 if isinstance(subject, EnsembleUnderTest) else 1)  # Three JVMs share the cores.
        run_round(subject, mode, WARM_UP_CONNECTIONS, 1, seconds * (FIRST_WARM_UP_FACTOR if is_first else 1))


def measure_loads(plan: MeasurePlan, subjects: Sequence[Subject], loads: Loads) -> list[LoadRow]:
    """Run every load on the servers in turns, after Java's warm-up and a short run that fills each server's caches."""
    rows = []
    warmed: set[str] = set()
    for mode, conns, depth, bound in loads:
        name = load_name(mode, conns, depth, is_tls=bool(subjects[0].tls_addresses))
        row = LoadRow(name, Goal(BoundKind.RATIO_AT_LEAST, bound))
        progress(row.name)
        if mode not in warmed:
            warm_up(plan, subjects[-1], mode, is_first=not warmed)
            warmed.add(mode)
        for subject in subjects:
            run_round(subject, mode, conns, depth, min(plan.first_run_s, plan.seconds))
        for index, subject in alternating(subjects, plan.rounds):
            (row.theirs if index else row.ours).append(run_round(subject, mode, conns, depth, plan.seconds))
        rows.append(row)
    return rows
