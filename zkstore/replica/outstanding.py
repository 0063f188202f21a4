"""The pending changes of the txns that are proposed but not yet applied, like ZooKeeper's outstandingChanges.

The leader validates requests against the tree plus these changes, so that many writes can be in flight at once. Each
znode that an outstanding txn changes has one `ChangeRecord`, which names the last such txn. The record is retired when
that txn is applied. For a znode that is changed only by setData, the most common write, the last txn is kept instead,
because it has the new version. If proposals are lost (the disk is full, or the leader changes), everything is cleared,
and only the tree counts.
"""

from __future__ import annotations

from functools import partial
from struct import Struct
from typing import Final, NamedTuple, TypeAlias

from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.apply import is_stored_only
from zkstore.model.record import image_end
from zkstore.model.stat import VERSION_FROM_END, children_created
from zkstore.model.tree import Tree
from zkstore.model.txns import SetDataFields


class ChangeRecord(NamedTuple):
    """A znode's state after txn `zxid`. The zxid is 0 if at most fast-path sets or a fast-path create are outstanding.

    `created` counts the children ever created, as a signed 32-bit number. `owner` is the stored owner. `exists` is
    False if the znode will be deleted.
    """

    zxid: int
    exists: bool
    version: int
    aversion: int
    created: int
    num_children: int
    owner: int
    acl: tuple[Acl, ...]

    @property
    def is_ephemeral(self) -> bool:
        """Whether a session owns the znode. Container and TTL znodes are not ephemeral."""
        return self.owner != 0 and not is_stored_only(self.owner)


make_change_record: Final = partial(tuple.__new__, ChangeRecord)
"""Builds a ChangeRecord from a tuple of its fields, faster than the constructor does."""

GONE: Final = ChangeRecord(0, False, 0, 0, 0, 0, 0, OPEN_ACL)
"""The record of a znode that will not exist."""

NEW_ZNODE: Final = ChangeRecord(0, True, 0, 0, 0, 0, 0, OPEN_ACL)
"""The record shared by all fast-path creates. It needs no zxid, because any later change replaces it."""

ChangeRecordFields: TypeAlias = "tuple[int, bool, int, int, int, int, int, tuple[Acl, ...]]"
"""A ChangeRecord or a plain tuple of its fields. Every create builds one, and a plain tuple is much cheaper."""

_Before: TypeAlias = "tuple[ChangeRecordFields | None, SetDataFields | None]"

_COUNTS: Final = Struct(">iiiq4xi")  # Reads version, cversion, aversion, owner and numChildren from a Stat.


class Outstanding:
    """The change records of one tree, by path.

    Attributes:
        changes: the change records of znodes that are created, deleted, or changed in more than their data.
        sets: the last txn of each znode without extras that is changed only by setData.

    A path is in at most one of the two dicts. The fast paths use them directly, but never inside a multi.
    """

    __slots__ = ("_new_ephemerals", "_tree", "_undo", "changes", "sets")

    def __init__(self, tree: Tree) -> None:
        self._tree = tree
        self.changes: dict[bytes, ChangeRecordFields] = {}
        self.sets: dict[bytes, SetDataFields] = {}
        self._new_ephemerals: dict[int, dict[bytes, int]] = {}
        self._undo: dict[bytes, _Before] | None = None

    def __len__(self) -> int:
        return len(self.changes) + len(self.sets)

    @property
    def overflows(self) -> bool:
        """Whether a sequence counter will become negative."""
        return any(change[4] < 0 for change in self.changes.values())

    def get(self, path: bytes) -> ChangeRecord | None:
        """Return a znode's state after all outstanding txns, or None if it will not exist."""
        change = self.changes.get(path)
        if change is not None:
            return make_change_record(change) if change[1] else None
        record = self._tree.records.get(path)
        if record is None:
            return None
        acl: tuple[Acl, ...] = OPEN_ACL
        if path in self._tree.special:
            version, cversion, aversion, _, num_children = _COUNTS.unpack_from(
                record, image_end(record) - VERSION_FROM_END
            )
            owner, acl, has_overflowed = self._tree.special[path]
            created = children_created(cversion, num_children, has_overflowed=has_overflowed)
        else:
            version, cversion, aversion, owner, num_children = _COUNTS.unpack_from(
                record, len(record) - VERSION_FROM_END
            )
            created = children_created(cversion, num_children) if cversion or num_children else 0
        if path in self.sets:
            version = self.sets[path][6]
        return make_change_record((0, True, version, aversion, created, num_children, owner, acl))

    def put(self, path: bytes, change: ChangeRecord) -> None:
        """Store the change record of a txn that has just been proposed."""
        set_before = self.sets.pop(path, None)
        if self._undo is not None and path not in self._undo:
            self._undo[path] = self.changes.get(path), set_before
        self.changes[path] = change

    def retire(self, path: bytes, zxid: int) -> None:
        """Drop a znode's change record now that txn `zxid` is applied, unless a later txn has replaced it."""
        change = self.changes.get(path)
        if change is NEW_ZNODE or (change is not None and change[0] == zxid):
            del self.changes[path]

    def retire_set(self, txn: SetDataFields, zxid: int) -> None:
        """Like `retire`, for a setData."""
        if self.sets.get(txn[4]) is txn:
            del self.sets[txn[4]]
        else:
            self.retire(txn[4], zxid)

    def clear(self) -> None:
        """Drop all change records, because their txns were applied or lost."""
        self.changes.clear()
        self.sets.clear()
        self._new_ephemerals.clear()

    # --- outstanding ephemerals -------------------------------------------------------------------

    def add_ephemeral(self, session_id: int, path: bytes) -> None:
        """Record that the creation of an ephemeral znode was proposed."""
        counts = self._new_ephemerals.setdefault(session_id, {})
        counts[path] = counts.get(path, 0) + 1

    def retire_ephemeral(self, session_id: int, path: bytes) -> None:
        """Record that a proposed ephemeral znode was created or rolled back."""
        counts = self._new_ephemerals.get(session_id)
        if counts is not None and path in counts:
            counts[path] -= 1
            if not counts[path]:
                del counts[path]
                if not counts:
                    del self._new_ephemerals[session_id]

    def ephemerals(self, session_id: int) -> list[bytes]:
        """Return the ephemeral znodes that a session will own after all outstanding txns."""
        held, change_records = self._tree.ephemerals.get(session_id, {}), self.changes
        owned = []
        for path in held | dict.fromkeys(self._new_ephemerals.get(session_id, ())):
            change = change_records.get(path)
            # Avoid `get`: most have no change record, and a session can own tens of thousands.
            will_own = path in held if change is None else change[1] and change[6] == session_id
            if will_own:
                owned.append(path)
        return owned

    # --- multi: all or nothing --------------------------------------------------------------------

    def begin(self) -> None:
        """Start recording changes, so that they can be rolled back."""
        self._undo = {}

    def commit(self) -> None:
        """Keep the changes made since `begin`."""
        self._undo = None

    def rollback(self) -> None:
        """Undo the changes made since `begin`."""
        assert self._undo is not None, "rollback without begin"
        for path, (change, set_before) in self._undo.items():
            if change is None:
                del self.changes[path]
            else:
                self.changes[path] = change
            if set_before is not None:
                self.sets[path] = set_before
        self._undo = None
