"""Reads Apache's transaction logs entry by entry, and verifies every checksum.

    magic "ZKLG", int version, long dbid
    entries, each: long checksum of the body (Adler-32), int length, body, the letter B
    zeros, because a server preallocates the file

A log ends at the zeros, or at an incomplete entry. The server crashed while it wrote that entry, so it was never
acknowledged. A complete entry with a wrong checksum is corruption. So is an apparent end with more data after it,
because a restarted server always begins a new file.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Sequence
from contextlib import suppress
from struct import Struct
from typing import BinaryIO, Final, NamedTuple
from zlib import adler32

from zkstore.apache import txns
from zkstore.apache.txns import Header
from zkstore.errors import DamageError
from zkstore.model.zxid import epoch_of
from zkstore.offline.apache.layout import ApacheFile
from zkstore.offline.apache.snapshot_reader import check_version
from zkstore.offline.apache.streams import FIELD_BYTES_MAX
from zkstore.offline.backup import compressed_files
from zkstore.offline.inspection.report import Kind, Report
from zkstore.storage.durable_files import to_storage_error

MAGIC: Final = 0x5A4B4C47
_FILE_HEADER: Final = Struct(">iiq")
_ENTRY_HEADER: Final = Struct(">qi")
_TRAILER: Final = b"B"
_ENTRY_BEGIN: Final = _TRAILER + bytes(4)
"""The boundary of two entries: the trailer of one, and the upper half of the next one's checksum, which is zero."""

_READ_BYTES: Final = 1 << 20


class Entry(NamedTuple):
    """One txn, with its offset in the file and the checksum of its body."""

    offset: int
    checksum: int
    header: Header
    body: bytes


class LogReader:
    """Reads one log file. Call `entries` only once.

    Attributes:
        ending: after `entries` has finished, a message if the file did not end cleanly, and otherwise None.
        stopped_at: the offset at which the txns end, if more data follows it, and otherwise None.
        is_cut: whether the file ends within an entry. A crash leaves preallocated zeros there.
    """

    def __init__(self, file: ApacheFile) -> None:
        self.file = file
        self.ending: str | None = None
        self.stopped_at: int | None = None
        self.is_cut = False
        self._zxid = 0

    def entries(self) -> Iterator[Entry]:
        """Yield all txns. Raises DamageError, which names the offset, and FormatTooNewError."""
        try:
            with compressed_files.opened(self.file.path) as content:
                if self._read_header(content):
                    yield from self._entries(content)
        except OSError as error:
            raise to_storage_error(error, self.file.path) from error

    def first(self) -> Entry | None:
        """Return the first txn, or None if there is none."""
        return next(LogReader(self.file).entries(), None)

    def _read_header(self, content: BinaryIO) -> bool:
        header = content.read(_FILE_HEADER.size)
        if len(header) < _FILE_HEADER.size or not any(header):
            self.ending = "holds nothing, not even a header: the server died as it began the file"
            return False
        magic, version, _ = _FILE_HEADER.unpack(header)
        if magic != MAGIC:
            raise DamageError(
                f"this does not begin as a transaction log does, but with {magic & 0xFFFFFFFF:08x}",
                where=self.file.path,
            )
        check_version(version, self.file.path)
        return True

    def _entries(self, content: BinaryIO) -> Iterator[Entry]:
        offset, read = _FILE_HEADER.size, content.read
        while True:
            head = read(_ENTRY_HEADER.size)
            if len(head) < _ENTRY_HEADER.size:
                if any(head):
                    self.is_cut = True
                    self._end_early(offset, has_more=False)
                return
            checksum, length = _ENTRY_HEADER.unpack(head)
            if length == 0:
                has_more = _has_more(content)
                if has_more or checksum:
                    self._end_early(offset, has_more)
                return
            if not 0 < length <= FIELD_BYTES_MAX:
                raise self._damage(offset, f"an entry cannot have {length} bytes")
            body, trailer = read(length), read(1)
            if trailer != _TRAILER:
                self.is_cut = not trailer
                is_filled = trailer not in (b"", b"\0")
                self._end_early(offset, has_more=is_filled or _holds_entry(body) or _has_more(content))
                return
            if adler32(body) != checksum:
                raise self._damage(offset, "the checksum of an entry does not match its content")
            try:
                header = txns.header_of(body)
            except DamageError as error:
                raise self._damage(offset, str(error)) from error
            self._zxid = header.zxid
            yield Entry(offset, checksum, header, body)
            offset += _ENTRY_HEADER.size + length + 1

    def _end_early(self, offset: int, has_more: bool) -> None:
        self.ending = (
            f"ends with an entry that was not written to its end, at byte {offset}, and is left out as ZooKeeper does"
        )
        self.stopped_at = offset if has_more else None

    def _damage(self, offset: int, message: str) -> DamageError:
        valid_zxid = self._zxid or self.file.zxid - 1
        path, advice = self.file.path, up_to_advice(valid_zxid)
        repaired = path.with_name(f"{path.name}.fixed")
        if repaired.exists():
            advice += f"; or put {repaired.name}, which zkTxnLogToolkit has written, in the place of {path.name}"
        error = DamageError(f"{message}, at byte {offset}, after the txn {valid_zxid:#x}", where=path, advice=advice)
        error.zxid = valid_zxid + 1
        return error


