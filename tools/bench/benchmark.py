"""Benchmarks zkstore against Apache ZooKeeper (Debian's package, or another version) in the same run.

With `--release`, the baseline is an earlier commit of zkstore, and the goal is to use no more time or memory.

    python -m tools benchmark
    python -m tools benchmark --summary --quick
    python -m tools benchmark --page zkstore/manual/performance.md
    python -m tools benchmark --only lock,insert,tls
    python -m tools benchmark --servers 3 --only zones,regions
    python -m tools benchmark --quick --only get,set --picture ratios.svg
    python -m tools benchmark --servers 3 --only loads --seconds 3
    python -m tools benchmark --only set --version-command "$(cat start-zookeeper-3.9)"
    python -m tools benchmark --release 82d0f0f --pure
    python -m tools benchmark --release 82d0f0f --instructions --only get,set

All servers run on this machine, with their data under the same directory. Each round runs a load on one server and then
on the other, so that background activity affects both alike. A load's ratio is the quotient of the mean rates. The
load generator runs in its own process, and spreads its clients evenly over an ensemble. Java is
warmed up on each kind of load before it counts, except where its start is what is measured.
"""

import argparse
import json
import os
import platform
import shlex
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from tools.bench.measures import distance, instructions, manual_page, one_server, summary, three_servers, workloads
from tools.bench.measures.plan import SIZE, MeasurePlan, Rows, progress
from tools.harness import load, old_releases, report
from tools.harness.command_line import subset_parser
from tools.harness.report import LoadRow, ValueRow
from tools.harness.servers import apache_ensemble, under_test
from tools.harness.servers.under_test import ServerUnderTestError, scratch

WARM_UP_S = 8.0
"""Java needs this long on each kind of load to compile it. With less, the ratios flatter zkstore."""


def svg_file(given: str) -> Path:
    """Parse the chart's file name, which must end in .svg."""
    if not given.endswith(".svg"):
        raise argparse.ArgumentTypeError(f"{given}: the picture is SVG; give a name that ends in .svg")
    return Path(given)


def parser(servers: int) -> argparse.ArgumentParser:
    """Build the argument parser for this number of servers."""
    measures = (three_servers if servers > 1 else one_server).MEASURES
    arguments = argparse.ArgumentParser(
        description="Benchmark zkstore, and compare it with Apache ZooKeeper if that is installed.",
        epilog=f"example: python -m tools benchmark --servers {servers} --only {','.join(measures[:2])} --seconds 3",
    )
    arguments.add_argument("--servers", type=int, choices=(1, 3), default=1, help="servers per ensemble (default 1)")
    arguments.add_argument("--quick", action="store_true", help="run one short round of everything, on smaller trees")
    chosen = arguments.add_mutually_exclusive_group()
    chosen.add_argument(
        "--only",
        type=subset_parser((*measures, *workloads.SUBSETS, *distance.names(servers))),
        default=measures,
        help=f"any of {','.join(measures)}; or some of the workloads: {', '.join(workloads.SUBSETS)};"
        " or with delays: disk, and for three servers zones, regions",
    )
    chosen.add_argument(
        "--page",
        type=manual_page.page_file,
        metavar="FILE.md",
        help="measure all figures of the manual's performance page, and replace the results in this file",
    )
    chosen.add_argument(
        "--summary",
        action="store_true",
        help="measure the workloads on one server and on three, and end with a short table;"
        " with --quick, only that table's rows on one server",
    )
    arguments.add_argument(
        "--seconds", type=float, help="duration of each load (default 5, quick 2, summary and page 1.5)"
    )
    arguments.add_argument(
        "--warm-up",
        type=float,
        metavar="SECONDS",
        help="Apache's warm-up on each kind of load; twice as long with three servers (default 8, quick 2)",
    )
    arguments.add_argument(
        "--rounds",
        type=int,
        help="how often each server is measured (default 3, quick 1; one more with --release; page 8)",
    )
    arguments.add_argument(
        "--release",
        metavar="COMMIT",
        help=f"compare with this commit instead of Apache; releases: {', '.join(old_releases.RELEASES)}",
    )
    arguments.add_argument("--pure", action="store_true", help="disable the C extension, also in a --release")
    arguments.add_argument(
        "--instructions", action="store_true", help="count CPU instructions per request; needs valgrind"
    )
    arguments.add_argument("--no-apache", action="store_true", help="measure only zkstore")
    arguments.add_argument("--work-dir", type=Path, help="directory for the servers' temporary data")
    arguments.add_argument("--json", type=Path, metavar="FILE", help="write the results of all rounds to FILE")
    arguments.add_argument("--picture", type=svg_file, metavar="FILE.svg", help="write a bar chart of the ratios")
    arguments.add_argument(
        "--zkstore-command", type=shlex.split, help="command to run instead of this checkout; a zoo.cfg is appended"
    )
    apache_ensemble.add_version_command(arguments)
    return arguments


