"""The loads of real programs (`tools.bench.workloads`), on one server or on three, and the mean of their ratios."""

import shutil
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from statistics import geometric_mean
from typing import NamedTuple

from tools.bench.measures.plan import MeasurePlan, Rows, Subject, load_name, measure_loads
from tools.bench.workloads.script import NAMES
from tools.harness.report import LoadRow
from tools.harness.servers.ensemble_under_test import EnsembleUnderTest
from tools.harness.servers.under_test import RunningServer, ServerUnderTest, make_key_store


class Load(NamedTuple):
    """A workload or a plain mode, its clients, and the target ratios with one server and with three."""

    mode: str
    conns: int
    depth: int
    goal_of_one: float
    goal_of_three: float
    is_tls: bool = False

    @property
    def name(self) -> str:
        """The load's label in the tables."""
        return load_name(self.mode, self.conns, self.depth, is_tls=self.is_tls)

    def entry(self, servers: int) -> tuple[str, int, int, float]:
        """Return the load as `measure_loads` takes it."""
        return self.mode, self.conns, self.depth, self.goal_of_three if servers > 1 else self.goal_of_one


LOADS = (
    Load("lock", 1, 1, 1.1, 1.0),
    Load("lock", 99, 1, 1.8, 2.0),
    Load("handover", 100, 1, 1.8, 2.0),
    Load("insert", 1, 1, 1.1, 1.0),
    Load("insert", 6, 16, 2.0, 2.0),
    Load("parts", 6, 16, 2.0, 2.0),
    Load("batches", 9, 4, 2.0, 2.0),
    Load("state", 99, 1, 1.8, 2.0),
    Load("secured", 99, 1, 1.8, 2.0),
    Load("secured", 6, 16, 3.0, 3.0),
    Load("discovery", 99, 1, 1.8, 2.0),
    Load("cache", 99, 1, 2.0, 2.0),
    Load("cache", 6, 16, 5.0, 4.0),
    Load("large", 12, 1, 1.2, 1.2),
    Load("sessions", 30, 1, 1.3, 1.5),
    Load("secured", 99, 1, 1.5, 2.0, is_tls=True),
    Load("insert", 6, 16, 2.0, 2.0, is_tls=True),
)
SUBSETS = (*NAMES, "tls")
"""The names that select some of the loads."""


def chosen_loads(only: Sequence[str]) -> list[Load]:
    """Return the loads that these names select."""
    return [each for each in LOADS if "workloads" in only or each.mode in only or (each.is_tls and "tls" in only)]


def measure(plan: MeasurePlan, work: Path, servers: int) -> list[LoadRow]:
    """Measure the selected loads."""
    return measure_each(plan, work, servers, chosen_loads(plan.only))


def measure_each(plan: MeasurePlan, work: Path, servers: int, loads: Sequence[Load]) -> list[LoadRow]:
    """Measure these loads. Those with TLS get servers of their own, because Apache then uses other network code."""
    rows = []
    for is_tls in sorted({each.is_tls for each in loads}):
        key_store = make_key_store(work / "key-store.pem") if is_tls else None
        with started([replace(each, key_store=key_store) for each in plan.programs()], work, servers) as subjects:
            rows += measure_loads(plan, subjects, [each.entry(servers) for each in loads if each.is_tls == is_tls])
    return rows


@contextmanager
def started(programs: Sequence[ServerUnderTest], work: Path, servers: int) -> Iterator[list[Subject]]:
    """Yield a serving server or ensemble of each program. Their data is removed at the end."""
    subjects: list[Subject] = []
    with ExitStack() as stack:
        for program in programs:
            home = work / f"workloads-{servers}-{program.name}"
            stack.callback(shutil.rmtree, home, ignore_errors=True)  # Apache's log grows by gigabytes.
            if servers > 1:
                subjects.append(stack.enter_context(EnsembleUnderTest(program, home)))
            else:
                subjects.append(stack.enter_context(RunningServer(program, home)))
        for subject in subjects:
            subject.wait_until_serving()
        yield subjects


def ratios(rows: Rows) -> dict[str, float]:
    """Return the ratio of each workload among the rows that has one."""
    names = {each.name for each in LOADS}
    return {row.name: ratio for row in rows if row.name in names and (ratio := row.ratio()) is not None}


def mean(by_name: dict[str, float]) -> float | None:
    """Return the geometric mean of the ratios, or None if there are none."""
    if not by_name:
        return None
    return geometric_mean(by_name.values()) if all(by_name.values()) else 0.0


def mean_text(by_name: dict[str, float], theirs: str) -> str:
    """Describe the mean and the range of at least one ratio."""
    lowest, highest = (pick(by_name, key=by_name.__getitem__) for pick in (min, max))
    return (
        f"Workloads, zkstore ÷ {theirs}: geometric mean {mean(by_name):.2f} of {len(by_name)},"
        f" from {by_name[lowest]:.2f} ({lowest}) to {by_name[highest]:.2f} ({highest})."
    )
