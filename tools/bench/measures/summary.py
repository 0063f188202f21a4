"""The summary: a few loads on one server and on three, the mean of all workloads, and where Apache is ahead."""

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


def text(results: Mapping[int, Rows], theirs: str, labels: Mapping[str, str] = LABELS) -> str:
    """Format the table as Markdown. If there is a baseline, a paragraph says who is ahead."""
    head = ["cycles/s"]
    lines = [[label] for label in labels.values()]
    means = [f"geometric mean of {len(workloads.ratios(results[1]))} workloads"]
    for servers, rows in results.items():
        loads = {row.name: row for row in rows if isinstance(row, LoadRow)}
        head += [f"zkstore, {SIZES[servers]}", theirs, "ratio"]
        for line, name in zip(lines, labels, strict=True):
            line += cells(loads[name])
        means += ["", "", report.ratio_text(workloads.mean(workloads.ratios(rows)))]
    if not workloads.ratios(results[1]):
        return report.table(head, lines)
    ahead = textwrap.fill(ahead_text(results, theirs), LINE_WIDTH)
    return f"{report.table(head, [*lines, means])}\n\n{ahead}"


def cells(row: LoadRow) -> list[str]:
    """Return both servers' cycles per second, and their quotient. A cycle of a plain load is one request."""
    rates = [report.rounded_text(rate, digits=3) if rate else "–" for rate in row.rates()]
    return [*rates, row.ratio_text()]


def ahead_text(results: Mapping[int, Rows], theirs: str) -> str:
    """Judge every measured load, whether the table shows it or not. A server is ahead only by a whole interval."""
    ahead_count = 0
    behind: dict[int, list[str]] = {}
    undecided: dict[int, list[str]] = {}
    for servers, rows in results.items():
        for row in (each for each in rows if isinstance(each, LoadRow)):
            interval = row.interval()
            if interval is None or interval.low <= 1 <= interval.high:
                undecided.setdefault(servers, []).append(f"`{row.name}`")
            elif interval.high < 1:
                behind.setdefault(servers, []).append(f"`{row.name}` ({report.ratio_text(row.ratio())})")
            else:
                ahead_count += 1

    if not (ahead_count or behind):
        return "This run does not show who is ahead on any load. More `--rounds` may show it."
    sentences = [f"zkstore is ahead on {ahead_count} of the {sum(map(len, results.values()))} loads."]
    if behind:
        sentences.append(f"**{theirs} is ahead** {_loads_text(behind)}.")
    if undecided:
        sentences.append(f"This run does not show who is ahead {_loads_text(undecided)}.")
    return " ".join([*sentences, "`6x16` means 6 connections with 16 requests in flight each."])


def _loads_text(names_by_servers: Mapping[int, list[str]]) -> str:
    return ", and ".join(f"with {SIZES[servers]} on {', '.join(names)}" for servers, names in names_by_servers.items())
