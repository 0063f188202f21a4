"""Plans the writes that undo one txn, or all changes to a subtree since a point in time.

This module finds the znodes that differ, and `client.restoring` turns them into writes. The command line uses `of_txn`
and `since`: it has files or a server's history, and compares with the server later. The web UI uses `LiveUndo`: it has
the current tree, and must check the caller's rights.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple, Protocol

from zkstore.client.restoring import planner
from zkstore.client.restoring.planner import RecordChange
from zkstore.common.slicing import sorted_in_steps
from zkstore.errors import NoAuthError, StorageError
from zkstore.history import deletions, walk
from zkstore.history.access import HistoryAccess
from zkstore.history.tree_at import TreeAt
from zkstore.history.trees import TreeHistory
from zkstore.model import quota_paths
from zkstore.model import zxid as zxids
from zkstore.model.paths import CONFIG, is_at_or_below, parent_of, text_of
from zkstore.model.record import acl_of, children_ever, czxid_of, stat_of
from zkstore.model.txns import paths_of
from zkstore.offline.inspection import diff, txn_listing
from zkstore.storage.lmdb_file.page_file import Rows

_FIRST_SPAN_TXNS: Final = 64
_PARENTS_CHECKED_MAX: Final = 3  # Each takes a scan of the log.
_NO_LOG_ADVICE: Final = "Name a data directory, or a backup taken with --history"


class PastTree(Protocol):
    """A part of `offline.inspection.view.View`."""

    @property
    def zxid(self) -> int:
        """The zxid of its last txn."""

    def get(self, path: bytes, /) -> bytes | None:
        """Return a znode's record."""

    def slices(self, below: bytes, /) -> Iterator[Rows]:
        """Yield a subtree in path order."""


class History(deletions.TxnLog, Protocol):
    """A log with its trees."""

    @property
    def archive_hint(self) -> str:
        """Where older history is, or ""."""

    def view(self, zxid: int | None = None) -> PastTree:
        """Return the tree at `zxid`, or the newest."""


class Undo(NamedTuple):
    """The writes that restore some znodes to their state at `back_to_zxid`.

    Attributes:
        until_zxid: the last txn that is undone, unless the plan is made from the current tree.
        cut_short: the deletion of a subtree of which the plan brings back only a part.
    """

    plan: planner.Plan
    back_to_zxid: int
    until_zxid: int = 0
    cut_short: deletions.Deletion | None = None


def last_change(source: History, top: bytes) -> int:
    """Return the zxid of the newest txn that changed a znode at or below `top`. Raises StorageError."""
    start_zxid, up_to_zxid, span = source.info.start.zxid, source.info.end.zxid, _FIRST_SPAN_TXNS
    while up_to_zxid > start_zxid:  # The log is read forwards, so go back in growing steps.
        after_zxid = max(start_zxid, up_to_zxid - span)
        txns = source.txns(after_zxid, up_to_zxid, containing=top)
        changes = (zxid for zxid, txn in txns if any(is_at_or_below(path, top) for path in paths_of(txn)))
        if newest_zxid := max(changes, default=0):
            return newest_zxid
        up_to_zxid, span = after_zxid, 4 * span
    raise StorageError(f"the history has no change at or below {text_of(top)}{source.archive_hint}")


def of_txn(source: History, zxid: int) -> Undo:
    """Plan to undo one txn, starting from the tree right after it. Raises StorageError."""
    paths = _paths_of_txn(source, zxid)
    return _checked(source, planner.plan(_changes(source.view(zxid), source.view(zxid - 1), paths)), zxid - 1, zxid)


def since(source: History, top: bytes, zxid: int, until_zxid: int | None = None) -> Undo:
    """Plan to undo the changes to a subtree after `zxid`, up to `until_zxid` or else all. Raises StorageError.

    This compares two trees, so it needs no log.
    """
    if until_zxid is not None and until_zxid < zxid:
        raise StorageError(f"the end, {zxids.text(until_zxid)}, is before the beginning, {zxids.text(zxid)}")
    now, past = source.view(until_zxid), source.view(zxid)
    _check_exists(top, now, past, zxid)
    # Compare Stats too: they hold the sequence counters, and reveal the parents of created and deleted znodes.
    differences = diff.differences(now.slices(top), past.slices(top), has_stats=True, has_ephemerals=True)
    changes = (RecordChange(each.path, each.before, each.after) for each in differences)
    return _checked(source, planner.plan(filter(_needs_undo, changes)), zxid, now.zxid)


def _checked(source: History, plan: planner.Plan, zxid: int, until_zxid: int) -> Undo:
    """Look whether the plan recreates a parent whose children were deleted just before `zxid`."""
    created = {path: then for path, now, then in plan.changes if now is None and then is not None}
    tops = [path for path, then in created.items() if parent_of(path) not in created and children_ever(then)]
    tops.sort(key=lambda path: -stat_of(created[path]).pzxid)
    found = (deletions.under_way(source, top, zxid) for top in tops[:_PARENTS_CHECKED_MAX])
    return Undo(plan, zxid, until_zxid, next(filter(None, found), None))


