"""Reads Apache's transaction logs into an index of their intact txns, and reports what it has to skip.

    magic "ZKLG", int version, long dbid
    entries, each: long checksum of the body (Adler-32), int length, body, the letter B
    zeros, because a server preallocates the file

A log ends at the zeros, or at an incomplete entry, which was never acknowledged. A complete entry with a wrong checksum
is corruption. So is an apparent end with more data after it, because a restarted server always begins a new file.
Logs may overlap: a follower that loses its connection while it catches up logs the same txns again.

In the report, `Kind.MISSING` means that txns may be lost, and `Kind.REDUNDANT` marks damage that costs no txn.
"""

import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise
from operator import attrgetter
from pathlib import Path
from struct import Struct
from typing import BinaryIO, Final, NamedTuple
from zlib import adler32

from zkstore.apache.txns import ERROR, HEADER_BYTES, header_of, is_same_txn
from zkstore.common import file_status
from zkstore.common.progress import CountReport, Progress
from zkstore.errors import DamageError
from zkstore.model.zxid import counter_of, epoch_of
from zkstore.offline.apache.snapshot_reader import FORMAT_VERSION, check_version, may_be_newer
from zkstore.offline.inspection.report import Kind, Report
from zkstore.storage import apache_magic
from zkstore.storage.durable_files import to_storage_error

MAGIC: Final = int.from_bytes(apache_magic.LOG)
FILE_HEADER_BYTES: Final = 16
LAST_ZXID: Final = (1 << 63) - 1
REPEATED: Final = "the server has logged some txns more than once, as after a lost connection; each counts once"

# "log.1f" or "snapshot.1e", with any further suffix, such as ".gz" or ".bak". The group is the zxid.
_NAME: Final = re.compile(r"(?:snapshot|log)\.([0-9a-fA-F]{1,16})(?:\..*)?")
_ENTRY: Final = Struct(">qi12xq")  # checksum, length, zxid
_LENGTH_AT: Final = 8
_BODY_AT: Final = 12  # An entry's body follows 8 bytes of checksum and 4 bytes of length.
_TRAILER: Final = ord("B")
_BLOCK_BYTES: Final = 1 << 17
# Where an entry may begin: a 32-bit checksum stored as a long (four zero bytes, then four that are not all zero), and
# the first byte of a length that is not negative. It is a lookahead, so that overlapping candidates are all found.
_LIKE_AN_ENTRY: Final = re.compile(rb"(?=\0{4}(?!\0{4}).{4}[\0-\x7f])", re.DOTALL)


class Block(NamedTuple):
    """Adjacent entries with consecutive zxids. Any entries before `first_zxid` are in another block too."""

    first_zxid: int
    last_zxid: int
    file: Path
    offset: int
    size_bytes: int

    def bodies(self) -> list[bytes]:
        """Read the txns. Raises StorageError if the file has changed."""
        try:
            with self.file.open("rb") as content:
                content.seek(self.offset)
                bodies, last_zxid, size = _entries(content.read(self.size_bytes))
        except OSError as error:
            raise to_storage_error(error, self.file) from error
        if (last_zxid, size) != (self.last_zxid, self.size_bytes):
            raise DamageError("this file changed while it was read", where=self.file, advice="Try again")
        txn_count = last_zxid - self.first_zxid + 1
        return bodies[-txn_count:]  # Any earlier entries belong to another block.


class Conflict(NamedTuple):
    """The first zxid for which two files, or two parts of one, have different txns."""

    zxid: int
    first: Path
    second: Path

    def __str__(self) -> str:
        files = (
            f"{self.first.name} has" if self.first == self.second else f"{self.first.name} and {self.second.name} have"
        )
        return f"{files} two different txns with the zxid {self.zxid:#x}"


class Stop(NamedTuple):
    """The bytes that a log has where an intact entry was expected.

    Attributes:
        head: the bytes in place of the checksum and the length.
        trailer: the byte where an entry of that length would end, or b"" beyond the end of the file.
    """

    head: bytes
    trailer: bytes

    @classmethod
    def read(cls, content: BinaryIO, at: int) -> Stop:
        content.seek(at)
        head = content.read(_BODY_AT)
        content.seek(at + _BODY_AT + int.from_bytes(head[_LENGTH_AT:]))
        return cls(head, content.read(1))

    @property
    def length(self) -> int:
        return int.from_bytes(self.head[_LENGTH_AT:], signed=True) if len(self.head) == _BODY_AT else 0