def up_to_advice(valid_zxid: int) -> str:
    """Return the advice for damage after the txn `valid_zxid`."""
    return (
        "Name the directory of another server of the ensemble, or a backup; or give"
        f" --up-to {valid_zxid:#x} to import the txns before it"
    )


def _has_more(content: BinaryIO) -> bool:
    """Return whether the rest of the file contains anything but zeros."""
    while rest := content.read(_READ_BYTES):
        if rest.count(0) != len(rest):
            return True
    return False


def _holds_entry(data: bytes) -> bool:
    """Return whether `data` contains an entry's trailer followed by a complete, valid entry."""
    at = data.find(_ENTRY_BEGIN)
    while 0 <= at < len(data) - _ENTRY_HEADER.size:
        checksum, length = _ENTRY_HEADER.unpack_from(data, at + 1)
        start = at + 1 + _ENTRY_HEADER.size
        is_whole = 0 < length < len(data) - start and data[start + length] == _TRAILER[0]
        if is_whole and adler32(data[start : start + length]) == checksum:
            return True
        at = data.find(_ENTRY_BEGIN, at + 1)
    return False


# --- the txns after a snapshot, deduplicated and in order, from logs that may overlap -----------------
#
# If a follower loses its connection while it catches up, it receives the same txns again, and Apache 3.8 logs them
# again. The duplicates may start in the middle of a file, and a file may extend past the ones after it. Replaying the
# files in order would let old txns undo newer ones. But zxids are unique. So a txn that has already been replayed is
# skipped, and one that seems to be missing is searched for in the other files.

REPEATED: Final = "the server has logged some txns more than once, as after a lost connection; each counts once"


