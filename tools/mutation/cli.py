"""The flags of `find-known-bugs` that change the source, and the report on the mutants."""

import argparse
import fcntl
import hashlib
import os
import pickle
import subprocess
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from tools.harness.command_line import clean_up_on_sigterm
from tools.mutation import scope, survivors, working_copy
from tools.mutation.mutants import Mutant
from tools.mutation.records import Records, Result
from tools.mutation.worker import Job

_ROOT: Final = Path(__file__).resolve().parents[2]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the flags. The parser must have `--only` and `--first-seed` too."""
    group = parser.add_argument_group(
        "to change the source instead, and check that a test fails",
        "This works on a copy in build/mutants. If you stop it, the same command continues.",
    )
    group.add_argument("--syncs", action="store_true", help="remove each sync of a file or directory")
    group.add_argument(
        "--guards", action="store_true", help="change each guard of a vote, quorum, epoch, checksum or permission"
    )
    group.add_argument("--draw", type=int, default=0, metavar="N", help="change N other conditions, by --first-seed")
    group.add_argument("--named", type=Path, metavar="FILE", help="take the mutants that this file names, one a line")
    group.add_argument("--list", action="store_true", help="print the mutants' names, and run nothing")
    group.add_argument("--tests", nargs="+", default=scope.TESTS, metavar="PATH", help="run only these tests")
    group.add_argument("--seconds", type=float, default=120, help="the time for one mutant's tests (default 120)")
    group.add_argument("--jobs", type=int, default=1, metavar="N", help="the number of processes (default 1)")
    group.add_argument(
        "--records", type=Path, metavar="DIR", help="keep the results here, and reuse them even after the code changes"
    )


def is_asked_for(options: argparse.Namespace) -> bool:
    """Return whether the flags ask for changes to the source."""
    has_test_options = options.records or options.tests is not scope.TESTS
    return bool(options.syncs or options.guards or options.draw or options.named or options.list or has_test_options)


def main(options: argparse.Namespace, root: Path = _ROOT) -> int:
    """Run the selected mutants. Return 1 if one survives without a verdict, and 2 if one was not run."""
    home = root / "build/mutants"
    home.mkdir(parents=True, exist_ok=True)
    with (home / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            copy = working_copy.update(root, home / "copy")
            selected = select(copy.mutants, options)
            verdicts = survivors.verdicts()
        except BlockingIOError:
            print(f"another run uses {home}; wait for it, or use another clone", file=sys.stderr)
            return 2
        except (OSError, ValueError) as error:
            print(error, file=sys.stderr)
            return 2
        if options.list:
            print(*(mutant.name for mutant in selected), sep="\n")
            return 0
        records = (options.records or home / copy.fingerprint).resolve()
        unexplained = [mutant for mutant in selected if mutant.name not in verdicts]
        print(f"running each test once, and then {len(unexplained)} mutants; the results go to {records}", flush=True)
        with suppress(KeyboardInterrupt, SystemExit):
            _run(Job(copy.mutants, unexplained, options.tests, records, options.seconds), home / "copy", options.jobs)
        return report(selected, Records(records), verdicts)


def select(mutants: Sequence[Mutant], options: argparse.Namespace) -> list[Mutant]:
    """Return the mutants that the flags ask for. Raises ValueError if there are none, or a name is unknown."""

    def lot(mutant: Mutant) -> bytes:  # Unlike a shuffle, this draws the same ones after a change to other code.
        return hashlib.sha256(f"{options.first_seed} {mutant.name}".encode()).digest()

    named = set(filter(None, options.named.read_text().splitlines())) if options.named else set()
    if unknown := named - {mutant.name for mutant in mutants}:
        raise ValueError(f"{options.named}: there is no mutant {min(unknown)!r}; --list prints the names")
    drawn = sorted((mutant for mutant in mutants if mutant.kind == "other"), key=lot)[: options.draw]
    named.update(mutant.name for mutant in drawn)
    kinds = {"sync": options.syncs, "guard": options.guards, "other": False}
    selected = [
        each for each in mutants if (kinds[each.kind] or each.name in named) and (options.only or "") in each.name
    ]
    if not selected:
        raise ValueError("no mutant is selected; give --syncs, --guards, --draw or --named, and check --only")
    return selected


def _run(job: Job, copy: Path, workers: int) -> None:
    clean_up_on_sigterm()
    environment = os.environ | {"PYTHONPATH": f"{copy}{os.pathsep}{_ROOT}", "ZKSTORE_COMPILED": "false"}
    command = [sys.executable, "-m", "tools.mutation.worker"]
    with ExitStack() as running:
        processes = []
        for _ in range(workers):
            process = running.enter_context(subprocess.Popen(command, cwd=copy, env=environment, stdin=subprocess.PIPE))
            running.callback(process.terminate)
            assert process.stdin is not None
            with process.stdin:
                pickle.dump(job, process.stdin)
            processes.append(process)
        for process in processes:
            process.wait()


def report(selected: Sequence[Mutant], records: Records, verdicts: Mapping[str, str]) -> int:
    """Print what became of each mutant and the sums, and return the exit code."""
    counts: Counter[str] = Counter()
    for mutant in selected:
        if mutant.name in verdicts:
            counts["explained"] += 1
        elif (record := records.get(mutant.name)) is None:
            counts["not run"] += 1
        else:
            result = Result(*record)
            counts["caught" if result.caught_by else "survived"] += 1
            print(f"{mutant.name}\n    {_describe(mutant, result)}")
    sums = ", ".join(f"{counts[word]} {word}" for word in ("caught", "explained", "survived", "not run"))
    print(f"{len(selected)} mutants: {sums}")
    if counts["survived"]:
        return 1
    return 2 if counts["not run"] else 0


def _describe(mutant: Mutant, result: Result) -> str:
    if result.caught_by:
        return f"caught by {result.caught_by}"
    head = f"SURVIVED at line {mutant.line}:"
    if not result.passed:
        return f"{head} it makes a difference in no test"
    left_out = f", and --seconds left out {result.left_out}" if result.left_out else ""
    return f"{head} {len(result.passed)} tests passed with it{left_out}"
