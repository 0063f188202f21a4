"""The summary: a few loads on one server and on three, the mean of all workloads, and where Apache is ahead."""

from __future__ import annotations

import textwrap
from collections.abc import Mapping
from pathlib import Path

from tools.bench.measures import workloads
from tools.bench.measures.plan import MeasurePlan, Rows
from tools.bench.measures.workloads import Load
from tools.harness import report
from tools.harness.report import LoadRow

SIZES = {1: "one server", 3: "three servers"}
PLAIN_LOADS = (Load("get", 99, 1, 2.2, 1.2), Load("set", 99, 1, 1.8, 1.5))
LABELS = {
    "lock 99x1": "Curator's lock, 99 clients",
    "insert 6x16": "ClickHouse's insert, 6 clients of 16 threads",
    "discovery 99x1": "service discovery, 99 clients",
    "secured 99x1": "a tree with ACLs, 99 clients",
    "get 99x1": "plain reads, 99 clients",
    "set 99x1": "plain writes, 99 clients",
}
"""The table's rows, by the names of their loads."""

LINE_WIDTH = 120


def measure(plan: MeasurePlan, work: Path, *, is_quick: bool) -> dict[int, Rows]:
    """Return the rows by the number of servers. A quick run has only the table's own loads, on one server."""
    loads = [*workloads.LOADS, *PLAIN_LOADS]
    if is_quick:
        return {1: workloads.measure_each(plan, work, 1, [each for each in loads if each.name in LABELS])}
    return {servers: workloads.measure_each(plan, work, servers, loads) for servers in SIZES}


def text(results: Mapping[int, Rows], theirs: str, labels: Mapping[str, str] = LABELS, decimals: int = 2) -> str:
    """Format the table as Markdown. If there is a baseline, a sentence on the loads where it is ahead follows."""
    head = ["cycles/s"]
    lines = [[label] for label in labels.values()]
    means = [f"geometric mean of {len(workloads.ratios(results[1]))} workloads"]
    for servers, rows in results.items():
        loads = {row.name: row for row in rows if isinstance(row, LoadRow)}
        head += [f"zkstore, {SIZES[servers]}", theirs, "ratio"]
        for line, name in zip(lines, labels, strict=True):
            line += cells(loads[name], decimals)
        means += ["", "", report.ratio_text(workloads.mean(workloads.ratios(rows)), decimals)]
    if not workloads.ratios(results[1]):
        return report.table(head, lines)
    ahead = textwrap.fill(ahead_text(results, theirs, decimals), LINE_WIDTH)
    return f"{report.table(head, [*lines, means])}\n\n{ahead}"


def cells(row: LoadRow, decimals: int = 2) -> list[str]:
    """Return both servers' cycles per second, and their quotient. A cycle of a plain load is one request."""
    digits = decimals + 1  # A rate is no more exact than the ratio.
    rates = [report.rounded_text(rate, digits) if rate else "–" for rate in row.rates()]
    return [*rates, report.ratio_text(row.ratio(), decimals)]


def ahead_text(results: Mapping[int, Rows], theirs: str, decimals: int) -> str:
    """Name every measured load on which the baseline is faster, whether the table shows it or not."""
    parts = []
    for servers, rows in results.items():
        behind = []
        for row in rows:
            ratio = row.ratio()
            if ratio is not None and ratio < 1:
                behind.append(f"`{row.name}` ({report.ratio_text(ratio, decimals)})")
        if behind:
            parts.append(f"with {SIZES[servers]} on {', '.join(behind)}")
    if not parts:
        return f"In this run, {theirs} is ahead on none of the {len(results[1])} loads."
    return f"**{theirs} is ahead** {', and '.join(parts)}. `6x16` means 6 connections with 16 requests in flight each."
