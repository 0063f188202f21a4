"""Listings: the answers to getChildren of large parents, kept encoded until their children change.

Ten thousand names take over a millisecond to put into a vector, and many clients that watch the children of one znode
ask for them one after the other. A listing is good as long as its parent's record says what it said when the listing
was made: every child that comes or goes counts up the parent's cversion and sets its pzxid. So nothing has to be told
when the tree changes, from wherever that comes.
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

_CHILDREN_FIELDS: Final = Struct(">i20xq")  # of a Stat, from its cversion on: that, and pzxid
_KEPT_FROM: Final = 50  # fewer names are encoded in a few microseconds
_SHORT_BYTES: Final = 4 << 10

Demand = Callable[[int], None]
"""Is told the length of a long vector before that is made, and may raise an error."""

ListingKey = tuple[int, int]
"""A parent's cversion and pzxid."""


class Listings:
    """The encoded children of one tree's znodes. The oldest are given up where all together exceed `bytes_max`.

    Attributes:
        bytes_max: the server lowers it where memory is small.
        kept_bytes: the lengths of all that are kept.
    """

    __slots__ = ("_kept", "_tree", "bytes_max", "kept_bytes")

    def __init__(self, tree: Tree, bytes_max: int = limits.LISTINGS_BYTES_MAX) -> None:
        self._tree = tree
        self.bytes_max = bytes_max
        self._kept: dict[bytes, tuple[ListingKey, bytes]] = {}
        self.kept_bytes = 0

    def of(self, parent: bytes, demand: Demand = lambda size: None) -> bytes:
        """The vector of the names of a znode's children, in order of their creation. The znode must exist."""
        children = self._tree.children.get(parent, {})
        name_at = len(parent) + 1 if parent != paths.ROOT else 1
        if len(children) < _KEPT_FROM:
            return encode(children, name_at, demand)
        record = self._tree.records[parent]
        state: ListingKey = _CHILDREN_FIELDS.unpack_from(record, image_end(record) - CVERSION_FROM_END)
        kept = self._kept.get(parent)
        if kept is not None:
            if kept[0] == state:
                return kept[1]
            self._give_up(parent)
        listing = encode(children, name_at, demand)
        if len(listing) > self.bytes_max:
            return listing
        self._kept[parent] = (state, listing)
        self.kept_bytes += len(listing)
        while self.kept_bytes > self.bytes_max:
            self._give_up(next(iter(self._kept)))
        return listing

    def _give_up(self, parent: bytes) -> None:
        _, listing = self._kept.pop(parent)
        self.kept_bytes -= len(listing)


def encode(names: Collection[bytes], name_at: int, demand: Demand) -> bytes:
    """The vector of these paths, each from `name_at` on.

    It is written into one buffer: a list of the parts, and joining it, would take ten times the memory.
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
