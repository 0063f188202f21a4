"""Measures all figures of the manual's performance page in one run, and writes that page's section of results.

Warming Java up takes the most time. So the same servers run the workloads first, and then the profiles of `distance`.
"""

import argparse
import re
import textwrap
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from tools.bench.measures import distance, failover, full_log, summary, workloads
from tools.bench.measures.plan import MeasurePlan, Rows, measure_loads, progress
from tools.harness import report
from tools.harness.report import LoadRow, ValueRow
from tools.harness.servers.ensemble_under_test import SERVERS

LOADS = [each for each in workloads.LOADS if not each.is_tls]  # TLS needs other servers, and their own warm-up.
_DISTANCE_ROUNDS_MAX = 4  # Delays make those rows steadier.
_LOSSES_MAX = 3
_RESULTS = re.compile(r"(?<=^## Results\n\n).*?(?=\n\n## )", re.MULTILINE | re.DOTALL)


def page_file(given: str) -> Path:
    """Check the page before the long run. Raise ArgumentTypeError if it has no place for the results."""
    if not Path(given).is_file() or not _RESULTS.search(Path(given).read_text(errors="replace")):
        raise argparse.ArgumentTypeError(f"{given} has no section '## Results'; give zkstore/manual/performance.md")
    return Path(given)


def write(page: Path, results: str) -> None:
    """Replace the page's section of results."""
    page.write_text(_RESULTS.sub(lambda _: results, page.read_text()))


def measure(plan: MeasurePlan, work: Path) -> dict[int, Rows]:
    """Return the rows by the number of servers."""
    results: dict[int, Rows] = {}
    changes = failover.measure(replace(plan, losses=min(plan.losses, _LOSSES_MAX)), work)
    distant = replace(plan, rounds=min(plan.rounds, _DISTANCE_ROUNDS_MAX))
    for servers in summary.SIZES:
        with distance.started(plan, work, servers) as (subjects, delays):
            loads = measure_loads(plan, subjects, [each.entry(servers) for each in LOADS])
            progress(f"with {summary.SIZES[servers]}:\n{report.load_table(loads)}")
            results[servers] = [*loads, *distance.measure_on(distant, subjects, delays, distance.names(servers))]
    purging = full_log.measure(replace(plan, only=(full_log.NAME,)), work)
    return {1: [*results[1], *purging], SERVERS: [*results[SERVERS], *changes]}


def text(results: Mapping[int, Rows], theirs: str, conditions: str) -> str:
    """Format the section as Markdown."""
    labels = {each.name: each.name for each in LOADS}
    rows = [row for each in results.values() for row in each]
    purging = full_log.own_rows(rows)
    delayed = [row for row in rows if isinstance(row, LoadRow) and row.name not in labels and row not in purging]
    rates = [[row.name, *summary.cells(row)] for row in delayed]
    values = [row for row in rows if isinstance(row, ValueRow)]
    near = {servers: [row for row in each if row.name in labels] for servers, each in results.items()}
    return "\n\n".join(
        [
            textwrap.fill(f"{conditions}.", summary.LINE_WIDTH),
            summary.text(near, theirs, labels),
            "On one server whose [history is at its size limit](#a-full-log), so that it must keep deleting old logs:",
            full_log.table(purging, theirs),
            "With [simulated delays](#slow-disks-and-distance): a slow `disk`, or servers in nearby `zones` or distant"
            " `regions`. The physical limit is the lowest latency that these delays allow.",
            report.latency_table([row for row in values if row.limit is not None], theirs),
            report.table(["cycles/s", "zkstore", theirs, "ratio"], rates),
            "What a follower's client sees [when the leader changes](#failover). The first column says what was done to"
            " the old leader:",
            failover.table(values, theirs),
        ]
    )
