"""Builds the contents of a mirror's stream (`protocol.mirror`): entries from txns, and rows from a subtree.

The same code handles live commits and txns replayed from the log, so a client receives the same entries either way.

A mirror is a client's live copy of the subtree at the path `top`. A mirror ticket is a hash that names the state of
that copy. The client presents it when it reconnects, so that the stream can resume from there.
"""

from collections import deque
from collections.abc import Callable, Container, Generator, Iterable, Iterator, Sequence
from functools import lru_cache
from hashlib import blake2b
from itertools import filterfalse, repeat
from typing import Any, Final
from weakref import WeakValueDictionary

import msgpack

from zkstore.model import txns as kinds
from zkstore.model.acl import OPEN_ACL, Acl, Identity
from zkstore.model.path_trie import PathTrie
from zkstore.model.paths import CONFIG, is_reserved, parent_of
from zkstore.model.record import acl_of, image_end, is_stored_only, stat_of
from zkstore.model.tree import Tree
from zkstore.protocol import mirror
from zkstore.protocol.mirror import Entry, Levels

type Step = tuple[int, Sequence[Any]]
"""A zxid, and the fields of a txn that changes one znode."""
type MayRead = Callable[[tuple[Acl, ...]], bool]
# The paths, each znode's data and Stat, and the number of bytes that these rows count towards `_ROWS_BYTES`.
type _Rows = tuple[list[bytes], list[bytes], int]

# A txn that is replayed from the log is a plain sequence. These are the positions of its fields (`model.txns`).
_KIND: Final = 0
_TIME_MS: Final = 3
_PATH: Final = 4
_CHANGES: Final = 4  # in a multi
_DATA: Final = 5
_VERSION: Final = 6  # in a setData; a setACL has its aversion here
_OWNER: Final = 7
_ACL_OF_SET_ACL: Final = 5
_ACL_OF_CREATE: Final = 6

CREATES: Final = (kinds.CREATE, kinds.CREATE_OVERFLOWING)
HALF_BYTES: Final = mirror.TICKET_BYTES // 2
POINTER_BYTES: Final = 8
"""The memory that a subtree walk needs for each child of the current znode."""
_ROWS_BYTES: Final = 64 << 10  # The target size of a ROWS entry.
_SLICE: Final = 64  # The number of siblings that a walk reads at once.
_SHORT_ENTRIES_MAX: Final = 32  # ACLs beyond these two limits are not cached.
_SHORT_CHARACTERS_MAX: Final = 4_000
_WALK_BYTES: Final = 4 << 10  # The fixed memory of a subtree walk.
_SAVED_OVERHEAD_BYTES: Final = 200  # The overhead of a saved record, excluding the path and the record itself.
# A znode that is not sent still counts this much towards `_ROWS_BYTES`, so that no entry takes long to build.
_SKIPPED_BYTES: Final = 64
_SHALLOW_PATH_BYTES: Final = 256
_SHARED_CHILDREN_MIN: Final = 1000
READERS_MAX: Final = 16
"""The memory of a shared list of children is divided among at most this many readers.

Each further reader is still charged 1/16 of the list, which limits the number of walks of a large parent.
"""


def viewpoint(top: bytes, identities: Iterable[Identity]) -> bytes:
    """Return a hash of everything that determines what a mirror shows: its root and the client's identities."""
    return blake2b(msgpack.packb((top, sorted(set(identities)))), digest_size=32).digest()


def ticket(viewpoint: bytes, zxid: int, crc: int) -> bytes:
    """Return the first half of the mirror ticket for `zxid`, where the segment with this `crc` ends."""
    return blake2b(b"%b%d %d" % (viewpoint, zxid, crc), digest_size=HALF_BYTES).digest()


def signed_ticket(key: bytes, viewpoint: bytes, zxid: int, half: bytes) -> bytes:
    """Return the complete mirror ticket: the first half, followed by a keyed hash of it."""
    return half + blake2b(b"%b%b%b%d" % (key, viewpoint, half, zxid), digest_size=HALF_BYTES).digest()


def steps_by_top(first_zxid: int, txns: Iterable[Sequence[Any]], tops: PathTrie) -> dict[bytes, list[Step]]:
    """Return the changes that these txns make at and below each of `tops`, in order."""
    found: dict[bytes, list[Step]] = {}
    for zxid, txn in enumerate(txns, first_zxid):
        for part in _parts(txn):
            for top in tops.at_or_above(part[_PATH]):
                found.setdefault(top, []).append((zxid, part))
    return found


