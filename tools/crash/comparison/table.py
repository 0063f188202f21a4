"""Finds the cells in which this code is worse than another program beyond chance, and formats the table.

Each client has a twin on every program: the same kind, at the same server, with the same random choices. A sign test
compares the twins of a group, such as the busy kazoo clients. Clients of one run share its luck, for example a slow
election. So a group is only marked if it is worse again in a second run, on new servers and with other choices.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations
from statistics import fmean
from typing import Final, NamedTuple

from tools.crash.comparison.clients import LATE, LOST, OVERLAP, RELEASE, STRANDED, WAIT, ClientId, Suffered
from tools.harness import report

MARGINS_TICKS: Final = {LOST: 0, OVERLAP: 0.5, LATE: 0, WAIT: 0.5, RELEASE: 1, STRANDED: 0}
"""The columns, with the difference up to which twins count as equal. Counts have none. Sessions expire once a tick."""

_CHANCE_MAX: Final = 1 / 32
"""In each run. It takes five clients that are worse off, if none is better off."""

KNOWN_TICKS: Final = {
    ("leader-paused", RELEASE): 2.5,
    ("leader-always-late", RELEASE): 2.5,
    ("all-stall-in-turn", RELEASE): 3,
    ("leader-distant", RELEASE): 2,
    ("leader-link-narrow", RELEASE): 2,
    ("leader-disk-slow", RELEASE): 4.5,
    ("leader-killed-disks-slow", WAIT): 2.5,
    ("leader-killed-disks-slow", RELEASE): 2.5,
}
"""By how much these cells may be worse than on Apache. "Elections and sessions" in `differences.md` says why."""

Runs = Mapping[str, Sequence[Suffered]]
"""The runs of one fault, by program. This code is the first."""


class Mark(NamedTuple):
    """A group of clients that is worse off on this code than on the program `other`, with its means on both."""

    column: str
    other: str
    traits: tuple[str, ...]
    size: int
    ours: float
    theirs: float

    def is_known(self, fault: str, tick_s: float) -> bool:
        """Return whether this is a documented difference, and no larger than it should be."""
        ticks = KNOWN_TICKS.get((fault, self.column))
        return self.other == "Apache" and ticks is not None and self.ours - self.theirs <= ticks * tick_s

    def __str__(self) -> str:
        group = f"{self.size} clients ({', '.join(self.traits) or 'all'})"
        return f"{self.column}: {self.ours:.2f} against {self.theirs:.2f} on {self.other}, as the mean of {group}"


def chance(differences: Sequence[float], margin: float) -> float:
    """Return the probability that so many of the unequal twins are worse off, if neither program is worse."""
    worse, better = sum(each > margin for each in differences), sum(each < -margin for each in differences)
    return sum(math.comb(worse + better, count) for count in range(better + 1)) / (1 << worse + better)


def marks(runs: Runs, tick_s: float) -> list[Mark]:
    """Return the groups that are worse off in every run of a fault."""
    (_, ours), *others = runs.items()
    return [
        mark
        for column, ticks in MARGINS_TICKS.items()
        for other, theirs in others
        if ours and theirs
        for mark in _worse_groups(column, other, list(zip(ours, theirs, strict=False)), ticks * tick_s)
    ]


def _worse_groups(column: str, other: str, pairs: Sequence[tuple[Suffered, Suffered]], margin: float) -> Iterator[Mark]:
    """Yield the clearest group, then the clearest among the remaining clients, and so on."""
    left = [client for client, values in pairs[0][0].items() if column in values]
    while left:
        groups: dict[tuple[str, ...], list[ClientId]] = defaultdict(list)
        for client in left:
            for count in range(len(client.traits) + 1):
                for traits in combinations(sorted(client.traits), count):
                    groups[traits].append(client)
        largest, size, _, traits = min(
            (
                # A lock that goes before its timeout is no better than one that goes on time.
                max(chance([a[c][column] - max(b[c][column], 0) for c in group], margin) for a, b in pairs),
                len(group),
                len(key),
                key,
            )
            for key, group in groups.items()
        )
        if largest > _CHANCE_MAX:
            return
        ours, theirs = (
            fmean(max(pair[side][c][column], 0) for pair in pairs for c in groups[traits]) for side in (0, 1)
        )
        yield Mark(column, other, traits, size, ours, theirs)
        left = [client for client in left if client not in groups[traits]]


def _figure(column: str, runs: Sequence[Suffered]) -> str:
    """Format the sum of a count or the maximum of a time over all clients, as the mean of the runs."""
    values = [[each[column] for each in run.values() if column in each] for run in runs]
    if not values:
        return "–"
    return f"{fmean(map(max, values)):.1f}" if MARGINS_TICKS[column] else f"{fmean(map(sum, values)):g}"


def text(rows: Mapping[str, Runs], marked: Mapping[str, Sequence[Mark]]) -> str:
    """Format the table, and a line for each mark."""
    lines = [
        [
            name,
            *(
                "* " * any(mark.column == column for mark in marked[name])
                + " / ".join(_figure(column, each) for each in runs.values())
                for column in MARGINS_TICKS
            ),
        ]
        for name, runs in rows.items()
    ]
    head = ["fault", *(column + ", s" * bool(ticks) for column, ticks in MARGINS_TICKS.items())]
    notes = [f"* {name}, {mark}" for name in rows for mark in marked[name]]
    return "\n".join([report.table(head, lines), "", *notes])
