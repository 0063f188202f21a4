"""Measures how long a light client waits while others keep the server busy, for zkstore and for Apache ZooKeeper.

    python -m tools bench-fairness
    python -m tools bench-fairness --only listings,mirrors --scale 10 --no-apache

Each of the `heavy_loads` gets a new server, and first runs at a fraction of its size to warm that up. The bystander is
a process of its own, which sends a get and a set every few milliseconds. The result is a Markdown table.
With `--servers 3`, the load is at the leader, and the bystander at a follower.
"""

import argparse
import multiprocessing
import sys
import time
from collections import Counter
from collections.abc import Sequence
from multiprocessing.connection import Connection
from pathlib import Path
from typing import NamedTuple

from tools.bench.heavy_loads import LOADS, HeavyLoad, Job
from tools.bench.measures.workloads import started
from tools.harness import load, report
from tools.harness.command_line import subset_parser
from tools.harness.load import Address, LoadError
from tools.harness.load_requests import GET_DATA, read_request, set_request
from tools.harness.servers import apache_ensemble, under_test
from tools.harness.servers.ensemble_under_test import EnsembleUnderTest
from tools.harness.servers.under_test import ServerUnderTest, ServerUnderTestError

PATH = b"/bystander"
PAUSE_S = 0.003
AFTERMATH_S = 0.3
"""The bystander stays this long after the job, because a server may clean up after its last reply."""
WARM_UP_PARTS = 5
WARM_UP_REQUESTS = 2_000


class Waits(NamedTuple):
    """The bystander's waits during one job, and the job's duration."""

    p99_ms: float
    longest_ms: float
    job_s: float


def stand_by(address: Address, parent: Connection) -> None:
    """Send light requests until the parent says stop, and then send it a histogram of the waits in µs."""
    waits: Counter[int] = Counter()
    frames = read_request(1, GET_DATA, PATH), set_request(1, PATH, b"x" * 100)
    with load.setup_session(address) as session:
        session.create_all(iter([PATH]), b"")
        session.send_all(iter(frames * (WARM_UP_REQUESTS // 2)), (0,))
        parent.send(None)
        while not (waits and parent.poll(PAUSE_S)):
            for frame in frames:
                began_s = time.perf_counter()
                if error := session.call(frame)[0]:
                    raise LoadError(f"the bystander got error {error}")
                waits[round((time.perf_counter() - began_s) * 1e6)] += 1
    parent.send(waits)


def duration_s(job: Job) -> float:
    """Run a job, and return how long it took."""
    began_s = time.perf_counter()
    job()
    return time.perf_counter() - began_s


def beside_bystander(address: Address, job: Job) -> Waits:
    """Run a job beside a bystander. Raise LoadError if either fails."""
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    process = context.Process(target=stand_by, args=(address, theirs))
    process.start()
    theirs.close()
    try:
        ours.recv()
        job_s = duration_s(job)
        time.sleep(AFTERMATH_S)
        ours.send(None)
        waits = ours.recv()
    except EOFError:
        raise LoadError("the bystander failed") from None
    finally:
        process.kill()
        process.join()
        ours.close()
    return Waits(load.percentile(waits, 0.99) / 1000, max(waits) / 1000, job_s)


def measure(
    program: ServerUnderTest, heavy: HeavyLoad, size: int, options: argparse.Namespace, *, is_alone: bool = False
) -> Waits | None:
    """Run one load on new servers, with a bystander unless it `is_alone`. If it fails, say why and return None."""
    try:
        with under_test.scratch(options.work_dir) as home, started([program], home, options.servers) as [servers]:
            leader = servers.wait_until_serving() if isinstance(servers, EnsembleUnderTest) else 0
            address, bystanders_address = servers.addresses[leader], servers.addresses[leader - 1]
            with heavy.prepare(address, b"/warm", max(1, size // WARM_UP_PARTS)) as job:
                job()
            with heavy.prepare(address, b"/load", size) as job:
                servers.wait_until_idle()
                return Waits(0, 0, duration_s(job)) if is_alone else beside_bystander(bystanders_address, job)
    except (ServerUnderTestError, LoadError, OSError) as error:
        print(f"bystander: {program.name}, {heavy.title.format(size)}: {error}", file=sys.stderr)
        return None


def cells(waits: Waits | None) -> list[str]:
    """Format one server's part of a row."""
    return ["failed", "", ""] if waits is None else [f"{waits[0]:,.1f}", f"{waits[1]:,.0f}", f"{waits[2]:.2f}"]


def parser() -> argparse.ArgumentParser:
    """Build the argument parser."""
    arguments = argparse.ArgumentParser(
        description="Measure how long a light client waits beside heavy ones, and compare with Apache ZooKeeper.",
        epilog="example: python -m tools bench-fairness --only listings,counts --no-apache",
    )
    arguments.add_argument("--only", type=subset_parser(list(LOADS)), default=LOADS, help=f"any of {','.join(LOADS)}")
    arguments.add_argument("--scale", type=float, default=1.0, help="multiply each load's size by this (default 1)")
    arguments.add_argument("--servers", type=int, choices=(1, 3), default=1, help="the number of servers (default 1)")
    arguments.add_argument("--alone", action="store_true", help="also time zkstore's jobs without a bystander")
    arguments.add_argument("--pure", action="store_true", help="disable this checkout's C extension")
    arguments.add_argument("--no-apache", action="store_true", help="measure only zkstore")
    arguments.add_argument("--work-dir", type=Path, help="directory for the servers' temporary data")
    apache_ensemble.add_version_command(arguments)
    return arguments


def main(arguments: Sequence[str]) -> int:
    """Measure and print the table. Return 1 if a load failed on zkstore."""
    options = parser().parse_args(arguments)
    ours = under_test.zkstore(is_pure=options.pure)
    theirs = None if options.no_apache else under_test.apache(options.version_command)
    head, rows, has_failed = ["meanwhile"], [], False
    for program in under_test.ServerPair(ours, theirs).programs():
        head += [f"{program.name}: p99, ms", "longest, ms", "job, s"]
    head += ["zkstore: job alone, s"] * options.alone
    for name in options.only:
        heavy = LOADS[name]
        size = max(1, round(heavy.size * options.scale))
        waits = measure(ours, heavy, size, options)
        has_failed |= waits is None
        row = [heavy.title.format(size), *cells(waits)]
        if theirs is not None:
            row += ["", "", ""] if heavy.is_ours_only else cells(measure(theirs, heavy, size, options))
        if options.alone:
            alone = measure(ours, heavy, size, options, is_alone=True)
            has_failed |= alone is None
            row.append("failed" if alone is None else f"{alone.job_s:.2f}")
        print(" ".join(row), file=sys.stderr)
        rows.append(row)
    print(report.table(head, rows))
    return int(has_failed)
