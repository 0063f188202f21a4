"""Tests the client's recipes under faults, from worker processes that use asyncio, trio and threads on real servers.

    python -m tools test-recipes --turns 10000
    python -m tools test-recipes --apache --servers 1 --recipes lock,election --faults pause,kill
    python -m tools test-recipes --kazoo

With --kazoo the workers use kazoo's lock, and violations are expected. A seed determines the faults and their order.
Timing depends on the machine, so a seed does not reproduce a run exactly. After a failure the journal and the servers'
data and logs are kept, and the report says where.

Partitioning the servers needs permission to create network namespaces, which normally means root.

Exits with 0 on success, 1 on failure, and 2 if it cannot be run.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from tools.crash.torture.fault_injection import FAULTS
from tools.crash.torture.registry import RECIPES
from tools.crash.torture.run import TortureCase, TortureOutcome, run
from tools.crash.torture.worker import KAZOO, STYLES
from tools.harness.command_line import clean_up_on_sigterm, in_new_directory, subset_parser
from tools.harness.load import positive
from tools.harness.servers import apache_ensemble, under_test
from tools.harness.servers.under_test import ServerUnderTestError

_SHOWN_MAX: Final = 3


def main(arguments: Sequence[str]) -> int:
    """Run one case and print its report. Return 1 if there was a violation, and 2 if it cannot be run."""
    options = _parser().parse_args(arguments)
    clean_up_on_sigterm()
    began_s = time.monotonic()
    try:
        play = partial(run, _case(options), tell=partial(print, file=sys.stderr, flush=True))
        outcome, home = in_new_directory("torture", options.output, play)
    except ServerUnderTestError as error:
        print(f"torture: {error}", *getattr(error, "__notes__", ()), sep="\n", file=sys.stderr)
        return 2
    print(*_report(outcome), f"took {time.monotonic() - began_s:.0f} s", sep="\n")
    if outcome.violations:
        print(f"the journal, data and logs are kept in {home}")
    return 1 if outcome.violations else 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Check the guarantees of the client's recipes on real servers under faults.",
        epilog="example: python -m tools test-recipes --turns 10000",
    )
    add = parser.add_argument
    add("--turns", type=positive, default=1000, metavar="N", help="stop after this many turns (default 1000)")
    add("--minutes", type=float, default=60, metavar="M", help="or after this long (default 60)")
    add("--seed", type=int, default=0, metavar="S", help="seed of the faults (default 0)")
    add("--servers", type=int, choices=(1, 3), default=3, help="ensemble size (default 3)")
    add("--apache", action="store_true", help="use Apache's servers")
    apache_ensemble.add_version_command(parser)
    add("--kazoo", action="store_true", help="use kazoo's lock, and no other recipe")
    for flag, names in (("--recipes", RECIPES), ("--faults", FAULTS), ("--styles", STYLES)):
        add(
            flag,
            type=subset_parser(names),
            default=tuple(names),
            metavar="A,...",
            help=f"{', '.join(names)} (default all)",
        )
    add("--workers", type=positive, default=6, metavar="N", help="worker processes (default 6)")
    add("--copies", type=positive, default=2, metavar="N", help="instances of each recipe (default 2)")
    add("--turns-a-round", type=positive, default=200, metavar="N", help="turns between fault rounds (default 200)")
    add("--timeout-ms", type=positive, default=1500, metavar="MS", help="session timeout (default 1500)")
    add("--output", type=Path, metavar="DIR", help="directory for the run's files (default: a temporary one)")
    return parser


def _case(options: argparse.Namespace) -> TortureCase:
    is_apache = options.apache or options.version_command
    program = apache_ensemble.server_program(options.version_command) if is_apache else under_test.zkstore()
    if program is None:
        raise ServerUnderTestError("Apache ZooKeeper is not installed; Debian's package zookeeper has it")
    return TortureCase(
        program,
        seed=options.seed,
        servers=options.servers,
        workers=options.workers,
        styles=(KAZOO,) if options.kazoo else options.styles,
        recipes=("lock",) if options.kazoo else options.recipes,
        copies=options.copies,
        faults=options.faults,
        turns=options.turns,
        turns_a_round=options.turns_a_round,
        for_s=60 * options.minutes,
        timeout_ms=options.timeout_ms,
    )


def _report(outcome: TortureOutcome) -> Iterator[str]:
    def listed(counts: Mapping[str, int]) -> str:
        return ", ".join(f"{name} {count}" for name, count in sorted(counts.items())) or "none"

    yield from (f"{name}: {count}" for name, count in outcome.stats.items())
    yield f"faults, {outcome.injected.total()} in all: {listed(outcome.injected)}"
    if outcome.left_out:
        yield f"left out, since they need three servers in network namespaces: {', '.join(outcome.left_out)}"
    yield f"turns that ended with an error: {listed(outcome.failures)}"
    kinds = Counter(violation.kind for violation in outcome.violations)
    yield f"violations: {listed(kinds)}"
    for kind in kinds:
        yield from [f"WRONG {kind}: {text}" for found, text in outcome.violations if found == kind][:_SHOWN_MAX]
