"""Compares the data directories of an ensemble's members, which may have stopped at different zxids.

Two members agree if they had the same znodes and sessions at the last zxid that both have. If they do not, a binary
search over their snapshots and over the differences of their logs finds the last zxid at which they agreed.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from heapq import merge
from itertools import groupby, islice
from operator import itemgetter
from typing import Final, NamedTuple

from zkstore.errors import StorageError
from zkstore.model.paths import ROOT, is_reserved
from zkstore.model.sessions import without_tombstones
from zkstore.model.txns import Txn
from zkstore.model.zxid import epoch_of
from zkstore.offline.apache.source import ApacheSource
from zkstore.offline.inspection import diff
from zkstore.offline.inspection.diff import ZnodeDifference
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.view import View

ZNODES_MAX: Final = 1000


class Vote(NamedTuple):
    """A member's current epoch and last zxid. The member with the highest vote wins an election."""

    epoch: int
    zxid: int


class MemberFiles(NamedTuple):
    """One member's open data directory, and the name that the user gave it."""

    name: str
    source: Source

    @property
    def vote(self) -> Vote:
        """The vote with which the member would enter an election."""
        info = self.source.info
        stored_epoch = info.epochs.current if info.epochs else 0
        return Vote(max(stored_epoch, epoch_of(info.end.zxid)), info.end.zxid)


class Scope(NamedTuple):
    """The subtree to compare, and whether it includes /zookeeper, in which servers write without txns."""

    path: bytes = ROOT
    has_reserved: bool = False


@dataclass(slots=True)
class LogDifference:
    """A run of txns that only one of two logs has, or that differ between the logs.

    Attributes:
        txns: the run's first txn as each member has it, or None for a member that lacks it.
        next_zxid: the first zxid from `zxid` on that both members have, or None.
    """

    zxid: int
    txns: tuple[Txn | None, Txn | None]
    count: int = 1
    next_zxid: int | None = None


@dataclass(slots=True)
class Comparison:
    """How two members compare.

    Attributes:
        zxid: the last zxid at which both trees can be seen, or None if there is none.
        znodes, znodes_more: the first znodes that differ at `zxid`, and the number of the others.
        sessions: the timeout in ms of each session that differs there, on each member, or None where it is missing.
        agreed_zxid: if the trees differ, the last zxid at which they were seen to agree, or None.
        differed_zxid: the first zxid after `agreed_zxid` at which the trees were seen to differ.
        cause: the first difference of the logs between those two zxids, if there is one.
        tail: the txns after `zxid` that the second member has, and that the first member's history skips.
    """

    first: MemberFiles
    second: MemberFiles
    zxid: int | None = None
    znodes: list[ZnodeDifference] = field(default_factory=list)
    znodes_more: int = 0
    sessions: dict[int, tuple[int | None, int | None]] = field(default_factory=dict)
    agreed_zxid: int | None = None
    differed_zxid: int | None = None
    cause: LogDifference | None = None
    tail: LogDifference | None = None

    @property
    def differs(self) -> bool:
        """Whether the trees differ at `zxid`."""
        return bool(self.znodes or self.sessions)


class _Step(NamedTuple):
    """What two members have at one zxid. A member has a zxid if it has that txn, or a snapshot of that zxid."""

    zxid: int
    is_in_first: bool
    is_in_second: bool
    txns: tuple[Txn | None, Txn | None]
    has_image: bool


def compare_all(members: list[MemberFiles], scope: Scope) -> tuple[list[Comparison], list[list[MemberFiles]]]:
    """Compare each member with the newest. Then compare the members that differ from it with each other.

    Return the comparisons, and the groups of members that agree, newest first. Raises StorageError.
    """
    for member in members:
        if isinstance(member.source, ApacheSource):
            member.source.is_as_loaded = True
    comparisons = []
    groups = []
    left = sorted(members, key=lambda member: member.vote, reverse=True)
    while left:
        newest, *others = left
        group = [newest]
        left = []
        for other in others:
            found = compare(newest, other, scope)
            comparisons.append(found)
            if found.differs or found.zxid is None:
                left.append(other)
            else:
                group.append(other)
            _forget_trees(other)
        _forget_trees(newest)
        groups.append(group)
    return comparisons, groups


def compare(first: MemberFiles, second: MemberFiles, scope: Scope) -> Comparison:
    """Compare a member with one that is no newer. Raises StorageError."""
    found = Comparison(first, second)
    points, runs = _walk_logs(first.source, second.source)
    views = None
    while points and views is None:
        zxid = points.pop()
        views = _views(found, zxid)
    if views is None:
        return found

    found.zxid = zxid
    znodes = _znodes(views, scope)
    found.znodes = list(islice(znodes, ZNODES_MAX))
    found.znodes_more = sum(1 for _ in znodes)
    found.sessions = _sessions(views, scope)
    del views, znodes  # Free these trees before the search builds others.

    for run in runs:
        _, second_txn = run.txns
        if run.zxid > zxid and run.next_zxid is None and second_txn:
            found.tail = run
            break
    if found.differs:
        _find_beginning(found, points, scope)
        low = found.agreed_zxid or 0
        high = found.differed_zxid or zxid
        found.cause = next((run for run in runs if low < run.zxid <= high), None)
    return found


