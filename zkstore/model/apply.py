"""Applies txns to the tree. This cannot fail, because requests are validated before they become txns.

The leader, the learners and recovery all use these functions, so equal logs produce equal trees. A txn that does not
fit the tree indicates a bug or corruption. It raises an ordinary Python exception, and the caller stops.

Most functions return the znode's new record, from which the reply takes its Stat. This is the write path's inner loop,
so records are spliced as bytes instead of being decoded.
"""

from __future__ import annotations

from collections.abc import Sequence
from struct import Struct
from typing import Final

from zkstore.model import quotas
from zkstore.model import record as records_
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.deferred_counts import LONG_BYTES
from zkstore.model.integers import hex_text, pack_int32
from zkstore.model.paths import CONFIG, ROOT, parent_of
from zkstore.model.quota_paths import QUOTA_ROOT, is_reserved
from zkstore.model.record import IMAGE_OVERHEAD
from zkstore.model.stat import STAT, STAT_BYTES
from zkstore.model.tree import SessionRecord, Tree
from zkstore.model.txns import (
    CREATE,
    CREATE_OVERFLOWING,
    SET_DATA,
    Change,
    CloseSessionTxn,
    CreateFields,
    CreateSessionTxn,
    CreateTxn,
    DeleteTxn,
    ErrorTxn,
    MultiTxn,
    ReconfigTxn,
    SetAclTxn,
    SetDataFields,
    SetDataTxn,
    Txn,
)

_STAT_OF_CREATE: Final = Struct(">qqqq12xqi4xq")
_STAT_OF_UNOWNED: Final = Struct(">qqqq20xi4xq")

# A setData changes mzxid, mtime, version and data length. The other fields of the Stat are copied as bytes.
_KEPT_BY_SET: Final = Struct(">8s8x8s8x4x16s4x12s")
_STAT_OF_SET: Final = Struct(">8sq8sqi16si12s")


def create(tree: Tree, zxid: int, txn: CreateFields) -> bytes:
    """Create a znode, update its parent's Stat, and return the new record."""
    kind, _, _, time_ms, path, data, acl, owner = txn
    length = -1 if data is None else len(data)
    shown_owner = owner if owner and not is_stored_only(owner) else 0
    stat = _STAT_OF_CREATE.pack(zxid, zxid, time_ms, time_ms, shown_owner, length if data else 0, zxid)
    record = pack_int32(length) + data + stat if data else pack_int32(length) + stat
    parent = path[: path.rfind(b"/")] or ROOT
    if acl is None and not owner:
        tree.add_plain(path, parent, record, len(path) + length if data else len(path))
    else:
        if acl is not None or owner != shown_owner:
            entries = OPEN_ACL if acl is None else tuple(Acl(*entry) for entry in acl)
            record = records_.make(data, STAT.unpack(stat), entries, owner)
        tree.add(path, parent, record)
    _count_children(tree, parent, zxid, 1, 1)
    if kind == CREATE_OVERFLOWING:
        _flip_counter_sign(tree, zxid, parent)
    if tree.quotas or path.startswith(QUOTA_ROOT):
        quotas.created(tree, path, max(length, 0))
        return tree.records[path]  # A quota stats znode has just had its data computed.
    return record


def create_batch_under(tree: Tree, parent: bytes) -> CreateBatch | None:
    """Return a batch for creating children of `parent`, or None if they could affect or define a quota."""
    return None if tree.quotas or is_reserved(parent) else CreateBatch(tree, parent)


