"""A segment holds the txns of one group commit. The same bytes are stored in the log and sent to learners.

Each segment contains the zxid and CRC of its predecessor, so a reader detects any gap or fork in the log. It also has
a *digest*, the hash of the leader's tree at an earlier zxid, with which every server checks its own tree. Optional
*origin notes* record which client made a change. `zkstore manual formats` has the layout.

A segment's CRC covers its header, which contains the predecessor's CRC. Two logs that have the same zxid and CRC at one
point therefore agree on everything before that point. The exception is the range `Log.rewritten`, in which servers may
have different segments after `zkstore forget`, or after the takeover of an Apache ensemble. A chain looks like this:

    txns      prev_zxid   prev_crc   crc
    1 to 3    0           0          A
    4         3           A          B
    5 to 9    4           B          C

Invariants: a segment has at least one txn, and its zxids are consecutive, so only the first zxid is stored.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from struct import Struct
from struct import error as StructError
from typing import Any, Final, final

import msgpack

from zkstore.common.checksum import crc32
from zkstore.common.packing import pack
from zkstore.errors import DamageError, FormatTooNewError
from zkstore.model.origins import Origin, OriginNote
from zkstore.model.txns import MULTI, RECORDS, Txn
from zkstore.native import compiled, use_compiled
from zkstore.native.primitives import new_tuple, sized

# Magic, format version, prev_zxid, first_zxid, digest_zxid, digest, prev_crc, number of txns, and size of the body.
_HEADER: Final = Struct(">3sBqqqQIII")
_CRC: Final = Struct(">I")
_MAGIC: Final = b"zkS"
_LENGTH: Final = Struct(">I")
_BODY_AT: Final = _HEADER.size + _CRC.size
_VERSION_AT: Final = len(_MAGIC)
_KIND_MAX: Final = max(RECORDS)
_MULTI_TXNS_AT: Final = 4  # The index of a multi's inner txns, after the fields that every txn has.
FORMAT_VERSION: Final = 2
_WITHOUT_NOTES: Final = 1  # the format version of a segment that has no origin notes


@compiled
@final
@dataclass(slots=True, unsafe_hash=True)  # Never modified, but a frozen dataclass is much slower to create.
class Segment:
    """A segment's decoded header, and its complete bytes in `data`.

    The range from `first_zxid` to `last_zxid` is inclusive.
    """

    prev_zxid: int
    first_zxid: int
    last_zxid: int
    digest_zxid: int
    digest: int
    prev_crc: int
    crc: int
    data: bytes

    @compiled
    def __init__(
        self,
        prev_zxid: int,
        first_zxid: int,
        last_zxid: int,
        digest_zxid: int,
        digest: int,
        prev_crc: int,
        crc: int,
        data: bytes,
    ) -> None:
        """Do what the generated `__init__` would, which cannot be compiled."""
        self.prev_zxid = prev_zxid
        self.first_zxid = first_zxid
        self.last_zxid = last_zxid
        self.digest_zxid = digest_zxid
        self.digest = digest
        self.prev_crc = prev_crc
        self.crc = crc
        self.data = data


@compiled
def encode(
    txns: Sequence[Txn],
    *,
    prev_zxid: int,
    first_zxid: int,
    digest_zxid: int,
    digest: int,
    prev_crc: int,
    notes: Sequence[OriginNote] = (),
) -> Segment:
    """Encode one or more txns and their origin notes as a segment."""
    assert txns, "a segment has at least one txn"
    assert prev_zxid < first_zxid, "a segment comes after the one before it"
    body = pack(txns)
    if notes:
        version = FORMAT_VERSION
        packed_notes = sized(pack(notes))
    else:
        version = _WITHOUT_NOTES
        packed_notes = b""

    size = len(packed_notes) + len(body)
    header = _HEADER.pack(_MAGIC, version, prev_zxid, first_zxid, digest_zxid, digest, prev_crc, len(txns), size)
    crc = crc32(body, crc32(header + packed_notes))
    data = header + _CRC.pack(crc) + packed_notes + body
    last_zxid = first_zxid + len(txns) - 1
    return Segment(prev_zxid, first_zxid, last_zxid, digest_zxid, digest, prev_crc, crc, data)


def relink(segment: Segment, *, digest_zxid: int, digest: int, prev_crc: int) -> Segment:
    """Return the same txns and notes with a different predecessor CRC and digest."""
    data = segment.data
    magic, version, prev_zxid, first_zxid, _, _, _, count, body_bytes = _HEADER.unpack_from(data)
    header = _HEADER.pack(magic, version, prev_zxid, first_zxid, digest_zxid, digest, prev_crc, count, body_bytes)
    crc = crc32(memoryview(data)[_BODY_AT:], crc32(header))
    return replace(
        segment,
        digest_zxid=digest_zxid,
        digest=digest,
        prev_crc=prev_crc,
        crc=crc,
        data=header + _CRC.pack(crc) + data[_BODY_AT:],
    )


@compiled
def decode(data: bytes) -> Segment:
    """Decode a segment's header and verify its checksum. Raises a DamageError that names the problem.

    Raises FormatTooNewError for an intact segment of a later format, which keeps the same header layout.
    """
    if len(data) < _BODY_AT:
        raise DamageError(f"a segment of {len(data)} bytes is shorter than its header")
    magic, version, prev_zxid, first_zxid, digest_zxid, digest, prev_crc, count, body_bytes = _HEADER.unpack_from(data)
    if magic != _MAGIC:
        raise DamageError(f"this is not a segment: it begins with {magic!r}")
    # Without the checksum, a flipped bit in the version would pass for a newer format instead of damage.
    if version > FORMAT_VERSION and _has_right_checksum(data):
        what = f"a segment at zxid {first_zxid:#x} has format {version}"
        raise _too_new(f"{what}; this zkstore reads 1 to {FORMAT_VERSION}")
    if not _WITHOUT_NOTES <= version <= FORMAT_VERSION:
        raise DamageError(f"segment format {version}; this zkstore reads 1 to {FORMAT_VERSION}", zxid=first_zxid)
    if len(data) != _BODY_AT + body_bytes:
        raise DamageError(f"a segment of {len(data)} bytes says it has {_BODY_AT + body_bytes}", zxid=first_zxid)
    (crc,) = _CRC.unpack_from(data, _HEADER.size)
    if not _has_right_checksum(data):
        raise DamageError("a segment's checksum does not fit its content", zxid=first_zxid)
    return Segment(prev_zxid, first_zxid, first_zxid + count - 1, digest_zxid, digest, prev_crc, crc, data)


@compiled
def _has_right_checksum(data: bytes) -> bool:
    stored_crc: int = _CRC.unpack_from(data, _HEADER.size)[0]
    return crc32(memoryview(data)[_BODY_AT:], crc32(data[: _HEADER.size])) == stored_crc


def _too_new(what: str) -> FormatTooNewError:
    return FormatTooNewError(f"{what}. A newer zkstore has written it", advice="Start the newer zkstore again")


@compiled
def txns(segment: Segment) -> list[Txn]:
    """Decode a segment's txns, oldest first. The txn at index n has the zxid `first_zxid` + n.

    Raises DamageError if the body holds a different number of txns than the header says. Raises FormatTooNewError for
    an unknown kind of txn.
    """
    try:
        return list(map(txn, fields(segment)))
    except (ValueError, TypeError, LookupError) as error:
        raise _invalid_txn(segment, error) from error


@compiled
def fields(segment: Segment) -> tuple[tuple[Any, ...], ...]:
    """Return each txn's raw fields without validation, for fast searches. `txn` converts them to a txn."""
    try:
        unpacked = msgpack.unpackb(memoryview(segment.data)[_notes_end(segment.data) :], use_list=False)
    except (ValueError, TypeError, StructError) as error:
        raise _invalid_txn(segment, error) from error
    if type(unpacked) is not tuple:
        raise _invalid_txn(segment, TypeError(f"it is a {type(unpacked).__name__}"))
    count = segment.last_zxid - segment.first_zxid + 1
    if len(unpacked) != count:
        raise DamageError(f"a segment of {len(unpacked)} txns says it has {count}", zxid=segment.first_zxid)
    return unpacked


