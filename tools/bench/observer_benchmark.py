"""Measures `zkstore observe` beside three of Apache's servers: how soon it is in step, and how far behind it stays.

    python tools/observer_benchmark.py
    python tools/observer_benchmark.py --znodes 100000 --rounds 1 --lag-seconds 0

The ensemble begins with all znodes. In each round an observer starts with an empty directory: measured are the time
from its start until a client has read the last znode there, and the processor time and the most memory until then. Then
a client sets znodes at the leader, and the time until they can be read is measured at the observer and, for comparison,
at one of Apache's own followers.

With --zkstore-command, another version takes turns with this one:

    --zkstore-command "env PYTHONPATH=/other/checkout python -m zkstore serve"
"""

from __future__ import annotations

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
from tools.harness.servers.ensemble_under_test import SERVERS, ContestingEnsemble
from tools.harness.servers.under_test import Contestant, ContestantError, RunningServer, scratch

_HEAP_MIB_MIN = 256
_HEAP_BYTES_A_ZNODE = 1_000
_PATIENT = {"tickTime": "2000", "syncLimit": "10"}
"""Nothing fails here but by a machine that is busy."""

_POLL_S = 0.05
"""An observer that joins has better to do than to answer whether it serves."""


def main(arguments: Sequence[str]) -> int:
    """Measure and print; 1 if a server failed."""
    options = parser().parse_args(arguments)
    observers = [under_test.zkstore()]
    if options.zkstore_command:
        observers.append(Contestant("other", options.zkstore_command))
    nodes = Nodes(options.znodes, PARENTS)
    heap_mib = _HEAP_MIB_MIN + (nodes.count * _HEAP_BYTES_A_ZNODE >> 20)
    try:
        with scratch(options.work_dir) as work, ExitStack() as stack:
            ensemble = apache_ensemble.ensemble(work / "apache", options.version_command, _PATIENT, heap_mib=heap_mib)
            progress(f"three servers with {nodes.count:,} znodes")
            apache_data.write([ensemble.data_dir(number) for number in range(SERVERS)], nodes, SIZE)
            stack.enter_context(ensemble)
            ensemble.wait_until_serving()
            for number in range(options.rounds):
                for observer in observers:
                    home = work / f"{observer.name}-{number}"
                    print(measure(observer, home, ensemble, nodes, options), flush=True)
    except (ContestantError, load.LoadError, OSError) as error:
        print(f"observer_benchmark: {error}", file=sys.stderr)
        return 1
    return 0


def measure(
    observer: Contestant, home: Path, ensemble: ContestingEnsemble, nodes: Nodes, options: argparse.Namespace
) -> str:
    """One observer from its beginning to its end; its figures."""
    servers = ",".join(f"{host}:{port}" for host, port in ensemble.quorum_addresses)
    with RunningServer(observer, home, settings={"zkstore.observe": servers}) as running:
        seconds = running.wait_until_answers(nodes.path(nodes.count - 1), _POLL_S)
        figures = (
            f"{observer.name}: in step after {seconds:.1f} s, {running.processor_s():.1f} s of them on a processor, "
            f"with {running.peak_mib():.0f} MiB at the most"
        )
        if options.lag_seconds:
            leader = ensemble.wait_until_serving()
            readers = {observer.name: running.address, "follower": ensemble.addresses[(leader + 1) % SERVERS]}
            for name, address in readers.items():
                found = lag.run(ensemble.addresses[leader], address, options.per_second, options.lag_seconds)
                figures += f"\n  lag at {name}: {found.line()}"
        return figures


def parser() -> argparse.ArgumentParser:
    """The command line."""
    arguments = argparse.ArgumentParser(
        description="Measure how soon an observer of Apache ZooKeeper is in step, and how far behind it stays.",
        epilog="example: python tools/observer_benchmark.py --znodes 100000 --rounds 1",
    )
    arguments.add_argument("--znodes", type=load.positive, default=1_000_000, help="in the tree (default 1000000)")
    arguments.add_argument("--rounds", type=load.positive, default=3, help="observers, one after the other (default 3)")
    arguments.add_argument(
        "--per-second", type=load.positive, default=10_000, help="sets at the leader (default 10000)"
    )
    arguments.add_argument("--lag-seconds", type=float, default=10, help="of these sets; 0 for none (default 10)")
    arguments.add_argument("--work-dir", type=Path, help="where the servers' data goes for the time")
    arguments.add_argument(
        "--zkstore-command", type=shlex.split, help="another version, which takes turns; a zoo.cfg is appended"
    )
    apache_ensemble.add_version_command(arguments)
    return arguments