class CreateBatch:
    """A batch of consecutive creates under one parent, whose Stat is updated only once, by `finish`.

    The znodes must have the open ACL and no owner. This is faster than `create`, and the parent's data is copied only
    once. The parent's record is stale until `finish`, so no other txn may be applied and no read served before then.

    Attributes:
        zxid: The zxid of the last create.
    """

    __slots__ = ("_count", "_paths", "_records", "_size_bytes", "_touched", "_tree", "parent", "zxid")

    def __init__(self, tree: Tree, parent: bytes) -> None:
        self.parent = parent
        self.zxid = 0
        self._tree = tree
        self._records, self._touched = tree.records, tree.touched
        self._paths = tree.children.setdefault(parent, {})
        self._count = self._size_bytes = 0

    def create(self, zxid: int, txn: CreateFields) -> bytes:
        """Create one more child of this parent, and return its record."""
        _, _, _, time_ms, path, data, _, _ = txn
        length = 0 if data is None else len(data)
        stat = _STAT_OF_UNOWNED.pack(zxid, zxid, time_ms, time_ms, length, zxid)
        record = pack_int32(-1) + stat if data is None else pack_int32(length) + data + stat
        self._touched.setdefault(path, None)
        self._records[path] = record
        self._paths[path] = None
        self._size_bytes += len(path) + length
        self._count += 1
        self.zxid = zxid
        return record

    def finish(self) -> None:
        """Update the parent's Stat and the size of the tree."""
        self._tree.data_bytes += self._size_bytes
        _count_children(self._tree, self.parent, self.zxid, self._count, self._count)


def delete(tree: Tree, zxid: int, path: bytes) -> None:
    """Delete a znode and update its parent's Stat."""
    parent = parent_of(path)
    data = records_.data_of(tree.records[path]) if tree.quotas else None
    tree.remove(path, parent)
    _count_children(tree, parent, zxid, 1, -1)
    if tree.quotas:
        quotas.deleted(tree, path, len(data or b""))


def set_data(tree: Tree, zxid: int, txn: SetDataFields) -> bytes:
    """Set a znode's data and version, and return the new Stat in wire format."""
    _, _, _, time_ms, path, data, version = txn
    if path in tree.deferred_counts.owed:
        tree.flush_counts()
    before = tree.records[path]
    is_special = path in tree.special
    end = records_.image_end(before) if is_special else len(before)
    czxid, ctime, counts, last = _KEPT_BY_SET.unpack_from(before, end - STAT_BYTES)
    length = 0 if data is None else len(data)
    stat = _STAT_OF_SET.pack(czxid, zxid, ctime, time_ms, version, counts, length, last)
    after = pack_int32(-1) + stat if data is None else pack_int32(length) + data + stat
    if is_special:
        after += before[end:]
    tree.touched.setdefault(path, before)
    tree.records[path] = after
    if grown_bytes := length - end + IMAGE_OVERHEAD:
        tree.data_bytes += grown_bytes
    if tree.quotas:
        quotas.resized(tree, path, grown_bytes)
    return stat


def set_acl(tree: Tree, txn: SetAclTxn) -> bytes:
    """Set a znode's ACL and aversion, and return the new record. mzxid and mtime do not change."""
    _, _, _, _, path, acl, aversion = txn
    tree.flush_counts()
    before = tree.records[path]
    stat = records_.stat_of(before)._replace(aversion=aversion)
    owner, entries = tree.stored_owner(path), tuple(Acl(*entry) for entry in acl)
    after = records_.make(records_.data_of(before), stat, entries, owner, has_overflowed=path in tree.overflowed)
    tree.put(path, after)
    tree.reindex_extras(path, after)
    return after


def change(tree: Tree, zxid: int, txn: Change) -> bytes | None:
    """Apply one change, which may be part of a multi. Return the new record, or None for a delete."""
    if isinstance(txn, SetDataTxn):
        set_data(tree, zxid, txn)
        return tree.records[txn.path]
    if isinstance(txn, CreateTxn):
        return create(tree, zxid, txn)
    if isinstance(txn, DeleteTxn):
        delete(tree, zxid, txn.path)
        return None
    return set_acl(tree, txn)