def _find_beginning(found: Comparison, points: list[int], scope: Scope) -> None:
    """Set `agreed_zxid` and `differed_zxid` by a binary search over the zxids in `points`."""
    found.differed_zxid = found.zxid
    while points:
        middle = len(points) // 2
        views = _views(found, points[middle])
        if views is None:
            del points[middle]
        elif _sessions(views, scope) or any(_znodes(views, scope)):
            found.differed_zxid = points[middle]
            points = points[:middle]
        else:
            found.agreed_zxid = points[middle]
            points = points[middle + 1 :]
        del views


def _walk_logs(first: Source, second: Source) -> tuple[list[int], list[LogDifference]]:
    """Return the common zxids at which to compare the trees, oldest first, and the differences of the logs.

    The trees are compared at the first and the last common zxid, at snapshots, and on both sides of each difference.
    """
    points: set[int] = set()
    runs: list[LogDifference] = []
    new_runs: list[LogDifference] = []  # the runs that began since the last common zxid
    open_runs: dict[tuple[bool, bool], LogDifference] = {}  # by which members have the run's zxids
    last_common_zxid = None
    for step in _steps(first, second):
        holders = (step.is_in_first, step.is_in_second)
        is_common = all(holders)
        if not _is_difference(step, first, second):
            if is_common:
                open_runs.clear()
        elif holders in open_runs:
            open_runs[holders].count += 1
        else:
            run = open_runs[holders] = LogDifference(step.zxid, step.txns)
            runs.append(run)
            new_runs.append(run)
            if last_common_zxid is not None:
                points.add(last_common_zxid)

        if is_common:
            if step.has_image or new_runs or last_common_zxid is None:
                points.add(step.zxid)
            for run in new_runs:
                run.next_zxid = step.zxid
            new_runs.clear()
            last_common_zxid = step.zxid

    if last_common_zxid is not None:
        points.add(last_common_zxid)
    return sorted(points), runs


def _steps(first: Source, second: Source) -> Iterator[_Step]:
    """Merge the txns and snapshots of two members by zxid, up to the end of the second member's log."""
    start_zxid = max(first.info.start.zxid, second.info.start.zxid)
    end_zxid = second.info.end.zxid
    sides = [_entries(side, source, start_zxid, end_zxid) for side, source in enumerate((first, second))]
    zxid_of = itemgetter(0)
    for zxid, entries in groupby(merge(*sides, key=zxid_of), zxid_of):
        has_zxid = [False, False]
        txns: list[Txn | None] = [None, None]
        has_image = False
        for _, side, txn in entries:
            has_zxid[side] = True
            if txn is None:
                has_image = True
            else:
                txns[side] = txn
        is_in_first, is_in_second = has_zxid
        first_txn, second_txn = txns
        yield _Step(zxid, is_in_first, is_in_second, (first_txn, second_txn), has_image)


def _is_difference(step: _Step, first: Source, second: Source) -> bool:
    """Return whether the members have different txns at this zxid, or one of them has skipped the other's txn."""
    first_txn, second_txn = step.txns
    if first_txn and second_txn:
        return first_txn != second_txn
    if first_txn and not step.is_in_second:
        return _has_passed(second, step.zxid)
    if second_txn and not step.is_in_first:
        return _has_passed(first, step.zxid)
    return False


def _entries(side: int, source: Source, start_zxid: int, end_zxid: int) -> Iterator[tuple[int, int, Txn | None]]:
    """Yield (zxid, side, txn) for a member's txns, and the same with None for its snapshots."""
    info = source.info
    images = {image.zxid for image in info.images}
    images.update(zxid for zxid, _, _ in info.snapshot_files)
    images.update(reach.first_zxid for reach in info.reach)
    txns = ((zxid, side, txn) for zxid, txn in source.txns(max(start_zxid - 1, 0), end_zxid))
    return merge(txns, [(zxid, side, None) for zxid in sorted(images) if zxid <= end_zxid], key=itemgetter(0))


def _has_passed(source: Source, zxid: int) -> bool:
    """Return whether a member has skipped the txn `zxid`, which its log lacks.

    Return False if the member may have received that txn's changes in a snapshot instead.
    """
    for reach in source.info.reach:  # the gapless ranges of its history, oldest first
        if reach.last_zxid >= zxid:
            return reach.first_zxid < zxid
    return True


def _views(found: Comparison, zxid: int) -> tuple[View, View] | None:
    """Return both trees at a zxid, or None if one of them cannot be seen exactly."""
    views = []
    for source in (found.first.source, found.second.source):
        if not source.info.has_whole_tree:
            return None
        try:
            views.append(source.view(zxid))
        except StorageError:
            return None
        if isinstance(source, ApacheSource) and source.is_ahead(zxid):
            return None
    return views[0], views[1]


def _znodes(views: tuple[View, View], scope: Scope) -> Iterator[ZnodeDifference]:
    found = diff.differences(*(view.slices(scope.path) for view in views), has_stats=True, has_ephemerals=True)
    return (each for each in found if scope.has_reserved or not is_reserved(each.path))


def _sessions(views: tuple[View, View], scope: Scope) -> dict[int, tuple[int | None, int | None]]:
    """Return both timeouts of each session that differs. Sessions are compared only for the whole tree."""
    if scope.path != ROOT:
        return {}
    first, second = (
        {number: session.timeout_ms for number, session in without_tombstones(view.sessions).items()} for view in views
    )
    return {number: (first.get(number), second.get(number)) for number, _ in sorted(first.items() ^ second.items())}


def _forget_trees(member: MemberFiles) -> None:
    if isinstance(member.source, ApacheSource):
        member.source.forget_trees()