class LogSequence:
    """The txns in `logs` after `start_zxid`.

    Attributes:
        last_zxid: the newest zxid yielded so far.
        notes: after `entries` has finished, messages about anomalies in the files.
        report: names a file that is cut short, unless the next txn shows that none is missing.
    """

    def __init__(self, logs: Sequence[ApacheFile], start_zxid: int, up_to_zxid: int | None) -> None:
        """Txns after `up_to_zxid` are ignored."""
        self.last_zxid = start_zxid
        self.notes: list[str] = []
        self.report = Report()
        self._logs = logs
        self._start_zxid = start_zxid
        self._up_to_zxid = up_to_zxid
        # epoch -> (its first zxid here, the checksum of each txn)
        self._checksums: dict[int, tuple[int, array[int]]] = {}

    def entries(self) -> Iterator[tuple[ApacheFile, Entry]]:
        """Yield each txn with its file. Raises DamageError for a missing or corrupt txn, or two with the same zxid."""
        logs, limit_zxid = self._logs, self._up_to_zxid
        first = max((index for index, file in enumerate(logs) if file.zxid <= self._start_zxid + 1), default=0)
        for file in logs[first:]:
            if limit_zxid is not None and max(self.last_zxid, file.zxid - 1) >= limit_zxid:
                yield from self._missing_before(file, 0, file.zxid)
                return
            reader = LogReader(file)
            for entry in reader.entries():
                if self._is_known(file, entry):
                    continue
                yield from self._missing_before(file, entry.offset, entry.header.zxid)
                if limit_zxid is not None and entry.header.zxid > limit_zxid:
                    return
                yield file, self._next(entry)
                if self.last_zxid == limit_zxid:
                    return
            # Otherwise the next file shows whether a txn is missing.
            if reader.stopped_at is not None and file == logs[-1]:
                message = "an entry is damaged or missing, and there is more after it"
                raise log_damage(file, reader.stopped_at, message, self.last_zxid)
            if reader.is_cut and self.last_zxid + 1 not in (log.zxid for log in logs if log != file):
                self.report.add(Kind.MISSING, f"this log is cut short after {self.last_zxid:#x}", file.path)
            if reader.ending is not None:
                self.notes.append(f"{file.path.name} {reader.ending}")

    def _next(self, entry: Entry) -> Entry:
        zxid = self.last_zxid = entry.header.zxid
        self._checksums.setdefault(epoch_of(zxid), (zxid, array("I")))[1].append(entry.checksum)
        return entry

    def _is_known(self, file: ApacheFile, entry: Entry) -> bool:
        """Return whether the txn is in the snapshot or was replayed. Raises DamageError if it conflicts with that."""
        zxid = entry.header.zxid
        if zxid <= self._start_zxid:
            return True
        if zxid > self.last_zxid:
            return False
        first_zxid, checksums = self._checksums.get(epoch_of(zxid), (zxid, ()))
        if not 0 <= zxid - first_zxid < len(checksums):
            raise log_damage(file, entry.offset, f"the txn {zxid:#x} comes after {self.last_zxid:#x}", self.last_zxid)
        if entry.header.kind == txns.ERROR:
            return True  # Apache 3.9 logs an unparsable request as an error txn without a zxid of its own.
        if checksums[zxid - first_zxid] != entry.checksum:
            raise log_damage(file, entry.offset, f"there are two txns {zxid:#x}, and this is the second one", zxid - 1)
        if REPEATED not in self.notes:
            self.notes.append(REPEATED)
        return True

    def _missing_before(self, file: ApacheFile, offset: int, zxid: int) -> Iterator[tuple[ApacheFile, Entry]]:
        """Yield the missing txns before `zxid` from the other files.

        Raises DamageError if one is not found, unless `up_to_zxid` is before `zxid`.
        """
        start = self.last_zxid + 1 if epoch_of(zxid) == epoch_of(self.last_zxid) else zxid & ~0xFFFFFFFF | 1
        limit_zxid = zxid if self._up_to_zxid is None else self._up_to_zxid
        end = min(zxid, limit_zxid + 1)
        if end <= start:
            return
        by_zxid: dict[int, tuple[ApacheFile, Entry]] = {}
        for other in self._logs:
            with suppress(DamageError):  # The entries before the damage may be all that is needed.
                for entry in LogReader(other).entries():
                    if start <= entry.header.zxid < end:
                        by_zxid.setdefault(entry.header.zxid, (other, entry))
        for wanted in range(start, end):
            if wanted not in by_zxid:
                if limit_zxid < zxid:
                    return
                message = f"the txns {wanted:#x} to {zxid - 1:#x} are missing before this"
                raise log_damage(file, offset, message, self.last_zxid)
            other, entry = by_zxid[wanted]
            yield other, self._next(entry)


def log_damage(file: ApacheFile, offset: int, message: str, valid_zxid: int) -> DamageError:
    """Return the error for this position in a log, with advice on what can still be imported."""
    error = DamageError(f"{message}, at byte {offset}", where=file.path, advice=up_to_advice(valid_zxid))
    error.zxid = valid_zxid + 1
    return error
