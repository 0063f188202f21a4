"""Finds the record that each znode of a deletion had just before its own delete.

A *deletion* is a group of deletes by one session (see `deletions`), and a `Selection` names those deletes. `info.reach`
lists the ranges of zxids in which the history has no gap, oldest first.
"""

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from zkstore.errors import StorageError
from zkstore.history.deletions import Selection, top_level_of
from zkstore.history.past import History, PastTree, ignoring_damage
from zkstore.model import record as records_
from zkstore.model.acl import Acl
from zkstore.model.paths import ROOT, is_at_or_below, is_reserved, parent_of, text_of
from zkstore.model.stat import COUNTER_MAX, wrap32
from zkstore.model.txns import CreateTxn, DeleteTxn, SetAclTxn, SetDataTxn, Txn, parts_of
from zkstore.offline.inspection.txn_listing import acl_set_by
from zkstore.restoring import openings, planner
from zkstore.restoring.planner import Omission, Plan


class DeletedRecords(NamedTuple):
    """The records that are needed to put a deletion back.

    Each record has the highest sequence counter that its path has had since the deletion began.

    Attributes:
        znodes: the deleted znodes. If a path was deleted several times, this has the first version that had data.
        parents: the ancestors that survived the deletion. They are needed if they have been deleted since.
        ephemerals: how many ephemerals were deleted, which cannot be put back.
        other_values: the paths that were deleted again with other data, each with the zxid of that delete.
        recreated: the newest records of the deleted znodes that exist again. They show which are containers now.
        old_parents: all entries that the ancestors' ACLs had at the time of any of the deletes.
    """

    znodes: dict[bytes, bytes]
    parents: dict[bytes, bytes]
    ephemerals: int
    other_values: dict[bytes, int]
    recreated: dict[bytes, bytes]
    old_parents: openings.Acls

    def wanted(self, live_parents: Mapping[bytes, bytes | None]) -> dict[bytes, bytes]:
        """Return the records to merge.

        A missing parent is restored too. A parent that has been recreated gets only its sequence counter back.
        `live_parents` maps the paths in `parents` to their current records.
        """
        wanted = dict(self.znodes)
        for path, current in live_parents.items():
            old = self.parents[path]
            if current is None or planner.is_ephemeral(current):
                wanted[path] = old
            elif not planner.is_same_znode(current, old):
                wanted[path] = planner.with_content(old, records_.data_of(current), planner.own_acl(current))
        return wanted

    def noted_in(self, plan: Plan) -> Plan:
        """Return the plan with notes on what cannot be put back."""
        others = [
            Omission(text_of(path), f"it was recreated, and the value that was deleted at {zxid:#x} does not come back")
            for path, zxid in self.other_values.items()
        ]
        return plan._replace(ephemerals=plan.ephemerals + self.ephemerals, omissions=[*plan.omissions, *others])


def read(history: History, selection: Selection, before: PastTree) -> DeletedRecords:
    """Replay the log on the deleted znodes. `before` is the tree before the first delete. Raises StorageError."""
    session_id, paths = _deleted_paths(history, selection)
    replay = _Replay(before.get_many(sorted(_with_ancestors(paths))), selection.path)
    for zxid, txn in history.txns(selection.first_zxid - 1, selection.last_zxid):
        replay.apply(zxid, txn, is_selected=txn.session_id == session_id)
    with ignoring_damage(history):
        top = top_level_of(selection.path)
        for zxid, txn in history.txns(selection.last_zxid, history.info.end.zxid, containing=top):
            replay.apply(zxid, txn, is_selected=False)
    return replay.result()


def _deleted_paths(history: History, selection: Selection) -> tuple[int, set[bytes]]:
    """Return the session of the first txn, and the paths that it deleted."""
    top, first_zxid, last_zxid = selection
    advice = "`zkstore inspect SOURCE deleted` lists what was deleted, with the commands that put it back"
    if not any(reach.first_zxid < first_zxid <= last_zxid <= reach.last_zxid for reach in history.info.reach):
        problem = f"the history does not have all txns from {first_zxid:#x} to {last_zxid:#x}{history.archive_hint}"
        raise StorageError(problem, advice=advice)

    session_id = None
    paths = set[bytes]()
    for zxid, txn in history.txns(first_zxid - 1, last_zxid):
        deleted = [part.path for part in parts_of(txn) if isinstance(part, DeleteTxn)]
        if zxid == first_zxid and deleted:
            session_id = txn.session_id
        if txn.session_id == session_id:
            paths.update(path for path in deleted if is_at_or_below(path, top) and not is_reserved(path))
    if session_id is None or not paths:
        raise StorageError(f"no deletion at or below {text_of(top)} begins at {first_zxid:#x}", advice=advice)
    return session_id, paths


def _with_ancestors(paths: set[bytes]) -> set[bytes]:
    found = {ROOT, *paths}
    for path in paths:
        while (path := parent_of(path)) != ROOT and path not in found:
            found.add(path)
    return found


