"""Groups deletes into deletions, which a user can put back.

A deletion is what one session deleted in one top-level subtree, until it paused for a minute or went on to newer
znodes. Routine deletes (see `deletes`) form deletions of their own. The log does not say which deletes belong together,
so whatever shows a deletion names its subtrees. To put a deletion back, each znode is taken from just before its own
delete (see `deleted_records`), and merged into the live tree.

`info.reach` lists the ranges of zxids in which the history has no gap, oldest first. Here, a `ZxidRange` stands for the
txns after its first zxid, up to its last.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from itertools import groupby, islice
from operator import attrgetter
from typing import Final, NamedTuple

from zkstore.errors import StorageError
from zkstore.history import deletes as deletes_
from zkstore.history.deletes import PAUSE_MS, Delete
from zkstore.history.past import History, PastTree, ignoring_damage
from zkstore.model.paths import ROOT, ancestors, is_at_or_below, parent_of, text_of
from zkstore.model.record import czxid_of, data_of
from zkstore.offline.inspection.source_info import ZxidRange

_NEARBY_MS: Final = 10 * 60_000  # How long somebody may take to repeat a recursive delete.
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
        self.path = self.first.path if len(deletes) == 1 else common_ancestor(each.path for each in deletes)

    @cached_property
    def paths(self) -> set[bytes]:
        """The deleted znodes. `path` is not among them if only znodes below it were deleted."""
        return {each.path for each in self.deletes}

    @property
    def parent(self) -> bytes:
        """The lowest znode that lies above all deleted ones."""
        is_top_deleted = self.last.path == self.path or self.path in self.paths  # The top mostly goes last.
        return parent_of(self.path) if is_top_deleted else self.path

    @cached_property
    def subtrees(self) -> dict[bytes, int]:
        """See `subtrees_of`. Among subtrees of one size, the oldest comes first: it is least likely to be a job."""
        return subtrees_of(each.path for each in sorted(self.deletes, key=attrgetter("czxid")))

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


def subtrees_of(paths: Iterable[bytes]) -> dict[bytes, int]:
    """Map the top of each subtree that these paths form to its number of znodes. The largest comes first."""
    sizes = dict.fromkeys(paths, 1)
    for path in sorted(sizes, reverse=True):  # children before their parents
        if path != ROOT and (parent := parent_of(path)) in sizes:
            sizes[parent] += sizes.pop(path)
    return {top: sizes[top] for top in sorted(sizes, key=sizes.__getitem__, reverse=True)}


def subtrees_text(subtrees: Mapping[bytes, int], named_max: int) -> str:
    """Name the first subtrees with their sizes, and count the others."""
    named = ", ".join(
        f"{text_of(top)} with {size - 1:,} below" if size > 1 else text_of(top)
        for top, size in islice(subtrees.items(), named_max)
    )
    return f"{named}, and {len(subtrees) - named_max:,} more" if len(subtrees) > named_max else named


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


def preceding(history: History, selection: Selection, top_record: bytes | None) -> list[Deletion]:
    """Return what was deleted in a selection's subtree shortly before it, as by a first attempt at a recursive delete.

    Unlike `missing_at`, this does not read the selected deletes, which may be very many. `top_record` is what the
    top of the subtree held, if it was deleted too. If the session had itself written it, the search begins there.
    """
    zxid = selection.first_zxid - 1
    with ignoring_damage(history), suppress(StorageError):  # An older tree may be unreadable.
        begin_ms = _time_ms_after(history, zxid) - _NEARBY_MS
        after_zxid = _zxid_at(history, begin_ms, ZxidRange(history.info.start.zxid, zxid))
        if top_record and data_of(top_record) and (czxid := czxid_of(top_record)) > after_zxid:
            session_ids = {txn.session_id for at in (czxid, zxid + 1) for _, txn in history.txns(at - 1, at)}
            if len(session_ids) == 1:
                after_zxid = czxid
        return between(history, selection.path, after_zxid, zxid, zxid)
    return []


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
    by_session_and_subtree = defaultdict[tuple[int, bytes], list[Delete]](list)
    for each in deletes:
        by_session_and_subtree[each.session_id, top_level_of(each.path)].append(each)
    for related in by_session_and_subtree.values():
        parents = {parent_of(each.path) for each in deletes_.of_newer_znodes(related)}
        busy = parents.union(*map(ancestors, parents))
        for run in _split_at_pauses(related):
            deletes_.mark_routine(run)
            yield from _deletions_in(run, busy)


def _deletions_in(run: list[Delete], busy: set[bytes]) -> Iterator[Deletion]:
    """Split the deletes that one session made without a pause into deletions, and yield the routine ones last."""
    for branch in _split_by_branch(run, busy):
        for related in _split_at_newer_znodes(branch):
            if len(related) == 1:  # A queue's consumer causes thousands of these, and there is nothing to split.
                if not related[0].is_routine:
                    yield Deletion(related, is_routine=False)
                continue
            for part in _split_at_pauses([each for each in related if not each.is_routine]):
                # What looks routine in the middle of a deletion, and within its subtree, is a part of it.
                top = common_ancestor(each.path for each in part)
                start = bisect_left(related, part[0].zxid, key=_ZXID)
                end = bisect_right(related, part[-1].zxid, key=_ZXID)
                selected = [each for each in related[start:end] if is_at_or_below(each.path, top)]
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


def _split_by_branch(run: list[Delete], busy: set[bytes]) -> Iterator[list[Delete]]:
    """Keep a session's ongoing work in one subtree apart from its deletes in others.

    `busy` has the znodes above that work. Deletes are joined at such a znode only if the session has tried to delete it
    too, or if all are of its children.
    """
    pending = [run]
    while pending:
        deletes = pending.pop()
        top = common_ancestor(each.path for each in deletes)
        is_recursive = deletes[-1].precedes_not_empty or any(each.path == top for each in deletes)
        if top not in busy or is_recursive or all(parent_of(each.path) == top for each in deletes):
            yield deletes
            continue
        by_child = defaultdict[bytes, list[Delete]](list)
        for each in deletes:
            by_child[top_level_of(each.path.removeprefix(top))].append(each)
        pending += by_child.values()


def _split_at_newer_znodes(deletes: list[Delete]) -> Iterator[list[Delete]]:
    """Split at the creation of each newer znode. No recursive delete that took it can have begun earlier."""
    czxids = sorted(each.czxid for each in deletes_.of_newer_znodes(deletes))
    for _, part in groupby(deletes, lambda each: bisect_left(czxids, each.zxid)):
        yield list(part)
