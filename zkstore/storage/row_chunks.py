"""Splits the segment table's long rows into chunks of one LMDB page each, so that any free page can be reused.

LMDB stores a long value on contiguous pages. If history is purged as fast as it is written, the free pages are
scattered, and the search for contiguous runs dominates the cost of a write. Even chunks of two or four pages are too
long: the free list then keeps growing, and each commit has to rewrite it. Chunks of 64 KiB are a fifth faster while all
rows are long. But once short rows have passed through the log, they cost several times the CPU, and the file grows by a
third.

The segment's checksum detects a missing chunk. `zkstore manual formats` has the layout.
"""

from collections.abc import Iterable, Iterator
from itertools import groupby
from struct import Struct
from typing import Final

from zkstore.native import compiled, i64, use_compiled

CHUNK_BYTES: Final[i64] = 4096 - 16
"""One page, minus LMDB's page header."""

_ZXID: Final = Struct(">Q")
KEY_BYTES: Final = _ZXID.size
_AFTER: Final = b"\xff" * 5  # sorts after every chunk number, which has 4 bytes
_NUMBERED: Final = Struct(">QI")  # the key of each chunk but the first: the zxid, and the chunk's number


def key_of(zxid: int) -> bytes:
    """Return the key of the first chunk of the segment with this first zxid."""
    return _ZXID.pack(zxid)


def after(key: bytes) -> bytes:
    """Return a key that sorts after all chunks of the row at `key`, and before the next row."""
    return key + _AFTER


def zxid_of(key: bytes) -> int:
    """Return the first zxid of the segment that a chunk belongs to. Raises struct.error if the key is too short."""
    return int(_ZXID.unpack_from(key)[0])


@compiled
def split(zxid: int, row: bytes, head: bytes = b"") -> list[tuple[bytes, bytes | memoryview]]:
    """Split a row, with a short `head` before it, into (key, chunk) pairs in key order.

    Only the first chunk is copied. The others are views of `row`.
    """
    first_bytes: i64 = CHUNK_BYTES - len(head)
    pieces: list[tuple[bytes, bytes | memoryview]] = [(_ZXID.pack(zxid), head + row[:first_bytes])]
    if len(row) > first_bytes:
        view = memoryview(row)
        for number, at in enumerate(range(first_bytes, len(row), CHUNK_BYTES), 1):
            pieces.append((_NUMBERED.pack(zxid, number), view[at : at + CHUNK_BYTES]))
    return pieces


def joined(pieces: Iterable[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """Reassemble rows from chunks in key order. Yield each row with the key of its first chunk."""
    for key, row_pieces in groupby(pieces, _row_key):
        yield key, b"".join([piece for _, piece in row_pieces])


def _row_key(piece: tuple[bytes, bytes]) -> bytes:
    key, _ = piece
    return key[:KEY_BYTES]


use_compiled(__name__)
