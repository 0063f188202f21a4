"""Helpers that load znodes in batches: they find the records with an owner or extras, and group the paths by parent.

This work dominates the startup time for a large tree. So as long as neighbouring znodes are similar, the helpers use
built-in operations over hundreds of znodes at once instead of a Python loop.
"""

from collections.abc import Iterable, Sequence
from itertools import chain, groupby
from operator import itemgetter, methodcaller
from typing import Final

from zkstore.model.integers import pack_int32, unpack_int32
from zkstore.model.record import IMAGE_OVERHEAD
from zkstore.model.stat import OWNER_FROM_END

# Gets the 8 bytes of the Stat's ephemeralOwner from a record without extras.
_OWNER_BYTES: Final = itemgetter(slice(-OWNER_FROM_END, -OWNER_FROM_END + 8))
_NO_OWNER: Final = bytes(8)
_FIRST: Final = itemgetter(0)
_SECOND: Final = itemgetter(1)
_SPLIT: Final = methodcaller("rpartition", b"/")

_ALIKE_BYTES_MAX: Final = 4096  # `_are_plain_alike` copies the records, which does not pay for larger ones.
_FEW: Final = 64  # A batch with several parents is tried again in parts of this many paths.


def paths_to_index(paths: Sequence[bytes], records: Sequence[bytes], lengths: Sequence[int]) -> list[bytes]:
    """Return the paths of the records that have an owner or extras. Raises struct.error for a malformed record.

    `lengths` holds the length of each record.
    """
    if _are_plain_alike(records, lengths):
        return []
    return [
        path
        for path, length, (data_length,), owner in zip(
            paths, lengths, map(unpack_int32, records), map(_OWNER_BYTES, records), strict=True
        )
        if owner != _NO_OWNER or length - data_length != IMAGE_OVERHEAD
    ]


def _are_plain_alike(records: Sequence[bytes], lengths: Sequence[int]) -> bool:
    """Return whether all records have the same length, and evidently no owner or extras.

    Each byte of the data length and of the owner is compared across all records at once.
    """
    record_bytes = lengths[0]
    count = len(records)
    if not IMAGE_OVERHEAD <= record_bytes <= _ALIKE_BYTES_MAX or lengths.count(record_bytes) < count:
        return False
    joined = b"".join(records)
    # These are (offset, byte) pairs. The owner's offsets are negative, because they count from the record's end.
    wanted = chain(enumerate(pack_int32(record_bytes - IMAGE_OVERHEAD)), enumerate(_NO_OWNER, -OWNER_FROM_END))
    # The slice takes the byte at one offset from every record.
    return all(joined[at % record_bytes :: record_bytes].count(byte) == count for at, byte in wanted)


class ChildIndexBuilder:
    """Builds the index of each parent's children. The root is listed as its own child.

    Attributes:
        children: The child paths of each parent, in the order added. It is complete after `finish`.
    """

    def __init__(self) -> None:
        self.children: dict[bytes, dict[bytes, None]] = {}
        self._parent = b""  # the parent of `_newest`, with a trailing slash
        self._newest: list[bytes] = []

    def add(self, paths: Sequence[bytes]) -> None:
        """Add a batch of paths. Sorted input is fastest, because neighbours are then often siblings.

        The paths are siblings if each starts with the first one's parent and has no further slash. For this test they
        are joined with NUL, a byte that no path contains.
        """
        first = paths[0]
        count = len(paths)
        parent = first[: first.rfind(b"/") + 1]
        joined = b"\0".join(paths)
        if joined.count(b"\0" + parent) == count - 1 and joined.count(b"/") == parent.count(b"/") * count:
            if parent != self._parent:
                self.finish()
                self._parent = parent
            self._newest += paths
        elif count > _FEW:
            for at in range(0, count, _FEW):
                self.add(paths[at : at + _FEW])
        else:
            self.finish()
            parents = map(_FIRST, map(_SPLIT, paths))
            for parent, grouped in groupby(zip(parents, paths, strict=True), _FIRST):
                self._add_siblings(parent or b"/", map(_SECOND, grouped))

    def finish(self) -> None:
        """Flush the pending siblings. Call this after the last batch."""
        if self._newest:
            self._add_siblings(self._parent[:-1] or b"/", self._newest)
            self._newest = []

    def _add_siblings(self, parent: bytes, paths: Iterable[bytes]) -> None:
        siblings = dict.fromkeys(paths)
        known = self.children.setdefault(parent, siblings)
        if known is not siblings:
            known.update(siblings)
