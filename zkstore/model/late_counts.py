"""Long parents count their children once a segment.

A record is one piece of bytes, so its data is copied when a child comes or goes, and read through for the digest. That
is nothing for most parents, and half a millisecond for one of a megabyte; a session may end with thousands of
ephemerals there. So where a whole segment is applied, what a long parent has to count is added up here, and comes into
its record when the segment ends, or before anybody looks.
"""

from __future__ import annotations

from typing import Final

from zkstore.checksum import crc32
from zkstore.model.record import CHILDREN_FROM_END, image_end, with_children

LONG_BYTES: Final = 4096
"""Of a record: copying less than that costs no more than adding up."""


class LateCounts:
    """What the records of some parents in one tree lack.

    Attributes:
        are_kept: whether long parents count late now: from `keep` until the segment ends.
        owed: path to how many children came or went, by how many they are more, and the last one's zxid.
    """

    __slots__ = ("_heads", "are_kept", "owed")

    def __init__(self) -> None:
        self.are_kept = False
        self.owed: dict[bytes, tuple[int, int, int]] = {}
        # Of those that have only counted since: the CRC of path and record up to where counting changes them.
        self._heads: dict[bytes, int] = {}

    def keep(self) -> None:
        """A segment begins to be applied."""
        self.are_kept = True

    def add(self, parent: bytes, changes: int, difference: int, zxid: int) -> None:
        """Children came or went."""
        owed = self.owed.get(parent)
        if owed is not None:
            changes, difference = changes + owed[0], difference + owed[1]
        self.owed[parent] = changes, difference, zxid

    def settle(self, records: dict[bytes, bytes], touched: dict[bytes, bytes | None]) -> None:
        """Bring the records up to date."""
        for path, owed in self.owed.items():
            before = records[path]
            if path not in touched:
                touched[path] = before
            records[path] = with_children(before, image_end(before), *owed)
        self.owed = {}

    def end(self, records: dict[bytes, bytes], touched: dict[bytes, bytes | None]) -> tuple[dict[bytes, bytes], int]:
        """The segment ends: bring the records up to date.

        Gives those that nothing else has touched as they were before, which are not in `touched` yet, and what they
        change in the tree's digest.
        """
        self.are_kept = False
        if self._heads:
            for path in self._heads.keys() & touched.keys():
                del self._heads[path]
        if not self.owed:
            return {}, 0
        counted = {path: records[path] for path in self.owed if path not in touched}
        difference = 0
        for path, before in counted.items():
            end = image_end(before)
            at = end - CHILDREN_FROM_END
            after = records[path] = with_children(before, end, *self.owed.pop(path))
            head = self._heads.get(path)
            if head is None:
                head = self._heads[path] = crc32(memoryview(before)[:at], crc32(path))
            difference += crc32(after[at:], head) - crc32(before[at:], head)
        if self.owed:
            self.settle(records, touched)
        return counted, difference
