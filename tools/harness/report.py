"""Formats benchmark results and their goals as Markdown tables and as an SVG chart. This module does no I/O."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from enum import Enum
from html import escape
from statistics import fmean, median

from tools.harness import intervals
from tools.harness.load import LoadResult


class BoundKind(Enum):
    """Which number a goal bounds, and from which side."""

    RATIO_AT_LEAST = "≥ {:g} ×"
    RATIO_AT_MOST = "≤ {:g} ×"
    VALUE_AT_MOST = "≤ {:g}"


@dataclass(frozen=True, slots=True)
class Goal:
    """A target for zkstore: a bound on its ratio to the baseline, or on its own value."""

    sense: BoundKind
    bound: float

    def text(self, unit: str = "") -> str:
        """Format the bound. `unit` is shown only for a bound on the value."""
        shown = self.sense.value.format(self.bound)
        return f"{shown} {unit}" if self.sense is BoundKind.VALUE_AT_MOST else shown

    def reached(self, value: float, ratio: float | None) -> bool | None:
        """Return whether the goal is met, or None if it needs a ratio and there is none."""
        if self.sense is BoundKind.VALUE_AT_MOST:
            return value <= self.bound
        if ratio is None:
            return None
        return ratio >= self.bound if self.sense is BoundKind.RATIO_AT_LEAST else ratio <= self.bound


@dataclass(slots=True)
class LoadRow:
    """The results of one load in each round, for zkstore (`ours`) and for the baseline (`theirs`)."""

    name: str
    goal: Goal
    ours: list[LoadResult] = field(default_factory=list)
    theirs: list[LoadResult] = field(default_factory=list)

    def rates(self) -> list[float]:
        """Return the mean throughput of zkstore and of the baseline."""
        return [fmean(each) if each else 0.0 for each in self._rates_by_round()]

    def _rates_by_round(self) -> list[list[float]]:
        return [[result.throughput for result in each] for each in (self.ours, self.theirs)]

    def ratio(self) -> float | None:
        """Return the quotient of the two rates."""
        ours, theirs = self.rates()
        return ours / theirs if theirs else None

    def interval(self) -> intervals.Interval | None:
        """Return the ratio's confidence interval, if the rounds give one."""
        return intervals.of_ratio(*self._rates_by_round())

    def ratio_text(self) -> str:
        """Format the ratio with its interval."""
        interval = self.interval()
        return ratio_text(self.ratio()) + (f" ({interval.text()})" if interval else "")

    def reached(self) -> bool | None:
        """Return whether the goal is met."""
        return self.goal.reached(median_or_zero([r.requests_per_s for r in self.ours]), self.ratio())

    def to_json(self) -> dict[str, object]:
        """Return the results of all rounds as a JSON object."""
        ours, theirs = ([asdict(result) for result in results] for results in (self.ours, self.theirs))
        judged = {"goal": self.goal.text(), "ratio": self.ratio(), "reached": self.reached()}
        return {"load": self.name, "ours": ours, "theirs": theirs, "interval": self.interval(), **judged}


@dataclass(slots=True)
class ValueRow:
    """A measurement where lower is better, with each round's value for zkstore and for the baseline.

    `limit` is the lowest value that is physically possible.
    """

    name: str
    unit: str
    goal: Goal | None = None
    ours: list[float] = field(default_factory=list)
    theirs: list[float] = field(default_factory=list)
    limit: float | None = None

    def ratio(self) -> float | None:
        """Return the median of the rounds' ratios."""
        return median_ratio(self.ours, self.theirs)

    def reached(self) -> bool | None:
        """Return whether the goal is met, or None if there is no goal."""
        return self.goal.reached(median_or_zero(self.ours), self.ratio()) if self.goal else None

    def to_json(self) -> dict[str, object]:
        """Return the values of all rounds as a JSON object."""
        goal = self.goal.text(self.unit) if self.goal else None
        judged = {"goal": goal, "ratio": self.ratio(), "reached": self.reached()}
        judged |= {} if self.limit is None else {"limit": self.limit}
        return {"measure": self.name.strip(), "unit": self.unit, "ours": self.ours, "theirs": self.theirs, **judged}


NOT_SLOWER = Goal(BoundKind.RATIO_AT_LEAST, 0.95)
NOT_LONGER = Goal(BoundKind.RATIO_AT_MOST, 1.05)
NOT_HEAVIER = Goal(BoundKind.RATIO_AT_MOST, 1.02)
"""The goals against an earlier release. The margins allow for the noise between two runs on a quiet machine."""


