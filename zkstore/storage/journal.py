"""The journal: where segments are on disk first, so that an append costs one write in one place, and one sync.

The smallest commit of LMDB writes four pages here and there, and a meta page: 320 to 450 µs, measured on ext4, where
one write and its sync take 120. So an append goes here, as one *record*, and the log's table takes what has gathered,
some hundred at a time. The file has a fixed length, written when it is made, so that no append needs space or changes
that; once the table has everything, it is written from its start again.

The file is sectors of 512 bytes, which disks write whole or not at all. Each ends with a CRC-32 of what is before and
of its place. So a crash leaves old sectors or new ones, and damage leaves neither: what was damaged is never taken for
what a crash cut short. The first sector has the number of the log's `generation` (8 bytes) and the file's length (4). A
record begins on a page of its own, so that what is being written shares none, whatever a disk's real sectors are, with
what was acknowledged; its bytes run on over as many sectors as it takes:

    key      16 bytes   of the generation
    length    4         of the rows
    crc       4         CRC-32 of the rows
    rows                segments in their envelopes, as the table stores them

All integers are big-endian. A record is begun when the one before it is synced, so that a crash can cut short only the
newest, which was not acknowledged.

Short records bypass the page cache (O_DIRECT) where the file system allows it, which saves a sixth of their time. The
sync follows either way, so nothing depends on what a file system makes of that flag.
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

from zkstore import failpoints, system
from zkstore.checksum import crc32
from zkstore.errors import DamageError
from zkstore.storage import envelope
from zkstore.storage.durable_files import replace_file, translating, unreadable
from zkstore.storage.journal_key import KEY_BYTES, Generation
from zkstore.wire import segment as segments_
from zkstore.wire.segment import Segment

JOURNAL_BYTES: Final = 1 << 20
"""The length of a new journal. The table takes that much in some milliseconds. A longer one makes each sync slower."""

RECORD_BYTES_MAX: Final = 256 << 10
"""What is longer goes to the table at once. Each batch of the table leaves some pages free between the others, so that
few and large ones keep the log in one piece: writing at full speed for long is a third quicker than with 32 KiB."""

_DIRECT_BYTES_MAX: Final = 32 << 10
"""Longer records are as quick through the page cache, or quicker."""

SECTOR_BYTES: Final = 512
_CRC: Final = Struct(">I")
_PAYLOAD_BYTES: Final = SECTOR_BYTES - _CRC.size
_ZEROS: Final = bytes(_PAYLOAD_BYTES)
_PAGE_BYTES: Final = 4096
_PAGE: Final = _PAGE_BYTES // SECTOR_BYTES
_FIRST: Final = Struct(">QI")
_HEAD: Final = Struct(f">{KEY_BYTES}sII")


class Journal:
    """The file of a log that is written to, kept open.

    It takes nothing before the first `rewind`: what a crash has left in it is still needed.

    Raises StorageError where it cannot be opened or, being new, made.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        if not path.exists() or path.stat().st_size <= _PAGE_BYTES:  # The file was emptied after a stop.
            replace_file(path, _blank())
        with translating(path):
            self._descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC)
            self._length = os.fstat(self._descriptor).st_size
        self._direct = system.open_direct(path)
        self._aligned = memoryview(mmap.mmap(-1, _DIRECT_BYTES_MAX))  # as O_DIRECT needs it
        self._blank_crcs = _blank_crcs()[: self._length // SECTOR_BYTES]
        self._next = self._length // SECTOR_BYTES
        self._is_doubtful = False

    @property
    def is_doubtful(self) -> bool:
        """Whether a write that failed may have left something behind."""
        return self._is_doubtful

    def has_room(self, size: int) -> bool:
        """Whether so many bytes of rows can be written now."""
        return size <= RECORD_BYTES_MAX and self._next + _room_of(size) <= self._length // SECTOR_BYTES

    def write(self, key: bytes, rows: bytes) -> None:
        """Write one record; it is on disk when this returns. Raises OSError: then it may be there or not, see
        `is_doubtful`."""
        failpoints.hit("log.journal.before_write")
        self._write(self._next, _HEAD.pack(key, len(rows), crc32(rows)) + rows)
        self._next += _room_of(len(rows))
        failpoints.hit("log.journal.after_sync")

    def begin(self, number: int) -> None:
        """Assign the journal to the generation of that number, and rewind it. Raises OSError: then it may belong to
        either."""
        self._write(0, _FIRST.pack(number, self._length))
        self.rewind()

    def rewind(self) -> None:
        """Write from the beginning again; what was written is not needed."""
        self._next = _PAGE

    def wipe(self) -> None:
        """Overwrite what was written, and write from the beginning again. Raises OSError."""
        self._write(_PAGE, bytes((self._length // SECTOR_BYTES - _PAGE) * _PAYLOAD_BYTES))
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

    def _write(self, sector: int, content: bytes) -> None:
        at = sector * SECTOR_BYTES
        pages = _sealed(sector, content)
        # Whole pages: a disk may have sectors of that size, and the cache would first have to read the rest of one.
        end = sector + len(pages) // SECTOR_BYTES
        pages = _ZEROS.join((pages, *self._blank_crcs[end : end + -end % _PAGE]))
        try:
            written = self._write_direct(pages, at)
            while written < len(pages):  # in one piece, but where the disk is nearly full
                written += os.pwrite(self._descriptor, pages[written:], at + written)
            failpoints.hit("log.journal.before_sync")
            system.sync_data(self._descriptor)
        except OSError:
            self._is_doubtful = self._may_hold(sector, content)
            raise
        self._is_doubtful = False

    def _write_direct(self, pages: bytes, at: int) -> int:
        """Write past the page cache, if that is possible and quicker. Returns how many bytes were written."""
        size = len(pages)
        if self._direct is None or size > _DIRECT_BYTES_MAX:
            return 0
        self._aligned[:size] = pages
        try:
            return os.pwrite(self._direct, self._aligned[:size], at)
        except OSError as error:
            if error.errno not in (errno.EINVAL, errno.EOPNOTSUPP):
                raise
        self._close_direct()  # Some file systems accept the flag, and refuse the writes.
        return 0

    def _may_hold(self, sector: int, content: bytes) -> bool:
        """Whether the whole record may be on disk. A part of a record does not count."""
        try:
            on_disk = os.pread(self._descriptor, _sectors(len(content)) * SECTOR_BYTES, sector * SECTOR_BYTES)
        except OSError:
            return True
        payloads = [on_disk[at : at + _PAYLOAD_BYTES] for at in range(0, len(on_disk), SECTOR_BYTES)]
        return b"".join(payloads).startswith(content)


def read(path: Path) -> bytes:
    """All of a journal, for `segments`. Raises DamageError where the disk has lost it, and StorageError."""
    try:
        return path.read_bytes()
    except OSError as error:
        text = f"this file holds the newest writes after a crash, and cannot be read ({error.strerror})"
        raise unreadable(error, DamageError(text, where=path)) from error


def segments(content: bytes, generation: Generation, end_zxid: int, end_crc: int, *, where: Path) -> list[Segment]:
    """What a journal of that generation holds after the end of the log's table, oldest first.

    Raises DamageError where anything in it is not what was written, and where it is another log's, or an older one.
    """
    payloads = _opened(content, end_zxid + 1, where)
    number, _ = _FIRST.unpack_from(payloads[0])
    if number == generation.number + 1:
        return []  # The next generation was about to begin, so the table has everything.
    if number != generation.number:
        text = f"this journal is of generation {number}, the log of {generation.number}"
        raise DamageError(text, zxid=end_zxid + 1, where=where)
    newer: list[Segment] = []
    for segment in _all_of(payloads, generation.key):
        if (segment.prev_zxid, segment.prev_crc) == (end_zxid, end_crc):
            newer.append(segment)
            end_zxid, end_crc = segment.last_zxid, segment.crc
        elif segment.last_zxid > end_zxid:
            text = f"the segment from {segment.first_zxid:#x} stands after a gap"
            raise DamageError(text, zxid=end_zxid + 1, where=where)
    return newer


def _all_of(payloads: list[bytes], key: bytes) -> Iterator[Segment]:
    """The segments of all whole records, in their place: after the newest ones, what is left of a pass before."""
    at = _PAGE
    while at < len(payloads):
        rows = _rows(payloads, at, key)
        yield from _unwrapped(rows)
        at += _room_of(len(rows))


def _blank() -> bytes:
    """A journal that nothing was written to."""
    return _ZEROS.join((_sealed(0, _FIRST.pack(0, JOURNAL_BYTES)), *_blank_crcs()[1:]))


@cache
def _blank_crcs() -> list[bytes]:
    """What each sector ends with while it has nothing but zeros."""
    return [_CRC.pack(crc32(_ZEROS, sector)) for sector in range(JOURNAL_BYTES // SECTOR_BYTES)]


def _sectors(size: int) -> int:
    return -(-size // _PAYLOAD_BYTES)


def _room_of(size: int) -> int:
    """How many sectors the next record comes after one of so many bytes of rows."""
    return -(-(_HEAD.size + size) // (_PAGE * _PAYLOAD_BYTES)) * _PAGE


def _sealed(sector: int, content: bytes) -> bytes:
    """The content as sectors, the first of which has that number."""
    if len(content) <= _PAYLOAD_BYTES:  # as one small write is
        payload = content.ljust(_PAYLOAD_BYTES, b"\0")
        return payload + _CRC.pack(crc32(payload, sector))
    sealed: list[bytes] = []
    for at in range(0, len(content), _PAYLOAD_BYTES):
        payload = content[at : at + _PAYLOAD_BYTES].ljust(_PAYLOAD_BYTES, b"\0")
        sealed += (payload, _CRC.pack(crc32(payload, sector)))
        sector += 1
    return b"".join(sealed)


def _opened(content: bytes, first_zxid: int, where: Path) -> list[bytes]:
    """What is in the sectors. Raises DamageError: nothing from `first_zxid` on can be trusted."""
    payloads: list[bytes] = []
    for at in range(0, len(content) or 1, SECTOR_BYTES):
        payload = content[at : at + _PAYLOAD_BYTES]
        if _CRC.pack(crc32(payload, at // SECTOR_BYTES)) != content[at + _PAYLOAD_BYTES : at + SECTOR_BYTES]:
            text = f"the {SECTOR_BYTES} bytes from {at} on are not what was written"
            raise DamageError(text, zxid=first_zxid, where=where)
        payloads.append(payload)
        if at == 0 and len(content) != (length := _FIRST.unpack_from(payload)[1]):
            raise DamageError(f"it has {len(content)} bytes, not {length}", zxid=first_zxid, where=where)
    return payloads


def _rows(payloads: list[bytes], at: int, key: bytes) -> bytes:
    """The rows of the record that begins there; nothing where there is no whole one."""
    if at >= len(payloads) or not payloads[at].startswith(key):
        return b""
    _, length, crc = _HEAD.unpack_from(payloads[at])
    record = b"".join(payloads[at : at + _sectors(_HEAD.size + length)])
    rows = record[_HEAD.size : _HEAD.size + length]
    return rows if len(rows) == length and crc32(rows) == crc else b""


def _unwrapped(rows: bytes) -> Iterator[Segment]:
    at = 0
    while at < len(rows):
        size = envelope.row_bytes(rows, at)
        yield segments_.decode(envelope.unwrap(rows[at : at + size]))
        at += size
