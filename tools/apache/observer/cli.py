"""Runs `zkstore observe` against three Apache servers under load and faults, and compares its data with theirs.

    python -m tools test-observer --seconds 60
    python -m tools test-observer --seconds 1800 --version-command "java -cp LIBRARIES org.apache...QuorumPeerMain"

A seed chooses the faults. They hit the observer and one Apache server at a time, usually the leader. After about 20 s
of faults the load pauses. Each znode must then be equal on all servers, and each committed txn must be in the
observer's history. Timing depends on the machine, so a seed does not reproduce a run exactly.

Exits with 0 on success. On failure it exits with 1, keeps the servers' data and logs, and prints where they are.
"""

import argparse
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import trio

from tools.apache.observer.run import ObservationOutcome, run
from tools.harness.command_line import in_new_directory
from tools.harness.servers.apache_ensemble import add_version_command
from tools.harness.servers.under_test import ServerUnderTestError


def main(arguments: Sequence[str]) -> int:
    """Run the test. Return 1 if it found problems, and 2 if it cannot be run."""
    options = _parser().parse_args(arguments)
    tell = partial(print, flush=True)
    try:
        outcome, home = in_new_directory(
            "observing",
            options.output,
            lambda home: trio.run(run, home, options.seed, options.seconds, options.version_command, tell),
        )
    except ServerUnderTestError as error:
        print(f"observing: {error}", file=sys.stderr)
        return 2
    tell(report(outcome))
    if outcome.problems:
        tell(f"data and logs are kept in {home}")
    return 1 if outcome.problems else 0


def report(outcome: ObservationOutcome) -> str:
    """Return a short report of the run."""
    lines = [f"WRONG     {problem}" for problem in outcome.problems]
    lines.append(f"faults    {_counted(outcome.injected)}")
    lines.append(f"requests  {_counted(outcome.answered)}")
    lines.append(f"compared  {sum(outcome.compared)} znodes in {len(outcome.compared)} comparisons")
    if outcome.diverged:
        lines.append(f"diverged  {outcome.diverged} times an Apache server differed from its leader, and was resynced")
    lines.append(f"digests   {outcome.digests} agreed since the observer's last start")
    lines.append(f"history   {outcome.kept} of {outcome.txns} txns, the others arrived in snapshots")
    return "\n".join(lines)


def _counted(counts: dict[str, int]) -> str:
    return ", ".join(f"{name} {count}" for name, count in sorted(counts.items(), key=lambda item: -item[1])) or "none"


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Observe an Apache ZooKeeper ensemble under load and faults, and compare.",
        epilog="example: python -m tools test-observer --seconds 60",
    )
    parser.add_argument("--seconds", type=float, default=60, metavar="S", help="duration of the faults (default 60)")
    parser.add_argument("--seed", type=int, default=0, metavar="S", help="seed of the faults and the load (default 0)")
    add_version_command(parser)
    parser.add_argument("--output", type=Path, metavar="DIR", help="data directory (default: a temporary one)")
    return parser
