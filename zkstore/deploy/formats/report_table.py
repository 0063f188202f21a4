"""Judges the reports in a group against a subtree: for `zkstore hosts`, the web UI and `push --wait`.

A target has applied the subtree if it reports, in the session that read it, a zxid from the last change in its own part
on. A target that follows an unrelated path does not count either way. All paths here include any chroot.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum
from functools import cache
from typing import Final, NamedTuple

from zkstore.deploy.formats import trials
from zkstore.deploy.formats.pushed_versions import Listings, PushedVersion, Znodes
from zkstore.deploy.formats.reports import Kind, Report, head_count, newest_zxid
from zkstore.deploy.formats.trials import Record
from zkstore.model.stat import Stat
from zkstore.model.text_paths import is_within, parent_of

GRACE_S: Final = 2.0
"""How long a target may be late before it is behind. A program may write into the subtree all the time."""


class Progress(Enum):
    """Whether a target has dealt with the state that it is judged by. It may have failed at that."""

    DONE = "done"
    LATE = "late"  # for less than GRACE_S, as far as is known
    OVERDUE = "overdue"
    UNKNOWN = "unknown"  # It follows only what the judge has skipped.


class ReportState(Enum):
    """The word for a target in a table. Only FAILED and BEHIND are reasons for an alert."""

    FAILED = "failed"
    BEHIND = "behind"
    IN_TRIAL = "in a trial"
    UPDATING = "updating"
    UNKNOWN = "unknown"
    CURRENT = "current"


_STATES: Final = frozendict(
    {
        Progress.DONE: ReportState.CURRENT,
        Progress.LATE: ReportState.UPDATING,
        Progress.OVERDUE: ReportState.BEHIND,
        Progress.UNKNOWN: ReportState.UNKNOWN,
    }
)


class Row(NamedTuple):
    """The judgement of one target.

    Attributes:
        znode: the path of its report.
        report: None if that znode holds no report; `problem` then says so.
        runs: the version that it runs, if that is known.
        needed_zxid: the zxid that it must report.
    """

    znode: str
    report: Report | None
    progress: Progress
    problem: str = ""
    runs: PushedVersion | None = None
    is_in_trial: bool = False
    needed_zxid: int = 0

    @property
    def is_late(self) -> bool:
        return self.progress in (Progress.LATE, Progress.OVERDUE)

    @property
    def version(self) -> str:
        """The name of `runs` for people."""
        return self.runs.text if self.runs else ""

    @property
    def state(self) -> ReportState:
        if self.problem:
            return ReportState.FAILED
        return ReportState.IN_TRIAL if self.is_in_trial else _STATES[self.progress]


class Line(NamedTuple):
    """What a table shows of `members` equal targets. Hosts have written these texts, so escape them."""

    host: str
    path: str
    state: ReportState
    version: str
    problem: str
    members: int = 1


@dataclass(slots=True)
class Arrival:
    """For `push --wait`: how many targets have applied the push, and a sentence on each that has not."""

    applied: int = 0
    failed: list[str] = field(default_factory=list)
    late: list[str] = field(default_factory=list)
    unrelated: list[str] = field(default_factory=list)

    def is_success(self, count: int) -> bool:
        return self.applied >= count and not self.failed and not self.late

    def is_final(self, count: int) -> bool:
        """Return whether to stop waiting. After a failure, the late targets still get to report their own errors."""
        return not self.late and (self.applied >= count or bool(self.failed))


class Group(NamedTuple):
    """A group as it was read.

    Attributes:
        znodes: the readable ones at and below `path`.
        hides_trials: whether `GROUP/trials` exists, but is unreadable.
        decoded: the values that `reports` need not decode again.
    """

    path: str
    znodes: Znodes
    hides_trials: bool = False
    decoded: Mapping[bytes | None, Report | str] = frozendict()

    def children(self) -> list[str]:
        prefix = self.path.rstrip("/") + "/"
        return [path for path in self.znodes if path != self.path and "/" not in path.removeprefix(prefix)]

    def unreadable_count(self) -> int:
        """Return how many children are unreadable, besides `GROUP/trials`."""
        if self.path not in self.znodes:
            return 0
        _, stat = self.znodes[self.path]
        return max(0, stat.num_children - len(self.children()) - self.hides_trials)

    def reports(self) -> dict[str, Report | str]:
        """Return the report in each ephemeral child, or why it holds none."""
        znodes = ((path, *self.znodes[path]) for path in self.children())
        return {path: self.decoded.get(data) or _decode(data) for path, data, stat in znodes if stat.ephemeral_owner}

    def after(self, earlier: Group | None) -> Group:
        """Decode the reports, except those that an earlier state has. A pusher looks at all whenever one changes."""
        reports = self._replace(decoded=earlier.decoded if earlier else {}).reports()
        return self._replace(decoded={self.znodes[path][0]: report for path, report in reports.items()})

    def targets(self) -> dict[str, Report]:
        """Return the valid reports by their ids, or by their paths if they have none, the longest target first.

        A target that has given up a session has two reports until that one expires. The newer one counts.
        """
        found = {}
        for path, report in sorted(self.reports().items(), key=lambda each: self.znodes[each[0]][1].czxid):
            if isinstance(report, Report):
                found[report.id or path] = report
        return found

    def records(self) -> list[tuple[Record, Stat]]:
        """Return the valid records of the pushes that run a trial here, or wait for one."""
        prefix = trials.record_path(self.path, "")
        found = []
        for path, (data, stat) in self.znodes.items():
            if path.startswith(prefix) and trials.is_record_name(path.removeprefix(prefix)) and stat.ephemeral_owner:
                with suppress(ValueError):
                    found.append((Record.decode(data), stat))
        return found

    def has_turn(self, report: Report) -> bool:
        if self.hides_trials:
            return report.answer is not None
        return bool(report.id) and trials.turn_path(self.path, report.id) in self.znodes


def _decode(data: bytes | None) -> Report | str:
    try:
        return Report.decode(data)
    except ValueError as error:
        return str(error)


class Table(NamedTuple):
    """The judgement of a group.

    Attributes:
        rows: the targets that follow the subtree, a part of it, or a folder above it.
        unrelated: the other targets.
        unreadable_count: how many reports the judge may not read.
        expected_count: how many should report; see `fleets.expected_count`.
    """

    group: str
    rows: list[Row]
    unrelated: list[Row]
    unreadable_count: int = 0
    expected_count: int = 1

    @property
    def head_count(self) -> int:
        """How many report, as `--wait` counts them."""
        return head_count(row.report for row in self.rows if row.report)

    @property
    def is_well(self) -> bool:
        """Whether all reports are readable, and no target has failed or is behind. A table without rows is well."""
        return not self.unreadable_count and not any(
            row.state in (ReportState.FAILED, ReportState.BEHIND) for row in self.rows
        )

    def lines(self) -> list[Line]:
        """Return the rows for people: equal ones folded, and the worst first."""
        order = list(ReportState)
        lines = (line._replace(members=targets) for line, targets in Counter(map(_line_of, self.rows)).items())
        return sorted(lines, key=lambda line: (order.index(line.state), line.host, line.path, line.version))

    def arrival(self) -> Arrival:
        found = Arrival()
        applied = []
        for row in self.rows:
            if row.report is None:
                found.failed.append(f"{row.znode}: {row.problem}")
            elif row.progress is Progress.UNKNOWN:
                found.unrelated.append(_unrelated_text(row))
            elif row.is_late:
                earlier = f"; its last problem was: {row.problem}" if row.problem else ""
                found.late.append(f"{_who(row)} has not applied it yet{earlier}")
            elif row.problem:
                found.failed.append(f"{_who(row)}: {row.problem}")
            else:
                applied.append(row.report)
        found.applied = head_count(applied)
        found.unrelated += map(_unrelated_text, self.unrelated)
        if self.unreadable_count:
            found.late.append(f"you may not read {self.unreadable_count} of the reports in {self.group}")
        return found


def _line_of(row: Row) -> Line:
    report = row.report
    if report is None:
        return Line(row.znode, "", row.state, "", row.problem)
    reason = report.answer.reason if row.is_in_trial and report.answer else ""
    return Line(report.name, report.path, row.state, row.version, row.problem or reason)


def _who(row: Row) -> str:
    assert row.report is not None
    return row.report.name if row.report.folder else f"{row.report.host} ({row.znode})"


def _unrelated_text(row: Row) -> str:
    assert row.report is not None
    return f"{_who(row)} follows {row.report.path}, which is not part of this push"


class Subtree:
    """One state of the subtree at `top`, by which targets are judged.

    `znodes` has those at and below `top` that were read, and the parent of `top` if that is readable. Nothing is known
    at and below the `skipped` paths, such as unreadable or excluded ones. What is below a listed file is not needed.
    """

    def __init__(self, top: str, znodes: Znodes, skipped: Collection[str] = ()) -> None:
        self.top = top
        self._znodes = znodes
        self._skipped = set(skipped)
        listings = Listings(znodes)
        self._version_at = cache(listings.version_at)
        self._newest_zxid = newest_zxid(stat for _, stat in znodes.values())
        self._zxids: dict[str, int] = {}  # the last change at or below each path that matters to a follower
        for path in sorted(znodes, reverse=True):  # children first
            if not is_within(path, top) or path in self._skipped:
                continue
            _, stat = znodes[path]
            if listings.is_listed_file(path):  # Followers need not see its locks come and go.
                self._zxids[path] = stat.mzxid
                if stat.num_children:
                    self._skipped.add(path)
            else:
                self._zxids[path] = max(self._zxids.get(path, 0), newest_zxid([stat]))
            if path != top:
                parent = parent_of(path)
                self._zxids[parent] = max(self._zxids.get(parent, 0), self._zxids[path])

    @property
    def exists(self) -> bool:
        return self.top in self._znodes

    def judge(self, group: Group) -> Table:
        """Judge each target. None is OVERDUE yet; `Patience` decides that."""
        table = Table(group.path, [], [], group.unreadable_count())
        for path, report in sorted(group.reports().items()):
            if isinstance(report, str):
                table.rows.append(Row(path, None, Progress.DONE, report))
                continue
            _, stat = group.znodes[path]
            row = Row(path, report, Progress.UNKNOWN, report.problem, report.runs, group.has_turn(report))
            if is_within(report.path, self.top):
                table.rows.append(self._judged(row, report, stat, report.path))
            elif report.kind is Kind.FOLLOWER and self.exists and is_within(self.top, report.path):
                table.rows.append(self._judged(row, report, stat, self.top))
            else:
                table.unrelated.append(row)
        return table

    def _judged(self, row: Row, report: Report, own: Stat, part: str) -> Row:
        """`part` is as much of the subtree as the target follows."""
        if part in self._zxids and part in self._znodes:
            _, part_stat = self._znodes[part]
            needed_zxid = part_stat.mzxid if report.kind is Kind.PROGRAM else self._zxids[part]
            has_seen = report.zxid >= needed_zxid
        elif any(is_within(part, path) for path in self._skipped):
            return row
        elif report.kind is Kind.PROGRAM:  # It may live with its default.
            needed_zxid = self._newest_zxid + 1
            has_seen = report.zxid == 0 or report.zxid >= needed_zxid
        else:
            return row._replace(progress=Progress.DONE, problem=f"it follows {report.path}, which does not exist")

        is_going_back = report.answer is not None and not row.is_in_trial
        is_done = has_seen and report.is_fresh(own) and not is_going_back
        row = row._replace(progress=Progress.DONE if is_done else Progress.LATE, needed_zxid=needed_zxid)
        # The listings also know the version of a target that names none, and of a file that a later push found equal.
        is_this_state = row.state is ReportState.CURRENT and report.zxid <= self._newest_zxid
        if is_this_state and (part == report.path or not report.id):
            return row._replace(runs=self._version_at(part) or report.runs)
        return row


class Patience:
    """Remembers since when each target is late, across the tables of one subtree and group."""

    def __init__(self) -> None:
        self._late: dict[str, tuple[float, int]] = {}  # by report: when it becomes overdue, and the zxid that it lacks
        self.next_due_s: float | None = None
        """When the last table changes without any news, or None."""

    def apply(self, table: Table, now_s: float) -> Table:
        """Mark as OVERDUE each target that has lacked one and the same change for GRACE_S."""
        late = {}
        for row in table.rows:
            if row.is_late and row.report and not row.is_in_trial:
                due_s, zxid = self._late.get(row.znode, (now_s + GRACE_S, row.needed_zxid))
                if zxid <= row.report.zxid < row.needed_zxid:  # It has caught up with that one, and lacks a later one.
                    due_s, zxid = now_s + GRACE_S, row.needed_zxid
                late[row.znode] = (due_s, zxid)
        self._late = late
        self.next_due_s = min((due_s for due_s, _ in late.values() if due_s > now_s), default=None)
        overdue = {znode for znode, (due_s, _) in late.items() if due_s <= now_s}
        rows = [row._replace(progress=Progress.OVERDUE) if row.znode in overdue else row for row in table.rows]
        return table._replace(rows=rows)
