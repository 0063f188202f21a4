"""Rewrites LMDB files row by row, so that they contain neither free pages nor remnants of deleted data.

LMDB leaves deleted data on free pages and between rows, and the unused part of a page may hold bytes that it wrote
elsewhere long ago. Only a new file is sure to be free of them. The old file stays in use until a rename replaces it.
Before that, the copy is read back from the disk and verified.
"""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from itertools import chain
from pathlib import Path
from typing import Final

import lmdb

from zkstore.errors import DamageError, StorageError
from zkstore.model import record as records_
from zkstore.model.tree import DIGEST_MASK
from zkstore.protocol.segment import Segment
from zkstore.storage import image_check, row_chunks, segment_table, tree_image
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.durable_files import (
    FULL_CODES,
    is_in_place,
    owner_only_opener,
    storage_errors,
    sync_directory,
    sync_file,
)
from zkstore.storage.lmdb_env import INITIAL_MAP_BYTES, Environment, from_lmdb_error
from zkstore.storage.lmdb_file.scan import Pause, Scan, ScannedFile
from zkstore.storage.lmdb_file.tables import tables
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.segment_table import SLICE_BYTES, SegmentTable
from zkstore.storage.tree_image import ImageMark

REWRITE_TEMP_NAME: Final = ".renewed"
"""The name of the temporary directory in which the new file is built, beside the old one."""

_BATCH_ZNODES: Final = 2_000
LOG_DATABASES: Final = (b"segments", b"meta")
_UNUSED_JOURNAL_KEY: Final = bytes(16)
"""Fills the key in each segment's header. Only the journal needs that key, to tell valid rows from stale ones."""


class LogEnvironment(Environment):
    """The log's environment, whose file can be replaced while other threads read and write."""

    @contextmanager
    def write_lock(self) -> Iterator[None]:
        """Block other writers for the duration of the block. Readers are not affected."""
        self.check_enabled()
        with self._write_lock:
            yield

    @property
    def is_in_place(self) -> bool:
        """Whether a start would find the open file."""
        return is_in_place(self.descriptor, self.path / "data.mdb")

    def restore_file(self) -> None:
        """Copy the open file back to its path, after it was deleted or moved, and use the copy. Raises StorageError."""
        draft = self.path / ".data.mdb.draft"
        with self.write_lock(), storage_errors(self.path):
            try:
                with open(draft, "wb", opener=owner_only_opener) as copy:
                    while block := os.pread(self.descriptor, SLICE_BYTES, copy.tell()):
                        copy.write(block)
                self.swap_file(draft)
            finally:
                draft.unlink(missing_ok=True)

    def swap_file(self, file: Path) -> None:
        """Replace this environment's file by `file`, which must be closed. The caller must hold `write_lock`.

        Raises StorageError. If the swap had already begun, the environment rejects all further writes.
        """
        with storage_errors(self.path):
            sync_file(file)
        with self._readers_excluded(), storage_errors(self.path), file.open("r+b", buffering=0) as new:
            map_bytes = INITIAL_MAP_BYTES if self.is_file_truncated else self.map_bytes
            try:
                file.rename(self.path / "data.mdb")
            except OSError as error:
                if error.errno not in FULL_CODES:  # Only a full disk is sure to have changed nothing.
                    self.disable_writes()
                raise
            try:
                self.size_bytes = 0  # The new file may be shorter, which `is_file_truncated` must not take for damage.
                # Other threads use the descriptor to check that the file exists, so it must stay valid throughout.
                os.dup2(new.fileno(), self.descriptor, inheritable=False)
                self._env.close()
                sync_directory(self.path)
                sync_directory(file.parent)
                opened = Environment(self.path, LOG_DATABASES, map_bytes=map_bytes, shared=True)
            except BaseException:
                self.disable_writes()
                raise
            self._env = opened._env
            self.databases = opened.databases
            self.size_bytes = opened.size_bytes
            os.close(opened.descriptor)


class LogRewriter:
    """Builds a new copy of the log's table in `path`. Call `catch_up` as often as needed, then `finish` and `close`.

    `catch_up` and `finish` verify what they have added, so that little is left to verify while appends wait.
    """

    def __init__(
        self, path: Path, source: SegmentTable, after: SegmentEnd, change: Callable[[Segment], Segment]
    ) -> None:
        shutil.rmtree(path, ignore_errors=True)
        self._env = Environment(path, LOG_DATABASES)
        self._table = SegmentTable(self._env, path)
        self._source = source
        self._change = change
        self._start = after
        self._end = after  # how far the source is copied
        self._verified = after  # how far the copy is verified

    @property
    def file(self) -> Path:
        """The new file."""
        return self._env.path / "data.mdb"

    def catch_up(self, pause: Pause) -> int:
        """Copy the segments that were appended since the last call, and return the bytes that they take.

        Raises StorageError if the source has been truncated since then, or if the copy is not intact.
        """
        before_bytes = self._table.used_bytes()
        self._copy(pause)
        self._verify({}, pause)
        return self._table.used_bytes() - before_bytes

    def finish(self, metadata: dict[bytes, bytes]) -> None:
        """Write the rows of the log's metadata. The source must not have changed since the last `catch_up` began."""
        if self._source.end != self._end:
            raise self._truncated()
        put_metadata(self._env, metadata)
        self._verify(metadata, lambda: None)

    def close(self) -> None:
        """Close the file, so that it can be moved into place."""
        self._env.close()

    def _copy(self, pause: Pause) -> None:
        size = 0
        batch: list[Segment] = []
        for segment in self._source.read(self._end.zxid, SLICE_BYTES):
            pause()
            if (segment.prev_zxid, segment.prev_crc) != self._end:
                raise self._truncated()
            self._end = SegmentEnd(segment.last_zxid, segment.crc)
            batch.append(self._change(segment))
            size += len(segment.data)
            if size >= SLICE_BYTES:
                self._table.put(batch, _UNUSED_JOURNAL_KEY)
                size = 0
                batch = []
        if batch:
            self._table.put(batch, _UNUSED_JOURNAL_KEY)

    def _verify(self, metadata: dict[bytes, bytes], pause: Pause) -> None:
        """Read back the metadata and the new segments. The first call, which has most of them, checks every page."""
        try:
            with ScannedFile(self.file, is_direct=True) as file:
                scan = Scan(file, in_key_order=True)
                scan.require_tables(LOG_DATABASES)
                if dict(scan.rows(b"meta")) != metadata:
                    raise file.damage("the log's metadata is not as it was written")
                if self._verified == self._start:
                    end = segment_table.check_chain(scan.rows(b"segments"), self._start, self.file, pause)
                    scan.finish()
                else:
                    scan.check_last_pages(b"segments")
                    table = tables(file, file.newest())[b"segments"]
                    slices = table.slices(row_chunks.key_of(self._verified.zxid + 1), leaves=1)
                    end = segment_table.check_chain(chain.from_iterable(slices), self._verified, self.file, pause)
                if end.zxid != self._end.zxid:
                    raise file.damage(f"its segments end at {end.zxid:#x}, and were written up to {self._end.zxid:#x}")
        except DamageError as error:
            raise _bad_copy(error) from error
        self._verified = end

    def _truncated(self) -> StorageError:
        return StorageError("the log was truncated during the rewrite; try again", where=self._env.path.parent)


