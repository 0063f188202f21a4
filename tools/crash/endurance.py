"""Writes to a server for a long time, and reports its latency, disk use and memory use minute by minute.

    python -m tools test-endurance --minutes 20
    python -m tools test-endurance --minutes 20 --rate 3000 --size 1000 --history 512M
    python -m tools test-endurance --churn --minutes 30

The tool starts its own server in a temporary directory. Each connection creates, sets and deletes its own znodes, at
full speed or at a given rate. With a rate, latency counts from when a request was due, so that a stalled server is also
charged for the requests that it delayed (no coordinated omission).

The verdict compares the medians of the run's thirds, so that no single minute decides. The tool exits with 0 if the
last third's p99 is at most 1.5 times the first third's, disk use stayed within its budget, and memory did not grow
after the middle third. Otherwise it exits with 1, or with 2 if the run is too short to judge.

With --churn, the tool checks the memory of an ensemble whose clients come and go instead; see `churn`.
"""

import argparse
import json
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from itertools import count
from pathlib import Path
from random import Random
from statistics import median
from typing import Final

from tools.bench.workloads.session import Counts, PlainSession
from tools.bench.workloads.sockets import Clients, connected
from tools.crash import churn
from tools.harness import load
from tools.harness.load_requests import create_request, delete_request, set_request
from tools.harness.servers import under_test
from tools.harness.servers.under_test import RunningServer, ServerUnderTestError, scratch
from zkstore.settings.plain import byte_count
from zkstore.storage.durable_files import disk_usage_bytes

_ROOT: Final = b"/endurance"
_MIX: Final = ("set", "set", "set", "create", "delete")
_MIB: Final = 1 << 20
_WRITE_OPTIONS: Final = ("connections", "depth", "nodes", "size", "history", "interval")

P99_GROWTH_MAX: Final = 1.5
MEMORY_GROWTH_MAX: Final = 1.1
MEMORY_SLACK_MIB: Final = 16.0
CHECKPOINT_TXNS: Final = 100_000
TXN_BYTES: Final = 600
"""The disk budget per txn besides its data: its path and fields, and its share of a segment and a page."""


@dataclass(frozen=True, slots=True)
class Minute:
    """One row of the report: throughput, latency and the server's resource use."""

    number: int
    requests_per_s: float
    p50_ms: float
    p99_ms: float
    longest_ms: float
    disk_mib: float
    resident_mib: float
    anonymous_mib: float
    written_mib: float

    def line(self) -> str:
        """Format the row."""
        return (
            f"{self.number:>6} {self.requests_per_s:>10,.0f} {self.p50_ms:>9.2f} {self.p99_ms:>9.2f}"
            f" {self.longest_ms:>9.1f} {self.disk_mib:>9,.0f} {self.resident_mib:>9,.0f} {self.anonymous_mib:>10,.0f}"
            f" {self.written_mib:>11,.0f}"
        )


HEAD: Final = "minute requests/s    p50 ms    p99 ms   longest  disk MiB  resident  anonymous     written"


def writes(number: int, nodes: int, size: int) -> Iterator[bytes]:
    """Yield one connection's requests. None can fail, because they run in order and on its own znodes."""
    random, living = Random(number), list[bytes]()
    for made in count():
        kind = random.choice(_MIX) if living else "create"
        if kind == "create" and len(living) < nodes:
            living.append(b"%b/c%03d-%08d" % (_ROOT, number, made))
            yield create_request(1, living[-1], random.randbytes(size))
        elif kind == "delete":
            yield delete_request(1, living.pop(random.randrange(len(living))))
        else:
            yield set_request(1, random.choice(living), random.randbytes(size))


def watch(server: RunningServer, data: Path, clients: Clients, options: argparse.Namespace) -> Iterator[Minute]:
    """Run the load, and yield the measurements of each minute."""
    if not options.rate:
        clients.start()
    for number in range(1, round(options.minutes * 60 / options.interval) + 1):
        began_s = time.perf_counter()
        until_s = began_s + options.interval
        took_us = clients.pace_until(until_s, options.rate) if options.rate else clients.drive_until(until_s)
        elapsed_s = time.perf_counter() - began_s
        memory = server.memory()
        yield Minute(
            number,
            sum(took_us.values()) / elapsed_s,
            load.percentile(took_us, 0.5) / 1000,
            load.percentile(took_us, 0.99) / 1000,
            max(took_us, default=0) / 1000,
            disk_usage_bytes(data) / _MIB,
            memory.resident_mib,
            memory.anonymous_mib,
            server.written_bytes() / _MIB,
        )


@dataclass(frozen=True, slots=True)
class EnduranceVerdict:
    """The evaluation of a whole run.

    Attributes:
        p99_growth: the median p99 of the run's last third, divided by that of its first third.
        disk_mib, budget_mib: the peak disk use, and its limit.
        memory_growth: the median anonymous memory of the last third, divided by that of the middle third.
    """

    p99_growth: float
    disk_mib: float
    budget_mib: float
    memory_growth: float
    is_flat: bool

    @property
    def is_well(self) -> bool:
        """Whether all goals were met."""
        return self.p99_growth <= P99_GROWTH_MAX and self.disk_mib <= self.budget_mib and self.is_flat

    def text(self) -> str:
        """Format the verdict."""
        flat = "flat" if self.is_flat else "it grows"
        return (
            f"median p99 of the last third / of the first: {self.p99_growth:.2f} (goal: at most {P99_GROWTH_MAX})\n"
            f"disk: {self.disk_mib:,.0f} MiB at most, of a budget of {self.budget_mib:,.0f} MiB\n"
            f"median anonymous memory of the last third / of the middle: {self.memory_growth:.2f} ({flat})"
        )