def make_plan(options: argparse.Namespace) -> MeasurePlan:
    """Build the plan from the options. A release is added later, once there is a directory to unpack it in."""
    quick, several = options.quick, options.servers > 1
    has_release = options.release is not None
    has_apache = not (options.no_apache or has_release or options.instructions)
    # With an even number, each server goes first as often.
    rounds = 8 if options.page else (1 if quick else 3) + has_release
    return MeasurePlan(
        only=options.only,
        seconds=options.seconds or (1.5 if options.page or options.summary else 2.0 if quick else 5.0),
        rounds=options.rounds or rounds,
        first_run_s=0.3 if options.page else 2.0,
        warm_up_s=(2.0 if quick else WARM_UP_S) if options.warm_up is None else options.warm_up,
        stall_seconds=6.0 if quick else 20.0,
        losses=3 if quick else 10,
        behind_txns=50_000 if quick else 1_000_000,
        big_nodes=(50_000 if several else 100_000) if quick else 1_000_000,
        history_bytes=(32 if quick else 256) << 20,
        ours=under_test.zkstore(options.zkstore_command, is_pure=options.pure),
        theirs=under_test.apache(options.version_command) if has_apache else None,
    )


def with_release_baseline(plan: MeasurePlan, release: under_test.ServerUnderTest) -> MeasurePlan:
    """Return the plan with the release as the baseline. HTTP is off in both, because only one could bind the port."""
    ours, theirs = (replace(each, settings={"admin.enableServer": "false"}) for each in (plan.ours, release))
    return replace(plan, ours=ours, theirs=theirs, theirs_is_release=True)


