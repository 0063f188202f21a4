"""Reads a backup file, which holds one tree image, or two images and the log between them.

Blocks are read and verified one at a time, so memory does not grow with the file.

A *tree image* is a whole tree at one zxid.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from functools import lru_cache, partial
from itertools import pairwise
from operator import attrgetter, itemgetter
from pathlib import Path
from typing import BinaryIO, Final

from zkstore.errors import DamageError, DirectoryUnusableError
from zkstore.model import zxid as zxids
from zkstore.model.tree import SessionRecord
from zkstore.offline.inspection import backup_format
from zkstore.offline.inspection.backup_format import SEGMENTS, ZNODES, ImageEntry, Index, LogEntry
from zkstore.offline.inspection.directory_info import time_ms_at
from zkstore.offline.inspection.protocols import SegmentLog
from zkstore.offline.inspection.source_info import ImageInfo, SourceInfo, ZxidRange
from zkstore.offline.inspection.view import Opener
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage.lmdb_file.page_file import Rows
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.tree_image import ImageMark, TreeCounts

MAGIC: Final = backup_format.NAME
"""The first bytes of every backup, whatever its format version."""

_BLOCKS_CACHED = 4
_FIRST: Final = itemgetter(0)  # The index lists each block as (first path or zxid, offset).


def open_backup(path: Path) -> tuple[SourceInfo, list[tuple[int, Opener]], SegmentLog | None]:
    """Open a backup, and return its info, images and log. Raises DamageError, FormatTooNewError and StorageError."""
    with _open(path) as file:
        index = backup_format.read_index(file, path)
        version = backup_format.format_of(file)
    images: list[tuple[int, Opener]] = [(entry.zxid, partial(BackupImage, path, entry)) for entry in index.images]
    log = None if index.log is None or not index.log.blocks else BackupLog(path, index, index.log)
    return _source_info(path, index, version, log), images, log


class BackupImage:
    """A `TreeImage` that is read from a backup file."""

    def __init__(self, path: Path, entry: ImageEntry) -> None:
        self._path = path
        self._entry = entry
        self._file = _open(path)
        self.mark = ImageMark(entry.zxid, entry.digest, entry.crc)
        self.counts: TreeCounts | None = TreeCounts(entry.znodes, entry.data_bytes, entry.ephemerals)

    @property
    def name(self) -> str:
        return f"backup of {zxids.text(self.mark.zxid)}"

    def sessions(self) -> dict[int, SessionRecord]:
        return {number: SessionRecord(*session) for number, session in self._entry.sessions.items()}

    def get_many(self, paths: Iterable[bytes]) -> Iterator[bytes | None]:
        blocks = self._entry.blocks
        read_at = -1
        rows = dict[bytes, bytes]()
        for path in paths:
            number = bisect_right(blocks, path, key=_FIRST) - 1
            if number < 0:
                yield None
                continue
            _, at = blocks[number]
            if at != read_at:
                rows = dict(self._block(at))
                read_at = at
            yield rows.get(path)

    def slices(self, start: bytes, stop: bytes | None, leaves: int, damage: list[DamageError] | None) -> Iterator[Rows]:
        blocks = self._entry.blocks
        number = max(bisect_right(blocks, start, key=_FIRST) - 1, 0)
        for first, at in blocks[number:]:
            if stop is not None and first >= stop:
                return
            try:
                rows = [
                    (path, record)
                    for path, record in self._block(at)
                    if path >= start and (stop is None or path < stop)
                ]
            except DamageError as error:
                if damage is None:
                    raise
                damage.append(error)
                continue
            if rows:
                yield rows

    def close(self) -> None:
        self._file.close()

    def _block(self, at: int) -> Rows:
        content = backup_format.read(self._file, at, ZNODES, self._path)
        return [(path, record) for path, record in content]


class BackupLog:
    """A `SegmentLog` that is read from a backup file."""

    def __init__(self, path: Path, index: Index, entry: LogEntry) -> None:
        self._path = path
        self._entry = entry
        self._file = _open(path)
        self._block = lru_cache(_BLOCKS_CACHED)(self._read_block)  # Reading backwards needs a block several times.
        self.start = SegmentEnd(*entry.start)
        self.end = SegmentEnd(*entry.end)
        self.epochs = Epochs(*index.epochs)
        self.ensemble_id = index.ensemble_id

    def segments(
        self, after_zxid: int, up_to_zxid: int, *, damage: list[DamageError] | None = None
    ) -> Iterator[Segment]:
        blocks = self._entry.blocks
        number = max(bisect_right(blocks, after_zxid, key=_FIRST) - 1, 0)
        for first, at in blocks[number:]:
            if first > up_to_zxid:
                return
            try:
                block = self._block(at)
            except DamageError as error:
                if damage is None:
                    raise
                damage.append(error)
                continue
            for segment in block:
                if segment.last_zxid > after_zxid and segment.first_zxid <= up_to_zxid:
                    yield segment

    def segment_at(self, zxid: int) -> Segment | None:
        blocks = self._entry.blocks
        number = bisect_right(blocks, zxid, key=_FIRST) - 1
        if number < 0:
            return None
        _, at = blocks[number]
        block = self._block(at)
        return block[bisect_right(block, zxid, key=attrgetter("first_zxid")) - 1]

    def close(self) -> None:
        self._block.cache_clear()
        self._file.close()

    def _read_block(self, at: int) -> list[Segment]:
        return [segments_.decode(data) for data in backup_format.read(self._file, at, SEGMENTS, self._path)]


def _open(path: Path) -> BinaryIO:
    try:
        return path.open("rb")
    except OSError as error:
        raise DirectoryUnusableError(
            f"cannot be read: {error.strerror}", where=path, advice="Check its owner and mode"
        ) from error


def _source_info(path: Path, index: Index, version: int, log: BackupLog | None) -> SourceInfo:
    size = path.stat().st_size
    sizes = _sizes(index, size)
    info = SourceInfo(path, "backup", formats={"backup": version}, store_id=index.store_id)
    info.ensemble_id = "" if index.ensemble_id is None else index.ensemble_id.hex()
    info.epochs = Epochs(*index.epochs)
    info.committed_zxid = index.committed_zxid
    info.made_ms = index.made_ms
    info.snapshots = [
        ImageInfo("snapshot", path, one.zxid, one.digest, one.crc, one.znodes, one.data_bytes, one.ephemerals, used)
        for one, used in zip(index.images, sizes, strict=False)
    ]
    newest = index.images[-1]
    info.start = info.end = SegmentEnd(newest.zxid, newest.crc)
    info.last_time_ms = None if index.log is None else index.log.last_time_ms
    if index.log is not None and log is not None:
        info.start = log.start
        info.has_segments = bool(index.log.blocks)
        info.log_used_bytes = info.log_file_bytes = sizes[-1] if info.has_segments else 0
        info.first_time_ms = index.log.first_time_ms
        if log.end.zxid > newest.zxid:  # The last segment extends past the backup's zxid.
            info.last_time_ms = time_ms_at(log, newest.zxid)
    info.reach = [ZxidRange(info.start.zxid, info.end.zxid)]
    info.total_bytes = size
    return info


def _sizes(index: Index, size: int) -> list[int]:
    """Return the size of each image, and then of the log. The index counts towards the last part in the file."""
    first_blocks: list[tuple[bytes | int, int]] = [image.blocks[0] for image in index.images]
    if index.log is not None and index.log.blocks:
        first_blocks.append(index.log.blocks[0])
    begins = [offset for _, offset in first_blocks]
    ends = dict(pairwise([*sorted(begins), size]))
    return [ends[begin] - begin for begin in begins]