def set_release_goals(rows: Sequence[LoadRow | ValueRow]) -> None:
    """Set each row's goal to "no worse than the release". Indented rows only add detail, and get no goal."""
    for row in rows:
        if isinstance(row, LoadRow):
            row.goal = NOT_SLOWER
        elif row.name.startswith(" "):
            row.goal = None
        elif row.unit != "×":  # A ratio to itself would penalize a server for being faster in the easy case.
            row.goal = NOT_LONGER if row.unit in {"s", "ms"} else NOT_HEAVIER


def median_ratio(ours: Sequence[float], theirs: Sequence[float]) -> float | None:
    """Return the median of the per-round ratios, in which noise that slows both runs of a round cancels out."""
    ratios = [our / their for our, their in zip(ours, theirs, strict=False) if their]
    return median(ratios) if ratios else None


def median_or_zero(values: Sequence[float]) -> float:
    """Return the median, or 0 if there are no values."""
    return median(values) if values else 0.0


def median_result(results: Sequence[LoadResult]) -> LoadResult | None:
    """Return the result with the median throughput, or the lower of the two middle ones."""
    return sorted(results, key=lambda r: r.requests_per_s)[(len(results) - 1) // 2] if results else None


# --- tables ---------------------------------------------------------------------------------------


def table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Format a Markdown table. The first column is aligned left, and the others right."""
    widths = [max(len(row[column]) for row in [head, *rows]) for column in range(len(head))]

    def line(cells: Sequence[str]) -> str:
        first, *rest = zip(cells, widths, strict=True)
        return "| " + " | ".join([first[0].ljust(first[1]), *(cell.rjust(width) for cell, width in rest)]) + " |"

    rule = "|" + "|".join(["-" * (widths[0] + 2), *("-" * (width + 1) + ":" for width in widths[1:])]) + "|"
    return "\n".join([line(head), rule, *(line(row) for row in rows)])


def verdict(reached: bool | None) -> str:
    """Return the table cell that says whether a goal is met."""
    return {True: "reached", False: "NOT reached", None: "–"}[reached]


def rounded_text(value: float, digits: int) -> str:
    """Format a number with at most this many significant digits."""
    rounded = float(f"{value:.{digits}g}")
    return f"{rounded:,.0f}" if rounded.is_integer() else f"{rounded:,}"


def ratio_text(ratio: float | None) -> str:
    """Format a ratio, or a dash if there is none."""
    return "–" if ratio is None else f"{ratio:.2f}"


def load_table(rows: Sequence[LoadRow], theirs: str = "Apache") -> str:
    """Format the throughput and latency of each load as a table."""
    head = ["load", "zkstore req/s", "p50 / p99 µs", f"{theirs} req/s", "p50 / p99 µs", "ratio", "goal", ""]
    cells = [
        [
            row.name,
            *load_cells(median_result(row.ours)),
            *load_cells(median_result(row.theirs)),
            row.ratio_text(),
            row.goal.text(),
            verdict(row.reached()),
        ]
        for row in rows
    ]
    return table(head, cells)


def load_cells(result: LoadResult | None) -> list[str]:
    """Return one server's two cells in the table of loads."""
    if result is None:
        return ["–", "–"]
    return [f"{result.requests_per_s:,.0f}", f"{result.p50_us:,} / {result.p99_us:,}"]


def latency_table(rows: Sequence[ValueRow], theirs: str = "Apache") -> str:
    """Format latencies beside their physical limits."""
    cells = [[row.name, f"{row.limit:g}", *(_latency_text(each) for each in (row.ours, row.theirs))] for row in rows]
    return table(["median latency, ms", "physical limit", "zkstore", theirs], cells)


def _latency_text(latencies_ms: Sequence[float]) -> str:
    return rounded_text(median(latencies_ms), digits=2) if latencies_ms else "–"


def value_table(rows: Sequence[ValueRow], theirs: str = "Apache") -> str:
    """Format the other measurements, such as startup time, memory and stalls, as a table."""
    head = ["measure", "zkstore", theirs, "ratio", "goal", ""]
    cells = [
        [
            row.name,
            value_text(row.ours, row.unit),
            value_text(row.theirs, row.unit),
            ratio_text(row.ratio()),
            row.goal.text(row.unit) if row.goal else "–",
            verdict(row.reached()),
        ]
        for row in rows
    ]
    return table(head, cells)


def value_text(values: Sequence[float], unit: str, digits: int = 3) -> str:
    """Format the median with its unit, or a dash if there are no values."""
    return f"{rounded_text(median(values), digits)} {unit}" if values else "–"


# --- the chart ------------------------------------------------------------------------------------

PICTURE_WIDTH = 760
LABEL_WIDTH = 220
FIGURES_WIDTH = 130
BAR_HEIGHT, BAR_GAP = 18, 8
TOP, BOTTOM = 64, 54
REACHED_COLOUR, MISSED_COLOUR, INK, GREY, FAINT = "#2a7f62", "#c8713d", "#1d2733", "#5b6670", "#d7dce1"


def picture(rows: Sequence[LoadRow | ValueRow], subtitle: str, theirs: str = "Apache ZooKeeper") -> str:
    """Return an SVG bar chart of the ratios, with one bar per row, a mark at its goal, and a line at 1.

    Rows without a ratio or a goal are omitted.
    """
    bars = [(row, ratio) for row in rows if row.goal and (ratio := row.ratio()) is not None]
    goals = [row.goal.bound for row, _ in bars if row.goal]
    scale_max = max([1.0, *goals, *(ratio for _, ratio in bars)])
    height = TOP + len(bars) * (BAR_HEIGHT + BAR_GAP) + BOTTOM
    unit = (PICTURE_WIDTH - LABEL_WIDTH - FIGURES_WIDTH) / scale_max
    one = LABEL_WIDTH + unit
    body = [
        f'<rect width="{PICTURE_WIDTH}" height="{height}" rx="6" fill="#ffffff"/>',
        f'<text x="20" y="28" font-size="16" font-weight="600" fill="{INK}">zkstore ÷ {escape(theirs)}</text>',
        f'<text x="20" y="48" fill="{GREY}">{escape(subtitle)}</text>',
        f'<rect x="{one - 1:.1f}" y="{TOP - 6}" width="2" height="{height - BOTTOM - TOP + 6}" fill="{FAINT}"/>',
        f'<text x="{one:.1f}" y="{height - BOTTOM + 16}" text-anchor="middle" fill="{GREY}">equal</text>',
        *(bar(row, ratio, TOP + index * (BAR_HEIGHT + BAR_GAP), unit) for index, (row, ratio) in enumerate(bars)),
        f'<text x="20" y="{height - 14}" fill="{GREY}">Dark mark: goal. Green: reached. '
        "Loads: more is better. ms, s, MiB: less is better.</text>",
    ]
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{PICTURE_WIDTH}" height="{height}" '
        f'viewBox="0 0 {PICTURE_WIDTH} {height}" font-family="system-ui, sans-serif" font-size="12">\n  '
        + "\n  ".join(body)
        + "\n</svg>\n"
    )


