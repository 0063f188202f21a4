"""Keeps the tree's tables from pausing the server as they grow.

Python rebuilds a full dict in one step, which takes about a second for five million entries. So a `Table` is a plain
dict only while it is small, which keeps ordinary trees at full speed. Once it is large, its owner replaces it with a
`LargeTable`, which adopts that dict as it is, and puts all new paths into other dicts. Nothing is copied, and the first
dict never grows again, however large it was when the tree was loaded.

Do not keep a reference to a table between the steps of a job, or in another thread, because the table may be replaced.
Get it from the tree again.
"""

from collections.abc import ItemsView, Iterator, KeysView, Mapping, ValuesView
from itertools import chain
from typing import Any, Final, final

from zkstore import limits
from zkstore.native import compiled, i64, use_compiled

_SHARDS: Final = 64
_HASH_MASK: Final = 0x3FFFFFFF  # makes a hash small and non-negative
_SHRUNK_DIVISOR: Final = 8  # A table at this fraction of its limit becomes a plain dict again.
_SPARSE_BYTES_PER_PATH: Final = 200  # A dict above this is sparse. One that has just grown takes up to 120.
_FEW: Final = 64  # A dict may have this many paths' worth of extra room, so that small ones are not rebuilt.

type Table[V] = dict[bytes, V] | LargeTable[V]
type PathList = Table[None]
"""Paths in order of insertion."""


@compiled
@final
class LargeTable[V](Mapping[bytes, V]):
    """Values by path, in many dicts.

    An ordered table fills one dict after another, and a look-up tries them all. An unordered one spreads its new paths
    by their hashes, and a look-up tries only the first dict and the shard that the hash selects. The shards get unequal
    shares of the hashes, so that they do not all grow at once.
    """

    __slots__ = ("_count", "_shard_by_hash", "parts")

    def __init__(self, first: dict[bytes, V], *, is_ordered: bool) -> None:
        shards: list[dict[bytes, V]] = [] if is_ordered else [{} for _ in range(_SHARDS)]
        self.parts: list[dict[bytes, V]] = [first, *shards]
        self._shard_by_hash: list[dict[bytes, V]] = []
        # The first shard gets 64 of the hash slots, the next one 65, and so on.
        for share, shard in enumerate(shards, _SHARDS):
            self._shard_by_hash += [shard] * share
        self._count: i64 = len(first)

    @compiled
    def _part_of(self, path: bytes) -> dict[bytes, V]:
        """Return the dict that has `path`. If none has it, an unordered table returns the dict in which it belongs."""
        part: dict[bytes, V] = self.parts[0]
        if self._shard_by_hash:
            code: i64 = hash(path) & _HASH_MASK
            return part if path in part else self._shard_by_hash[code % len(self._shard_by_hash)]
        for part in self.parts:
            if path in part:
                break
        return part

    @compiled
    def get(self, path: bytes, default: Any = None) -> Any:
        """Return a path's value, or `default`."""
        return self._part_of(path).get(path, default)

    @compiled
    def __getitem__(self, path: bytes) -> V:
        return self._part_of(path)[path]

    @compiled
    def __contains__(self, path: Any) -> bool:
        return path in self._part_of(path)

    @compiled
    def __len__(self) -> int:
        return self._count

    @compiled
    def __setitem__(self, path: bytes, value: V) -> None:
        part = self._part_of(path)
        if path in part:
            part[path] = value
        elif self._shard_by_hash:
            part[path] = value
            self._count += 1
        else:
            self.append(path, value)

    @compiled
    def append(self, path: bytes, value: V) -> None:
        """Add a path to an ordered table. The path must not be in the table yet."""
        if len(self.parts[-1]) >= limits.ORDERED_DICT_PATHS_MAX:
            self.parts.append({})
        self.parts[-1][path] = value
        self._count += 1

    @compiled
    def __delitem__(self, path: bytes) -> None:
        part = self._part_of(path)
        del part[path]
        self._count -= 1
        # New paths refill the shards of an unordered table, so only its first dict is compacted.
        if (part is self.parts[0] or not self._shard_by_hash) and (not part or is_sparse(part)):
            self._compact(part)

    @compiled
    def pop(self, path: bytes, default: Any) -> Any:
        """Remove a path, and return its value, or `default`."""
        if path not in self:
            return default
        value = self[path]
        del self[path]
        return value

    def _compact(self, part: dict[bytes, V]) -> None:
        """Rebuild a dict without its gaps. In an ordered table, join it with small neighbours."""
        parts = self.parts
        start = next(at for at, each in enumerate(parts) if each is part)
        stop = start + 1
        if not self._shard_by_hash:
            small = limits.ORDERED_DICT_PATHS_MAX // _SHRUNK_DIVISOR
            if start > 0 and len(parts[start - 1]) <= small:
                start -= 1
            if stop < len(parts) and len(parts[stop]) <= small:
                stop += 1
        joined = dict(chain.from_iterable(map(dict.items, parts[start:stop])))
        # An empty dict stays only as the first part of an unordered table, or as the only part of an ordered one.
        if joined or self._shard_by_hash or stop - start == len(parts):
            parts[start:stop] = [joined]
        else:
            del parts[start:stop]

    def clear(self) -> None:
        """Remove all paths."""
        for part in self.parts:
            part.clear()
        self._count = 0

    def copy(self) -> LargeTable[V]:
        """Return an ordered copy."""
        first, *others = map(dict.copy, self.parts)
        copy = LargeTable(first, is_ordered=True)
        copy.parts += others
        copy._count = sum(map(len, copy.parts))
        return copy

    # These iterators run in C, so `list(table)` is as quick and as atomic as for a dict.

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self.parts)

    def __reversed__(self) -> Iterator[bytes]:
        return chain.from_iterable(map(reversed, reversed(self.parts)))

    def keys(self) -> KeysView[bytes]:
        """Return a view of the paths."""
        return KeysView(self)

    def values(self) -> ValuesView[V]:
        """Return a view of the values."""
        return _Values(self)

    def items(self) -> ItemsView[bytes, V]:
        """Return a view of the (path, value) pairs."""
        return _Items(self)

    __eq__ = Mapping.__eq__  # A compiled class inherits nothing.
    __hash__ = Mapping.__hash__