class _Replay:
    """Follows the data, ACLs and sequence counters of some paths through the log."""

    def __init__(self, records: dict[bytes, bytes | None], top: bytes) -> None:
        self._records = records
        self._top = top
        # For each path: the children created since its record was taken, and its highest sequence counter so far.
        self._new_children = Counter[bytes]()
        self._counters: dict[bytes, int] = {}
        # The records of the znodes that this deletion removed.
        self._selected: dict[bytes, bytes] = {}
        self._deleted_by_others: dict[bytes, bytes] = {}
        self._needed_parents: set[bytes] = set()
        self._old_parents: dict[bytes, tuple[Acl, ...]] = {}
        self._other_values: dict[bytes, int] = {}
        self._ephemerals = 0

    def apply(self, zxid: int, txn: Txn, *, is_selected: bool) -> None:
        """Follow one txn. `is_selected` says whether its deletes at or below `top` belong to the deletion."""
        records = self._records
        for part in parts_of(txn):
            if isinstance(part, CreateTxn):
                if (parent := parent_of(part.path)) in records:
                    self._new_children[parent] += 1
                if part.path in records:
                    records[part.path] = records_.new(part.data, zxid, txn.time_ms, part.acl, part.owner)
            elif isinstance(part, DeleteTxn) and part.path in records:
                self._delete(zxid, part.path, is_selected=is_selected and is_at_or_below(part.path, self._top))
            elif isinstance(part, SetDataTxn | SetAclTxn) and (record := records.get(part.path)):
                records[part.path] = _changed(record, part)

    def _delete(self, zxid: int, path: bytes, *, is_selected: bool) -> None:
        record = self._records[path]
        self._records[path] = None
        if record is None:
            if is_selected:
                problem = f"the history does not show what {text_of(path)} held before {zxid:#x}"
                raise StorageError(problem, advice="Try a backup, or the data directory of another server")
            return
        stat = records_.stat_of(record)
        if stat.ephemeral_owner:
            if is_selected:
                self._ephemerals += 1
            return
        if stat.cversion or path in self._new_children:
            self._note_counter(path, record)
        if stat.czxid == zxid:  # One multi has created and deleted it, so no client has seen it.
            return
        if is_selected:
            self._select(zxid, path, record)
        elif path in self._needed_parents:
            self._deleted_by_others.setdefault(path, record)

    def _select(self, zxid: int, path: bytes, record: bytes) -> None:
        """Keep a deleted znode's record. If its path is deleted several times, keep the first record with data."""
        first = self._selected.setdefault(path, record)
        self._note_acl(parent_of(path))
        if first is not record and (data := records_.data_of(record)):
            if not records_.data_of(first):
                self._selected[path] = record
            elif records_.data_of(first) != data:
                self._other_values[path] = zxid
        while (path := parent_of(path)) != ROOT and path not in self._needed_parents:
            self._needed_parents.add(path)
            self._note_acl(parent_of(path))

    def _note_acl(self, path: bytes) -> None:
        if record := self._records[path]:
            entries = (*self._old_parents.get(path, ()), *planner.own_acl(record))
            self._old_parents[path] = tuple(dict.fromkeys(entries))

    def _note_counter(self, path: bytes, record: bytes) -> None:
        counter = records_.children_ever(record) + self._new_children.pop(path, 0)
        self._counters[path] = max(counter, self._counters.get(path, 0))

    def result(self) -> DeletedRecords:
        parents = {
            path: record
            for path in self._needed_parents - self._selected.keys()
            if (record := self._deleted_by_others.get(path) or self._records[path])
        }
        for path in list(self._new_children):
            if record := self._records[path]:
                self._note_counter(path, record)
        for records in (self._selected, parents):
            for path in self._counters.keys() & records.keys():
                records[path] = _with_counter(records[path], self._counters[path])
        recreated = {path: record for path in self._selected if (record := self._records[path])}
        return DeletedRecords(
            self._selected, parents, self._ephemerals, self._other_values, recreated, self._old_parents
        )


def _changed(record: bytes, txn: SetDataTxn | SetAclTxn) -> bytes:
    stat = records_.stat_of(record)
    extras = _extras_of(record)
    if isinstance(txn, SetAclTxn):
        return records_.with_extras(record, extras._replace(acl=acl_set_by(txn)))
    stat = stat._replace(version=txn.version, data_length=len(txn.data or b""))
    return records_.make(txn.data, stat, extras.acl, extras.owner, has_overflowed=extras.has_overflowed)


def _with_counter(record: bytes, counter: int) -> bytes:
    """Return the record as if `counter` children had been created and deleted. Each child adds 2 to cversion."""
    stat = records_.stat_of(record)._replace(cversion=wrap32(2 * counter), num_children=0)
    extras = _extras_of(record)._replace(has_overflowed=counter > COUNTER_MAX)
    return records_.with_extras(records_.with_stat(record, stat), extras)


def _extras_of(record: bytes) -> records_.Extras:
    owner = records_.stat_of(record).ephemeral_owner
    return records_.extras_of(record) or records_.Extras(owner, records_.acl_of(record))