def _parts(txn: Sequence[Any]) -> Sequence[Sequence[Any]]:
    """Return a txn's changes, each as the fields of a txn that changes one znode."""
    kind = txn[_KIND]
    if kind == kinds.MULTI:
        changes: Sequence[Sequence[Any]] = txn[_CHANGES]
        return changes
    if kind == kinds.CLOSE_SESSION:
        _, session_id, cxid, time_ms, paths = txn[:5]
        return [(kinds.DELETE, session_id, cxid, time_ms, path) for path in paths]
    if kind == kinds.RECONFIG:
        _, session_id, cxid, time_ms, data = txn[:5]
        return [(kinds.SET_DATA, session_id, cxid, time_ms, CONFIG, data, -1)]
    return () if kind in (kinds.CREATE_SESSION, kinds.ERROR) else (txn,)


def sets_acl(steps: Iterable[Step]) -> bool:
    """Return whether any of the steps is a setACL."""
    return any(part[_KIND] == kinds.SET_ACL for _, part in steps)


def acl_set_by(part: Sequence[Any]) -> tuple[Acl, ...]:
    """Return the ACL that a create or setACL gives its znode."""
    entries = part[_ACL_OF_SET_ACL] if part[_KIND] == kinds.SET_ACL else part[_ACL_OF_CREATE]
    if entries is None:
        return OPEN_ACL
    return _shared_acl(entries) if is_short(entries) else _acl_of(entries)


def is_short(entries: kinds.AclEntries) -> bool:
    """Return whether an ACL is small enough for a cache, which may keep it after the znode is deleted."""
    return len(entries) <= _SHORT_ENTRIES_MAX and sum([len(name) for _, _, name in entries]) <= _SHORT_CHARACTERS_MAX


def _acl_of(entries: kinds.AclEntries) -> tuple[Acl, ...]:
    return tuple(Acl(*entry) for entry in entries)


_shared_acl: Final = lru_cache(64)(_acl_of)


class EntryBuilder:
    """Turns steps into entries for one client. `acl_before` returns a znode's ACL before the first step.

    `all_acls` has every ACL that a znode outside /zookeeper may have before the first step. It is None if those ACLs
    are unknown. If `parent` returns the same objects each time, as `Tree.parent_of` does, the check of a znode's
    ancestors is linear in its depth.

    Attributes:
        opened: the znodes that a new ACL has made readable for the client. Their rows must be sent next.
    """

    def __init__(
        self,
        levels: Levels,
        acl_before: Callable[[bytes], tuple[Acl, ...]],
        may_read: MayRead,
        all_acls: Iterable[tuple[Acl, ...]] | None = None,
        parent: Callable[[bytes], bytes] = parent_of,
    ) -> None:
        self.opened: list[bytes] = []
        self._parent = parent
        self._all_acls = all_acls
        self._levels = levels
        self._top = levels.top
        self._acl_before = acl_before
        self._may_read = may_read
        self._is_readable: dict[bytes, bool] = {}
        self._is_visible: dict[bytes, bool] = {}

    def entries(self, steps: Iterable[Step]) -> list[Entry]:
        """Return the entries for the next steps."""
        entries: list[Entry] = []
        for zxid, part in steps:
            kind = part[_KIND]
            path = part[_PATH]
            if kind == kinds.SET_DATA:
                if self.is_visible(path):
                    entries.append((mirror.SET, zxid, path, part[_DATA], part[_TIME_MS], part[_VERSION]))
            elif kind == kinds.SET_ACL:
                entries += self._set_acl(zxid, part)
            else:
                if kind != kinds.DELETE:
                    self._note_acl(path, part)
                    self._is_visible.pop(path, None)
                if not self.is_visible(path):
                    if path != self._top and self.is_visible(parent_of(path)):
                        # The client may not see this child, but it sees the parent's number of children change.
                        entries.append((mirror.COUNTED, zxid, parent_of(path), -1 if kind == kinds.DELETE else 1))
                elif kind == kinds.DELETE:
                    entries.append((mirror.DELETED, zxid, path))
                else:
                    # The Stat hides the owner values that mark containers and TTL znodes.
                    owner = 0 if is_stored_only(part[_OWNER]) else part[_OWNER]
                    entries.append((mirror.CREATED, zxid, path, part[_DATA], part[_TIME_MS], owner))
        return self._levels.of(entries)

    def is_visible(self, path: bytes) -> bool:
        """Return whether the client may read a znode and all its ancestors up to the mirror's root."""
        known = self._is_visible
        if path not in known:
            if len(path) > _SHALLOW_PATH_BYTES and self._may_read_all() and not is_reserved(path):
                return True  # This saves a step for each ancestor.
            chain = [path]  # Iterate, because a path can be deeper than Python's recursion limit.
            while chain[-1] != self._top and (parent := self._parent(chain[-1])) not in known:
                chain.append(parent)
            is_visible = chain[-1] == self._top or known[self._parent(chain[-1])]
            for each in reversed(chain):
                if is_visible and each not in self._is_readable:
                    self._is_readable[each] = self._may_read(self._acl_before(each))
                is_visible = known[each] = is_visible and self._is_readable[each]
        return known[path]

    def _may_read_all(self) -> bool:
        return self._all_acls is not None and all(map(self._may_read, self._all_acls))

    def _note_acl(self, path: bytes, part: Sequence[Any]) -> None:
        self._is_readable[path] = self._may_read(acl_set_by(part))
        if not self._is_readable[path]:
            self._all_acls = None

    def _set_acl(self, zxid: int, part: Sequence[Any]) -> list[Entry]:
        path = part[_PATH]
        was_visible = self.is_visible(path)
        self._note_acl(path, part)
        self._is_visible.clear()
        if self.is_visible(path) == was_visible:
            return [(mirror.ACL_SET, zxid, path, part[_VERSION])] if was_visible else []
        if not was_visible and self._levels.left_below(path) >= 0:
            self.opened.append(path)
        return [(mirror.REPLACED, zxid, path, False)]  # False: the client has missed no change.


