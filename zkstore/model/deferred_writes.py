"""Defers the rewriting of long records.

A record is a single bytes object, so any change copies all of it. That is expensive for a megabyte of data or ACL, and
one txn may change the same znode thousands of times. So while a segment is applied, two things wait here:

- The Stat updates of a large parent, and of any parent whose children change one after another, as in most multis. They
  are written when the segment ends, or before the record is read.
- The new data and Stat of a znode with long extras, until the end of a txn that has many changes.

`touched` is the tree's table of the znodes that this segment has changed, with their previous records.

While an update waits, the tree has the earlier record, which is outdated but well-formed. Other threads may read it at
any time.
"""

from typing import Final, final

from zkstore.common.checksum import crc32
from zkstore.model.large_table import Table
from zkstore.model.record import image_end
from zkstore.model.stat import CVERSION_FROM_END
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import with_children

LONG_BYTES: Final = 4096
"""The record size above which even a single update is deferred.

Copying a smaller record costs no more than deferring its update.
"""


@compiled
@final
class Owed:
    """The deferred updates of one record.

    Attributes:
        changes: how many children were created or deleted, which is added to cversion.
        difference: the change in the number of children.
        zxid: the last txn that created or deleted a child, which becomes pzxid.
        image: the znode's new data and Stat, or b"" if its data is not deferred.
    """

    __slots__ = ("changes", "difference", "image", "zxid")

    @compiled
    def __init__(self) -> None:
        self.changes: i64 = 0
        self.difference: i64 = 0
        self.zxid: i64 = 0
        self.image: bytes = b""

    @compiled
    def counted(self, record: bytes) -> bytes:
        """Return the record with the deferred changes of children applied to its Stat, and reset those counts."""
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
        defers_images: Whether new data is deferred too.
        has_images: Whether any new data is waiting to be written.
        owed: The deferred updates, by path.
    """

    __slots__ = ("_heads", "_last_parent", "defers_images", "has_images", "is_active", "owed")

    def __init__(self) -> None:
        self.is_active: bool = False
        self.defers_images: bool = False
        self.has_images: bool = False
        self.owed: dict[bytes, Owed] = {}
        self._last_parent: bytes = b""
        # A cache for parents in which only the Stat fields about children have changed. Each value is the CRC of the
        # path and of the part of the record before cversion.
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
        """Return a znode's current record. If its new data is to be deferred, return only the image."""
        owed: Owed | None = self.owed.get(path)
        end = image_end(record)
        if self.defers_images and len(record) - end > LONG_BYTES:
            if owed is None:
                owed = self.owed[path] = Owed()
            if not owed.image:
                owed.image = record[:end]
            record = owed.image
            self.has_images = True
        return record if owed is None else owed.counted(record)

    @compiled
    def deferring(self, path: bytes) -> Owed | None:
        """Return a znode's deferred updates if they include new data, and otherwise None."""
        owed: Owed | None = self.owed.get(path) if self.has_images else None
        return owed if owed is not None and owed.image else None

    @compiled
    def flush(self, records: Table[bytes], touched: dict[bytes, bytes | None]) -> None:
        """Write the deferred updates to the records."""
        owed: Owed
        for path, owed in self.owed.items():
            before: bytes = records[path]
            touched.setdefault(path, before)
            updated: bytes = before
            if owed.image:
                updated = owed.image + before[image_end(before) :]  # The extras stay as they were.
            records[path] = owed.counted(updated)
        self.owed = {}
        self.has_images = False

    @compiled
    def end(self, records: Table[bytes], touched: dict[bytes, bytes | None]) -> tuple[dict[bytes, bytes], int]:
        """Write the deferred updates at the end of a segment, and stop deferring.

        Return the previous records of the parents that are not in `touched`, and the amount by which the updates of
        those parents change the tree's digest.
        """
        self.is_active = False
        self._last_parent = b""
        if self._heads:
            for path in self._heads.keys() & touched.keys():
                del self._heads[path]
        if not self.owed:
            return {}, 0

        # These records change only from cversion on, so the CRC of their long data need not be computed again.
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