def _invalid_txn(segment: Segment, error: Exception) -> DamageError:
    return DamageError(f"a segment holds an invalid txn ({error})", zxid=segment.first_zxid)


def has_notes(segment: Segment) -> bool:
    """Return whether the segment has origin notes. This reads only one byte."""
    return segment.data[_VERSION_AT] != _WITHOUT_NOTES


def notes(segment: Segment) -> list[OriginNote]:
    """Decode a segment's origin notes. Raises DamageError if they are malformed."""
    data = segment.data
    if not has_notes(segment):
        return []
    try:
        noted = msgpack.unpackb(memoryview(data)[_BODY_AT + _LENGTH.size : _notes_end(data)], use_list=False)
        return [_note(*fields) for fields in noted]
    except (ValueError, TypeError, StructError) as error:
        raise DamageError(f"a segment's notes are invalid ({error})", zxid=segment.first_zxid) from error


@compiled
def _notes_end(data: bytes) -> int:
    if data[_VERSION_AT] == _WITHOUT_NOTES:
        return _BODY_AT
    (size,) = _LENGTH.unpack_from(data, _BODY_AT)
    return _BODY_AT + _LENGTH.size + int(size)


def _note(zxid: Any, session_id: Any, origin: Any) -> OriginNote:
    address, identities = origin
    is_right = type(zxid) is int and type(session_id) is int and type(address) is str
    if not is_right or not all(type(text) is str for scheme, name in identities for text in (scheme, name)):
        raise ValueError(f"{(zxid, session_id, origin)!r:.80}")
    return OriginNote(zxid, session_id, Origin(address, tuple(identities)))


@compiled
def txn(fields: tuple[Any, ...]) -> Txn:
    """Build a txn from its raw fields. Malformed fields raise a built-in exception."""
    kind = fields[0]
    if kind == MULTI:
        fields = (*fields[:_MULTI_TXNS_AT], tuple([txn(each) for each in fields[_MULTI_TXNS_AT]]))
    if type(kind) is int and kind > _KIND_MAX:
        raise _too_new(f"there is a txn of kind {kind}, and this zkstore knows 1 to {_KIND_MAX}")
    record = RECORDS[kind]
    if len(fields) != len(record._fields):
        raise TypeError(f"a {record.__name__} has {len(record._fields)} fields, not {len(fields)}")
    return new_tuple(record, fields)


use_compiled(__name__)