class OldRecords:
    """The records that some steps are about to replace. All snapshots of their subtree share this.

    Attributes:
        records: the old records, by path. The value is b"" if the znode does not exist yet.
        deleted: the paths that the steps delete, and whether each stays deleted.
    """

    def __init__(self, tree: Tree, steps: Iterable[Step]) -> None:
        self.records: dict[bytes, bytes] = {}
        self.deleted: dict[bytes, bool] = {}
        for _, part in steps:
            kind = part[_KIND]
            path = part[_PATH]
            self.records[path] = tree.records.get(path, b"")
            if kind not in (kinds.SET_DATA, kinds.SET_ACL):  # A create or a delete also changes the parent's Stat.
                parent = parent_of(path)
                self.records[parent] = tree.records.get(parent, b"")
            if kind == kinds.DELETE or path in self.deleted:
                self.deleted[path] = kind == kinds.DELETE
        self.weight_bytes = sum(
            [_SAVED_OVERHEAD_BYTES + len(path) + len(record) for path, record in self.records.items()]
        )


class ChildList:
    """A znode's children at `zxid`. Walks share a long list, and its memory is divided among its `readers`."""

    def __init__(self, paths: list[bytes], zxid: int) -> None:
        self.paths = paths
        self.zxid = zxid
        self.readers = 0


type ChildLists = WeakValueDictionary[bytes, ChildList]
"""The newest long list of each parent's children. A list is kept only while a walk is reading it."""