class _Values[V](ValuesView[V]):
    _mapping: LargeTable[V]

    def __iter__(self) -> Iterator[V]:
        return chain.from_iterable(map(dict.values, self._mapping.parts))


class _Items[V](ItemsView[bytes, V]):
    _mapping: LargeTable[V]

    def __iter__(self) -> Iterator[tuple[bytes, V]]:
        return chain.from_iterable(map(dict.items, self._mapping.parts))


@compiled
def fitted[V](table: Table[V], *, is_ordered: bool) -> Table[V]:
    """Return the table, or a replacement of the kind that suits its size."""
    most: i64 = limits.ORDERED_DICT_PATHS_MAX if is_ordered else limits.DICT_PATHS_MAX
    if isinstance(table, dict):
        return table if len(table) < most else LargeTable(table, is_ordered=is_ordered)
    return table if len(table) > most // _SHRUNK_DIVISOR else dict(table.items())


@compiled
def is_sparse[V](table: dict[bytes, V]) -> bool:
    """Return whether a dict has shrunk enough to be rebuilt. It is measured only if its length is a power of two.

    A dict keeps a gap for each deleted key until it next grows, and iteration is slow because it visits every gap.
    """
    count: i64 = len(table)
    is_power_of_two: bool = (count & (count - 1)) == 0
    if not is_power_of_two or count > limits.ORDERED_DICT_PATHS_MAX:  # Rebuilding a larger dict would pause the server.
        return False
    return table.__sizeof__() > _SPARSE_BYTES_PER_PATH * (count + _FEW)


@compiled
def parts_of[V](table: Table[V]) -> list[dict[bytes, V]]:
    """Return the plain dicts that a table consists of."""
    return [table] if isinstance(table, dict) else table.parts


def common_paths(one: Mapping[bytes, object], other: Mapping[bytes, object]) -> list[bytes]:
    """Return the paths that are in both tables. This iterates over the smaller one."""
    smaller, larger = (one, other) if len(one) <= len(other) else (other, one)
    return list(filter(larger.__contains__, smaller))


use_compiled(__name__)

Mapping.register(LargeTable)
