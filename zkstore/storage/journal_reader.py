"""Reads the `journal` and its generation, and finds out whether damage may have destroyed an acknowledged write.

The records that the segment table lacks are consecutive, starting at the journal's second page. So no write is missing
if the sector after the last readable record provably starts no further record. Damage anywhere else is harmless.

For example, the records A and B are intact, and a record C follows that fails its CRC:

- If each of C's sectors has a valid checksum, a crash has torn C. It was never acknowledged, so the log ends after B.
- If one of C's sectors is corrupt, C may have been complete and acknowledged. That is reported as a `loss`.

If either the journal's header or the generation file is damaged, the other file supplies what is missing. The journal
names its generation's number, and its first record has that generation's key.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from struct import error as StructError
from typing import Final, NamedTuple

from zkstore.common.checksum import crc32
from zkstore.errors import DamageError
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage import envelope, journal, journal_generation
from zkstore.storage.durable_files import unreadable
from zkstore.storage.journal import FILE_HEADER, PAGE_BYTES, RECORD_HEADER, SECTOR_BYTES
from zkstore.storage.journal_generation import KEY_BYTES, Generation
from zkstore.storage.segment_chain import ADVICE, SegmentEnd

_CRC_BYTES: Final = 4
_PAYLOAD_BYTES: Final = SECTOR_BYTES - _CRC_BYTES
_FIRST_RECORD: Final = PAGE_BYTES // SECTOR_BYTES


class JournalFiles(NamedTuple):
    """The bytes of the two files in the log's directory `path`. A missing file counts as empty."""

    path: Path
    generation: bytes
    journal: bytes


class JournalContent(NamedTuple):
    """What the journal adds to the segment table.

    Attributes:
        generation: what the generation file says, or should say.
        segments: the intact segments that continue the table, oldest first.
        damage: what is wrong with the files. If `loss` is None, no write was lost.
        loss: why acknowledged writes after `segments` may be missing, or None.
        stranded: the intact segments that follow the missing writes.
    """

    generation: Generation
    segments: list[Segment]
    damage: list[DamageError]
    loss: DamageError | None
    stranded: list[Segment]


def read(path: Path) -> JournalFiles:
    """Read the files, for `decode`. Raises StorageError, but not for damage.

    Call this before you read the table, because a running server may flush the journal at any time.
    """
    return JournalFiles(path, _content(path / "generation"), _content(path / "journal"))


def decode(files: JournalFiles, table_end: SegmentEnd) -> JournalContent:
    """Return what follows the end of the segment table."""
    sectors = _Sectors(files.journal)
    slots = journal_generation.valid_slots(files.generation)
    generation = _generation(slots, sectors)
    segments, stranded, doubt = _walk(sectors, generation, table_end)
    newest = max(slots, default=None)
    is_new = newest is not None and files.generation == journal_generation.content_of(newest)
    has_all_slots = len(slots) == 2 or is_new  # The second slot of a new log is empty.

    damage = []
    if not has_all_slots or (generation != newest and segments):
        text = "a slot of this file is corrupt" if slots else "this file is missing, or has no valid slot"
        damage.append(DamageError(text, where=files.path / "generation"))
    was_emptied_after_stop = generation.is_closed and len(files.journal) <= PAGE_BYTES
    if sectors.problem and not was_emptied_after_stop:
        damage.append(DamageError(sectors.problem, where=files.path / "journal"))

    # The journal moves to a new generation first, so a crash can leave it one generation ahead. Any other difference
    # means that one of the two files is an outdated copy.
    if newest is not None and sectors.number not in (None, newest.number, newest.number + 1):
        if not generation.is_closed:
            doubt = f"this journal is of generation {sectors.number}, the log of {newest.number}"
    elif sectors.number is None and not has_all_slots:
        doubt = "neither this file nor the file generation says which records are valid"

    loss = None
    if doubt:
        zxid = (segments[-1].last_zxid if segments else table_end.zxid) + 1
        # DamageError completes this sentence with the zxid.
        text = f"{doubt}, so acknowledged writes may be missing, beginning"
        loss = DamageError(text, zxid=zxid, where=files.path / "journal", advice=ADVICE)
    if newest is not None and not damage:
        generation = newest
    return JournalContent(generation, segments, damage, loss, stranded)


