"""Injects faults into real servers under a load, and checks what the clients saw.

    python -m tools test-ensemble --minutes 20 --servers 5 --first-seed 100
    python -m tools test-ensemble --seed 7 --kinds kill,pause
    python -m tools test-ensemble --replay nemesis-7.json
    python -m tools test-ensemble --load crashes --minutes 10 --parallel 2 --picture timeline.svg
    python -m tools test-ensemble --load upgrades --rounds 12
    python -m tools test-ensemble --load recipes --seed 0 --turns 10000

The loads, each of which shows its own flags with --load NAME --help:

    history     clients record every request, and the history is checked against the servers' logs
    crashes     the same clients, but faster, and one server that is killed again and again
    upgrades    the same clients, while servers roll from the last release and back; a long stall fails too
    recipes     worker processes use the client's recipes, and suffer faults themselves

A seed determines the clients and the faults, which are printed as they happen. Timing depends on the machine, so a seed
does not reproduce a run exactly. Each seed gets new servers. After a failure their data and logs are kept, and the
report says where. Ctrl-C reports the runs that have finished.

Network faults need permission to create network namespaces. Power cuts and full disks need permission to mount. Both
normally mean root. Slow disks need strace.

Exits with 0 on success, 1 on failure, and 2 if it cannot be run.
"""

import argparse
import json
import signal
import sys
import time
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing
from dataclasses import fields, replace
from functools import partial
from pathlib import Path
from random import Random
from typing import Final

from tools.crash.loads import run_and_keep
from tools.crash.nemesis import report
from tools.crash.nemesis.case import NemesisCase, read_case
from tools.crash.nemesis.history_load import CRASHES, ENSEMBLE_CRASHES
from tools.crash.nemesis.parallel_runs import ParallelRunsError, in_parallel
from tools.crash.nemesis.rolling_upgrade import UPGRADES
from tools.crash.torture import load as recipes
from tools.harness.command_line import clean_up_on_sigterm, seeds, subset_parser
from tools.harness.load import positive
from tools.harness.old_releases import NoHistoryError
from tools.harness.real_runs.faults import SERVER_KINDS
from zkstore.errors import ConfigError

_USUAL_CASES: Final = {
    "history": NemesisCase(0, for_ms=30_000),
    "crashes": CRASHES,
    "upgrades": UPGRADES,
    "recipes": recipes.USUAL,
}
_LOCAL, _UPGRADING = 0.2, 0.8


def main(arguments: Sequence[str]) -> int:
    """Run every case. Return 1 if any had problems or none was checked, and 2 if they cannot be run."""
    options = _options(arguments)
    clean_up_on_sigterm()
    try:
        return _run_cases(options)
    except (ConfigError, NoHistoryError, ParallelRunsError) as error:
        print(f"nemesis: {error}", file=sys.stderr)
        return 1 if isinstance(error, ParallelRunsError) else 2


