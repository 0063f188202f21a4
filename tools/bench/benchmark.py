"""Measures zkstore and, beside it in the same run, Apache ZooKeeper: Debian's package, or another version. Or, with
`--release`, an earlier commit of zkstore, beside which the goal is to be neither slower nor heavier.

    python tools/benchmark.py
    python tools/benchmark.py --quick --only get,set --picture ratios.svg
    python tools/benchmark.py --servers 3 --only loads --seconds 3
    python tools/benchmark.py --only set --version-command "$(cat start-zookeeper-3.9)"
    python tools/benchmark.py --release 82d0f0f --pure
    python tools/benchmark.py --release 82d0f0f --instructions --only get,set

All servers run on this machine, with their data below the same directory. Every load runs on one contender and then
on the other, round by round, so that whatever else the machine does meets both alike. A ratio is the median of the
rounds' ratios. The load generator is a process of its own (`load.py`); of three servers, its clients are spread evenly
over them.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import shlex
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from tools.bench.measures import instructions, one_server, three_servers
from tools.bench.measures.plan import SIZE, MeasurePlan
from tools.harness import load, old_releases, report
from tools.harness.report import LoadRow, ValueRow
from tools.harness.servers import apache_ensemble, under_test
from tools.harness.servers.under_test import ContestantError, scratch


def names_from(measures: Sequence[str]) -> Callable[[str], tuple[str, ...]]:
    """Reads a comma-separated choice of measures."""

    def names(given: str) -> tuple[str, ...]:
        """Raises ArgumentTypeError with the names that there are."""
        chosen = tuple(name.strip() for name in given.split(","))
        if unknown := set(chosen) - set(measures):
            raise argparse.ArgumentTypeError(f"{', '.join(sorted(unknown))}: choose from {','.join(measures)}")
        return chosen

    return names


def svg_file(given: str) -> Path:
    """The picture's file name, which must say what the file will hold."""
    if not given.endswith(".svg"):
        raise argparse.ArgumentTypeError(f"{given}: the picture is SVG; give a name that ends in .svg")
    return Path(given)


def parser(servers: int) -> argparse.ArgumentParser:
    """The command line for so many servers."""
    measures = (three_servers if servers > 1 else one_server).MEASURES
    arguments = argparse.ArgumentParser(
        description="Measure zkstore and, where it is installed, Apache ZooKeeper beside it.",
        epilog=f"example: python tools/benchmark.py --servers {servers} --only {','.join(measures[:2])} --seconds 3",
    )
    arguments.add_argument("--servers", type=int, choices=(1, 3), default=1, help="of each (default 1)")
    arguments.add_argument("--quick", action="store_true", help="one short round of everything, on smaller trees")
    arguments.add_argument("--only", type=names_from(measures), default=measures, help=f"of {','.join(measures)}")
    arguments.add_argument("--seconds", type=float, help="length of a load (default 5, quick 2)")
    arguments.add_argument(
        "--rounds",
        type=int,
        help="how often each contestant's turn comes (default 3, quick 1; one more with --release)",
    )
    arguments.add_argument(
        "--release",
        metavar="COMMIT",
        help=f"compare with it instead of Apache; released: {', '.join(old_releases.RELEASES)}",
    )
    arguments.add_argument("--pure", action="store_true", help="switch this checkout's compiled passes off")
    arguments.add_argument(
        "--instructions", action="store_true", help="count instructions for each request of the loads; needs valgrind"
    )
    arguments.add_argument("--no-apache", action="store_true", help="measure zkstore alone")
    arguments.add_argument("--work-dir", type=Path, help="where the servers' data goes for the time")
    arguments.add_argument("--json", type=Path, metavar="FILE", help="write all figures of all rounds there")
    arguments.add_argument("--picture", type=svg_file, metavar="FILE.svg", help="write a bar chart of the ratios there")
    arguments.add_argument(
        "--zkstore-command", type=shlex.split, help="what to start instead of this checkout; a zoo.cfg is appended"
    )
    apache_ensemble.add_version_command(arguments)
    return arguments


