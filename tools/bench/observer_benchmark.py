"""Measures `zkstore observe` on a three-server Apache ensemble: its initial sync, and its replication lag.

    python -m tools bench-observer-sync
    python -m tools bench-observer-sync --znodes 100000 --rounds 1 --lag-seconds 0

The ensemble starts with all znodes. Each round starts an observer on an empty directory, and measures wall time, CPU
time and peak memory until a client can read the last znode from it. Then a client writes to the leader, and the lag is
measured on the observer and, for comparison, on one of Apache's followers.

With --zkstore-command, another version takes turns with this one:

    --zkstore-command "env PYTHONPATH=/other/checkout python -m zkstore serve"
"""

import argparse
import shlex
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from tools.bench import lag
from tools.bench.measures.plan import PARENTS, SIZE, progress
from tools.harness import load
from tools.harness.load_requests import Nodes
from tools.harness.servers import apache_data, apache_ensemble, under_test
from tools.harness.servers.ensemble_under_test import SERVERS, EnsembleUnderTest
from tools.harness.servers.under_test import RunningServer, ServerUnderTest, ServerUnderTestError, scratch

_HEAP_MIB_MIN = 256
_HEAP_BYTES_PER_ZNODE = 1_000
_LONG_TIMEOUTS = {"tickTime": "2000", "syncLimit": "10"}
"""Generous timeouts. No faults are injected here, so a timeout could only come from a busy machine."""

_POLL_S = 0.05
"""Poll rarely, so that polling does not slow the observer's sync."""


def main(arguments: Sequence[str]) -> int:
    """Measure and print the results. Return 1 if a server failed."""
    options = parser().parse_args(arguments)
    observers = [under_test.zkstore()]
    if options.zkstore_command:
        observers.append(ServerUnderTest("other", options.zkstore_command))
    nodes = Nodes(options.znodes, PARENTS)
    heap_mib = _HEAP_MIB_MIN + (nodes.count * _HEAP_BYTES_PER_ZNODE >> 20)
    try:
        with scratch(options.work_dir) as work, ExitStack() as stack:
            ensemble = apache_ensemble.ensemble(
                work / "apache", options.version_command, _LONG_TIMEOUTS, heap_mib=heap_mib
            )
            progress(f"three servers with {nodes.count:,} znodes")
            apache_data.write([ensemble.data_dir(number) for number in range(SERVERS)], nodes, SIZE)
            stack.enter_context(ensemble)
            ensemble.wait_until_serving()
            for number in range(options.rounds):
                for observer in observers:
                    home = work / f"{observer.name}-{number}"
                    print(measure(observer, home, ensemble, nodes, options), flush=True)
    except (ServerUnderTestError, load.LoadError, OSError) as error:
        print(f"observer_benchmark: {error}", file=sys.stderr)
        return 1
    return 0


def measure(
    observer: ServerUnderTest, home: Path, ensemble: EnsembleUnderTest, nodes: Nodes, options: argparse.Namespace
) -> str:
    """Start, measure and stop one observer. Return the results as text."""
    servers = ",".join(f"{host}:{port}" for host, port in ensemble.quorum_addresses)
    with RunningServer(observer, home, settings={"zkstore.observe": servers}) as running:
        seconds = running.wait_until_serving(nodes.path(nodes.count - 1), _POLL_S)
        text = (
            f"{observer.name}: in sync after {seconds:.1f} s and {running.processor_s():.1f} s of CPU time, "
            f"peak memory {running.peak_mib():.0f} MiB"
        )
        if options.lag_seconds:
            leader = ensemble.wait_until_serving()
            readers = {observer.name: running.address, "follower": ensemble.addresses[(leader + 1) % SERVERS]}
            for name, address in readers.items():
                found = lag.run(ensemble.addresses[leader], address, options.per_second, options.lag_seconds)
                text += f"\n  lag at {name}: {found.line()}"
        return text


def parser() -> argparse.ArgumentParser:
    """Build the argument parser."""
    arguments = argparse.ArgumentParser(
        description="Measure the initial sync and the replication lag of an observer of Apache ZooKeeper.",
        epilog="example: python -m tools bench-observer-sync --znodes 100000 --rounds 1",
    )
    arguments.add_argument("--znodes", type=load.positive, default=1_000_000, help="tree size (default 1000000)")
    arguments.add_argument("--rounds", type=load.positive, default=3, help="observers to start in turn (default 3)")
    arguments.add_argument(
        "--per-second", type=load.positive, default=10_000, help="write rate at the leader (default 10000)"
    )
    arguments.add_argument(
        "--lag-seconds", type=float, default=10, help="duration of the writes; 0 for none (default 10)"
    )
    arguments.add_argument("--work-dir", type=Path, help="directory for the servers' temporary data")
    arguments.add_argument(
        "--zkstore-command", type=shlex.split, help="another version to compare with; a zoo.cfg is appended"
    )
    apache_ensemble.add_version_command(arguments)
    return arguments
