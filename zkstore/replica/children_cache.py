"""A cache of encoded getChildren responses for znodes with many children.

A listing is kept as chunks of encoded names, which replies share by reference. After a change, only the chunks that
have lost a name are encoded again. The module `commit` reports each deletion. Creations need no report, because new
children are the last ones in the tree's index.

A vector is Jute's encoding of a list: a 4-byte count, and then each name with its 4-byte length. `name_at` is the
offset at which a child's name starts in its path. `demand` is a `SizeCheck`, by which the caller may refuse a list.
"""

import io
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final, final

from zkstore import limits
from zkstore.model.integers import pack_int32
from zkstore.model.large_table import PathList
from zkstore.model.paths import ROOT
from zkstore.model.tree import Tree
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import names, names_bytes

_CACHED_CHILDREN_MIN: Final = 128  # Shorter lists are so quick to encode that they are not cached.
_SHORT_BYTES: Final = 4 << 10  # Vectors up to this size are built without a memory check.
_CHUNKS: Final = 8  # A listing is divided into about this many chunks, within the next three limits.
_CHUNK_NAMES_MIN: Final = 64
_CHUNK_NAMES_MAX: Final = 2730  # This many names fill a dict of 4,096 slots.
_CHUNK_BYTES_MAX: Final = 128 << 10
_DELETIONS_MAX: Final = 10_000  # A listing is dropped if more deletions than this are pending.
_INDEX_BYTES: Final = 40  # The memory of a name in its chunk's dict.
_IDLE_MS: Final = 60_000  # A listing that nobody has requested for this long may be dropped.


SizeCheck = Callable[[int], None]
"""A callback that gets the size of a long list of names before it is encoded. It may raise an error to prevent that."""


@compiled
@final
class _Chunk:
    """Some consecutive children, and their encoded names."""

    __slots__ = ("data", "paths")

    def __init__(self, paths: dict[bytes, None], name_at: i64) -> None:
        self.paths: dict[bytes, None] = paths
        vector = encode(paths, name_at, None)
        self.data: bytes = vector[4:]  # Without the count.


