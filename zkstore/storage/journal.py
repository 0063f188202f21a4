"""The journal: the log's write-ahead file (WAL), which makes an append cost one contiguous write and one fsync.

Even the smallest LMDB commit writes several scattered pages and a meta page. So an append goes into the journal as one
*record*, and the segments are flushed to the segment table later, a few hundred at a time. The file is preallocated at
a fixed length, so an append neither needs space nor changes the file's size. After a flush, the file is reused from its
start.

The file consists of 512-byte sectors, which disks write atomically. Each sector ends with a CRC-32 of its payload,
seeded with the sector's number. A crash therefore leaves valid sectors, old or new, while corruption leaves invalid
ones. So corruption is never mistaken for a torn write. Each record also carries the key of the current
`journal_generation`. Starting a new generation invalidates all records at once, for example before a truncation.

Each record starts on a new 4 KiB page, so that it shares no physical sector with an acknowledged record. It is written
only after the previous one is synced, so a crash can tear only the newest record, which was not acknowledged.
`zkstore manual formats` has the layout, and `journal_reader` reads it.

Short records bypass the page cache (O_DIRECT) if the file system allows it, which is faster. The fsync follows either
way, so durability does not depend on how a file system treats that flag.
"""

import errno
import mmap
import os
from contextlib import suppress
from functools import cache
from pathlib import Path
from struct import Struct
from typing import Final

from zkstore.common import failpoints, file_status, system
from zkstore.common.checksum import crc32
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import write_and_sync
from zkstore.storage.durable_files import is_in_place, replace_file, storage_errors
from zkstore.storage.journal_generation import KEY_BYTES

JOURNAL_BYTES: Final = 1 << 20
"""The length of a new journal. Flushing this much takes a few milliseconds, and a longer file slows each fsync."""

_DIRECT_BYTES_MAX: Final = 32 << 10
"""The limit for O_DIRECT. Longer records are at least as fast through the page cache."""

SECTOR_BYTES: Final = 512
_CRC: Final = Struct(">I")
_pack_crc: Final = _CRC.pack
_PAYLOAD_BYTES: Final[i64] = SECTOR_BYTES - _CRC.size
_ZEROS: Final[bytes] = bytes(_PAYLOAD_BYTES)
PAGE_BYTES: Final = 4096
_PAGE_SECTORS: Final[i64] = PAGE_BYTES // SECTOR_BYTES
FILE_HEADER: Final = Struct(">QI")  # the generation's number, and the file's length
RECORD_HEADER: Final = Struct(f">{KEY_BYTES}sII")  # the generation's key, and the length and CRC of the rows
_RECORD_HEADER_BYTES: Final[i64] = RECORD_HEADER.size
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
        if not file_status.exists(path) or path.stat().st_size <= PAGE_BYTES:  # The file was emptied after a stop.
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

    @property
    def is_in_place(self) -> bool:
        """Whether a start would find this file, at its full length."""
        with suppress(OSError):
            if self.path.stat().st_size < self._length:
                return False
        return is_in_place(self._descriptor, self.path)

    @compiled
    def has_room(self, size: i64) -> bool:
        """Return whether a record with `size` bytes of rows can be written now."""
        return self._next_sector + record_sectors(size) <= self._length // SECTOR_BYTES

    @compiled
    def write(self, key: bytes, rows: bytes, table_descriptor: i64 = -1) -> None:
        """Write one record and fsync it. After an OSError the record may or may not be on disk; see `is_in_doubt`.

        `rows` are the segments, each after its `envelope`. `table_descriptor` is the segment table's open file, or -1.
        Raises FileNotFoundError if that file has been deleted, because a restart would then not read the record.
        """
        failpoints.hit("log.journal.before_write")
        self._write(self._next_sector, RECORD_HEADER.pack(key, len(rows), crc32(rows)) + rows, table_descriptor)
        self._next_sector += record_sectors(len(rows))
        failpoints.hit("log.journal.after_sync")

    def begin(self, number: int) -> None:
        """Assign the journal to a new generation and rewind it. After an OSError it may belong to either one.

        This also blanks the first record, because a reader takes the key from there if the generation file is lost.
        """
        self._write(0, FILE_HEADER.pack(number, self._length).ljust((_PAGE_SECTORS + 1) * _PAYLOAD_BYTES, b"\0"))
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
        # Pad to whole pages. A disk may have 4 KiB sectors, and the page cache would have to read a page from disk
        # before it could overwrite a part of it.
        end: i64 = sector + len(pages) // SECTOR_BYTES
        # The join puts a payload of zeros before each CRC, which makes a blank sector.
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


def _blank() -> bytes:
    """Return the content of an empty journal."""
    return _ZEROS.join((encode_sectors(0, FILE_HEADER.pack(0, JOURNAL_BYTES)), *_blank_crcs()[1:]))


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
def record_sectors(size: i64) -> i64:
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


use_compiled(__name__)