def close_session(tree: Tree, zxid: int, txn: CloseSessionTxn) -> None:
    """Remove a session and delete its ephemeral znodes."""
    for path in txn.paths:
        delete(tree, zxid, path)
    tree.close_session(txn.session_id)
    assert txn.session_id not in tree.ephemerals, f"session {hex_text(txn.session_id)} left ephemerals behind"


def reconfig(tree: Tree, zxid: int, txn: ReconfigTxn) -> bytes:
    """Store the new membership in /zookeeper/config. Its version becomes -1, as in ZooKeeper."""
    changed = SetDataTxn(SET_DATA, txn.session_id, txn.cxid, txn.time_ms, CONFIG, txn.data, -1)
    set_data(tree, zxid, changed)
    return tree.records[CONFIG]


def apply(tree: Tree, zxid: int, txn: Txn) -> None:
    """Apply any txn, and advance the tree to `zxid`."""
    if isinstance(txn, MultiTxn):
        for part in txn.changes:
            change(tree, zxid, part)
    elif isinstance(txn, CreateSessionTxn):
        tree.open_session(txn.session_id, SessionRecord(txn.timeout_ms, txn.password))
    elif isinstance(txn, CloseSessionTxn):
        close_session(tree, zxid, txn)
    elif isinstance(txn, ReconfigTxn):
        reconfig(tree, zxid, txn)
    elif not isinstance(txn, ErrorTxn):
        change(tree, zxid, txn)
    tree.zxid = zxid


def apply_segment(tree: Tree, first_zxid: int, txns: Sequence[Txn]) -> None:
    """Apply a whole segment and seal the tree. Zxids are not consecutive across epochs."""
    assert first_zxid > tree.zxid, f"segment at {first_zxid:#x} does not follow {tree.zxid:#x}"
    tree.deferred_counts.begin()
    siblings: CreateBatch | None = None  # the current batch of creates, not yet counted by their parent
    for zxid, txn in enumerate(txns, first_zxid):
        if type(txn) is CreateTxn and txn[0] == CREATE and txn[6] is None and not txn[7]:
            parent = parent_of(txn[4])
            if siblings is None or parent != siblings.parent:
                if siblings is not None:
                    siblings.finish()
                siblings = create_batch_under(tree, parent)
            if siblings is not None:
                siblings.create(zxid, txn)
                tree.zxid = zxid
                continue
        if siblings is not None:
            siblings.finish()
            siblings = None
        if type(txn) is SetDataTxn:  # the most common txn, so this shortcut speeds up recovery
            set_data(tree, zxid, txn)
            tree.zxid = zxid
        else:
            apply(tree, zxid, txn)
    if siblings is not None:
        siblings.finish()
    tree.seal()


def is_stored_only(owner: int) -> bool:
    """Return whether an owner value marks a container or TTL znode. The Stat shows 0 for those."""
    return owner < 0 and (owner == records_.CONTAINER_OWNER or records_.ttl_ms_of(owner) is not None)


def _count_children(tree: Tree, parent: bytes, zxid: int, changes: int, difference: int) -> None:
    """Update a parent's cversion, numChildren and pzxid after children were created or deleted."""
    before = tree.records[parent]
    end = len(before)
    if end > LONG_BYTES and tree.deferred_counts.is_active:
        tree.deferred_counts.add(parent, changes, difference, zxid)
        return
    if parent in tree.special:
        end = records_.image_end(before)
    if parent not in tree.touched:
        tree.touched[parent] = before
    tree.records[parent] = records_.with_children(before, end, changes, difference, zxid)


def _flip_counter_sign(tree: Tree, zxid: int, path: bytes) -> None:
    """Record that a znode's sequence counter has changed sign."""
    before = tree.records[path]
    after = records_.make(
        records_.data_of(before),
        records_.stat_of(before),
        tree.acl(path),
        tree.stored_owner(path),
        has_overflowed=path not in tree.overflowed,
    )
    tree.overflowed_zxid = zxid
    tree.put(path, after)
    tree.reindex_extras(path, after)
