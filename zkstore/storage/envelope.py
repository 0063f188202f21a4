"""The *envelope*: the header that the log puts before each segment, both in the journal and in the segment table.

An envelope and its segment make a *row*. The envelope is read only to find the rows in the journal, where its random
`key` tells valid rows from stale ones (see `journal_generation`). The segment has its own checksum.
`zkstore manual formats` has the layout.
"""

from collections.abc import Sequence
from struct import Struct
from typing import Final

from zkstore.common.checksum import crc32
from zkstore.native import compiled, use_compiled
from zkstore.protocol.segment import Segment
from zkstore.storage.journal_generation import KEY_BYTES

_FIELDS: Final = Struct(f">{KEY_BYTES}sqII")  # the key, and the segment's prev_zxid, CRC and length
_CHECK: Final = Struct(">I")

ENVELOPE_BYTES: Final = _FIELDS.size + _CHECK.size


@compiled
def header(segment: Segment, key: bytes) -> bytes:
    """Return the envelope alone."""
    fields = _FIELDS.pack(key, segment.prev_zxid, segment.crc, len(segment.data))
    return fields + _CHECK.pack(crc32(fields))


@compiled
def wrap(segment: Segment, key: bytes) -> bytes:
    """Return the *row* that the log stores: the envelope followed by the segment."""
    return header(segment, key) + segment.data


@compiled
def wrap_all(segments: Sequence[Segment], key: bytes) -> bytes:
    """Return the rows of these segments, one after the other."""
    return b"".join([wrap(segment, key) for segment in segments])


def unwrap(stored: bytes) -> bytes:
    """Return the segment's bytes without verifying them."""
    return stored[ENVELOPE_BYTES:]


def row_bytes(rows: bytes, at: int) -> int:
    """Return the length of the row at offset `at`, including its envelope."""
    _key, _prev_zxid, _crc, segment_bytes = _FIELDS.unpack_from(rows, at)
    return ENVELOPE_BYTES + int(segment_bytes)


def prev_zxid(rows: bytes, at: int) -> int:
    """Return the zxid that precedes the segment in the row at offset `at`."""
    _key, zxid, _crc, _segment_bytes = _FIELDS.unpack_from(rows, at)
    return int(zxid)


use_compiled(__name__)
