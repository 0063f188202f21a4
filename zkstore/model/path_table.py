"""A table by path that grows without a long pause.

A full dict is rebuilt in one step, which takes about a second for five million entries. So a large table is split into
many dicts, each of which grows on its own. Only a table that was never split keeps the order of insertion.
"""

from collections.abc import Iterator
from typing import Final, final

from zkstore.native import compiled, i64, use_compiled

_UNSPLIT_MAX: Final = 20_000  # Splitting this many entries takes a few milliseconds.
_SHARDS: Final = 128
_HASH_SHIFT: Final = 24  # The shard must not depend on the low bits, by which a dict places its keys.


@compiled
@final
class PathTable[V]:
    """Values by path, in one dict or in many. Callers read and modify the dict that `shard` returns."""

    __slots__ = ("shards",)

    @compiled
    def __init__(self) -> None:
        self.shards: list[dict[bytes, V]] = [{}]

    @compiled
    def shard(self, path: bytes) -> dict[bytes, V]:
        """Return the dict in which `path` belongs."""
        if len(self.shards) == 1:
            return self.shards[0]
        code: i64 = hash(path)
        return self.shards[(code >> _HASH_SHIFT) & (_SHARDS - 1)]

    @compiled
    def shard_for_adding(self, path: bytes) -> dict[bytes, V]:
        """Like `shard`, but split the table first if it has become large."""
        if len(self.shards) == 1 and len(self.shards[0]) >= _UNSPLIT_MAX:
            whole: dict[bytes, V] = self.shards[0]
            self.shards = [{} for _ in range(_SHARDS)]
            for each, value in whole.items():
                self.shard(each)[each] = value
        return self.shard(path)

    @compiled
    def count(self) -> i64:
        """Return the number of paths."""
        count: i64 = 0
        for shard in self.shards:
            count += len(shard)
        return count

    @compiled
    def size_bytes(self) -> i64:
        """Return the memory of the dicts themselves, which do not shrink when entries are removed."""
        size: i64 = 0
        for shard in self.shards:
            size += shard.__sizeof__()
        return size

    def paths(self) -> Iterator[bytes]:
        """Yield the paths. The table may change meanwhile, because each dict is copied when its turn comes."""
        for shard in self.shards:
            yield from list(shard)


use_compiled(__name__)