def read_options(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the arguments in two passes, because the available measurements depend on `--servers`."""
    first = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    first.add_argument("--servers", type=int, default=1)
    whole = parser(first.parse_known_args(arguments)[0].servers)
    options = whole.parse_args(arguments)
    if options.instructions and options.servers > 1:
        whole.error("--instructions counts for one server; leave out --servers")
    if (options.summary or options.page) and (options.instructions or options.servers > 1):
        flag = "--page" if options.page else "--summary"
        whole.error(f"{flag} times one server and three; leave out --servers and --instructions")
    if options.version_command and (options.release or options.instructions):
        whole.error("--release and --instructions measure no Apache server; leave out --version-command")
    return options


def conditions(rounds: int, seconds: float) -> str:
    """Describe the machine and the run in one line."""
    cores = len(os.sched_getaffinity(0))
    counted = "1 round" if rounds == 1 else f"{rounds} rounds"
    return (
        f"Python {platform.python_version()}, {cores} cores shared by server and load generator, "
        f"{counted} of {seconds:g} s, values of {SIZE} bytes unless a workload sets its own"
    )


def describe(options: argparse.Namespace, plan: MeasurePlan) -> str:
    """Describe how the figures were measured."""
    measured = conditions(plan.rounds, plan.seconds)
    if options.servers > 1:
        measured = f"Three servers on one machine; {measured}"
    if options.instructions:
        measured = f"Python {platform.python_version()}, instructions for each request, {SIZE} bytes a znode"
    measured += f", {plan.warm_up_s:g} s of warm-up for Java" * plan.warms_up_java
    measured += " (too short for its full speed)" * (plan.warms_up_java and plan.warm_up_s < WARM_UP_S)
    return measured + ", HTTP off" * plan.theirs_is_release


def ask_for_builds(options: argparse.Namespace, plan: MeasurePlan, work: Path) -> str:
    """Return which build each zkstore runs. Say it at once too, because the measurements take long."""
    builds = {each.name: under_test.ask_for_build(each, work / f"build-{each.name}") for each in plan.zkstores()}
    text = "; ".join(f"{name} runs {build}" for name, build in builds.items())
    progress(text)
    if not builds[plan.ours.name].startswith(under_test.COMPILED) and not options.pure:
        progress("The README's figures need the C extension: install this checkout again, and use that venv's Python.")
    return text


def measure(options: argparse.Namespace, plan: MeasurePlan, work: Path) -> dict[int, Rows]:
    """Run the measurements, and return their rows by the number of servers."""
    if options.page:
        return manual_page.measure(plan, work)
    if options.summary:
        return summary.measure(plan, work, is_quick=options.quick)
    if options.instructions:
        return {1: instructions.measure(plan, work)}
    rows = (three_servers if options.servers > 1 else one_server).measure(plan, work)
    return {options.servers: [*rows, *distance.measure(plan, work, options.servers)]}


def print_tables(rows: Rows, theirs: str) -> None:
    """Print the results for one number of servers."""
    if loads := [row for row in rows if isinstance(row, LoadRow)]:
        print(report.load_table(loads, theirs) + "\n")
    if ratios := workloads.ratios(rows):
        print(workloads.mean_text(ratios, theirs) + "\n")
    if latencies := [row for row in rows if isinstance(row, ValueRow) and row.limit is not None]:
        print(report.latency_table(latencies, theirs) + "\n")
    if values := [row for row in rows if isinstance(row, ValueRow) and row.limit is None]:
        print(report.value_table(values, theirs) + "\n")


def write_files(options: argparse.Namespace, results: dict[int, Rows], measured: str) -> None:
    """Write the JSON file and the chart, if the options ask for them."""
    rows = [(servers, row) for servers, each in results.items() for row in each]
    if options.json:
        figures = {
            "conditions": measured,
            "machine": platform.platform(),
            "rows": [{**row.to_json(), "servers": servers} for servers, row in rows],
            "workloads_mean": {servers: workloads.mean(workloads.ratios(each)) for servers, each in results.items()},
        }
        options.json.write_text(json.dumps(figures, indent=1) + "\n")
    if options.picture:
        bars = [
            row if servers == options.servers else replace(row, name=f"{row.name}, {servers} servers")
            for servers, row in rows
        ]
        options.picture.write_text(report.picture(bars, measured, options.release or "Apache ZooKeeper"))


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark and print the results. Return 1 if a goal was missed or a server failed."""
    options = read_options(arguments)
    plan = make_plan(options)
    try:
        with scratch(options.work_dir) as work:
            if options.release is not None:
                plan = with_release_baseline(plan, under_test.release(options.release, work, is_pure=options.pure))
            builds = ask_for_builds(options, plan, work)
            results = measure(options, plan, work)
    except (ServerUnderTestError, old_releases.NoHistoryError, load.LoadError, OSError) as error:
        print(f"benchmark: {error}", file=sys.stderr)
        return 1
    theirs, measured = options.release or "Apache", f"{describe(options, plan)}; {builds}"
    print(f"{measured}.\n")
    for servers, rows in results.items():
        if plan.theirs_is_release:
            report.set_release_goals(rows)
        if len(results) > 1:
            print(f"With {summary.SIZES[servers]}:\n")
        print_tables(rows, theirs)
    if options.summary:
        print(summary.text(results, theirs))
    write_files(options, results, measured)
    if options.page:
        manual_page.write(options.page, manual_page.text(results, theirs, measured))
    return int(any(row.reached() is False for rows in results.values() for row in rows))
