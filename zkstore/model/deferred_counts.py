"""Defers the Stat updates of parents with large data to the end of a segment.

A record is a single bytes object, so creating or deleting a child copies and checksums the parent's data. That is
expensive for a parent of a megabyte, and closing one session may delete thousands of its children. So while a segment
is applied, the changes to a large parent are accumulated here. They are written to its record when the segment ends, or
before the record is read.
"""

from __future__ import annotations

from typing import Final, final

from zkstore.common.checksum import crc32
from zkstore.model.large_table import Table
from zkstore.model.record import image_end
from zkstore.model.stat import CVERSION_FROM_END
from zkstore.native import compiled, use_compiled
from zkstore.native.primitives import with_children

LONG_BYTES: Final = 4096
"""The record size above which updates are deferred. Copying a smaller record costs no more than deferring."""


@compiled
@final
class DeferredCounts:
    """The child changes that have not been written to their parents' records yet.

    Attributes:
        is_active: Whether updates are being deferred, which is from `begin` to the end of the segment.
        owed: For each parent's path: (number of changes, change in the number of children, last zxid).
    """

    __slots__ = ("_heads", "is_active", "owed")

    def __init__(self) -> None:
        self.is_active: bool = False
        self.owed: dict[bytes, tuple[int, int, int]] = {}
        # For parents of which only the counts have changed: the cached CRC of the path and the record's prefix.
        self._heads: dict[bytes, int] = {}

    @compiled
    def begin(self) -> None:
        """Start deferring updates, at the start of a segment."""
        self.is_active = True

    def add(self, parent: bytes, changes: int, difference: int, zxid: int) -> None:
        """Record that children of `parent` were created or deleted."""
        owed = self.owed.get(parent)
        if owed is not None:
            changes, difference = changes + owed[0], difference + owed[1]
        self.owed[parent] = changes, difference, zxid

    def flush(self, records: Table[bytes], touched: dict[bytes, bytes | None]) -> None:
        """Write the deferred updates to the records."""
        for path, owed in self.owed.items():
            before = records[path]
            if path not in touched:
                touched[path] = before
            records[path] = with_children(before, image_end(before), *owed)
        self.owed = {}

    @compiled
    def end(self, records: Table[bytes], touched: dict[bytes, bytes | None]) -> tuple[dict[bytes, bytes], int]:
        """Write the deferred updates at the end of a segment, and stop deferring.

        Return the previous records of the parents that are not in `touched`, and their change to the tree's digest.
        """
        self.is_active = False
        if self._heads:
            for path in self._heads.keys() & touched.keys():
                del self._heads[path]
        if not self.owed:
            return {}, 0
        counted = {path: records[path] for path in self.owed if path not in touched}
        difference = 0
        for path, before in counted.items():
            end = image_end(before)
            changes, by, zxid = self.owed.pop(path)
            at = end - CVERSION_FROM_END
            after = records[path] = with_children(before, end, changes, by, zxid)
            head = self._heads.get(path)
            if head is None:
                head = self._heads[path] = crc32(memoryview(before)[:at], crc32(path))
            difference += crc32(after[at:], head) - crc32(before[at:], head)
        if self.owed:
            self.flush(records, touched)
        return counted, difference


use_compiled(__name__)
