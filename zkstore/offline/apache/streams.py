"""Reads a snapshot, compressed or not, through a sliding window, so that memory holds only one chunk.

The window also computes Apache's checksum, the Adler-32 of all uncompressed bytes so far.
"""

import zlib
from collections.abc import Callable, Iterator
from functools import cached_property
from pathlib import Path
from struct import Struct
from typing import BinaryIO, Final

from zkstore.errors import DamageError
from zkstore.model.integers import unpack_int32
from zkstore.offline.apache import snappy
from zkstore.storage import apache_magic

PIECE_BYTES: Final = 1 << 20

_UNPROVED_BYTES_MAX: Final = 64 << 20
"""A longer field is buffered only if the file really has that many bytes.

Apache reads a field of any length that jute.maxbuffer allows, but a length above this limit is more often the result of
damage.
"""

_LONG: Final = Struct(">q")
_GZIP_MAGIC: Final = b"\x1f\x8b"
_GZIP_WINDOW: Final = 31  # zlib's wbits for a gzip header and the largest window


def pieces(file: BinaryIO, where: Path) -> Iterator[bytes]:
    """Return the uncompressed content in chunks of about a megabyte. Raises DamageError.

    The compression is detected by the magic number, because operators rename files, or else by the suffix.
    """
    begin = file.read(len(snappy.MAGIC))
    file.seek(0)
    suffix = "" if begin.startswith((apache_magic.SNAPSHOT, apache_magic.LOG, snappy.MAGIC)) else where.suffix
    if suffix == ".gz" or begin.startswith(_GZIP_MAGIC):
        return _gunzipped(file, where)
    if suffix == ".snappy" or begin == snappy.MAGIC:
        return snappy.blocks(file, where)
    return iter(lambda: file.read(PIECE_BYTES), b"")


def _gunzipped(file: BinaryIO, where: Path) -> Iterator[bytes]:
    unpacker = zlib.decompressobj(_GZIP_WINDOW)
    try:
        while packed := file.read(PIECE_BYTES):
            while packed:
                yield unpacker.decompress(packed, PIECE_BYTES)
                packed = unpacker.unconsumed_tail
        yield unpacker.flush()
    except zlib.error as error:
        raise DamageError(f"the gzip data cannot be decompressed ({error})", where=where) from error
    if not unpacker.eof:
        raise DamageError("the compressed file is truncated", where=where)


class StreamWindow:
    """A sliding window on a stream. `data[at:]` is unread. The caller advances `at`, and calls `need` for more.

    `progress` is called for each new chunk.
    """

    def __init__(self, source: Iterator[bytes], where: Path, progress: Callable[[], None]) -> None:
        self.data = b""
        self.at = 0
        self.where = where
        self._source = source
        self._progress = progress
        self._before = 0  # the number of bytes in the stream before `data`
        self._checksum = 1  # the Adler-32 of those bytes, which starts at 1

    @property
    def offset(self) -> int:
        """The offset of the next byte in the uncompressed stream."""
        return self._before + self.at

    def need(self, count: int) -> None:
        """Ensure that `data` has `count` bytes after `at`. Raises DamageError if the stream ends first."""
        if count > _UNPROVED_BYTES_MAX and self.offset + count > self._size_bytes:
            raise self.damage(f"the file is truncated, or a length is damaged: {count} more bytes are needed")
        if len(self.data) - self.at < count and not self._fill(count):
            raise DamageError(
                f"the file is truncated: it ends at byte {self._before + len(self.data)}", where=self.where
            )

    def available(self, count: int) -> int:
        """Try to buffer `count` bytes, and return how many are buffered. Fewer means that the stream ends there."""
        if len(self.data) - self.at < count:
            self._fill(count)
        return len(self.data) - self.at

    def checksum(self) -> int:
        """Return the Adler-32 of all bytes before `offset`."""
        return zlib.adler32(memoryview(self.data)[: self.at], self._checksum)

    def int32(self) -> int:
        """Read a 32-bit integer."""
        self.need(4)
        value: int = unpack_int32(self.data, self.at)[0]
        self.at += 4
        return value

    def int64(self) -> int:
        """Read a 64-bit integer."""
        self.need(8)
        value: int = _LONG.unpack_from(self.data, self.at)[0]
        self.at += 8
        return value

    def buffer(self) -> bytes | None:
        """Read a length-prefixed buffer, or return None for null."""
        length = self.length()
        if length < 0:
            return None
        self.need(length)
        self.at += length
        return self.data[self.at - length : self.at]

    def length(self) -> int:
        """Read a length, which is -1 for null. Raises DamageError if it is out of range."""
        length = self.int32()
        if length < -1:
            self.at -= 4
            raise self.damage(f"a field cannot have {length} bytes")
        return length

    def damage(self, message: str) -> DamageError:
        """Return an error that names the current offset."""
        return DamageError(f"{message}, at byte {self.offset}", where=self.where)

    @cached_property
    def _size_bytes(self) -> int:
        with self.where.open("rb") as file:
            return sum(map(len, pieces(file, self.where)))

    def _fill(self, count: int) -> bool:
        """Read until `data` holds `count` unread bytes. Return False if the source ends first."""
        parts = [self.data[self.at :]]
        self._checksum = self.checksum()
        self._before += self.at
        size = len(parts[0])
        for piece in self._source:
            self._progress()
            parts.append(piece)
            size += len(piece)
            if size >= count:
                break
        self.data = b"".join(parts)
        self.at = 0
        return size >= count
