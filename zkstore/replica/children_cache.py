"""A cache of encoded getChildren responses for znodes with many children.

Encoding thousands of names is slow, and all clients that watch a znode's children request them at about the same time.
An entry is valid while the parent's cversion and pzxid are unchanged, because creating or deleting a child updates
both. So code that changes the tree never has to invalidate the cache.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from zkstore import limits
from zkstore.model.paths import ROOT
from zkstore.model.record import image_end
from zkstore.model.stat import CVERSION_FROM_END, PZXID_FROM_END
from zkstore.model.tree import Tree
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import int32_at, int64_at, names, names_bytes

_CACHED_CHILDREN_MIN: Final = 50  # Shorter lists are so quick to encode that they are not cached.
_SHORT_BYTES: Final = 4 << 10  # Vectors up to this size are built without a memory check.

SizeCheck = Callable[[int], None]
"""A callback that gets the size of a long vector before it is built, and may raise an error to prevent that."""

ListingKey = tuple[int, int]
"""A parent's cversion and pzxid."""


@compiled
@final
class ChildrenCache:
    """The encoded child lists of one tree. The oldest entries are evicted when the total exceeds `bytes_max`.

    Attributes:
        bytes_max: the cache's capacity. The server lowers it if it has little memory.
        kept_bytes: the total size of the entries.
    """

    __slots__ = ("_entries", "_tree", "bytes_max", "kept_bytes")

    def __init__(self, tree: Tree, bytes_max: int = limits.LISTINGS_BYTES_MAX) -> None:
        self._tree = tree
        self.bytes_max: i64 = bytes_max
        self._entries: dict[bytes, tuple[ListingKey, bytes]] = {}
        self.kept_bytes: i64 = 0

    @compiled
    def get(self, parent: bytes, demand: SizeCheck | None = None) -> bytes:
        """Return the encoded names of a znode's children, in order of creation. The znode must exist."""
        children: dict[bytes, None] = self._tree.children.get(parent) or {}
        name_at = len(parent) + 1 if parent != ROOT else 1
        if len(children) < _CACHED_CHILDREN_MIN:
            return encode(children, name_at, demand)
        record: bytes = self._tree.records[parent]
        end = image_end(record)
        state: ListingKey = int32_at(record, end - CVERSION_FROM_END), int64_at(record, end - PZXID_FROM_END)
        entry = self._entries.get(parent)
        if entry is not None:
            if entry[0] == state:
                return entry[1]
            self._evict(parent)
        listing = encode(children, name_at, demand)
        if len(listing) > self.bytes_max:
            return listing
        self._entries[parent] = (state, listing)
        self.kept_bytes += len(listing)
        while self.kept_bytes > self.bytes_max:
            self._evict(next(iter(self._entries)))
        return listing

    def _evict(self, parent: bytes) -> None:
        _, listing = self._entries.pop(parent)
        self.kept_bytes -= len(listing)


@compiled
def encode(paths: dict[bytes, None], name_at: i64, demand: SizeCheck | None) -> bytes:
    """Encode these paths as a vector, each without its first `name_at` bytes."""
    size = names_bytes(paths, name_at)
    if size > _SHORT_BYTES and demand is not None:
        demand(size)
    return names(paths, name_at, size)


use_compiled(__name__)