class LiveUndo(NamedTuple):
    """Plans undos against the current tree, for a caller that has named the znode `top`.

    Each method may raise StorageError. It raises NoNodeError or NoAuthError unless the caller may see every change.
    """

    trees: TreeHistory
    requester: HistoryAccess
    top: bytes

    def of_txn(self, when: str) -> Undo:
        """Plan to undo one txn."""
        zxid = self.trees.resolve(when)
        paths = _paths_of_txn(self.trees.source(), zxid)
        return self._undo(self.trees.at(zxids.text(zxid - 1)), paths)

    def since(self, when: str) -> Undo:
        """Plan to undo all changes at and below `top`. This reads the log, which is faster than comparing big trees."""
        trees = self.trees
        now, past = trees.current(), trees.at(when)
        if not self.requester.is_super:
            self.requester.read_record(now, self.top, trees.current_record)
        _check_exists(self.top, now, past, past.zxid)
        if past.zxid < trees.source().info.start.zxid:
            raise StorageError("the log does not reach back to that point in time; choose a later one")
        paths = walk.touched_paths(trees.source(), self.top, past.zxid, trees.end_zxid)
        return self._undo(past, paths, {parent_of(path) for path in paths if path != self.top} - paths)

    def of_deletion(self, when: str) -> Undo:
        """Plan to restore `top` and all its former descendants."""
        past = self.trees.at(when)
        self.requester.read_record(past, self.top, self.trees.current_record)
        return self._undo(past, [path for rows in past.slices(self.top) for path, _ in rows])

    def _undo(self, past: TreeAt, paths: Iterable[bytes], parents: Iterable[bytes] = ()) -> Undo:
        """Plan to restore `paths`. `parents` stay unchanged, but the plan may open their ACLs to write below them."""
        now = self.trees.current()
        changes = {
            path: RecordChange(path, record, record) for path in parents if (record := now.get(path)) is not None
        }
        undone = _changes(now, past, _with_missing_parents(now, past, paths))
        if not self.requester.is_super:
            self._check_visible(now, past, undone)
        changes.update((change.path, change) for change in undone)
        plan = planner.plan(sorted_in_steps(changes.values(), key=_order_of_creation))
        planner.check_childless(plan.changes)
        return Undo(plan, past.zxid)

    def _check_visible(self, now: TreeAt, past: TreeAt, changes: list[RecordChange]) -> None:
        """Raise NoAuthError unless the caller may see what the plan reveals: names, values and the ACLs it sets."""
        access = self.requester
        open_parents: dict[bool, dict[bytes, bool]] = {False: {}, True: {}}
        for path, today, old in changes:
            tree = now if old is None else past
            sets_acl = old is not None and today is not None and acl_of(old) != acl_of(today)
            if (
                not access.may_see_change(old, today, today)
                or not access.may_discover(tree, path, self.trees.current_record, open_parents[tree.is_now], self.top)
                or (old is not None and sets_acl and not access.may_copy(past.zxid, old, today))
            ):
                raise NoAuthError(self.top)


def _paths_of_txn(source: History, zxid: int) -> list[bytes]:
    """Return the sorted paths that a txn changed. Raise StorageError if it is unknown or cannot be undone."""
    txn = next((txn for at, txn in source.txns(zxid - 1, zxid) if at == zxid), None)
    if txn is None:
        if source.info.first_time_ms is None:
            known = f"there is no log here, so nothing is known of what a txn changed{source.archive_hint}"
            raise StorageError(known, advice=_NO_LOG_ADVICE)
        first, last = zxids.text(source.info.start.zxid + 1), zxids.text(source.info.end.zxid)
        raise StorageError(
            f"there is no txn {zxids.text(zxid)} here; the log holds {first} to {last}{source.archive_hint}"
        )
    paths = sorted(set(paths_of(txn)))
    if CONFIG in paths:
        raise StorageError(
            f"{zxids.text(zxid)} changed the ensemble's members", advice="Change them back with reconfig in the shell"
        )
    if not paths:
        raise StorageError(
            f"{zxids.text(zxid)} is a txn of kind {txn_listing.TXN_TYPE_NAMES[txn.kind]}; it changed no znode"
        )
    return paths


def _check_exists(top: bytes, now: PastTree, past: PastTree, zxid: int) -> None:
    if now.get(top) is None and past.get(top) is None:
        raise StorageError(f"there is no {text_of(top)}, neither at {zxids.text(zxid)} nor at {zxids.text(now.zxid)}")


def _changes(now: PastTree, past: PastTree, paths: Iterable[bytes]) -> list[RecordChange]:
    return [change for path in paths if _needs_undo(change := RecordChange(path, now.get(path), past.get(path)))]


def _needs_undo(change: RecordChange) -> bool:
    """Return whether the znode differs and is not maintained by the server."""
    is_there_still = change.now is not None and change.then is not None
    return change.now != change.then and not quota_paths.is_exempt_from_undo(change.path, is_there_still=is_there_still)


def _with_missing_parents(now: TreeAt, past: TreeAt, paths: Iterable[bytes]) -> set[bytes]:
    """Return the paths, plus the missing ancestors of those that are to be restored."""
    wanted = set(paths)
    for path in list(wanted):
        if past.get(path) is not None:
            while (path := parent_of(path)) not in wanted and now.get(path) is None:
                wanted.add(path)
    return wanted


def _order_of_creation(change: RecordChange) -> tuple[int, bytes]:
    """A sort key that keeps children in their original order, and puts them after their parents."""
    return (0 if change.then is None else czxid_of(change.then)), change.path
