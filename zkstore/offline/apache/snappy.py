"""Reads snappy-java's stream format, which Apache uses with `snapshot.compression.method=snappy`.

    82 "SNAPPY" 00, int version, int lowest compatible version; then for each block: int length, block

A block is raw Snappy data. Libraries for Python read such blocks, but not this stream around them.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final

lazy import cramjam

from zkstore.errors import DamageError
from zkstore.model.integers import INT32

MAGIC: Final = b"\x82SNAPPY\x00"

_HEADER_BYTES: Final = 16
_BLOCK_BYTES_MAX: Final = 64 << 20


def blocks(file: BinaryIO, where: Path) -> Iterator[bytes]:
    """Yield the decompressed blocks. Raises DamageError if the file is corrupt or truncated."""
    if not file.read(_HEADER_BYTES).startswith(MAGIC):
        raise DamageError("this does not begin as a file that was compressed by snappy-java", where=where)
    while head := file.read(INT32.size):
        length = INT32.unpack(head)[0] if len(head) == INT32.size else -1
        if not 0 <= length <= _BLOCK_BYTES_MAX:
            raise DamageError(f"a block cannot have {length} bytes: the file is truncated or damaged", where=where)
        block = file.read(length)
        if len(block) < length:
            raise DamageError("the file ends within a block", where=where)
        try:
            # The library allocates the size that a block claims before it looks at the rest.
            if (size := cramjam.snappy.decompress_raw_len(block)) > _BLOCK_BYTES_MAX:
                raise DamageError(f"a compressed block cannot be read (it claims {size} bytes)", where=where)
            yield bytes(cramjam.snappy.decompress_raw(block))
        except cramjam.DecompressionError as error:
            raise DamageError(f"a compressed block cannot be read ({error})", where=where) from error