def zxid_in_name(file: Path) -> int | None:
    """Return the zxid that Apache reads from the name of a snapshot or log, or None for any other name."""
    match = _NAME.fullmatch(file.name)
    return None if match is None or int(match[1], 16) > LAST_ZXID else int(match[1], 16)


def read_blocks(file: Path, content: BinaryIO, at: int) -> Iterator[tuple[Block, list[bytes]]]:
    """Yield the blocks from an offset up to the first flaw or the end, each with its txns. Raises OSError."""
    while True:
        bodies, last_zxid, size = _entries_at(content, at, _BLOCK_BYTES)
        if not bodies:
            return
        yield Block(last_zxid - len(bodies) + 1, last_zxid, file, at, size), bodies
        at += size


def holds_txns(file: Path) -> bool:
    """Return whether there is an intact entry anywhere in a file. Raises OSError."""
    with file.open("rb") as content:
        return _next_entry(content, 0) is not None


def follows(before_zxid: int, zxid: int, snapshot_zxids: Iterable[int] = ()) -> bool:
    """Return whether `zxid` comes after `before_zxid` with no txn known to be missing in between.

    The logs do not show where an epoch ended, so only `snapshot_zxids` can reveal a gap before a new epoch.
    """
    if zxid <= before_zxid + 1:
        return True
    is_new_epoch = epoch_of(zxid) > epoch_of(before_zxid) and counter_of(zxid) <= 1
    return is_new_epoch and not any(before_zxid < each < zxid and counter_of(each) for each in snapshot_zxids)


