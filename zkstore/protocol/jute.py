"""Jute, the encoding of the client protocol: big-endian integers, and length prefixes for everything else.

A `Reader` treats its input as untrusted. A field that overruns its record raises `TruncatedRecordError`, and no memory
is allocated on the strength of a count alone. The functions at the end encode single fields.

    int, long    4 and 8 bytes            buffer, ustring   int length (-1 = null), bytes
    boolean      1 byte, 0 or not         vector            int count (-1 = null), elements
"""

import struct
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple, final

from zkstore.errors import TruncatedRecordError
from zkstore.model.acl import OPEN_ACL
from zkstore.model.integers import INT32, pack_int32
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import has_at, int64_at

INT64: Final = struct.Struct(">q")

NULL: Final = b"\xff\xff\xff\xff"
"""A null buffer, string or vector: the length -1."""

_SMALLEST_ELEMENT_BYTES: Final = 4
"""Every vector of the protocol holds strings or records that begin with an int."""


class WireAcl(NamedTuple):
    """An ACL entry as a client sent it, not yet validated. Either string may be null, which is how kazoo sends ""."""

    perms: int
    scheme: str | None
    id: str | None


AclList = tuple[tuple[int, str | None, str | None], ...] | None


# A vector of one entry: all permissions (31), and then the scheme and the id, each after its length.
_OPEN_ACL_BYTES: Final[bytes] = struct.pack(">iii5si6s", 1, 31, 5, b"world", 6, b"anyone")


@compiled
@final
class Reader:
    """Reads fields in order from `data[offset:end]`. `offset` is the next byte to be read.

    Every method raises `TruncatedRecordError` if the field does not fit into the remaining bytes.
    """

    __slots__ = ("data", "end", "offset")

    @compiled
    def __init__(self, data: bytes, offset: i64 = 0, end: int | None = None) -> None:
        self.data = data
        self.offset = offset
        self.end: i64 = len(data) if end is None else end

    @property
    def remaining(self) -> int:
        """How many bytes are left."""
        return self.end - self.offset

    @compiled
    def int32(self) -> i64:
        """Read a signed 32-bit integer."""
        start = self.offset
        if start + 4 > self.end:
            raise self._truncated(4)
        self.offset = start + 4
        value: i64 = INT32.unpack_from(self.data, start)[0]
        return value

    @compiled
    def int64(self) -> i64:
        """Read a signed 64-bit integer."""
        return int64_at(self.data, self.skip(8))

    @compiled
    def boolean(self) -> bool:
        """Read one byte. Any value but 0 is true."""
        return self.data[self.skip(1)] != 0

    @compiled
    def fixed(self, size: i64) -> bytes:
        """Read `size` raw bytes."""
        start = self.skip(size)
        return self.data[start : start + size]

    @compiled
    def rest(self) -> bytes:
        """Return the unread bytes, and leave them unread."""
        return self.data[self.offset : self.end]

    @compiled
    def buffer(self) -> bytes | None:
        """Read length-prefixed bytes. Return None for null, which differs from empty."""
        length = self.int32()
        start = self.offset
        if length == -1:
            return None
        if not 0 <= length <= self.end - start:
            raise self._truncated(length)
        self.offset = start + length
        return self.data[start : self.offset]

    @compiled
    def string(self) -> str | None:
        """Read a length-prefixed string. Invalid UTF-8 becomes U+FFFD, as in the Java server."""
        raw = self.buffer()
        return None if raw is None else raw.decode("utf-8", "replace")

    def vector[T](self, element: Callable[[Reader], T]) -> tuple[T, ...] | None:
        """Read a vector, calling `element` for each item. Return None for null. A count below -1 reads as empty."""
        count = self.count()
        return None if count == -1 else tuple([element(self) for _ in range(count)])

    @compiled
    def acl(self) -> AclList:
        """Read a vector of ACL entries. The common open ACL is recognised without decoding it."""
        if has_at(self.data, _OPEN_ACL_BYTES, self.offset) and self.offset + len(_OPEN_ACL_BYTES) <= self.end:
            self.offset += len(_OPEN_ACL_BYTES)
            return OPEN_ACL
        count = self.count()
        if count == -1:
            return None
        return tuple([WireAcl(self.int32(), self.string(), self.string()) for _ in range(count)])

    @compiled
    def count(self) -> i64:
        """Read the number of a vector's elements, which is -1 for null."""
        count = self.int32()
        if count * _SMALLEST_ELEMENT_BYTES > self.end - self.offset:
            raise TruncatedRecordError(f"a vector of {count} elements cannot fit into {self.remaining} bytes")
        return count

    @compiled
    def skip(self, size: i64) -> i64:
        """Skip `size` bytes, and return their start offset."""
        start = self.offset
        if not 0 <= size <= self.end - start:
            raise self._truncated(size)
        self.offset = start + size
        return start

    def _truncated(self, size: int) -> TruncatedRecordError:
        return TruncatedRecordError(f"a field of {size} bytes does not fit into the {self.remaining} that are left")


def int32(value: int) -> bytes:
    """Encode a signed 32-bit integer."""
    return pack_int32(value)


def int64(value: int) -> bytes:
    """Encode a signed 64-bit integer."""
    return INT64.pack(value)


def boolean(value: bool) -> bytes:
    """Encode a boolean as one byte."""
    return b"\x01" if value else b"\x00"


def buffer(value: bytes | None) -> bytes:
    """Encode bytes with a length prefix. A frame has the same format: `buffer(payload)`."""
    return NULL if value is None else pack_int32(len(value)) + value


def string(value: str | None) -> bytes:
    """Encode a string as UTF-8 with a length prefix."""
    return NULL if value is None else buffer(value.encode("utf-8", "replace"))


def vector(items: Iterable[bytes] | None) -> bytes:
    """Encode a vector of already encoded elements."""
    if items is None:
        return NULL
    encoded = list(items)
    return pack_int32(len(encoded)) + b"".join(encoded)


def buffers(items: Iterable[bytes | None] | None) -> bytes:
    """Encode a vector of raw strings or buffers."""
    return NULL if items is None else vector([buffer(item) for item in items])


def acl(entries: Iterable[tuple[int, str | None, str | None]] | None) -> bytes:
    """Encode a vector of ACL entries: permissions, scheme and id."""
    if entries is None:
        return NULL
    return vector([int32(perms) + string(scheme) + string(identity) for perms, scheme, identity in entries])


use_compiled(__name__)
