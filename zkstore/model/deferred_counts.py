"""Defers the Stat updates of parents to the end of a segment.

A record is a single bytes object, so creating or deleting a child copies and checksums the parent's data. That is
expensive for a parent of a megabyte, and closing one session may delete thousands of its children. So while a segment
is applied, the changes to a large parent are accumulated here. They are written to its record when the segment ends, or
before the record is read. So are those of any parent whose children change one after another, as in most multis.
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
    """The number of changes to one parent's children, the change in their number, and the last zxid."""

    __slots__ = ("changes", "difference", "zxid")

    @compiled
    def __init__(self) -> None:
        self.changes: i64 = 0
        self.difference: i64 = 0
        self.zxid: i64 = 0


@compiled
@final
class DeferredCounts:
    """The child changes that have not been written to their parents' records yet.

    Attributes:
        is_active: Whether updates are being deferred, which is from `begin` to the end of the segment.
        owed: The deferred updates, by the parent's path.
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
    def flush(self, records: Table[bytes], touched: dict[bytes, bytes | None]) -> None:
        """Write the deferred updates to the records."""
        owed: Owed
        for path, owed in self.owed.items():
            before: bytes = records[path]
            touched.setdefault(path, before)
            records[path] = with_children(before, image_end(before), owed.changes, owed.difference, owed.zxid)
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
            end = image_end(before)
            owed: Owed = self.owed.pop(path)
            at = end - CVERSION_FROM_END
            after = records[path] = with_children(before, end, owed.changes, owed.difference, owed.zxid)
            head = self._heads.get(path)
            if head is None:
                head = self._heads[path] = crc32(memoryview(before)[:at], crc32(path))
            difference += crc32(after[at:], head) - crc32(before[at:], head)
        if self.owed:
            self.flush(records, touched)
        return counted, difference


use_compiled(__name__)
