"""Has `zkstore observe` follow three of Apache's servers through a load and faults, and compares all that it keeps.

    python tools/observing.py --seconds 60
    python tools/observing.py --seconds 1800 --seed 7 --version-command "java -cp LIBRARIES org.apache...QuorumPeerMain"

A seed chooses the faults: of Apache's servers, one at a time, mostly the leader, and of the observer. Some 20 s of
them are followed by a quiet moment, at which each znode must be the same at all servers, and each txn that the ensemble
has committed in the observer's history. How long everything takes is the machine's affair, so a seed is no replay.

Ends with 0 if nothing was wrong, with 1 if something was; then the servers' data and logs are kept, and it says where.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import trio

from tools.apache.observer.run import ObservationOutcome, run
from tools.harness.command_line import in_new_directory
from tools.harness.servers.apache_ensemble import add_version_command
from tools.harness.servers.under_test import ContestantError


def main(arguments: Sequence[str]) -> int:
    """Run it, and print; 1 if there were problems, 2 if it cannot be run."""
    options = _parser().parse_args(arguments)
    tell = partial(print, flush=True)
    try:
        outcome, home = in_new_directory(
            "observing",
            options.output,
            lambda home: trio.run(run, home, options.seed, options.seconds, options.version_command, tell),
        )
    except ContestantError as error:
        print(f"observing: {error}", file=sys.stderr)
        return 2
    tell(report(outcome))
    if outcome.problems:
        tell(f"data and logs are kept in {home}")
    return 1 if outcome.problems else 0


def report(outcome: ObservationOutcome) -> str:
    """What happened, in a few lines."""
    lines = [f"WRONG     {problem}" for problem in outcome.problems]
    lines.append(f"faults    {_counted(outcome.struck)}")
    lines.append(f"requests  {_counted(outcome.answered)}")
    lines.append(f"compared  {sum(outcome.compared)} znodes at {len(outcome.compared)} quiet moments")
    if outcome.apart:
        lines.append(f"apart     {outcome.apart} times one of Apache's servers was not as its leader, and was renewed")
    lines.append(f"digests   {outcome.digests} agreed since the observer's last start")
    lines.append(f"history   {outcome.kept} of {outcome.txns} txns, the others came in by snapshots")
    return "\n".join(lines)


def _counted(counts: dict[str, int]) -> str:
    return ", ".join(f"{name} {count}" for name, count in sorted(counts.items(), key=lambda item: -item[1])) or "none"


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Observe an ensemble of Apache ZooKeeper's under load and faults, and compare.",
        epilog="example: python tools/observing.py --seconds 60",
    )
    parser.add_argument("--seconds", type=float, default=60, metavar="S", help="of load and faults (default 60)")
    parser.add_argument("--seed", type=int, default=0, metavar="S", help="chooses the faults and the load (default 0)")
    add_version_command(parser)
    parser.add_argument("--output", type=Path, metavar="DIR", help="where data is kept (default: for temporary files)")
    return parser