def _generation(slots: list[Generation], sectors: _Sectors) -> Generation:
    """Return the generation whose records are valid, which is normally that of the newest slot.

    If the journal is ahead of the slots, a slot is lost or was about to be written. The key then comes from the
    journal's first record. Without such a record, a random key makes sure that no stale record matches.
    """
    number = sectors.number or 0
    if slots and number <= max(slots).number:
        return max(slots)
    key = sectors.payload(_FIRST_RECORD, KEY_BYTES)
    has_record = any(key) and all(key != slot.key for slot in slots)
    return Generation(number, is_closed=False, key=key if has_record else os.urandom(KEY_BYTES))


def _walk(sectors: _Sectors, generation: Generation, end: SegmentEnd) -> tuple[list[Segment], list[Segment], str]:
    """Read the journal's records, and return three things.

    1. The segments that continue `end`.
    2. The intact segments that follow a gap.
    3. Why acknowledged segments may be missing, or "" if none can be.
    """
    if generation.is_closed:
        return [], [], ""
    key = generation.key
    at = _FIRST_RECORD
    next_record = _FIRST_RECORD  # the sector after the last record that the table lacks
    intact: list[Segment] = []
    while at < sectors.count:
        rows = sectors.rows(at) if sectors.payload(at, KEY_BYTES) == key else None
        if rows is None:
            at += journal.record_sectors(0)  # No intact record starts on this page, so try the next one.
            continue
        newer = [segment for segment in _segments_in(rows, key) if segment.last_zxid > end.zxid]
        at += journal.record_sectors(len(rows))
        if newer or (not rows and not intact):  # A repaired journal may begin with an empty record.
            next_record = at
        intact += newer

    segments, stranded = _chained(intact, end)
    last_zxid = segments[-1].last_zxid if segments else end.zxid
    if not stranded and sectors.is_end(next_record, key, last_zxid):
        return segments, [], ""

    doubt = sectors.problem or f"the segment from {stranded[0].first_zxid:#x} follows a gap"
    # A damaged record may still have intact rows, so search the whole file for them.
    segments, stranded = _chained(list(_segments_in(sectors.payloads, key)), end)
    return segments, stranded, doubt


def _chained(segments: list[Segment], end: SegmentEnd) -> tuple[list[Segment], list[Segment]]:
    """Split the segments into those that continue `end` without a gap, and the later ones that do not."""
    chain, stranded = [], []
    for segment in sorted(segments, key=lambda each: each.first_zxid):
        if (segment.prev_zxid, segment.prev_crc) == end:
            chain.append(segment)
            end = SegmentEnd(segment.last_zxid, segment.crc)
        elif segment.last_zxid > end.zxid:
            stranded.append(segment)
    return chain, stranded


def _segments_in(content: bytes, key: bytes) -> Iterator[Segment]:
    """Yield the segments of all intact rows.

    Each row begins with the generation's key. No client knows that key, so a znode's data cannot imitate a row.
    """
    at = 0
    while (at := content.find(key, at)) >= 0:
        try:
            size = envelope.row_bytes(content, at)
            yield segments_.decode(envelope.unwrap(content[at : at + size]))
        except DamageError, StructError:
            size = KEY_BYTES
        at += size


