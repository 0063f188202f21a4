"""Put each known bug back into the simulated servers, and print the seed that finds it.

    python -m tools find-known-bugs
    python -m tools find-known-bugs --only "a snapshot holds more than its zxid says" --trace
    python -m tools find-known-bugs --first-seed 10000

Exits with 0 if every bug was found within its stated number of seeds, and with 1 otherwise.
With `--syncs`, `--guards` or `--draw`, the command measures the tests instead: see `tools/mutation`.
"""

import argparse
import sys
import time
from collections.abc import Sequence
from typing import Final

from tools.mutation import cli as mutation
from tools.sim import simulation
from tools.sim.known_bugs import SERVER_MUTANTS, Detection, Mutant

_TRACE_LINES: Final = 60


def main(arguments: Sequence[str]) -> int:
    """Search for the selected bugs. Return 1 if one was missed, and 2 if no name matches."""
    options = _parser().parse_args(arguments)
    if mutation.is_asked_for(options):
        return mutation.main(options)
    selected = [mutant for mutant in SERVER_MUTANTS if options.only is None or options.only in mutant.name]
    if not selected:
        print(f"no known bug has {options.only!r} in its name; without --only, all are run", file=sys.stderr)
        return 2
    started = time.monotonic()
    missed = [mutant for mutant in selected if not _search(mutant, options)]
    print(f"{len(selected) - len(missed)} of {len(selected)} bugs found, in {time.monotonic() - started:.1f} s")
    return 1 if missed else 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Put known bugs back into the simulated servers, and check that the simulator finds them.",
        epilog="example: python -m tools find-known-bugs --only snapshot",
    )
    parser.add_argument("--only", metavar="WORDS", help="run only the bugs with these words in their name")
    parser.add_argument("--first-seed", type=int, default=0, metavar="S", help="the first seed (default 0)")
    parser.add_argument("--trace", action="store_true", help="print the end of the run that finds the bug")
    mutation.add_arguments(parser)
    return parser


def _search(mutant: Mutant, options: argparse.Namespace) -> bool:
    """Search for one bug, print the result, and return whether it was found."""
    first = options.first_seed
    started = time.monotonic()
    found = mutant.search(range(first, first + mutant.seeds_max))
    took_s = time.monotonic() - started
    print(f"{mutant.name} [{mutant.origin}]")
    print(f"    {mutant.description}")
    kind = "servers alone" if mutant.is_bare else "servers with clients"
    if found is None:
        print(f"    NOT FOUND by {mutant.seeds_max} seeds from {first} on ({kind}, {took_s:.1f} s)", flush=True)
        return False
    number = found.seed - first + 1
    print(f"    found by seed {found.seed}, number {number} of at most {mutant.seeds_max} ({kind}, {took_s:.1f} s):")
    print(f"    {found.violation}", flush=True)
    if options.trace:
        _print_trace(mutant, found)
    return True


def _print_trace(mutant: Mutant, found: Detection) -> None:
    case = mutant.case(found.seed)
    with mutant.applied():
        outcome = simulation.run(case, with_trace=True)
    for line in (*case.describe(), "...", *outcome.lines[-_TRACE_LINES:]):
        print(f"    {line}")
