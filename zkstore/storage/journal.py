"""The journal: the log's write-ahead file (WAL), which makes an append cost one contiguous write and one fsync.

Even the smallest LMDB commit writes several scattered pages and a meta page. So an append goes into the journal as one
*record*, and the segments are flushed to the segment table later, some hundred at a time. The file is preallocated at a
fixed length, so an append neither needs space nor changes the file's size. After a flush, the file is reused from its
start.

The file consists of 512-byte sectors, which disks write atomically. Each sector ends with a CRC-32 of its payload,
seeded with the sector's number. A crash therefore leaves valid sectors, old or new, while corruption leaves invalid
ones. So corruption is never mistaken for a torn write.

Each record starts on a new 4 KiB page, so that it shares no physical sector with an acknowledged record. It is written
only after the previous one is synced, so a crash can tear only the newest record, which was not acknowledged.
`zkstore manual formats` has the layout.

Short records bypass the page cache (O_DIRECT) if the file system allows it, which is faster. The fsync follows either
way, so durability does not depend on how a file system treats that flag.
"""

from __future__ import annotations

import errno
import mmap
import os
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from struct import Struct
from typing import Final

from zkstore.common import failpoints, system
from zkstore.common.checksum import crc32
from zkstore.errors import DamageError
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import write_and_sync
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage import envelope
from zkstore.storage.durable_files import replace_file, storage_errors, unreadable
from zkstore.storage.journal_generation import KEY_BYTES, Generation

JOURNAL_BYTES: Final = 1 << 20
"""The length of a new journal. Flushing this much takes a few milliseconds, and a longer file slows each fsync."""

_DIRECT_BYTES_MAX: Final = 32 << 10
"""The limit for O_DIRECT. Longer records are at least as fast through the page cache."""

SECTOR_BYTES: Final = 512
_CRC: Final = Struct(">I")
_pack_crc: Final = _CRC.pack
_PAYLOAD_BYTES: Final[i64] = SECTOR_BYTES - _CRC.size
_ZEROS: Final[bytes] = bytes(_PAYLOAD_BYTES)
_PAGE_BYTES: Final = 4096
_PAGE_SECTORS: Final[i64] = _PAGE_BYTES // SECTOR_BYTES
_FILE_HEADER: Final = Struct(">QI")
_RECORD_HEADER: Final = Struct(f">{KEY_BYTES}sII")
_RECORD_HEADER_BYTES: Final[i64] = _RECORD_HEADER.size
_REFUSED_CODES: Final = (errno.EINVAL, errno.EOPNOTSUPP)


