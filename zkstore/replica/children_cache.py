"""A cache of encoded getChildren responses for znodes with many children.

Encoding thousands of names is slow, and all clients that watch a znode's children request them at about the same time.
An entry is valid while the parent's cversion and pzxid are unchanged, because creating or deleting a child updates
both. So code that changes the tree never has to invalidate the cache.
"""

from __future__ import annotations

import io
from collections.abc import Callable, Collection
from struct import Struct
from typing import Final

from zkstore import limits
from zkstore.model import paths
from zkstore.model.integers import pack_int32
from zkstore.model.record import image_end
from zkstore.model.stat import CVERSION_FROM_END
from zkstore.model.tree import Tree

_CHILDREN_FIELDS: Final = Struct(">i20xq")  # Reads cversion and pzxid from a Stat, starting at cversion.
_CACHED_CHILDREN_MIN: Final = 50  # Shorter lists are so quick to encode that they are not cached.
_SHORT_BYTES: Final = 4 << 10  # Vectors up to this size are built without a memory check.

SizeCheck = Callable[[int], None]
"""A callback that gets the size of a long vector before it is built, and may raise an error to prevent that."""

ListingKey = tuple[int, int]
"""A parent's cversion and pzxid."""


class ChildrenCache:
    """The encoded child lists of one tree. The oldest entries are evicted when the total exceeds `bytes_max`.

    Attributes:
        bytes_max: the cache's capacity. The server lowers it if it has little memory.
        kept_bytes: the total size of the entries.
    """

    __slots__ = ("_entries", "_tree", "bytes_max", "kept_bytes")

    def __init__(self, tree: Tree, bytes_max: int = limits.LISTINGS_BYTES_MAX) -> None:
        self._tree = tree
        self.bytes_max = bytes_max
        self._entries: dict[bytes, tuple[ListingKey, bytes]] = {}
        self.kept_bytes = 0

    def get(self, parent: bytes, demand: SizeCheck = lambda size: None) -> bytes:
        """Return the encoded names of a znode's children, in order of creation. The znode must exist."""
        children = self._tree.children.get(parent, {})
        name_at = len(parent) + 1 if parent != paths.ROOT else 1
        if len(children) < _CACHED_CHILDREN_MIN:
            return encode(children, name_at, demand)
        record = self._tree.records[parent]
        state: ListingKey = _CHILDREN_FIELDS.unpack_from(record, image_end(record) - CVERSION_FROM_END)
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


def encode(names: Collection[bytes], name_at: int, demand: SizeCheck) -> bytes:
    """Encode these paths as a vector, each without its first `name_at` bytes.

    This writes into a single buffer, because joining a list of parts would take many times the memory.
    """
    size = 4 + sum(map(len, names)) + (4 - name_at) * len(names)
    if size > _SHORT_BYTES:
        demand(size)
    vector = io.BytesIO(bytes(size))
    pack, write = pack_int32, vector.write
    write(pack(len(names)))
    for path in names:
        write(pack(len(path) - name_at) + path[name_at:])
    return vector.getvalue()
