"""Reads the log page by page without LMDB, even while a server is running on it.

The server may append and purge segments concurrently. So each slice is read as of one LMDB transaction, and read again
if its pages were reused. Each segment's CRC and its link to its predecessor are verified as usual.

A server writes each segment to the journal first, and later flushes it to the LMDB table "segments". There, a large
segment's row is split into chunks, whose keys all begin with its first zxid (`row_chunks`).
"""

from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Any, Final

import msgpack

from zkstore.errors import DamageError, MovedOnError
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage import envelope, journal_reader, row_chunks, segment_chain
from zkstore.storage.directory import check_format_version
from zkstore.storage.lmdb_file import last_commit
from zkstore.storage.lmdb_file.page_file import PageFile
from zkstore.storage.lmdb_file.tables import Table, tables
from zkstore.storage.log import FORMAT_VERSION, check_metadata
from zkstore.storage.log_metadata import Epochs, ErasureRecord
from zkstore.storage.segment_chain import RewrittenRange, SegmentEnd

_ATTEMPTS: Final = 100
_ZXID_MAX: Final = (1 << 63) - 1


class StoredLog:
    """The `SegmentLog` in `path`, as it was when it was opened. A running server may purge its older part later.

    Attributes:
        has_segments: whether the log contains anything.
        start, end: the ends of the chain. If the newest segments are damaged, `end` is that of the last intact one.
        unflushed: the newest segments, which are only in the journal. `end` includes them.
        forgotten: the records of what `forget` has erased, oldest first.
        stranded: the journal's intact segments after a gap.
        losses: why acknowledged writes after `end` may be missing. If a server is running, open the log again to
            confirm a loss, because the journal may have been read in the middle of a write.
        damage: what else is wrong with the log.

    Raises DamageError, FormatTooNewError and StorageError.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.losses: list[DamageError] = []
        self.damage: list[DamageError] = []
        self.unflushed: list[Segment] = []
        self._file = PageFile(path / "data.mdb")
        try:
            self._open()
        except BaseException:
            self._file.close()
            raise

    def _open(self) -> None:
        journal_files = journal_reader.read(self.path)
        try:
            self.damage += last_commit.check(self._file)
        except DamageError as error:
            self.losses.append(error)
        self._txnid = self._file.newest().txnid

        metadata: dict[bytes, Any] = {}
        stored = dict(self._retrying(lambda by_name: [row for rows in by_name[b"meta"].slices() for row in rows]))
        for name, value in stored.items():
            try:
                metadata[name] = msgpack.unpackb(value)
            except ValueError as error:
                raise self._file.damage(f"the metadata entry {name!r} cannot be read ({error})") from error
        try:
            self.format_version: int = metadata.get(b"format_version", 0)
            if b"format_version" in metadata:
                check_format_version(self.format_version, FORMAT_VERSION, self.path, oldest=FORMAT_VERSION)
            self.epochs = Epochs(*metadata.get(b"epochs", (0, 0)))
            self.committed_epoch: int = metadata.get(b"settled_epoch", 0)
            self.start = SegmentEnd(*metadata.get(b"start", (0, 0)))
            if not all(type(number) is int for number in (*self.epochs, *self.start)):
                raise TypeError("an epoch or a zxid is no number")
            # Some stored keys differ from the names of their values; `storage.log.Log` explains each value.
            self.rewritten = RewrittenRange(*metadata[b"renewed"]) if metadata.get(b"renewed") else None
            self.forgotten = [ErasureRecord(*fields) for fields in metadata.get(b"forgotten", ())]
        except TypeError as error:
            raise self._file.damage(f"the log's metadata cannot be read ({error})") from error
        self.ensemble_id: bytes | None = metadata.get(b"ensemble_id")
        self.store_id: bytes | None = metadata.get(b"store_id")
        self.has_lineage = b"epoch_starts" in metadata
        self.takeover_state: list[Any] | None = metadata.get(b"succession")
        budget = metadata.get(b"history_bytes_max")
        self.history_bytes_max: int | None = budget if type(budget) is int and budget >= 0 else None

        self.used_bytes = self._retrying(self._bytes_of)
        self.has_segments = self._retrying(lambda by_name: by_name[b"segments"].root.entries) > 0
        self.losses += map(DamageError, self._file.problems)
        try:
            if stored:
                check_metadata(stored, self.path)
        except DamageError as error:
            self.damage.append(error)

        self.end = self.start  # `_find_end` may call `segments`, which needs a value here.
        self.end = self._find_end()
        journal = journal_reader.decode(journal_files, self.end)
        self.unflushed = journal.segments
        self.stranded = journal.stranded
        if journal.loss:
            self.losses.append(journal.loss)
        else:
            self.damage += journal.damage
        if self.unflushed:
            self.end = SegmentEnd(self.unflushed[-1].last_zxid, self.unflushed[-1].crc)
        self.has_segments |= bool(self.unflushed)

    @property
    def size_bytes(self) -> int:
        """The file's length."""
        return self._file.size_bytes

    def close(self) -> None:
        self._file.close()

    def segments(
        self, after_zxid: int, up_to_zxid: int, *, damage: list[DamageError] | None = None
    ) -> Iterator[Segment]:
        """See `SegmentLog.segments`. Purged segments are skipped if `damage` is given, or else raise MovedOnError."""
        previous: SegmentEnd | None = None
        before = after_zxid  # If the next segment's prev_zxid is greater than this, there is a gap.
        is_after_damage = False
        for first_zxid, stored in self._rows_and_unflushed(after_zxid, damage):
            if first_zxid > up_to_zxid and (is_after_damage or before >= up_to_zxid):
                return
            try:
                segment = self._decoded(first_zxid, stored) if isinstance(stored, bytes) else stored
            except DamageError as error:
                if damage is None:
                    raise
                damage.append(error)
                is_after_damage = True
                continue
            try:
                if not is_after_damage:
                    self._check(previous, before, segment)
            except DamageError as error:
                self._skip(error, damage, has_moved_on=self._is_dropped(before))
            if first_zxid > up_to_zxid:  # The range ends between two epochs.
                return
            previous = SegmentEnd(segment.last_zxid, segment.crc)
            before = segment.last_zxid
            is_after_damage = False
            if segment.last_zxid > after_zxid:
                yield segment
        if before < min(up_to_zxid, self.end.zxid) and not is_after_damage:
            gap = segment_chain.damage(f"the segments after {before:#x} are missing", before + 1, self.path)
            self._skip(gap, damage, has_moved_on=self._file.newest().txnid != self._txnid)

    def segment_at(self, zxid: int) -> Segment | None:
        for segment in reversed(self.unflushed):
            if segment.first_zxid <= zxid:
                return segment
        row = self._retrying(lambda by_name: _row_holding(by_name[b"segments"], max(zxid, 0)))
        if row is None:
            return None
        key, stored = row
        return self._decoded(self._zxid(key), stored)

    # --- internals --------------------------------------------------------------------------------

    def _skip(self, gap: DamageError, damage: list[DamageError] | None, *, has_moved_on: bool) -> None:
        """Raise for a gap if `damage` is None. Otherwise record it there, unless a running server has caused it."""
        if damage is None and has_moved_on:
            raise MovedOnError("a running server has dropped this part of the log", where=self.path) from gap
        if damage is None:
            raise gap
        if not has_moved_on:
            damage.append(gap)

    def _rows_and_unflushed(
        self, after_zxid: int, damage: list[DamageError] | None
    ) -> Iterator[tuple[int, bytes | Segment]]:
        """Yield the table's rows up to the journal's first segment, and then the journal's segments.

        A running server may have flushed those segments to the table meanwhile, but each is yielded only once.
        """
        if not self.unflushed or after_zxid < self.unflushed[0].prev_zxid:
            for first_zxid, stored in self._rows(after_zxid, damage):
                if self.unflushed and first_zxid >= self.unflushed[0].first_zxid:
                    break
                yield first_zxid, stored
        yield from ((segment.first_zxid, segment) for segment in self.unflushed if segment.last_zxid > after_zxid)

    def _rows(self, after_zxid: int, damage: list[DamageError] | None) -> Iterator[tuple[int, bytes]]:
        """Yield (first zxid, row) for the segments that hold zxids after `after_zxid`, resuming after MovedOnError.

        Damaged pages are reported in `damage`, and their rows are skipped.
        """
        start = row_chunks.key_of(after_zxid + 1)
        try:
            row = self._retrying(lambda by_name: by_name[b"segments"].floor(start))
        except DamageError as error:
            if damage is None:
                raise
            damage.append(error)
            row = None
        if row is not None:
            key, _ = row
            start = key[: row_chunks.KEY_BYTES]
        attempts = 0
        while True:
            try:
                slices = self._tables()[b"segments"].slices(start, damage=damage)
                for key, stored in row_chunks.joined(chain.from_iterable(slices)):
                    attempts = 0
                    yield self._zxid(key), stored
                    start = row_chunks.after(key)
                return
            except MovedOnError:
                attempts += 1
                if attempts > _ATTEMPTS:
                    raise

    def _retrying(self, read: Any) -> Any:
        """Call `read` with the newest tables, and retry if a running server overwrote them during the call."""
        for _ in range(_ATTEMPTS - 1):
            with suppress(MovedOnError):
                return read(self._tables())
        return read(self._tables())

    def _tables(self) -> dict[bytes, Table]:
        by_name = tables(self._file, self._file.newest())
        missing = [name.decode() for name in (b"segments", b"meta") if name not in by_name]
        if missing:
            raise self._file.damage(f"there is nothing in this log: it has no table {', '.join(missing)}")
        return by_name

    def _bytes_of(self, by_name: dict[bytes, Table]) -> int:
        root = by_name[b"segments"].root
        return (root.branch_pages + root.leaf_pages + root.overflow_pages) * self._file.page_bytes

    def _is_dropped(self, zxid: int) -> bool:
        """Return whether the log now starts after this zxid."""
        content = self._retrying(lambda by_name: by_name[b"meta"].get(b"start"))
        try:
            return content is not None and int(msgpack.unpackb(content)[0]) > zxid
        except ValueError, TypeError, LookupError:
            return False

    def _find_end(self) -> SegmentEnd:
        try:
            newest = self.segment_at(_ZXID_MAX)
        except DamageError as error:
            self.losses.append(error)
            end = self.start
            damage: list[DamageError] = []
            for segment in self.segments(self.start.zxid, _ZXID_MAX, damage=damage):
                if damage:
                    break
                end = SegmentEnd(segment.last_zxid, segment.crc)
            return end
        return self.start if newest is None else SegmentEnd(newest.last_zxid, newest.crc)

    def _zxid(self, key: bytes) -> int:
        if len(key) != row_chunks.KEY_BYTES:
            raise self._file.damage(f"a segment is stored under {key!r}, which is not a zxid")
        return row_chunks.zxid_of(key)

    def _decoded(self, zxid: int, stored: bytes) -> Segment:
        try:
            segment = segments_.decode(envelope.unwrap(stored))
        except DamageError as error:
            raise segment_chain.damage(str(error), zxid, self.path) from error
        if segment.first_zxid != zxid:
            text = f"the segment stored under {zxid:#x} begins at {segment.first_zxid:#x}"
            raise segment_chain.damage(text, zxid, self.path)
        return segment

    def _check(self, previous: SegmentEnd | None, before: int, segment: Segment) -> None:
        if segment.prev_zxid > before:
            raise segment_chain.missing(before, segment, self.path)
        if previous is not None:
            segment_chain.check(previous, segment, self.path)


