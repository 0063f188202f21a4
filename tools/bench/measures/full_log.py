"""Throughput and latency on a standalone server whose log is at its budget, as that of a long-running server is.

Such a server purges as much as it writes. Apache gets the same writes, but its log only grows, because it purges whole
files and at most once an hour.
"""

from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from tools.bench.measures import summary, workloads
from tools.bench.measures.plan import (
    NODES,
    MeasurePlan,
    Rows,
    Subject,
    alternating,
    load_name,
    progress,
    run_load,
    warm_up,
)
from tools.harness import report
from tools.harness.load import LoadResult
from tools.harness.report import BoundKind, Goal, LoadRow
from tools.harness.servers.under_test import ServerUnderTestError, four_letter_word

NAME = "purge"
VALUE_BYTES = 1000
"""The size of a plain `set`. With the usual 100 bytes, most rounds would end before the next purge."""


class Load(NamedTuple):
    """A workload or a plain mode, and its clients."""

    mode: str
    conns: int
    depth: int

    @property
    def name(self) -> str:
        """The load's label in the tables."""
        return f"full log: {load_name(*self)}" + f" of {VALUE_BYTES // 1000} kB" * (self.mode == "set")

    def run(self, subject: Subject, seconds: float) -> LoadResult:
        """Run the load, and wait for a purge or a checkpoint to end, so that it cannot slow the other server."""
        result = run_load(subject, *self, seconds, NODES, size=VALUE_BYTES)
        subject.wait_until_idle()
        return result


FILLING = Load("set", 16, 16)
FILLING_S = 2.0
LOADS = (Load("set", 100, 1), Load("large", 12, 1))


def measure(plan: MeasurePlan, work: Path) -> list[LoadRow]:
    """Measure the loads on servers of their own, if the plan selects them."""
    if NAME not in plan.only:
        return []
    budget = {"zkstore.historyBytesMax": str(plan.history_bytes)}
    programs = [replace(each, settings=each.settings | budget) for each in plan.programs()]
    rows = []
    with workloads.started(programs, work, 1) as subjects:
        for subject in subjects:
            fill(subject, plan)
        for load in LOADS:
            row = LoadRow(load.name, Goal(BoundKind.RATIO_AT_LEAST, 1.0))
            progress(row.name)
            warm_up(plan, subjects[-1], load.mode, is_first=False)
            for index, subject in alternating(subjects, plan.rounds):
                (row.theirs if index else row.ours).append(load.run(subject, plan.seconds))
            rows.append(row)
    return rows


def fill(subject: Subject, plan: MeasurePlan) -> None:
    """Write twice the budget in small values. Raise ServerUnderTestError if zkstore has purged nothing by then."""
    progress(f"{subject.program.name}: write {2 * plan.history_bytes >> 20} MiB")
    written_bytes = 0
    while written_bytes < 2 * plan.history_bytes:
        written_bytes += FILLING.run(subject, FILLING_S).requests * VALUE_BYTES
    if subject.program.name == plan.ours.name and not _has_purged(subject):
        raise ServerUnderTestError(f"{plan.ours.name} has purged nothing, though its log is over the budget")


def _has_purged(subject: Subject) -> bool:
    lines = four_letter_word(subject.addresses[0], b"mntr").decode().splitlines()
    return int(dict(line.split("\t", 1) for line in lines).get("zk_history_oldest_zxid", 0)) > 1


def own_rows(rows: Rows) -> list[LoadRow]:
    """Return those of the rows that `measure` has made."""
    names = {each.name for each in LOADS}
    return [row for row in rows if isinstance(row, LoadRow) and row.name in names]


def table(rows: list[LoadRow], theirs: str) -> str:
    """Format the rates, and the median of the rounds' p99."""
    head = ["cycles/s", "zkstore", theirs, "ratio", "p99 of a request, zkstore", theirs]
    return report.table(
        head, [[row.name, *summary.cells(row), *map(_p99_text, (row.ours, row.theirs))] for row in rows]
    )


def _p99_text(results: list[LoadResult]) -> str:
    return report.value_text([each.p99_us / 1000 for each in results], "ms", digits=2)
