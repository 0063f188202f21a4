"""Runs the same faults and real clients on this code, on Apache ZooKeeper and on the last release, and compares them.

It exits with 1 if this code is worse in a cell that `table.KNOWN_TICKS` does not allow, with 2 if it had to skip
something, and otherwise with 0. All faults take over an hour, and need root to create network namespaces. A busy
machine can cause false marks, so confirm them with another --seed. tools/crash/comparison/__init__.py explains the
faults and the columns.
"""

import argparse
import json
import shlex
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from tools.crash.comparison import libraries, table
from tools.crash.comparison.clients import Suffered
from tools.crash.comparison.faults import FAULTS
from tools.crash.comparison.load import Results, Timing, lacking, run_faults
from tools.crash.nemesis.parallel_runs import in_parallel
from tools.harness import old_releases
from tools.harness.command_line import subset_parser
from tools.harness.servers import apache_ensemble, under_test
from tools.harness.servers.under_test import ServerUnderTest, scratch
from zkstore.errors import ConfigError


def add_flags(arguments: argparse.ArgumentParser) -> None:
    """Add the flags of this load."""
    add, last = arguments.add_argument, old_releases.RELEASES[-1]
    add("--kinds", type=subset_parser(FAULTS), default=tuple(FAULTS), help=f"any of {', '.join(FAULTS)}")
    add("--release", action="append", metavar="COMMIT", help=f"a release to compare with; repeatable (default {last})")
    apache_ensemble.add_version_command(arguments)
    add("--zkstore-command", type=shlex.split, help="command to run instead of this checkout; a zoo.cfg is appended")
    add("--seed", type=int, default=1, help="decides the clients' random choices (default 1)")
    add("--work-dir", type=Path, help="keep the servers' data and logs in this new directory")


def run_all(
    programs: Sequence[ServerUnderTest], names: Sequence[str], timing: Timing, seed: int, home: Path
) -> list[Results]:
    """Run the faults on all programs at the same time, so that a busy machine affects them alike.

    For a fault that `runs_alone`, the programs take turns instead.
    """
    together = [name for name in names if not FAULTS[name].runs_alone]
    alone = [name for name in names if FAULTS[name].runs_alone]
    results = [Results() for _ in programs]
    for part, lanes in ((together, len(programs)), (alone, 1)):
        jobs = [partial(_run_one, number, each, part, timing, seed, home) for number, each in enumerate(programs)]
        for _, (number, more) in in_parallel(jobs if part else [], lanes):
            results[number].version = results[number].version or more.version
            results[number].suffered |= more.suffered
            results[number].failures |= more.failures
    return results


def _run_one(
    number: int, program: ServerUnderTest, names: Sequence[str], timing: Timing, seed: int, home: Path
) -> tuple[int, Results]:
    return number, run_faults(program, names, timing, seed, home / f"{seed}-{number}")


def _programs(options: argparse.Namespace, work: Path, skipped: list[str]) -> list[ServerUnderTest]:
    programs = [under_test.zkstore(options.zkstore_command)]
    if apache := apache_ensemble.server_program(options.version_command):
        programs.append(apache)
    else:
        skipped.append("Apache (apt install zookeeper)")
    for commit in dict.fromkeys(options.release or old_releases.RELEASES[-1:]):
        try:
            programs.append(replace(under_test.release(commit, work), name=commit))
        except old_releases.NoHistoryError as error:
            skipped.append(f"{commit} ({' '.join(str(error).split())})")
    return programs


def compare(options: argparse.Namespace) -> int:
    """Run the comparison, and print the table."""
    if options.work_dir and options.work_dir.exists():
        raise ConfigError(f"{options.work_dir} exists already; name a new directory")
    timing = Timing()
    absent = lacking()
    skipped = [f"the client for {name} ({cure})" for name, cure in libraries.missing().items()]
    skipped += [f"{name} (needs {FAULTS[name].needs})" for name in options.kinds if FAULTS[name].needs in absent]
    names = [name for name in options.kinds if FAULTS[name].needs not in absent]
    with scratch(None) as work:
        programs = _programs(options, work, skipped)
        rows: dict[str, dict[str, list[Suffered]]] = {name: {each.name: [] for each in programs} for name in names}
        marked: dict[str, list[table.Mark]] = {}
        labels = {program.name: program.name for program in programs}
        for seed in (options.seed, options.seed + 1):  # The second run repeats the faults that have a mark.
            results = run_all(programs, names, timing, seed, (options.work_dir or work).resolve()) if names else []
            for program, result in zip(programs, results, strict=False):
                skipped += [f"{name} on {program.name} ({why})" for name, why in result.failures.items()]
                for name, suffered in result.suffered.items():
                    rows[name][program.name].append(suffered)
                if program.name == "Apache" and result.version:
                    labels["Apache"] = f"Apache {result.version.split('-')[0]}"
            marked |= {name: table.marks(rows[name], timing.tick_ms / 1000) for name in names}
            names = [name for name in names if marked[name]]
    # A mark counts only if both programs have run its fault twice.
    for name, runs in rows.items():
        marked[name] = [mark for mark in marked[name] if len(runs[mark.other]) == len(runs[programs[0].name]) == 2]
    print(f"Each cell shows {' / '.join(labels.values())}. A * marks where zkstore is worse beyond chance.\n")
    print(table.text(rows, marked))
    if options.json:
        figures = [
            {"fault": name, "program": program, "run": number, **client._asdict(), **values}
            for name, runs in rows.items()
            for program, each in runs.items()
            for number, suffered in enumerate(each, 1)
            for client, values in suffered.items()
        ]
        options.json.write_text(json.dumps(figures) + "\n")
    every = [(name, mark) for name, found in marked.items() for mark in found]
    worse = {(name, mark.column) for name, mark in every if not mark.is_known(name, timing.tick_ms / 1000)}
    known = sorted(f"{name}, {column}" for name, column in {(name, mark.column) for name, mark in every} - worse)
    cells = f"{len(rows) * len(table.MARGINS_TICKS)} cells of {len(rows)} of the {len(FAULTS)} faults"
    aside = f", apart from documented differences ({'; '.join(known)})" if known else ""
    print(f"zkstore is worse in {len(worse)} of {cells}{aside}. Skipped: {'; '.join(skipped) or 'nothing'}.")
    return 1 if worse else 2 if skipped else 0
