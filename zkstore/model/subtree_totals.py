"""Counts the znodes of a subtree and the size of their data, for a new quota.

Znodes store no totals, and every server must reach the same count at the same txn. So the counting is done in one step,
without a pause for other work.
"""

from collections.abc import Iterable
from typing import Final

from zkstore.model.large_table import PathList, Table, parts_of
from zkstore.model.path_trie import PathTrie
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import int32_at

_SCANNED_PER_WALKED: Final = 16
"""Once a walk has found more than 1/16 of the tree's znodes, it is given up for a scan of all records."""


class SubtreeTotals:
    """The totals of some subtrees. Nested ones are counted once, and `add` keeps them current.

    Attributes:
        by_top: the number of znodes at and below each path, and the size of their data.
    """

    def __init__(self, records: Table[bytes], children: Table[PathList], tops: Iterable[bytes]) -> None:
        self.by_top: dict[bytes, tuple[int, int]] = {}
        # The longest paths come first, so that an outer subtree can reuse the totals of those within it.
        for top in sorted(dict.fromkeys(tops), key=len, reverse=True):
            self.by_top[top] = count(records, children, top, self.by_top)
        self._tops = PathTrie(self.by_top)

    def add(self, path: bytes, znodes: int, bytes_: int) -> None:
        """Record that a znode was created, deleted or resized."""
        for top in self._tops.at_or_above(path):
            znodes_before, bytes_before = self.by_top[top]
            self.by_top[top] = znodes_before + znodes, bytes_before + bytes_


@compiled
def count(
    records: Table[bytes], children: Table[PathList], top: bytes, known: dict[bytes, tuple[int, int]]
) -> tuple[int, int]:
    """Return a subtree's number of znodes and size of data. `known` has the totals of subtrees counted earlier."""
    found = [top] if top in records else []
    znodes: i64 = 0
    bytes_: i64 = 0
    walked_max: i64 = len(records) // _SCANNED_PER_WALKED
    for path in found:  # The list grows as the walk finds children.
        if path in known:
            known_znodes, known_bytes = known[path]
            znodes += known_znodes
            bytes_ += known_bytes
            continue
        znodes += 1
        bytes_ += max(0, int32_at(records[path], 0))  # A record begins with its data's length, or -1 for null.
        below = children.get(path)
        if below:
            if len(found) + len(below) > walked_max:
                return _count_by_scan(records, top)
            found += below
    return znodes, bytes_


@compiled
def _count_by_scan(records: Table[bytes], top: bytes) -> tuple[int, int]:
    """Like `count` for an existing znode, but read all records in the order in which they lie in their table."""
    prefix: bytes = top + b"/"
    znodes: i64 = 1
    bytes_: i64 = max(0, int32_at(records[top], 0))
    part: dict[bytes, bytes]
    path: bytes
    for part in parts_of(records):
        for path, record in part.items():
            if path.startswith(prefix):
                znodes += 1
                bytes_ += max(0, int32_at(record, 0))
    return znodes, bytes_


use_compiled(__name__)