def verdict(minutes: Sequence[Minute], budget_mib: float) -> EnduranceVerdict:
    """Evaluate a run of at least three minutes."""
    third = len(minutes) // 3
    first = minutes[1 : third + 1]  # In the very first minute, the tree is still filling.
    middle = minutes[third:-third]
    last = minutes[-third:]
    p99_growth = median(each.p99_ms for each in last) / median(each.p99_ms for each in first)
    # Use anonymous memory. Resident memory includes the mapped log, which grows until history reaches its limit.
    middle_mib = median(each.anonymous_mib for each in middle)
    last_mib = median(each.anonymous_mib for each in last)
    growth = last_mib / middle_mib
    is_flat = last_mib <= middle_mib * MEMORY_GROWTH_MAX + MEMORY_SLACK_MIB
    return EnduranceVerdict(p99_growth, max(minute.disk_mib for minute in minutes), budget_mib, growth, is_flat)


def budget_bytes(options: argparse.Namespace) -> int:
    """Return the disk budget: history, the txns since the checkpoint, and copies of the tree.

    The txns accumulate while the next checkpoint becomes due and is written. The tree is stored as the checkpoint,
    again while that is rewritten, and as the snapshot that is always kept, together with the log since then.
    """
    of_one = options.size + TXN_BYTES
    tree = options.connections * options.nodes * of_one
    total: int = options.history + 3 * CHECKPOINT_TXNS * of_one + 4 * tree
    return total


def main(arguments: Sequence[str]) -> int:
    parser = _parser()
    options = parser.parse_args(arguments)
    for name in _WRITE_OPTIONS if options.churn else ("days",):
        if getattr(options, name) != parser.get_default(name):
            parser.error(f"--{name} has no effect {'with' if options.churn else 'without'} --churn")
    if options.churn:
        return churn.run(options.days, options.minutes, options.rate, options.work_dir, options.json)
    if round(options.minutes * 60 / options.interval) < 3:
        print("endurance: run at least three minutes: the thirds of the run are compared", file=sys.stderr)
        return 2
    minutes = []
    try:
        with scratch(options.work_dir) as home:
            settings = {"zkstore.historyBytesMax": str(options.history)}
            with RunningServer(under_test.zkstore(), home, snap_count=CHECKPOINT_TXNS, settings=settings) as server:
                server.wait_until_serving()
                with load.setup_session(server.address) as caller:
                    caller.create_all(iter([_ROOT]), b"")
                counts = Counts()
                frames = (writes(number, options.nodes, options.size) for number in range(options.connections))
                sessions = [PlainSession(each, options.depth, counts) for each in frames]
                with connected(server.addresses, sessions, counts) as clients:
                    print(HEAD, flush=True)
                    for minute in watch(server, home / "data", clients, options):
                        minutes.append(minute)
                        print(minute.line(), flush=True)
    except (ServerUnderTestError, load.LoadError, OSError) as error:
        print(f"endurance: {error}", file=sys.stderr)
        return 1
    found = verdict(minutes, budget_bytes(options) / _MIB)
    print(found.text())
    if options.json:
        figures = {"minutes": [asdict(minute) for minute in minutes], "verdict": asdict(found)}
        options.json.write_text(json.dumps(figures, indent=1) + "\n")
    return 0 if found.is_well else 1


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Write for a long time, and check that latency, memory and disk use stay flat.",
        epilog="example: python -m tools test-endurance --minutes 20 --rate 3000",
    )
    parser.add_argument(
        "--minutes", type=float, default=20.0, metavar="M", help="duration; with --churn, its limit (default 20)"
    )
    parser.add_argument(
        "--churn", action="store_true", help="check the memory of three servers whose clients come and go instead"
    )
    parser.add_argument(
        "--days",
        type=float,
        default=churn.MONTH_DAYS,
        metavar="N",
        help=f"with --churn, the days of a small service's work to do (default {churn.MONTH_DAYS})",
    )
    parser.add_argument(
        "--rate",
        type=float,
        default=0.0,
        metavar="N",
        help="total requests per second; with --churn, sessions per second (default: unlimited)",
    )
    parser.add_argument(
        "--connections", type=load.positive, default=32, metavar="N", help="client connections (default 32)"
    )
    parser.add_argument(
        "--depth", type=load.positive, default=4, metavar="N", help="requests in flight per connection (default 4)"
    )
    parser.add_argument(
        "--nodes", type=load.positive, default=500, metavar="N", help="most znodes per connection (default 500)"
    )
    parser.add_argument("--size", type=load.positive, default=1_000, metavar="N", help="bytes of data (default 1000)")
    parser.add_argument(
        "--history", type=byte_count, default=1 << 30, metavar="SIZE", help="zkstore.historyBytesMax (default 1G)"
    )
    parser.add_argument("--interval", type=float, default=60.0, metavar="S", help="seconds per row (default 60)")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write a JSON report to this file")
    parser.add_argument("--work-dir", type=Path, metavar="DIR", help="directory for the server's temporary data")
    return parser