def make_plan(options: argparse.Namespace) -> MeasurePlan:
    """The plan that the command line asks for. A release joins it later, once there is a folder for its code."""
    quick, several = options.quick, options.servers > 1
    has_release = options.release is not None
    has_apache = not (options.no_apache or has_release or options.instructions)
    return MeasurePlan(
        only=options.only,
        seconds=options.seconds or (2.0 if quick else 5.0),
        rounds=options.rounds or (1 if quick else 3) + has_release,  # so that each goes first equally often
        stall_seconds=6.0 if quick else 20.0,
        losses=3 if quick else 10,
        behind_txns=50_000 if quick else 1_000_000,
        big_nodes=(50_000 if several else 100_000) if quick else 1_000_000,
        ours=under_test.zkstore(options.zkstore_command, is_pure=options.pure),
        theirs=under_test.apache(options.version_command) if has_apache else None,
    )


def beside_release(plan: MeasurePlan, release: under_test.Contestant) -> MeasurePlan:
    """The plan with the release as the other contender. Neither serves HTTP, because only one could have the port."""
    ours, theirs = (replace(each, settings={"admin.enableServer": "false"}) for each in (plan.ours, release))
    return replace(plan, ours=ours, theirs=theirs, theirs_is_release=True)


def read_options(arguments: Sequence[str]) -> argparse.Namespace:
    """The command line; what can be measured depends on how many servers there are."""
    first = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    first.add_argument("--servers", type=int, default=1)
    whole = parser(first.parse_known_args(arguments)[0].servers)
    options = whole.parse_args(arguments)
    if options.instructions and options.servers > 1:
        whole.error("--instructions counts for one server; leave out --servers")
    if options.version_command and (options.release or options.instructions):
        whole.error("--release and --instructions measure no Apache server; leave out --version-command")
    return options


def conditions(rounds: int, seconds: float) -> str:
    """Where and how the figures were measured, for one sentence."""
    cores = len(os.sched_getaffinity(0))
    counted = "1 round" if rounds == 1 else f"{rounds} rounds"
    return (
        f"Python {platform.python_version()}, {cores} cores shared by server and load generator, "
        f"{counted} of {seconds:g} s, {SIZE} bytes a znode"
    )


def main(arguments: Sequence[str]) -> int:
    """Measure and print; 0 if every goal that could be judged is reached, 1 if not or if a server failed."""
    options = read_options(arguments)
    plan = make_plan(options)
    measure = three_servers.measure if options.servers > 1 else one_server.measure
    if options.instructions:
        measure = instructions.measure
    try:
        with scratch(options.work_dir) as work:
            if options.release is not None:
                plan = beside_release(plan, under_test.release(options.release, work))
            rows = measure(plan, work)
    except (ContestantError, old_releases.NoHistoryError, load.LoadError, OSError) as error:
        print(f"benchmark: {error}", file=sys.stderr)
        return 1
    if plan.theirs_is_release:
        report.judge_beside_release(rows)
    theirs = options.release or "Apache"
    measured = "Three servers on one machine; " * (options.servers > 1) + conditions(plan.rounds, plan.seconds)
    if options.instructions:
        measured = f"Python {platform.python_version()}, instructions for each request, {SIZE} bytes a znode"
    measured += ", without the compiled passes" * options.pure + ", HTTP off" * plan.theirs_is_release
    print(f"{measured}.\n")
    if loads := [row for row in rows if isinstance(row, LoadRow)]:
        print(report.load_table(loads, theirs) + "\n")
    if values := [row for row in rows if isinstance(row, ValueRow)]:
        print(report.value_table(values, theirs) + "\n")
    if options.json:
        figures = {"conditions": measured, "machine": platform.platform(), "rows": [row.figures() for row in rows]}
        options.json.write_text(json.dumps(figures, indent=1) + "\n")
    if options.picture:
        options.picture.write_text(report.picture(rows, measured, options.release or "Apache ZooKeeper"))
    return int(any(row.reached() is False for row in rows))