class _Sectors:
    """The journal's sectors, each checked against its CRC.

    A single flipped bit in a sector is corrected. The correction is trusted only if the record's own CRC then matches.

    Attributes:
        payloads: the payloads of all sectors, joined.
        number: the generation in the header, or None if that is damaged.
        count: how many sectors there should be.
        problem: describes the damage, or is empty.
    """

    def __init__(self, content: bytes) -> None:
        self._bad: set[int] = set()
        self._corrected: set[int] = set()
        present = len(content) // SECTOR_BYTES
        self.payloads = b"".join([self._checked(content, sector) for sector in range(present)])
        self.number: int | None = None
        length = journal.JOURNAL_BYTES
        if present and 0 not in self._bad:
            self.number, length = FILE_HEADER.unpack_from(self.payloads)
        self.count = length // SECTOR_BYTES
        self.problem = ""
        if self._bad:
            more = f", nor do {len(self._bad) - 1} later sectors" if len(self._bad) > 1 else ""
            first = min(self._bad) * SECTOR_BYTES
            self.problem = f"the {SECTOR_BYTES} bytes from {first} on do not match their checksum{more}"
        elif len(content) != length:
            self.problem = f"it has {len(content)} bytes, not {length}" if content else "this file is missing or empty"
        self._bad.update(range(present, self.count))

    def _checked(self, content: bytes, sector: int) -> bytes:
        """Return a sector's payload, corrected if possible, and record whether the sector is bad."""
        end = sector * SECTOR_BYTES + _PAYLOAD_BYTES
        payload = content[end - _PAYLOAD_BYTES : end]
        stored_crc = int.from_bytes(content[end : end + _CRC_BYTES])
        # A CRC is linear, so this difference depends only on which bits have flipped.
        difference = crc32(payload, sector) ^ stored_crc
        if difference:
            self._bad.add(sector)
            if (bit := _flipped_bits().get(difference)) is not None:
                self._corrected.add(sector)
                return (int.from_bytes(payload) ^ (1 << bit)).to_bytes(_PAYLOAD_BYTES)
            if difference.bit_count() == 1:  # The bit is in the CRC.
                self._corrected.add(sector)
        return payload

    def payload(self, sector: int, size: int) -> bytes:
        """Return up to `size` bytes from the start of this sector on."""
        return self.payloads[sector * _PAYLOAD_BYTES : sector * _PAYLOAD_BYTES + size]

    def rows(self, sector: int) -> bytes | None:
        """Return the rows of the record that starts here, or None unless it is complete and intact."""
        _, length, crc = RECORD_HEADER.unpack_from(self.payloads, sector * _PAYLOAD_BYTES)
        rows = self.payload(sector, RECORD_HEADER.size + length)[RECORD_HEADER.size :]
        # A header that damage has zeroed looks like a valid empty record, because the CRC of no bytes is 0.
        is_wiped = not length and sector in self._bad - self._corrected
        return rows if len(rows) == length and crc32(rows) == crc and not is_wiped else None

    def is_end(self, sector: int, key: bytes, end_zxid: int) -> bool:
        """Return whether it is certain that no acknowledged record after `end_zxid` starts here."""
        if sector in self._bad:
            return sector in self._corrected and self.rows(sector) is not None  # It is blank, or an old record.
        head = self.payload(sector, _PAYLOAD_BYTES)
        if not head.startswith(key) or envelope.prev_zxid(head, RECORD_HEADER.size) < end_zxid:
            return True
        # An incomplete record starts here. If all its sectors are valid, a crash has torn it before its
        # acknowledgement.
        _, rows_bytes, _ = RECORD_HEADER.unpack_from(head)
        sector_count = (RECORD_HEADER.size + rows_bytes + _PAYLOAD_BYTES - 1) // _PAYLOAD_BYTES
        return self._bad.isdisjoint(range(sector, sector + sector_count))


@cache
def _flipped_bits() -> dict[int, int]:
    """Map each CRC difference that a single flipped bit can cause to that bit's position in the payload."""
    blank = crc32(bytes(_PAYLOAD_BYTES))
    return {crc32((1 << bit).to_bytes(_PAYLOAD_BYTES)) ^ blank: bit for bit in range(8 * _PAYLOAD_BYTES)}


def _content(file: Path) -> bytes:
    """Return a file's bytes, with zeros for each page that the disk has lost."""
    try:
        return file.read_bytes()
    except OSError as error:
        failure = unreadable(error, DamageError("cannot be read", where=file))
        if not isinstance(failure, DamageError):
            raise failure from error
    pages = []
    with suppress(OSError), file.open("rb", buffering=0) as opened:
        for at in range(0, file.stat().st_size, PAGE_BYTES):
            pages.append(bytes(PAGE_BYTES))
            with suppress(OSError):
                pages[-1] = os.pread(opened.fileno(), PAGE_BYTES, at).ljust(PAGE_BYTES, b"\0")
    return b"".join(pages)
