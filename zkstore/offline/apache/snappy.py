"""A decoder for snappy-java's stream format, which Apache uses with `snapshot.compression.method=snappy`.

    82 "SNAPPY" 00, int version, int lowest compatible version; then for each block: int length, block

A block is raw Snappy data: the uncompressed length, followed by literals and back-references. The decoder is so short
that it is not worth another compiled dependency.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final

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
            yield decompress(block)
        except (ValueError, IndexError) as error:
            raise DamageError(f"a compressed block cannot be read ({error})", where=where) from error


def decompress(block: bytes) -> bytes:
    """Decompress one block. Raises ValueError or IndexError if it is invalid."""
    size, at = _varint(block)
    if size > _BLOCK_BYTES_MAX:
        raise ValueError(f"it claims {size} bytes")
    content = bytearray()
    end = len(block)
    while at < end and len(content) <= size:
        # Each element begins with a tag: the kind in its low 2 bits, and usually the length minus 1 in the other 6.
        tag = block[at]
        at += 1
        kind = tag & 3
        length = tag >> 2
        if kind == 0:  # A literal. The other kinds are back-references, with offsets of 11, 16 or 32 bits.
            if length >= 60:  # 60 to 63 mean that the length is in the next 1 to 4 bytes.
                field_bytes = length - 59
                length = int.from_bytes(block[at : at + field_bytes], "little")
                at += field_bytes
            content += block[at : at + length + 1]
            at += length + 1
            continue
        if kind == 1:  # Here the 6 bits are the top 3 bits of the offset, and the length minus 4.
            offset = (tag >> 5) << 8 | block[at]
            length = (length & 7) + 4
            at += 1
        else:
            field_bytes = 2 if kind == 2 else 4
            offset = int.from_bytes(block[at : at + field_bytes], "little")
            length += 1
            at += field_bytes
        _copy(content, offset, length)
    if len(content) != size or at != end:
        raise ValueError(f"{len(content)} bytes where {size} were written")
    return bytes(content)


def _copy(content: bytearray, offset: int, length: int) -> None:
    """Append `length` bytes from `offset` bytes before the end. If `length` exceeds `offset`, the bytes repeat."""
    start = len(content) - offset
    if offset == 0 or start < 0:
        raise ValueError("a copy from before the beginning")
    if offset >= length:
        content += content[start : start + length]
    else:
        pattern = bytes(content[start:])
        content += (pattern * (length // offset + 1))[:length]


def _varint(block: bytes) -> tuple[int, int]:
    """Return the uncompressed length at the start of a block, and the offset after it.

    It takes up to five bytes. Each holds 7 bits, lowest first, and has its top bit set if another byte follows.
    """
    value = shift = at = 0
    while True:
        byte = block[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value, at
        shift += 7
        if shift > 28:
            raise ValueError("its length is too long")