class SubtreeSnapshot:
    """A snapshot of a subtree at the current zxid, which is read in batches while the tree keeps changing.

    It has the znodes at and below `top` that are within a mirror's `levels`.

    It uses copy-on-write, like `model.capture`, so a large subtree never blocks other clients.

    Attributes:
        unsaved: the old records that `save_next` has yet to go through, each with this snapshot's part of their memory.
    """

    def __init__(self, tree: Tree, top: bytes, levels: Levels, may_read: MayRead, lists: ChildLists) -> None:
        self.unsaved: deque[tuple[OldRecords, int]] = deque()
        self._tree = tree
        self._levels = levels
        self._may_read = may_read
        self._lists = lists
        self._saved: dict[bytes, bytes] = {}  # The value is b"" if the znode did not exist.
        self._deleted: dict[bytes, dict[bytes, None]] = {}  # The deleted znodes, by parent.
        self._transient: list[bytes] = []  # Znodes created after the snapshot and deleted by the latest steps.
        self._parents: deque[bytes] = deque()  # Their children are still to be visited.
        self._siblings = ChildList([top], tree.zxid)
        self._siblings.readers += 1
        self._slices = self._walk()
        self._saved_bytes = 0

    @property
    def weight_bytes(self) -> int:
        """The estimated memory of the paths still to visit and of the saved records."""
        listed = len(self._siblings.paths) // min(self._siblings.readers, READERS_MAX) + len(self._parents)
        return _WALK_BYTES + POINTER_BYTES * listed + self._saved_bytes

    @property
    def saved_count(self) -> int:
        """The number of old records that were saved before the tree replaced them."""
        return len(self._saved)

    def keep(self, old: OldRecords, weight_bytes: int) -> None:
        """Keep records that are about to be replaced. This takes constant time, and leaves the rest to `save_next`."""
        self.unsaved.append((old, weight_bytes))
        self._saved_bytes += weight_bytes

    def save_next(self) -> None:
        """Take the oldest entry of `unsaved`, and save its records of the znodes that have no saved record yet."""
        old, weight_bytes = self.unsaved.popleft()
        saved = self._saved
        self._saved_bytes -= weight_bytes
        for path in self._transient:  # There can be any number of these, so drop each one once it has left the tree.
            self._saved_bytes -= _SAVED_OVERHEAD_BYTES + len(path) + len(saved.pop(path))
        for path in filterfalse(saved.__contains__, old.records):
            saved[path] = record = old.records[path]
            self._saved_bytes += _SAVED_OVERHEAD_BYTES + len(path) + len(record)
        for path in filter(saved.__getitem__, old.deleted):  # Those that existed at the snapshot's zxid.
            self._deleted.setdefault(parent_of(path), {})[path] = None
        self._transient = [path for path, is_gone in old.deleted.items() if is_gone and not saved[path]]

    def next_entry(self) -> Entry | None:
        """Return the next ROWS entry, or None after the last. `unsaved` must be empty."""
        assert not self.unsaved, "the walk would read records that are newer than the snapshot"
        paths: list[bytes] = []
        images: list[bytes] = []
        size = 0
        for some_paths, some_images, some_bytes in self._slices:
            paths += some_paths
            images += some_images
            size += some_bytes
            if size > _ROWS_BYTES:
                break
        return (mirror.ROWS, paths, images) if size else None

    def close(self) -> None:
        """Stop the walk, and release its list of children."""
        self._slices.close()
        self._move_to(ChildList([], zxid=0))

    def _move_to(self, siblings: ChildList) -> None:
        self._siblings.readers -= 1
        self._siblings = siblings
        siblings.readers += 1

    def _walk(self) -> Generator[_Rows]:
        yield from self._rows(self._siblings.paths, skipped=())
        # The walk goes level by level, so after one parent of the last level, all others are of that level too.
        while self._parents and self._levels.left_below(self._parents[0]):
            parent = self._parents.popleft()
            self._move_to(self._children(parent))
            # The list may lack any child that was deleted since the snapshot.
            deleted = self._deleted.pop(parent, {})
            yield from self._rows(self._siblings.paths, deleted)
            if deleted:
                yield from self._rows(list(deleted), skipped=())

    def _children(self, parent: bytes) -> ChildList:
        """Return a list that has every child that the znode had in the snapshot and still has."""
        tree = self._tree
        current = tree.children.get(parent, ())
        if len(current) < _SHARED_CHILDREN_MIN:
            return ChildList(list(current), tree.zxid)
        known = self._lists.get(parent)
        if known is None or known.zxid < stat_of(self._saved.get(parent) or tree.records[parent]).pzxid:
            known = self._lists[parent] = ChildList(list(current), tree.zxid)
        return known

    def _rows(self, siblings: list[bytes], skipped: Container[bytes]) -> Iterator[_Rows]:
        """Yield the rows of the siblings that the client may read. Each path in `skipped` must have a saved record."""
        tree = self._tree
        saved = self._saved
        parents = self._parents
        for at in range(0, len(siblings), _SLICE):
            paths = siblings[at : at + _SLICE]
            records = list(map(tree.records.get, paths, repeat(b"")))
            size = sum(map(len, paths)) + sum(map(len, records))
            # Plain znodes exist, are unchanged since the snapshot, and have only data and a Stat in their records.
            is_plain = all(records) and saved.keys().isdisjoint(paths) and tree.extras_by_path.keys().isdisjoint(paths)
            if is_plain and size <= _ROWS_BYTES:  # This common case needs no Python loop.
                parents.extend(filter(tree.children.__contains__, paths))
                yield paths, records, size
                continue
            for path in paths:
                record = saved[path] if path in saved else tree.records.get(path)
                if not record or path in skipped or not self._may_read(acl_of(record)):
                    yield [], [], len(path) + _SKIPPED_BYTES
                    continue
                if path in tree.children or path in self._deleted:
                    parents.append(path)
                yield [path], [record[: image_end(record)]], len(path) + len(record)
