"""Groups deletes into deletions, which a user can put back.

A deletion is what one session deleted in one top-level subtree, until it paused for a minute or wrote one of those
znodes anew. Routine deletes (see `deletes`) form deletions of their own. To put a deletion back, each znode is taken
from just before its own delete (see `deleted_records`), and merged into the live tree.

`info.reach` lists the ranges of zxids in which the history has no gap, oldest first. Here, a `ZxidRange` stands for the
txns after its first zxid, up to its last.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from itertools import groupby
from operator import attrgetter
from typing import Final, NamedTuple

from zkstore.errors import StorageError
from zkstore.history import deletes as deletes_
from zkstore.history.deletes import PAUSE_MS, Delete
from zkstore.history.past import History, PastTree, ignoring_damage
from zkstore.model.paths import ROOT, is_at_or_below, parent_of, text_of
from zkstore.offline.inspection.source_info import ZxidRange

_NEARBY_MS: Final = 10 * 60_000  # How long somebody may take to repeat a recursive delete.
_WARNINGS_MAX: Final = 5
_ZXID: Final = attrgetter("zxid")


class Selection(NamedTuple):
    """The deletes at or below `path` by the session of the txn `first_zxid`, up to `last_zxid`.

    Later writes do not change which deletes a selection names, so the commands that are printed for the user use it.
    """

    path: bytes
    first_zxid: int
    last_zxid: int


class Deletion:
    """Deletes of one session that belong together, oldest first."""

    def __init__(self, deletes: list[Delete], *, is_routine: bool) -> None:
        self.deletes = deletes
        self.is_routine = is_routine
        self.first = deletes[0]
        self.last = deletes[-1]
        self.path = common_ancestor(each.path for each in deletes)

    @cached_property
    def paths(self) -> set[bytes]:
        """The deleted znodes. `path` is not among them if only znodes below it were deleted."""
        return {each.path for each in self.deletes}

    @property
    def tops(self) -> list[bytes]:
        """The deleted znodes whose parents stayed, sorted."""
        return sorted(path for path in self.paths if parent_of(path) not in self.paths)

    @property
    def selection(self) -> Selection:
        """The `Selection` that names these deletes."""
        return Selection(self.path, self.first.zxid, self.last.zxid)

    def below(self, top: bytes) -> Deletion | None:
        """Return the part that lies in a subtree, if there is one."""
        if is_at_or_below(self.path, top):
            return self
        part = [each for each in self.deletes if is_at_or_below(each.path, top)]
        return Deletion(part, is_routine=self.is_routine) if part else None

    def count_in(self, tree: PastTree) -> int:
        """Return how many of the deleted paths exist in a tree."""
        return sum(record is not None for record in tree.get_many(sorted(self.paths)).values())

    def warning_for(self, zxid: int) -> str:
        """Say what the tree at `zxid` lacks because of this deletion."""
        path = text_of(self.path)
        total = len(self.paths)
        if self.last.zxid <= zxid:
            znodes = "1 znode" if total == 1 else f"{total:,} znodes"
            return f"shortly before, at {self.last.zxid:#x}, another deletion took {znodes} at or below {path}"
        count = len({each.path for each in self.deletes if each.zxid <= zxid})
        return f"at {zxid:#x}, {path} was being deleted, and had already lost {count:,} of its {total:,} znodes"


def common_ancestor(paths: Iterable[bytes]) -> bytes:
    """Return the top of the smallest subtree that has all these paths. There must be at least one."""
    remaining = iter(paths)
    top = next(remaining)
    for path in remaining:
        while not is_at_or_below(path, top):
            top = parent_of(top)
    return top


def between(history: History, below: bytes, after_zxid: int, up_to_zxid: int, end_zxid: int) -> list[Deletion]:
    """Return the deletions in a subtree that reach into a range of zxids, newest first.

    To get each deletion whole, this reads the log beyond the range, though not beyond `end_zxid`. Routine deletions
    may go on for ever, so they are cut to the range.
    """
    found: list[Deletion] = []
    for reach in history.info.reach:
        bounds = ZxidRange(reach.first_zxid, min(reach.last_zxid, end_zxid))
        asked = ZxidRange(max(after_zxid, bounds.first_zxid), min(up_to_zxid, bounds.last_zxid))
        if asked.first_zxid < asked.last_zxid:
            found += _complete(history, below, asked, bounds)
    return sorted(found, key=lambda each: (-each.last.zxid, each.path))


def page_of(found: list[Deletion], count_max: int | None) -> list[Deletion]:
    """Return the newest deletions.

    Deletions that end in the same txn stay on one page, because the next page is requested by zxid.
    """
    if count_max is None or len(found) <= count_max:
        return found
    oldest_zxid = found[count_max - 1].last.zxid
    return [each for each in found if each.last.zxid >= oldest_zxid]


def missing_at(history: History, top: bytes, zxid: int) -> list[Deletion]:
    """Return the deletions that explain why the tree at `zxid` has only a part of a subtree that is being deleted.

    These are the deletions under way at `zxid`, and those shortly before, as a recursive delete may have been repeated.
    """
    with ignoring_damage(history), suppress(StorageError):  # An older tree may be unreadable.
        end_zxid = history.info.end.zxid
        following = next(history.txns(zxid, end_zxid), None)
        if following is None:
            return []
        next_zxid, txn = following
        after_zxid = _zxid_at(history, txn.time_ms - _NEARBY_MS, ZxidRange(history.info.start.zxid, zxid))
        nearby = between(history, top, after_zxid, next_zxid, end_zxid)
        current = [each for each in nearby if each.last.zxid > zxid and not each.is_routine]
        missing = [each for each in current if each.first.zxid <= zxid]
        if current:
            missing += _before(current, [each for each in nearby if each.last.zxid <= zxid])
        return missing
    return []


def warnings_of(missing: Sequence[Deletion], zxid: int, advice: Callable[[Deletion], str], listing: str) -> list[str]:
    """Describe the result of `missing_at`. `listing` names the place where the user can see all deletions."""
    unusual = [each for each in missing if not each.is_routine]
    warnings = [f"{each.warning_for(zxid)}. {advice(each)}" for each in unusual[:_WARNINGS_MAX]]
    if len(unusual) > _WARNINGS_MAX:
        warnings.append(f"there were {len(unusual):,} such deletions in all; see {listing}")
    if count := sum(len(each.deletes) for each in missing if each.is_routine):
        warnings.append(
            f"earlier deletes that look routine, such as finished jobs, are not reverted ({count:,}); see {listing}"
        )
    return warnings


def _before(current: list[Deletion], earlier: list[Deletion]) -> list[Deletion]:
    """Return the `earlier` deletions in the subtree of the `current` ones.

    If the deleting session had itself recreated that subtree, the deletions from before that creation are left out.
    """
    top = common_ancestor(each.path for each in current)

    def recreation_zxid(deletion: Deletion) -> int:
        """Return the zxid at which the deleting session had created `top`, or else 0, which excludes nothing."""
        last = deletion.last
        return last.czxid if last.is_own and last.path == top else 0

    written_zxid = min(map(recreation_zxid, current))
    return [part for each in earlier if each.last.zxid > written_zxid and (part := each.below(top))]


def _complete(history: History, below: bytes, asked: ZxidRange, bounds: ZxidRange) -> list[Deletion]:
    """Return the whole deletions that reach into `asked`.

    This reads a growing range of the log, until a pause separates those deletions from the txns that were not read.
    """
    margin_ms = _NEARBY_MS
    first_ms = _time_ms_after(history, asked.first_zxid)
    last_ms = _time_ms_after(history, asked.last_zxid - 1)
    while True:
        begin_ms = first_ms - margin_ms
        end_ms = last_ms + margin_ms
        after_zxid = _zxid_at(history, begin_ms, ZxidRange(bounds.first_zxid, asked.first_zxid))
        up_to_zxid = _zxid_at(history, end_ms, ZxidRange(asked.last_zxid, bounds.last_zxid))
        grouped = _grouped(deletes_.read(history, top_level_of(below), after_zxid, up_to_zxid))
        parts = filter(None, (each.below(below) for each in grouped))
        found = [each for each in parts if each.last.zxid > asked.first_zxid and each.first.zxid <= asked.last_zxid]
        may_be_incomplete = any(
            (after_zxid > bounds.first_zxid and each.first.time_ms - begin_ms <= PAUSE_MS)
            or (up_to_zxid < bounds.last_zxid and end_ms - each.last.time_ms <= PAUSE_MS)
            for each in found
            if not each.is_routine
        )
        if not may_be_incomplete:
            return list(_with_routine_cut(found, asked))
        margin_ms *= 4


def _with_routine_cut(found: list[Deletion], asked: ZxidRange) -> Iterator[Deletion]:
    for deletion in found:
        if not deletion.is_routine:
            yield deletion
        elif part := [each for each in deletion.deletes if asked.first_zxid < each.zxid <= asked.last_zxid]:
            yield Deletion(part, is_routine=True)


def _zxid_at(history: History, time_ms: int, within: ZxidRange) -> int:
    """Return the zxid that was current at `time_ms`, clamped to the range `within`."""
    zxids = range(within.first_zxid, within.last_zxid)
    if not zxids or _time_ms_after(history, within.first_zxid) > time_ms:
        return within.first_zxid
    if _time_ms_after(history, within.last_zxid - 1) <= time_ms:
        return within.last_zxid
    return within.first_zxid + bisect_right(zxids, time_ms, key=lambda zxid: _time_ms_after(history, zxid))


def _time_ms_after(history: History, zxid: int) -> int:
    """Return the time of the first txn after `zxid`, or 0 if there is none."""
    with ignoring_damage(history):
        return next((txn.time_ms for _, txn in history.txns(zxid, history.info.end.zxid)), 0)


def top_level_of(path: bytes) -> bytes:
    """Return the child of the root that a path begins with, or the root if the path is the root."""
    return ROOT + path[1:].partition(b"/")[0]


def _grouped(deletes: list[Delete]) -> Iterator[Deletion]:
    recurring = deletes_.recurring_names(deletes)
    by_session_and_subtree = defaultdict[tuple[int, bytes], list[Delete]](list)
    for each in deletes:
        by_session_and_subtree[each.session_id, top_level_of(each.path)].append(each)
    for related in by_session_and_subtree.values():
        for run in _split_at_pauses(related):
            deletes_.mark_routine(run, recurring)
            yield from _deletions_in(run)


def _deletions_in(run: list[Delete]) -> Iterator[Deletion]:
    """Split the deletes that one session made without a pause into deletions, and yield the routine ones last."""
    for unpaused in _split_at_pauses([each for each in run if not each.is_routine]):
        for part in _split_at_rewrites(unpaused):
            # What looks routine in the middle of a deletion, and within its subtree, is a part of it.
            top = common_ancestor(each.path for each in part)
            meanwhile = run[bisect_left(run, part[0].zxid, key=_ZXID) : bisect_right(run, part[-1].zxid, key=_ZXID)]
            selected = [each for each in meanwhile if is_at_or_below(each.path, top)]
            for each in selected:
                each.is_routine = False
            yield Deletion(selected, is_routine=False)
    for is_routine, adjacent in groupby(run, attrgetter("is_routine")):
        if is_routine:
            yield Deletion(list(adjacent), is_routine=True)


def _split_at_pauses(deletes: list[Delete]) -> list[list[Delete]]:
    runs: list[list[Delete]] = []
    for each in deletes:
        if not runs or abs(each.time_ms - runs[-1][-1].time_ms) > PAUSE_MS:  # Clocks can go back.
            runs.append([])
        runs[-1].append(each)
    return runs


def _split_at_rewrites(deletes: list[Delete]) -> Iterator[list[Delete]]:
    """Split where the session itself gave a deleted path a new value, which it then deleted too."""
    seen: set[bytes] = set()
    rewrite_zxids: list[int] = []
    for each in deletes:
        if each.is_own and each.path in seen:
            rewrite_zxids.append(each.czxid)
        seen.add(each.path)
    rewrite_zxids.sort()
    for _, part in groupby(deletes, lambda each: bisect_left(rewrite_zxids, each.zxid)):
        yield list(part)