def _bad_copy(error: DamageError) -> StorageError:
    """Return the error for a copy that has failed its check. A DamageError would have the intact original repaired."""
    return StorageError(
        f"a new copy was not intact, so the old file stays ({error.problem})", advice="Check the disk and memory"
    )


def put_metadata(env: Environment, rows: dict[bytes, bytes]) -> None:
    """Write rows into the table "meta" of a new log."""
    env.write(lambda batch: batch.cursor(db=env.databases[b"meta"]).putmulti(rows.items()))


def rewrite_checkpoint(checkpoint: Checkpoint, pause: Pause) -> None:
    """Replace the checkpoint's file by a new one with the same content. Raises the same as `rewrite_image`."""
    checkpoint.roll_back()  # An undo record applies only to the old file.
    temp_path = checkpoint.path / REWRITE_TEMP_NAME
    try:
        rewrite_image(checkpoint.path, temp_path, None, lambda _, record: record, pause)
        with storage_errors(checkpoint.path):
            sync_file(temp_path / "data.mdb")
            (temp_path / "data.mdb").rename(checkpoint.path / "data.mdb")
            sync_directory(checkpoint.path)
            sync_directory(temp_path)
    finally:
        shutil.rmtree(temp_path, ignore_errors=True)


def rewrite_image(
    path: Path,
    temp_path: Path,
    crc: int | None,
    forget: Callable[[bytes, bytes], bytes],
    pause: Pause,
) -> None:
    """Rewrite the tree image at `path` into `temp_path`, replacing each record by `forget(path, record)`.

    `crc` ties the new image to the log; None keeps the old CRC. The new image is verified.
    Raises DamageError, DiskFullError and StorageError.
    """
    shutil.rmtree(temp_path, ignore_errors=True)
    source = Environment(path, tree_image.DATABASES, read_only=True)
    try:
        mark = tree_image.read_mark(source)
        if mark is None:
            raise DamageError("there is no finished image", where=path)
        with closing(Environment(temp_path, tree_image.DATABASES, map_bytes=INITIAL_MAP_BYTES)) as target:
            digest = mark.digest + _copy_znodes(source, target, forget, pause)
            new_mark = mark._replace(digest=digest & DIGEST_MASK, crc=mark.crc if crc is None else crc)
            _copy_meta(source, target, new_mark)
        try:
            image_check.check(temp_path, new_mark, pause, is_direct=True)
        except DamageError as error:
            image_check.check(path, mark, pause)  # The damage may have been copied from the original.
            raise _bad_copy(error) from error
    except (lmdb.Error, StorageError) as error:
        shutil.rmtree(temp_path, ignore_errors=True)  # Half a copy would keep the disk full.
        if isinstance(error, StorageError):
            raise
        raise from_lmdb_error(error, path) from error
    finally:
        source.close()


def _copy_znodes(
    source: Environment,
    target: Environment,
    forget: Callable[[bytes, bytes], bytes],
    pause: Pause,
) -> int:
    """Copy all znodes, and return the change in the tree's digest."""
    difference = size = 0
    batch: list[tuple[bytes, bytes | None]] = []
    for path, record in tree_image.znodes(source):
        changed = forget(path, record)
        if changed is not record:
            difference += records_.digest_of(path, changed) - records_.digest_of(path, record)
        batch.append((path, changed))
        size += len(path) + len(changed)
        if len(batch) == _BATCH_ZNODES or size >= SLICE_BYTES:
            _put_znodes(target, batch)
            size = 0
            batch = []
            pause()
    _put_znodes(target, batch)
    return difference


def _put_znodes(target: Environment, znodes: list[tuple[bytes, bytes | None]]) -> None:
    target.write(lambda batch: tree_image.write_znodes(target, batch, znodes))


def _copy_meta(source: Environment, target: Environment, mark: ImageMark) -> None:
    sessions = tree_image.sessions(source)
    known = tree_image.read_counts(source, mark)
    target.write(lambda batch: tree_image.write_mark(target, batch, mark, sessions, known))
