"""Adds up numbers by the pattern of their paths, with look-alike names folded as `zkstore top` folds them.

For example, /jobs/job-17 and /jobs/job-18 count for one pattern.
"""

from collections import defaultdict
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from zkstore.model.integers import unpack_int32
from zkstore.model.paths import ROOT
from zkstore.offline.inspection.tree_usage import Usage
from zkstore.replica.load.patterns import Patterns, shortened
from zkstore.storage.lmdb_file.page_file import Rows

# Paths that differ only in their digits have the same pattern, so replacing those makes the cache hit more often.
_SAME_DIGITS: Final = bytes.maketrans(b"023456789", b"111111111")
_SAME_BUT_ZERO: Final = bytes.maketrans(b"23456789", b"11111111")  # for a path with the "0x" of a hex number


class FoldedTotals:
    """A count and a size for each pattern. All paths are in the subtree `below`, whose own path is not folded."""

    def __init__(self, below: bytes = ROOT) -> None:
        self._prefix = below.rstrip(b"/")
        self._patterns = Patterns()
        self._fold = lru_cache(1 << 14)(self._patterns.fold)
        self._counts: dict[bytes, int] = defaultdict(int)
        self._sizes: dict[bytes, int] = defaultdict(int)

    def add(self, path: bytes, count: int, size_bytes: int) -> None:
        """Add to the pattern of a path in the subtree."""
        rest = b"" if path == ROOT else shortened(path[len(self._prefix) :])
        pattern = self._fold(rest.translate(_SAME_DIGITS if rest.lower().find(b"0x") < 0 else _SAME_BUT_ZERO))
        self._counts[pattern] += count
        self._sizes[pattern] += size_bytes

    def add_znodes(self, slices: Iterable[Rows], *, sign: int = 1, depth: int | None = None) -> None:
        """Add or subtract a subtree. Znodes more than `depth` levels down count for their ancestor at that depth."""
        parts = None if depth is None else self._prefix.count(b"/") + depth + 1
        for rows in slices:
            for path, record in rows:
                at = path if parts is None else b"/".join(path.split(b"/")[:parts])
                (data_bytes,) = unpack_int32(record)  # -1 for null
                self.add(at, sign, sign * (len(path) + max(data_bytes, 0)))

    def totals(self) -> list[Usage]:
        """Return the totals, in the order of their patterns."""
        counts: dict[bytes, int] = defaultdict(int)
        sizes: dict[bytes, int] = defaultdict(int)
        for pattern, count in self._counts.items():
            merged = (self._prefix + self._patterns.refold(pattern)) or ROOT
            counts[merged] += count
            sizes[merged] += self._sizes[pattern]
        return [Usage(pattern, counts[pattern], sizes[pattern]) for pattern in sorted(counts)]