def bar(row: LoadRow | ValueRow, ratio: float, top: float, unit: float) -> str:
    """Return the SVG for one row: its label, bar, goal mark and numbers."""
    colour = MISSED_COLOUR if row.reached() is False else REACHED_COLOUR
    label = escape(row.name.strip() + (f" ({row.unit})" if isinstance(row, ValueRow) else ""))
    middle, ratio_x, goal_x = top + BAR_HEIGHT - 5, PICTURE_WIDTH - FIGURES_WIDTH + 50, PICTURE_WIDTH - 20
    parts = [
        f'<text x="{LABEL_WIDTH - 10}" y="{middle}" text-anchor="end" fill="{INK}">{label}</text>',
        f'<rect x="{LABEL_WIDTH}" y="{top}" width="{ratio * unit:.1f}" height="{BAR_HEIGHT}" rx="2" fill="{colour}"/>',
        f'<text x="{ratio_x}" y="{middle}" text-anchor="end" fill="{INK}">{ratio:.2f}</text>',
    ]
    if row.goal:
        goal = row.goal.text(row.unit if isinstance(row, ValueRow) else "")
        parts.append(f'<text x="{goal_x}" y="{middle}" text-anchor="end" fill="{GREY}">{goal}</text>')
    if row.goal and row.goal.sense is not BoundKind.VALUE_AT_MOST:
        x = LABEL_WIDTH + row.goal.bound * unit
        parts.append(f'<rect x="{x - 1:.1f}" y="{top - 3}" width="2" height="{BAR_HEIGHT + 6}" fill="{INK}"/>')
    return "<g>" + "".join(parts) + "</g>"
