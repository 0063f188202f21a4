"""Finds, in one pass, the paths that take the most space, and the znodes that are near the default size limit."""

from collections import Counter
from heapq import nlargest
from typing import Final, NamedTuple

from zkstore import limits
from zkstore.model import size_warnings
from zkstore.model.integers import INT32, unpack_int32
from zkstore.model.paths import ROOT, text_of
from zkstore.offline.inspection.folding import FoldedTotals
from zkstore.offline.inspection.tree_usage import ProgressCounter, Usage
from zkstore.offline.inspection.view import View

_PATTERNS: Final = 3
_NAMED_MAX: Final = 20
_LARGE_BYTES: Final = limits.FRAME_BYTES_MAX * size_warnings.DEFAULT_PERCENT // 100


class Outline(NamedTuple):
    """The patterns of paths with the most bytes, and a line for each value or list that is near jute.maxbuffer.

    A pattern stands for look-alike paths, such as /jobs/job-17 and /jobs/job-18; see `folding`.
    """

    largest: list[Usage]
    warnings: list[str]

    def largest_fields(self) -> list[dict[str, object]]:
        """Return `largest` for JSON."""
        return [{"path": text_of(each.path), "znodes": each.znodes, "bytes": each.size_bytes} for each in self.largest]


def outline(view: View, progress: ProgressCounter = lambda _: None) -> Outline:
    """Read the whole tree. Raises StorageError."""
    folded = FoldedTotals()
    values = Counter[bytes]()  # the bytes of data of each large znode
    lists = Counter[bytes]()  # the bytes that each znode's children take in a getChildren reply
    for rows in view.slices():
        folded.add_znodes([rows])
        for path, record in rows:
            parent, _, name = path.rpartition(b"/")
            if name:
                lists[parent or ROOT] += INT32.size + len(name)
            if len(record) >= _LARGE_BYTES:
                values[path] = unpack_int32(record)[0]  # A record begins with its data's length.
        progress(len(rows))

    warnings = []
    for what, sizes in ((size_warnings.VALUE, values), (size_warnings.LIST, lists)):
        count = sum(size_bytes >= _LARGE_BYTES for size_bytes in sizes.values())
        named = sizes.most_common(min(count, _NAMED_MAX))
        warnings += [size_warnings.of_znode(what, *each, limits.FRAME_BYTES_MAX) for each in named]
        if count > len(named):
            warnings.append(size_warnings.of_rest(what, count - len(named), limits.FRAME_BYTES_MAX, follows_named=True))
    return Outline(nlargest(_PATTERNS, folded.totals(), key=lambda usage: usage.size_bytes), warnings)