class LogIndex:
    """The txns of some uncompressed logs, each once and in order. Raises OSError and StorageError.

    Attributes:
        report: names corrupt entries and truncated files, and warns of torn and repeated entries.
        conflicts: where the files contradict each other. The index has the txn of the file that begins first.
        late_zxids: the txns that a file has after txns of a later epoch, and that do not repeat earlier entries.
        snapshot_zxids: set it to the zxids of the server's snapshots, which reveal gaps at the end of an epoch.
    """

    def __init__(
        self, files: list[Path], progress: Progress, unread: Mapping[Path, str] = {}, snapshot_zxid: int = 0
    ) -> None:
        """Scan `files`.

        `unread` maps each unusable log to a message about it. `snapshot_zxid` is the zxid of the newest snapshot.
        """
        self.blocks: list[Block] = []
        self.report = Report()
        self.conflicts: list[Conflict] = []
        self.late_zxids: list[int] = []
        self.snapshot_zxids: list[int] = []
        self._odd_versions: set[int] = set()
        self._flaws: list[int] = []  # the zxids after which txns may be missing
        self._file_name_zxids = {zxid_in_name(file) or 0 for file in files}

        found: list[Block] = []
        done = 0
        total = sum(file.stat().st_size for file in files)
        for file in files:
            for block in self._scan(file):
                found.append(block)
                progress(CountReport(done + block.offset >> 10, total >> 10, "KiB of the logs checked"))
            done += file.stat().st_size

        # The blocks that follow a block of a later epoch in the same file.
        late = {
            new
            for old, new in pairwise(found)
            if old.file == new.file and epoch_of(old.last_zxid) > epoch_of(new.last_zxid)
        }
        last_zxid = 0
        for block in sorted(found, key=attrgetter("first_zxid")):
            if block.first_zxid <= last_zxid:
                self._compare(block)
            if block.last_zxid > last_zxid:
                self.blocks.append(block._replace(first_zxid=max(block.first_zxid, last_zxid + 1)))
                if block in late:
                    self.late_zxids.append(self.blocks[-1].first_zxid)
                last_zxid = block.last_zxid

        for file, text in unread.items():
            zxid = zxid_in_name(file) or LAST_ZXID
            # Whether this is the log that the server would have begun next.
            is_next = last_zxid < zxid and follows(max(last_zxid, snapshot_zxid), zxid) and snapshot_zxid <= zxid
            if is_next and file_status.is_file(file) and not file.stat().st_size:
                self.report.warn(
                    f"{file.name} is empty, as after a crash while the server began a new log;"
                    " if it is a copy, check that the original is empty too"
                )
            else:
                self._add_flaw(zxid - 1, text)

    def between(self, after_zxid: int, up_to_zxid: int) -> range:
        """Return the numbers of the blocks that hold the zxids after `after_zxid` up to `up_to_zxid`."""
        return range(
            bisect_left(self.blocks, after_zxid + 1, key=attrgetter("last_zxid")),
            bisect_left(self.blocks, up_to_zxid + 1, key=attrgetter("first_zxid")),
        )

    def last_zxid(self, up_to_zxid: int = LAST_ZXID) -> int:
        """Return the highest zxid in the index that is at most `up_to_zxid`, or 0."""
        numbers = self.between(after_zxid=0, up_to_zxid=up_to_zxid)
        return min(self.blocks[numbers[-1]].last_zxid, up_to_zxid) if numbers else 0

    def first_flaw(self, after_zxid: int, up_to_zxid: int = LAST_ZXID) -> int | None:
        """Return the zxid before the first damage that may have cost a txn in this range, or None."""
        intact_zxid = self.last_zxid(after_zxid + 1)
        return min((max(zxid, after_zxid) for zxid in self._flaws if intact_zxid <= zxid < up_to_zxid), default=None)

    def bodies(self, after_zxid: int, up_to_zxid: int) -> Iterator[tuple[int, bytes]]:
        """Yield (zxid, body) for the txns after `after_zxid` up to `up_to_zxid`."""
        for number in self.between(after_zxid, up_to_zxid):
            block = self.blocks[number]
            skipped = max(after_zxid + 1 - block.first_zxid, 0)
            bodies = block.bodies()[skipped : up_to_zxid + 1 - block.first_zxid]
            yield from enumerate(bodies, block.first_zxid + skipped)

    def gaps(self, after_zxid: int, up_to_zxid: int) -> list[tuple[int, int]]:
        """Return the zxids on both sides of each gap that begins in this range."""
        gaps: list[tuple[int, int]] = []
        for block in self.blocks[self.between(after_zxid, up_to_zxid).start :]:
            if after_zxid >= up_to_zxid:
                return gaps
            if not follows(after_zxid, block.first_zxid, self.snapshot_zxids):
                gaps.append((after_zxid, block.first_zxid))
            after_zxid = block.last_zxid
        is_whole = follows(after_zxid, up_to_zxid + 1, self.snapshot_zxids)
        return gaps if is_whole else [*gaps, (after_zxid, up_to_zxid + 1)]

    def _compare(self, block: Block) -> None:
        """Compare a block with the txns that the index already has for its zxids."""
        known = dict(self.bodies(block.first_zxid - 1, block.last_zxid))
        for zxid, body in enumerate(block.bodies(), block.first_zxid):
            # Apache 3.9 logs an unparsable request as an error txn without a zxid of its own.
            if zxid not in known or (zxid == block.first_zxid and header_of(body).kind == ERROR):
                continue
            if is_same_txn(body, known[zxid]):
                self.report.warn(REPEATED)
                continue
            conflict = Conflict(zxid, self.blocks[self.between(zxid - 1, zxid).start].file, block.file)
            if all((each.first, each.second) != (conflict.first, conflict.second) for each in self.conflicts):
                self.conflicts.append(conflict)
                self.report.add(Kind.DAMAGED, f"{conflict}; the first one is shown")
            return

    def _scan(self, file: Path) -> Iterator[Block]:
        zxid = (zxid_in_name(file) or 1) - 1
        try:
            with file.open("rb") as content:
                header = content.read(FILE_HEADER_BYTES)
                if len(header) < FILE_HEADER_BYTES:
                    self.report.warn(f"{file.name} is cut short within its header")
                    return
                if int.from_bytes(header[:4]) == MAGIC:
                    self._check_version(int.from_bytes(header[4:8]), file, content)
                else:
                    self.report.add(Kind.REDUNDANT, f"{file.name} has a damaged header")
                at: int | None = FILE_HEADER_BYTES
                while at is not None:
                    for block, _ in read_blocks(file, content, at):
                        yield block
                        at = block.offset + block.size_bytes
                        zxid = block.last_zxid
                    at = self._skip(file, content, at, zxid)
        except OSError as error:
            self._add_flaw(zxid, f"{file} cannot be read after the txn {zxid:#x}: {error.strerror}")

    def _add_flaw(self, after_zxid: int, text: str) -> None:
        self._flaws.append(after_zxid)
        self.report.add(Kind.MISSING, text)

    def _check_version(self, version: int, file: Path, content: BinaryIO) -> None:
        """Report an unknown version in a log's header as damage, or raise if it means a newer format.

        Apache ignores the version. So it counts as a newer format only if two logs agree on it, or if no entry of the
        log can be read.
        """
        if version == FORMAT_VERSION:
            return
        if may_be_newer(version):
            is_foreign = any(content.read(_BODY_AT)) and _next_entry(content, 0) is None
            if is_foreign or version in self._odd_versions:
                check_version(version, file)
        self._odd_versions.add(version)
        self.report.add(
            Kind.REDUNDANT,
            f"{file.name} has a damaged header: file format {version} instead of {FORMAT_VERSION}. Apache ignores that",
        )

    def _skip(self, file: Path, content: BinaryIO, at: int, zxid: int) -> int | None:
        """Note why there is no entry at `at`, after the txn `zxid`, and return where the next one is."""
        head, trailer = Stop.read(content, at)
        # Data after this entry shows that the log went on. Only the newest log needs that check, because after any
        # other log, the next log shows whether a txn is missing.
        has_more = (zxid_in_name(file) or 0) == max(self._file_name_zxids) and _has_more(content)
        following = _next_entry(content, at)
        if _has_entry_at(content, at):  # A running server has appended to the log meanwhile.
            return None
        is_filled = any(head) and any(trailer)  # Both ends of an entry were written, so it is not merely torn.
        if not is_filled and at > FILE_HEADER_BYTES and zxid + 1 in self._file_name_zxids:
            if any(head) or following is not None:  # The server has restarted here, so none of this was acknowledged.
                self.report.warn(f"{file.name} is torn at byte {at}, and the next log continues it")
            return None
        if following is not None or is_filled or has_more:
            until = "its end" if following is None else f"byte {following}"
            text = f"{file.name} is corrupt from byte {at} to {until}; the txns there are left out"
            self._add_flaw(zxid, text)
        elif any(head):
            text = (
                f"{file.name} is {'torn' if trailer else 'cut short'} within the entry at byte {at};"
                " that txn, and any that followed it in this file, are left out"
            )
            if trailer:  # A crash leaves preallocated zeros there.
                self.report.warn(text)
            else:
                self._add_flaw(zxid, text)
        return following