def _options(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the flags of the chosen load. One that is named after a field of `NemesisCase` sets that field."""
    chooser = argparse.ArgumentParser(add_help=False)
    chooser.add_argument("--load", choices=_USUAL_CASES, default="history", help="(default history)")
    load = chooser.parse_known_args(arguments)[0].load
    parser = argparse.ArgumentParser(
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        parents=[chooser],
    )
    _add_flags(parser, load)
    options = parser.parse_args(arguments)
    for file in (options.json, getattr(options, "picture", None)):
        if file and not file.parent.is_dir():
            parser.error(f"there is no directory {file.parent} for {file.name}; create it")
    return options


def _add_flags(parser: argparse.ArgumentParser, load: str) -> None:
    add, usual = parser.add_argument, _USUAL_CASES[load]
    add("--json", type=Path, metavar="FILE", help="write all figures to this file")
    amount = parser.add_mutually_exclusive_group().add_argument
    amount("--minutes", type=float, default=1, metavar="M", help="run seeds for this long, at least one (default 1)")
    amount("--seed", type=int, metavar="S", help="run this seed only")
    amount("--replay", type=Path, metavar="FILE", help="replay the case that a failed run saved")
    add("--first-seed", type=int, default=0, metavar="S", help="the first seed (default 0)")
    add("--parallel", type=positive, default=1, metavar="N", help="seeds that run at the same time (default 1)")
    add("--clients", type=positive, metavar="N", help=f"number of clients (default {usual.clients})")
    add("--output", type=Path, default=Path(), metavar="DIR", help="where failed runs go (default .)")
    if load == "upgrades":
        add("--rounds", type=positive, metavar="N", help=f"up, back, up and so on (default {usual.rounds})")
    else:
        kinds = recipes.OFFERED if load == "recipes" else tuple(SERVER_KINDS)
        default = "kill; for an ensemble also pause and restart" if load == "crashes" else "all that are available"
        faults = f"faults: {', '.join(kinds)} (default {default})"
        add("--kinds", type=subset_parser(kinds), metavar="K,...", help=faults)
        add("--seconds", type=positive, metavar="S", help=f"how long a run has faults (default {usual.for_ms // 1000})")
        add("--servers", type=int, choices=(1, 3, 5, 7), help=f"1 runs standalone (default {usual.servers})")
    if load == "recipes":
        recipes.add_flags(parser)
    else:
        add("--picture", type=Path, metavar="FILE.svg", help="write a timeline to this file")


def _cases(options: argparse.Namespace) -> Iterator[NemesisCase]:
    """Yield the cases to run. Raise ConfigError if the file to replay is invalid."""
    if options.replay is not None:
        yield read_case(options.replay)
        return
    given = {name: value for name, value in vars(options).items() if value is not None and name != "load"}
    first = _USUAL_CASES[options.load]
    if first is CRASHES and given.get("servers", 1) > 1:
        first = ENSEMBLE_CRASHES
    first = replace(first, **{field.name: given[field.name] for field in fields(first) if field.name in given})
    if "seconds" in given:
        first = replace(first, for_ms=options.seconds * 1000)
    for seed in [options.seed] if "seed" in given else seeds(options.first_seed, time.time() + 60 * options.minutes):
        case = replace(first, seed=seed)
        yield _with_sessions(case) if options.load == "history" and case.servers > 1 else case


def _with_sessions(case: NemesisCase) -> NemesisCase:
    """Enable local sessions for some seeds, and session upgrades for most of those."""
    random = Random(f"sessions {case.seed}")
    are_local = random.random() < _LOCAL
    return replace(case, local_sessions=are_local, upgrades_sessions=are_local and random.random() < _UPGRADING)


def _records(options: argparse.Namespace) -> Generator[tuple[int, report.Record]]:
    jobs = (partial(run_and_keep, case, options.output) for case in _cases(options))
    yield from in_parallel(jobs, options.parallel) if options.parallel > 1 else ((1, job()) for job in jobs)


def _run_cases(options: argparse.Namespace) -> int:
    began_s = time.time()
    records: list[report.Record] = []
    try:
        with closing(_records(options)) as finished:
            for lane, record in finished:
                records.append({**record, "lane": lane, "began_s": record["began_s"] - began_s})
                print(*report.of_one_run(record), sep="\n", flush=True)
    except KeyboardInterrupt:
        if not records:
            print("nemesis: interrupted before any run finished, so there is no result", file=sys.stderr)
            return 128 + signal.SIGINT
    found = report.summary(records, time.time() - began_s)
    print(*report.text(found), sep="\n")
    if options.json:
        options.json.write_text(json.dumps({"summary": found, "runs": records}, indent=1) + "\n")
    if getattr(options, "picture", None):
        options.picture.write_text(report.picture(records, report.subtitle(found)))
    return 1 if found["problems"] or found["not_judged"] == found["runs"] else 0
