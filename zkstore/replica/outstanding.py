"""The tree as it will be: what the proposed and not yet applied txns make of it.

A request is checked against this view, so that many writes may be under way at once. For each znode that an
outstanding txn touches there is one `Prospect`, which names the last such txn; once that one has been applied, the
tree says it itself and the prospect is retired. Of a znode that is only set, which is what most writes do, the last
set's txn is kept instead, which has the new version. If proposals are lost (the disk is full, another leader), the
whole view is cleared and the tree is the truth again.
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


class Prospect(NamedTuple):
    """What a znode will be after the txn `zxid`; that is 0 where nothing is under way but plain sets or a plain create.

    `created` counts the children it ever had, in 32 bits with a sign; `owner` is the stored one; `exists` is False
    where it will be deleted.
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
        """Whether a session owns it: no container, no TTL znode."""
        return self.owner != 0 and not is_stored_only(self.owner)


make_prospect: Final = partial(tuple.__new__, Prospect)
"""A Prospect from a tuple of its fields, at a third of the cost."""

GONE: Final = Prospect(0, False, 0, 0, 0, 0, 0, OPEN_ACL)
"""Of a znode that will not exist."""

NEWBORN: Final = Prospect(0, True, 0, 0, 0, 0, 0, OPEN_ACL)
"""Shared by plain creates. It needs no zxid, because it stands only while that create is all that is under way."""

ProspectFields: TypeAlias = "tuple[int, bool, int, int, int, int, int, tuple[Acl, ...]]"
"""A Prospect, or the bare tuple of its fields, which costs a quarter of that again: every create makes one."""

_Before: TypeAlias = "tuple[ProspectFields | None, SetDataFields | None]"

_COUNTS: Final = Struct(">iiiq4xi")  # of a Stat: version, cversion, aversion, owner, number of children


class Outstanding:
    """Prospects by path, over one tree.

    Attributes:
        prospects: of znodes that are made, deleted, or changed in more than their data.
        sets: the last one, of znodes without extras that are only set; each path is in one of the two at most. Both are
            to be used directly by the inner loops, outside of a multi.
    """

    __slots__ = ("_births", "_tree", "_undo", "prospects", "sets")

    def __init__(self, tree: Tree) -> None:
        self._tree = tree
        self.prospects: dict[bytes, ProspectFields] = {}
        self.sets: dict[bytes, SetDataFields] = {}
        self._births: dict[int, dict[bytes, int]] = {}
        self._undo: dict[bytes, _Before] | None = None

    def __len__(self) -> int:
        return len(self.prospects) + len(self.sets)

    @property
    def overflows(self) -> bool:
        """Whether a counter of sequential names will be below zero."""
        return any(prospect[4] < 0 for prospect in self.prospects.values())

    def look(self, path: bytes) -> Prospect | None:
        """What a znode will be, or None if it will not exist."""
        prospect = self.prospects.get(path)
        if prospect is not None:
            return make_prospect(prospect) if prospect[1] else None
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
        return make_prospect((0, True, version, aversion, created, num_children, owner, acl))

    def expect(self, path: bytes, prospect: Prospect) -> None:
        """Txn `prospect.zxid`, proposed just now, makes this of a znode."""
        set_before = self.sets.pop(path, None)
        if self._undo is not None and path not in self._undo:
            self._undo[path] = self.prospects.get(path), set_before
        self.prospects[path] = prospect

    def retire(self, path: bytes, zxid: int) -> None:
        """Txn `zxid` has been applied; what a later one makes of the znode stays."""
        prospect = self.prospects.get(path)
        if prospect is NEWBORN or (prospect is not None and prospect[0] == zxid):
            del self.prospects[path]

    def retire_set(self, txn: SetDataFields, zxid: int) -> None:
        """`retire` for a set."""
        if self.sets.get(txn[4]) is txn:
            del self.sets[txn[4]]
        else:
            self.retire(txn[4], zxid)

    def clear(self) -> None:
        """Forget all proposals: they are lost, or applied."""
        self.prospects.clear()
        self.sets.clear()
        self._births.clear()

    # --- ephemerals under way ---------------------------------------------------------------------

    def note_birth(self, session_id: int, path: bytes) -> None:
        """An ephemeral has been proposed."""
        births = self._births.setdefault(session_id, {})
        births[path] = births.get(path, 0) + 1

    def retire_birth(self, session_id: int, path: bytes) -> None:
        """A proposed ephemeral is in the tree, or was taken back."""
        births = self._births.get(session_id)
        if births is not None and path in births:
            births[path] -= 1
            if not births[path]:
                del births[path]
                if not births:
                    del self._births[session_id]

    def ephemerals(self, session_id: int) -> list[bytes]:
        """All that this session will own, in the tree or proposed; what is about to be deleted is not among them."""
        held, prospects = self._tree.ephemerals.get(session_id, {}), self.prospects
        owned = []
        for path in held | dict.fromkeys(self._births.get(session_id, ())):
            prospect = prospects.get(path)
            # Most are as the tree has them, and a session may own tens of thousands.
            will_own = path in held if prospect is None else prospect[1] and prospect[6] == session_id
            if will_own:
                owned.append(path)
        return owned

    # --- multi: all or nothing --------------------------------------------------------------------

    def begin(self) -> None:
        """Remember what follows, so that it can be taken back."""
        self._undo = {}

    def keep(self) -> None:
        """Keep what has changed since `begin`."""
        self._undo = None

    def take_back(self) -> None:
        """Undo what has changed since `begin`."""
        assert self._undo is not None, "nothing was begun"
        for path, (prospect, set_before) in self._undo.items():
            if prospect is None:
                del self.prospects[path]
            else:
                self.prospects[path] = prospect
            if set_before is not None:
                self.sets[path] = set_before
        self._undo = None