def _entries(data: bytes) -> tuple[list[bytes], int, int]:
    """Return the bodies of the leading entries that are intact and consecutive, their last zxid, and their size."""
    bodies: list[bytes] = []
    at = last_zxid = 0
    size = len(data)
    unpack = _ENTRY.unpack_from
    last_at = size - _ENTRY.size
    while at < last_at:
        checksum, length, zxid = unpack(data, at)
        end = at + _BODY_AT + length
        # Stop at an entry that is malformed or incomplete, or whose zxid does not follow that of the entry before it.
        if length < HEADER_BYTES or end >= size or data[end] != _TRAILER or (at and zxid != last_zxid + 1):
            break
        body = data[at + _BODY_AT : end]
        if adler32(body) != checksum:
            break
        bodies.append(body)
        at = end + 1
        last_zxid = zxid
    return bodies, last_zxid, at


def _entries_at(content: BinaryIO, at: int, size_bytes: int) -> tuple[list[bytes], int, int]:
    """Return `_entries` for `size_bytes` bytes at offset `at`, or for the first entry there if that is longer."""
    content.seek(at)
    data = content.read(size_bytes)
    checksum = int.from_bytes(data[:_LENGTH_AT])
    length = int.from_bytes(data[_LENGTH_AT:_BODY_AT])
    if len(data) - _BODY_AT <= length and _is_intact(content, at + _BODY_AT, length, checksum):
        content.seek(at)
        data = content.read(_BODY_AT + length + 1)
    return _entries(data)


def _has_entry_at(content: BinaryIO, at: int) -> bool:
    bodies, _, _ = _entries_at(content, at, _BODY_AT)
    return bool(bodies)


def _is_intact(content: BinaryIO, at: int, length: int, checksum: int) -> bool:
    """Check a body in pieces, so that a damaged length costs no memory. Only the file's size limits a txn."""
    content.seek(at + length)
    if content.read(1) != b"B":
        return False
    content.seek(at)
    computed = 1  # Adler-32's initial value
    for left in range(length, 0, -_BLOCK_BYTES):
        computed = adler32(content.read(min(left, _BLOCK_BYTES)), computed)
    return computed == checksum


def _has_more(content: BinaryIO) -> bool:
    """Return whether the rest of the file has anything but zeros."""
    return any(data != bytes(len(data)) for data in iter(lambda: content.read(_BLOCK_BYTES), b""))


def _next_entry(content: BinaryIO, at: int) -> int | None:
    """Return the offset of the first intact entry at or after `at`, or None."""
    while True:
        content.seek(at)
        data = content.read(_BLOCK_BYTES + _BODY_AT)
        if not data:
            return None
        if data != bytes(len(data)):
            for match in _LIKE_AN_ENTRY.finditer(data):
                if _has_entry_at(content, at + match.start()):
                    return at + match.start()
        at += _BLOCK_BYTES