@compiled
class Journal:
    """The journal file, open for writing.

    It accepts no records before the first `rewind`, because recovery still needs what a crash left in it. Raises
    StorageError if the file cannot be opened or created.
    """

    __slots__ = ("_aligned", "_blank_crcs", "_descriptor", "_direct", "_is_in_doubt", "_length", "_next_sector", "path")

    def __init__(self, path: Path) -> None:
        self.path = path
        if not path.exists() or path.stat().st_size <= _PAGE_BYTES:  # The file was emptied after a stop.
            replace_file(path, _blank())
        with storage_errors(path):
            self._descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC)
            self._length: i64 = os.fstat(self._descriptor).st_size
        self._direct = system.open_direct(path)
        self._aligned = memoryview(mmap.mmap(-1, _DIRECT_BYTES_MAX))  # O_DIRECT needs an aligned buffer.
        self._blank_crcs = _blank_crcs()[: self._length // SECTOR_BYTES]
        self._next_sector: i64 = self._length // SECTOR_BYTES
        self._is_in_doubt = False

    @property
    def is_in_doubt(self) -> bool:
        """Whether the last write failed, but its record may be on disk anyway."""
        return self._is_in_doubt

    @compiled
    def has_room(self, size: i64) -> bool:
        """Return whether a record with `size` bytes of rows can be written now."""
        return self._next_sector + _record_sectors(size) <= self._length // SECTOR_BYTES

    @compiled
    def write(self, key: bytes, rows: bytes, table_descriptor: i64 = -1) -> None:
        """Write one record and fsync it. After an OSError the record may or may not be on disk; see `is_in_doubt`.

        Raises FileNotFoundError if the table's file has been deleted, because no start would read the record.
        """
        failpoints.hit("log.journal.before_write")
        self._write(self._next_sector, _RECORD_HEADER.pack(key, len(rows), crc32(rows)) + rows, table_descriptor)
        self._next_sector += _record_sectors(len(rows))
        failpoints.hit("log.journal.after_sync")

    def begin(self, number: int) -> None:
        """Assign the journal to a new generation and rewind it. After an OSError it may belong to either one."""
        self._write(0, _FILE_HEADER.pack(number, self._length))
        self.rewind()

    def rewind(self) -> None:
        """Reuse the file from its start. The caller must have flushed all records."""
        self._next_sector = _PAGE_SECTORS

    def wipe(self) -> None:
        """Overwrite all records with zeros, and rewind. Raises OSError."""
        self._write(_PAGE_SECTORS, bytes((self._length // SECTOR_BYTES - _PAGE_SECTORS) * _PAYLOAD_BYTES))
        self.rewind()

    def close(self) -> None:
        """Close the file. Closing twice is harmless."""
        self._close_direct()
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def _close_direct(self) -> None:
        if self._direct is not None:
            os.close(self._direct)
            self._direct = None

    @compiled
    def _write(self, sector: i64, content: bytes, table_descriptor: i64 = -1) -> None:
        pages = encode_sectors(sector, content)
        # Pad to whole pages. A disk may have 4 KiB sectors, and for a partial page the cache would have to read first.
        end: i64 = sector + len(pages) // SECTOR_BYTES
        pages = _ZEROS.join([pages, *self._blank_crcs[end : _whole_pages(end)]])
        try:
            if code := self._write_pages(pages, sector * SECTOR_BYTES, table_descriptor):
                raise OSError(code, os.strerror(code))
            failpoints.hit("log.journal.before_sync")
        except OSError:
            self._is_in_doubt = self._may_be_on_disk(sector, content)
            raise
        self._is_in_doubt = False

    @compiled
    def _write_pages(self, pages: bytes, at: i64, table_descriptor: i64) -> i64:
        """Write and sync, with O_DIRECT if that is possible and faster. Return 0 or an errno."""
        if self._direct is not None and len(pages) <= _DIRECT_BYTES_MAX:
            aligned = self._aligned[: len(pages)]
            aligned[:] = pages
            code = write_and_sync(self._direct, aligned, at, table_descriptor, system.sync_data)
            if code not in _REFUSED_CODES:
                return code
            self._close_direct()  # Some file systems accept the flag, and refuse the writes.
        return write_and_sync(self._descriptor, memoryview(pages), at, table_descriptor, system.sync_data)

    def _may_be_on_disk(self, sector: int, content: bytes) -> bool:
        """Return whether the whole record may be on disk. A partial record is harmless, because it fails its CRC."""
        try:
            on_disk = os.pread(self._descriptor, _sectors(len(content)) * SECTOR_BYTES, sector * SECTOR_BYTES)
        except OSError:
            return True
        payloads = [on_disk[at : at + _PAYLOAD_BYTES] for at in range(0, len(on_disk), SECTOR_BYTES)]
        return b"".join(payloads).startswith(content)


def read(path: Path) -> bytes:
    """Return the journal's bytes, for `segments`. Raises DamageError if the data is lost, and StorageError."""
    try:
        return path.read_bytes()
    except OSError as error:
        text = f"this file holds the newest writes after a crash, and cannot be read ({error.strerror})"
        raise unreadable(error, DamageError(text, where=path)) from error


def segments(content: bytes, generation: Generation, end_zxid: int, end_crc: int, *, where: Path) -> list[Segment]:
    """Return the journal's segments that follow the end of the segment table, oldest first.

    Raises DamageError if the journal is corrupt, or if it belongs to another generation or another log.
    """
    payloads = _decode_sectors(content, end_zxid + 1, where)
    number, _ = _FILE_HEADER.unpack_from(payloads[0])
    if number == generation.number + 1:
        return []  # The next generation was about to begin, so the table has everything.
    if number != generation.number:
        text = f"this journal is of generation {number}, the log of {generation.number}"
        raise DamageError(text, zxid=end_zxid + 1, where=where)
    newer: list[Segment] = []
    for segment in _all_segments(payloads, generation.key):
        if (segment.prev_zxid, segment.prev_crc) == (end_zxid, end_crc):
            newer.append(segment)
            end_zxid, end_crc = segment.last_zxid, segment.crc
        elif segment.last_zxid > end_zxid:
            text = f"the segment from {segment.first_zxid:#x} follows a gap"
            raise DamageError(text, zxid=end_zxid + 1, where=where)
    return newer


def _all_segments(payloads: list[bytes], key: bytes) -> Iterator[Segment]:
    """Yield the segments of all complete records in file order. Stale records from before a rewind come last."""
    at = _PAGE_SECTORS
    while at < len(payloads):
        rows = _rows(payloads, at, key)
        yield from _decode_rows(rows)
        at += _record_sectors(len(rows))


def _blank() -> bytes:
    """Return the content of an empty journal."""
    return _ZEROS.join((encode_sectors(0, _FILE_HEADER.pack(0, JOURNAL_BYTES)), *_blank_crcs()[1:]))


@cache
def _blank_crcs() -> list[bytes]:
    """Return the CRC of each sector when its payload is all zeros."""
    return [_CRC.pack(crc32(_ZEROS, sector)) for sector in range(JOURNAL_BYTES // SECTOR_BYTES)]


@compiled
def _sectors(size: i64) -> i64:
    return (size + _PAYLOAD_BYTES - 1) // _PAYLOAD_BYTES


@compiled
def _whole_pages(sectors: i64) -> i64:
    return (sectors + _PAGE_SECTORS - 1) // _PAGE_SECTORS * _PAGE_SECTORS


@compiled
def _record_sectors(size: i64) -> i64:
    """Return how many sectors a record with `size` bytes of rows occupies, rounded up to whole pages."""
    return _whole_pages(_sectors(_RECORD_HEADER_BYTES + size))


@compiled
def encode_sectors(sector: int, content: bytes) -> bytes:
    """Split the content into sectors with their CRCs. `sector` is the number of the first one."""
    sealed: list[bytes] = []
    at: i64
    for at in range(0, len(content), _PAYLOAD_BYTES):
        payload = content[at : at + _PAYLOAD_BYTES]
        if len(payload) < _PAYLOAD_BYTES:
            payload += _ZEROS[len(payload) : _PAYLOAD_BYTES]
        sealed.append(payload)
        sealed.append(_pack_crc(crc32(payload, sector)))
        sector += 1
    return b"".join(sealed)


def _decode_sectors(content: bytes, first_zxid: int, where: Path) -> list[bytes]:
    """Verify all sectors and return their payloads. Raises a DamageError that names `first_zxid`."""
    payloads: list[bytes] = []
    for at in range(0, len(content) or 1, SECTOR_BYTES):
        payload = content[at : at + _PAYLOAD_BYTES]
        if _CRC.pack(crc32(payload, at // SECTOR_BYTES)) != content[at + _PAYLOAD_BYTES : at + SECTOR_BYTES]:
            text = f"the {SECTOR_BYTES} bytes from {at} on do not match their checksum"
            raise DamageError(text, zxid=first_zxid, where=where)
        payloads.append(payload)
        if at == 0 and len(content) != (length := _FILE_HEADER.unpack_from(payload)[1]):
            raise DamageError(f"it has {len(content)} bytes, not {length}", zxid=first_zxid, where=where)
    return payloads


def _rows(payloads: list[bytes], at: int, key: bytes) -> bytes:
    """Return the rows of the record at sector `at`, or b"" if no complete record starts there."""
    if at >= len(payloads) or not payloads[at].startswith(key):
        return b""
    _, length, crc = _RECORD_HEADER.unpack_from(payloads[at])
    record = b"".join(payloads[at : at + _sectors(_RECORD_HEADER_BYTES + length)])
    rows = record[_RECORD_HEADER_BYTES : _RECORD_HEADER_BYTES + length]
    return rows if len(rows) == length and crc32(rows) == crc else b""


def _decode_rows(rows: bytes) -> Iterator[Segment]:
    at = 0
    while at < len(rows):
        size = envelope.row_bytes(rows, at)
        yield segments_.decode(envelope.unwrap(rows[at : at + size]))
        at += size


use_compiled(__name__)
