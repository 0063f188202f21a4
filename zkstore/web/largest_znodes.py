"""The znodes with the most data, among those that the user may find and read."""

from collections.abc import Iterator
from heapq import heappush, heappushpop
from typing import Any, Final

from zkstore.errors import NoAuthError, NoNodeError
from zkstore.model.integers import unpack_int32
from zkstore.web import values
from zkstore.web.reading import UserView

_ROWS: Final = 10
_SCANNED_MAX: Final = 2_000_000
"""A running server stops after this many znodes. Files are read whole, because no client waits meanwhile."""


def below(reader: UserView, top: bytes, moment: str) -> Iterator[dict[str, Any]]:
    """Search a subtree, one slice at a time. Each item is the complete result so far."""
    trees = reader.trees
    tree = trees.at(moment)
    reader.record(tree, top)  # Raises unless the znode exists and the user may read it.
    open_parents: dict[bytes, bool] = {}

    def may_see(path: bytes) -> bool:
        try:
            reader.record(tree, path)
        except NoAuthError, NoNodeError:
            return False
        return reader.access.may_discover(tree, path, trees.current_record, open_parents, top)

    largest: list[tuple[int, bytes]] = []  # a heap of (bytes of data, path)
    floor_bytes = looked_at = 0
    for rows in tree.slices(top):
        is_cut = trees.is_live and looked_at >= _SCANNED_MAX
        for path, record in () if is_cut else rows:
            (size_bytes,) = unpack_int32(record)  # A record begins with its data's length.
            if size_bytes <= floor_bytes or not may_see(path):
                continue
            if len(largest) < _ROWS:
                heappush(largest, (size_bytes, path))
            else:
                heappushpop(largest, (size_bytes, path))
                floor_bytes, _ = largest[0]
        looked_at += len(rows)
        znodes = [{"path": values.text(path), "bytes": size} for size, path in sorted(largest, reverse=True)]
        yield {"znodes": znodes, "is_cut": is_cut}
        if is_cut:
            return