class JournalAlone:
    """The `SegmentLog` to use if the LMDB table is unreadable: the journal's segments that continue `start`."""

    epochs = Epochs(accepted=0, current=0)
    ensemble_id = None

    def __init__(self, path: Path, start: SegmentEnd) -> None:
        journal = journal_reader.decode(journal_reader.read(path), start)
        self.unflushed = journal.segments
        self.stranded = journal.stranded
        self.start = start
        self.end = max([start, *(SegmentEnd(segment.last_zxid, segment.crc) for segment in self.unflushed)])

    def segments(
        self, after_zxid: int, up_to_zxid: int, *, damage: list[DamageError] | None = None
    ) -> Iterator[Segment]:
        return (each for each in self.unflushed if each.last_zxid > after_zxid and each.first_zxid <= up_to_zxid)

    def segment_at(self, zxid: int) -> Segment | None:
        return next((segment for segment in reversed(self.unflushed) if segment.first_zxid <= zxid), None)

    def close(self) -> None:
        """Do nothing, because no file is open."""


def _row_holding(table: Table, zxid: int) -> tuple[bytes, bytes] | None:
    """Return the whole row of the last segment that starts at or before `zxid`."""
    piece = table.floor(row_chunks.key_of(zxid))
    if piece is None:
        return None
    key, _ = piece
    begin = key[: row_chunks.KEY_BYTES]
    slices = table.slices(begin, row_chunks.after(begin))
    return next(row_chunks.joined(chain.from_iterable(slices)), None)