@compiled
@final
class _Listing:
    """The children of one znode at an earlier time, and the deletions since.

    Attributes:
        count, size: the number of names in the chunks, and the size of their vector.
        unencoded: the paths of the children that no chunk has yet, newest first.
        parts: the encoded count and the chunks' data, ready to send. It is empty after a chunk has changed.
        kept_bytes: the memory that the cache has counted for this listing.
    """

    __slots__ = ("chunks", "count", "deleted", "is_used", "kept_bytes", "name_at", "parts", "size", "unencoded")

    def __init__(self, name_at: i64) -> None:
        self.name_at: i64 = name_at
        self.chunks: list[_Chunk] = []
        self.count: i64 = 0
        self.size: i64 = 4
        self.deleted: set[bytes] = set()
        self.unencoded: list[bytes] = []
        self.parts: tuple[bytes, ...] = ()
        self.kept_bytes: i64 = 0
        self.is_used: bool = True

    @compiled
    def remove_deleted(self) -> None:
        """Remove the deleted children from the chunks. A child that was created again counts as new."""
        chunks, self.chunks = self.chunks, []
        deleted, self.deleted = self.deleted, set()
        chunk: _Chunk
        for chunk in chunks:
            gone = chunk.paths.keys() & deleted if deleted else None
            if not gone:
                self._append(chunk)
                continue
            for path in gone:
                del chunk.paths[path]
                deleted.remove(path)
            rest = _Chunk(chunk.paths, self.name_at)
            self.count -= len(gone)
            self.size -= len(chunk.data) - len(rest.data)
            self.parts = ()
            if rest.paths:
                self._append(rest)

    @compiled
    def encode_more(self) -> None:
        """Make a chunk of the oldest children in `unencoded`, which are at the end of that list."""
        unencoded = self.unencoded
        names_max = min(self._chunk_names_max(), 1 + _CHUNK_BYTES_MAX // (len(unencoded[-1]) - self.name_at))
        oldest_first = unencoded[: -names_max - 1 : -1]
        chunk = _Chunk(dict.fromkeys(oldest_first), self.name_at)
        del unencoded[-names_max:]
        self.count += len(chunk.paths)
        self.size += len(chunk.data)
        self.parts = ()
        self._append(chunk)

    @compiled
    def _append(self, chunk: _Chunk) -> None:
        """Add a chunk at the end, or merge it into the last one, so that small chunks do not accumulate."""
        if self.chunks:
            last: _Chunk = self.chunks[-1]
            fits = len(last.paths) + len(chunk.paths) <= self._chunk_names_max()
            if fits and len(last.data) + len(chunk.data) <= _CHUNK_BYTES_MAX:
                last.paths.update(chunk.paths)
                last.data = last.data + chunk.data
                self.parts = ()
                return
        self.chunks.append(chunk)

    @compiled
    def _chunk_names_max(self) -> i64:
        return min(_CHUNK_NAMES_MAX, max(_CHUNK_NAMES_MIN, (self.count + len(self.unencoded)) // _CHUNKS))


@compiled
@final
class ChildrenCache:
    """The listings of one tree. The least recently used ones are evicted.

    Attributes:
        bytes_max: the capacity, not counting the largest listing. The server lowers it if it has little memory.
        kept_bytes: the estimated memory of all listings.
    """

    __slots__ = (
        "_largest_bytes",
        "_listings",
        "_names_min",
        "_new_names_max",
        "_sweep_due_ms",
        "_tree",
        "bytes_max",
        "kept_bytes",
    )

    def __init__(
        self, tree: Tree, bytes_max: int = limits.LISTINGS_BYTES_MAX, new_names_max: int = limits.NEW_NAMES_AT_ONCE
    ) -> None:
        self._tree = tree
        self._new_names_max: i64 = new_names_max
        self._names_min: i64 = min(_CACHED_CHILDREN_MIN, new_names_max)
        self.bytes_max: i64 = bytes_max
        self._listings: dict[bytes, _Listing] = {}
        self.kept_bytes: i64 = 0
        self._largest_bytes: i64 = 0
        self._sweep_due_ms = 0

    @compiled
    def get(self, parent: bytes, demand: SizeCheck | None = None) -> tuple[bytes, ...]:
        """Return the parts of the vector of a znode's children's names, in order of creation."""
        children: PathList = self._tree.children.get(parent) or {}
        if len(children) < self._names_min:
            return (encode(children, _name_at(parent), demand),)
        listing: _Listing = self._listings.get(parent) or _Listing(_name_at(parent))
        if listing.deleted or listing.count < len(children) or not listing.parts:
            self._update(listing, children, demand)
        self._keep(parent, listing)
        return listing.parts

    @compiled
    def is_far_behind(self, parent: bytes) -> bool:
        """Return whether `get` would take long, so that the caller should run `prepare` first."""
        count = len(self._tree.children.get(parent, ()))
        if count <= self._new_names_max:
            return False
        listing: _Listing | None = self._listings.get(parent)
        return listing is None or count - listing.count > self._new_names_max

    def prepare(self, parent: bytes, demand: SizeCheck | None = None) -> Iterator[None]:
        """Return a job that encodes a znode's present children. The jobs of several readers share the work."""
        listing = self._listings.get(parent) or _Listing(_name_at(parent))
        if not listing.unencoded:
            self._find_changes(listing, self._tree.children[parent], demand)
        self._keep(parent, listing)
        return self._encode_in_slices(parent, listing, listing.unencoded)

    def _encode_in_slices(self, parent: bytes, listing: _Listing, unencoded: list[bytes]) -> Iterator[None]:
        while unencoded and self._listings.get(parent) is listing:
            listing.encode_more()
            yield

    @compiled
    def _update(self, listing: _Listing, children: PathList, demand: SizeCheck | None) -> None:
        """Bring a listing up to date in one step. This first finishes what a job of `prepare` has left."""
        while listing.unencoded:
            listing.encode_more()
        self._find_changes(listing, children, demand)
        while listing.unencoded:
            listing.encode_more()
        if not listing.parts:
            parts = [pack_int32(listing.count)]
            chunk: _Chunk
            for chunk in listing.chunks:
                parts.append(chunk.data)
            listing.parts = tuple(parts)

    @compiled
    def _find_changes(self, listing: _Listing, children: PathList, demand: SizeCheck | None) -> None:
        """Remove the deleted children, and note the new ones in `unencoded`, which must be empty."""
        if listing.deleted:
            listing.remove_deleted()
        count = len(children) - listing.count
        if not count:
            return
        new: list[bytes] = list(islice(reversed(children), count))
        # An encoded name is the path without the parent's prefix, plus a 4-byte length.
        size: i64 = sum(map(len, new)) + (4 - listing.name_at) * count
        if size > _SHORT_BYTES and demand is not None:
            demand(size)
        listing.unencoded = new

    @compiled
    def note_deleted(self, parent: bytes, path: bytes) -> None:
        """Record that a child was deleted. After many deletions, the listing is dropped, which frees their paths."""
        listing: _Listing | None = self._listings.get(parent) if self._listings else None
        if listing is not None:
            listing.deleted.add(path)
            if len(listing.deleted) > min(_DELETIONS_MAX, (listing.count + len(listing.unencoded)) // 2):
                self._evict(parent)

    def tick(self, now_ms: int) -> None:
        """Drop the listings that are no longer requested."""
        if now_ms >= self._sweep_due_ms:
            self._sweep_due_ms = now_ms + _IDLE_MS
            for parent, listing in list(self._listings.items()):
                if not listing.is_used:
                    self._evict(parent)
                listing.is_used = False

    @compiled
    def _keep(self, parent: bytes, listing: _Listing) -> None:
        """Store a listing as the most recently used one, and evict the oldest ones until the cache fits."""
        self._evict(parent)
        self._listings[parent] = listing
        listing.is_used = True
        listing.kept_bytes = listing.size + _INDEX_BYTES * listing.count
        self.kept_bytes += listing.kept_bytes
        self._largest_bytes = max(self._largest_bytes, listing.kept_bytes)
        while self.kept_bytes > self.bytes_max + max(self._largest_bytes, listing.kept_bytes):
            self._evict(next(iter(self._listings)))  # the oldest entry

    @compiled
    def _evict(self, parent: bytes) -> None:
        listing: _Listing | None = self._listings.pop(parent, None)
        if listing is not None:
            self.kept_bytes -= listing.kept_bytes
            if listing.kept_bytes == self._largest_bytes:
                self._largest_bytes = 0  # `_keep` sets this again when another listing is requested.


@compiled
def _name_at(parent: bytes) -> i64:
    """Return the offset at which a child's name starts in its path."""
    return len(parent) + 1 if parent != ROOT else 1


@compiled
def encode(paths: PathList, name_at: i64, demand: SizeCheck | None) -> bytes:
    """Encode these paths as a vector, each without its first `name_at` bytes."""
    if not isinstance(paths, dict):
        return _encode_parts(paths.parts, name_at, demand)
    size = names_bytes(paths, name_at)
    if size > _SHORT_BYTES and demand is not None:
        demand(size)
    return names(paths, name_at, size)


@compiled
def _encode_parts(parts: list[dict[bytes, None]], name_at: i64, demand: SizeCheck | None) -> bytes:
    if demand is not None:
        demand(4 + sum([names_bytes(part, name_at) - 4 for part in parts]))
    vector = io.BytesIO()
    vector.write(pack_int32(sum(map(len, parts))))
    for part in parts:
        vector.write(memoryview(encode(part, name_at, None))[4:])
    return vector.getvalue()


use_compiled(__name__)
