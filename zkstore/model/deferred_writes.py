"""Defers the rewriting of long records to the end of a segment.

A record is a single bytes object, so any change copies all of it. That is expensive for a megabyte of data or ACL, and
one txn may change the same znode thousands of times. So while a segment is applied, two things wait here until it ends,
or until the record is read:

- The Stat updates of a large parent, and of any parent whose children change one after another, as in most multis.
- The long extras of a znode whose data is set. Its record keeps only their first byte, which shows that it has some.
"""

from __future__ import annotations

from typing import Final, final

from zkstore.common.checksum import crc32
from zkstore.model.large_table import Table
from zkstore.model.record import image_end
from zkstore.model.stat import CVERSION_FROM_END
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import with_children

LONG_BYTES: Final = 4096
"""The record size above which even a single update is deferred. Copying a smaller record costs no more."""


@compiled
@final
class Owed:
    """What one record lacks.

    Attributes:
        changes, difference, zxid: how often its children have changed, the change in their number, and the last zxid.
        tail: the bytes that were cut off its end.
    """

    __slots__ = ("changes", "difference", "tail", "zxid")

    @compiled
    def __init__(self) -> None:
        self.changes: i64 = 0
        self.difference: i64 = 0
        self.zxid: i64 = 0
        self.tail: bytes = b""

    @compiled
    def counted(self, record: bytes) -> bytes:
        """Return the record with a current Stat, and owe no counts any more."""
        if self.changes:
            record = with_children(record, image_end(record), self.changes, self.difference, self.zxid)
            self.changes = self.difference = 0
        return record


@compiled
@final
class DeferredWrites:
    """The updates that have not been written to their records yet.

    Attributes:
        is_active: Whether updates are being deferred, which is from `begin` to the end of the segment.
        owed: The deferred updates, by path.
    """

    __slots__ = ("_heads", "_last_parent", "is_active", "owed")

    def __init__(self) -> None:
        self.is_active: bool = False
        self.owed: dict[bytes, Owed] = {}
        self._last_parent: bytes = b""
        # For parents of which only the counts have changed: the cached CRC of the path and the record's prefix.
        self._heads: dict[bytes, int] = {}

    @compiled
    def begin(self) -> None:
        """Start deferring updates, at the start of a segment."""
        self.is_active = True

    @compiled
    def add(
        self, records: Table[bytes], touched: dict[bytes, bytes | None], parent: bytes, difference: i64, zxid: i64
    ) -> None:
        """Update a parent's cversion, numChildren and pzxid after a child was created or deleted, now or later."""
        owed: Owed | None = self.owed.get(parent) if self.owed else None
        if owed is None:
            before: bytes = records[parent]
            if not self.is_active or (len(before) <= LONG_BYTES and parent != self._last_parent):
                self._last_parent = parent
                touched.setdefault(parent, before)
                records[parent] = with_children(before, image_end(before), 1, difference, zxid)
                return
            owed = self.owed[parent] = Owed()
        owed.changes += 1
        owed.difference += difference
        owed.zxid = zxid

    @compiled
    def before_set(self, record: bytes, path: bytes) -> bytes:
        """Return a record with a current Stat and without long extras. The caller stores it with its new data."""
        owed: Owed | None = self.owed.get(path)
        kept: i64 = image_end(record) + 1
        if self.is_active and len(record) - kept > LONG_BYTES:
            if owed is None:
                owed = self.owed[path] = Owed()
            record, owed.tail = record[:kept], record[kept:]
        return record if owed is None else owed.counted(record)

    @compiled
    def flush(self, records: Table[bytes], touched: dict[bytes, bytes | None]) -> None:
        """Write the deferred updates to the records."""
        owed: Owed
        for path, owed in self.owed.items():
            before: bytes = records[path]
            touched.setdefault(path, before)
            records[path] = owed.counted(before) + owed.tail
        self.owed = {}

    @compiled
    def end(self, records: Table[bytes], touched: dict[bytes, bytes | None]) -> tuple[dict[bytes, bytes], int]:
        """Write the deferred updates at the end of a segment, and stop deferring.

        Return the previous records of the parents that are not in `touched`, and their change to the tree's digest.
        """
        self.is_active, self._last_parent = False, b""
        if self._heads:
            for path in self._heads.keys() & touched.keys():
                del self._heads[path]
        if not self.owed:
            return {}, 0
        counted = {path: records[path] for path in self.owed if path not in touched}
        difference = 0
        for path, before in counted.items():
            owed: Owed = self.owed.pop(path)
            at = image_end(before) - CVERSION_FROM_END
            after = records[path] = owed.counted(before)
            head = self._heads.get(path)
            if head is None:
                head = self._heads[path] = crc32(memoryview(before)[:at], crc32(path))
            difference += crc32(after[at:], head) - crc32(before[at:], head)
        if self.owed:
            self.flush(records, touched)
        return counted, difference


use_compiled(__name__)
