"""The part of the `log` that makes new segments durable.

An append is durable once it is in the `journal`, the WAL. From there, segments are flushed in batches to the
`segment_table` in LMDB. Until then they are called *unflushed*.

Large values skip the journal, so that they are written only once. But an LMDB commit needs two syncs. So if a sync
takes longer than writing the data a second time, large values use the journal after all.

Invariants:

- The table's segments, followed by `unflushed`, form one chain up to `end`.
- Each segment up to `end` is synced, in the table or in the journal. So the journal is reused only after a flush.
- A segment that was rejected for a full disk never comes back after a crash.

For example, the table ends at zxid 100, and three appends put the txns 101 to 130 into the journal, with one sync each.
A fourth append does not fit there. So all four go into the table in one batch, and the journal is rewound. Its old
records stay in the file, but recovery skips them, because the table already has their zxids.
"""

import time
from collections import deque
from collections.abc import Sequence
from pathlib import Path
from threading import RLock
from typing import Final

from zkstore.common import failpoints
from zkstore.errors import DiskFullError, StorageError
from zkstore.limits import CLOUD_DISK_BYTES_PER_MS
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.segment import Segment
from zkstore.storage import envelope
from zkstore.storage.durable_files import storage_errors, to_storage_error
from zkstore.storage.end_marker import EndMarker
from zkstore.storage.journal import Journal
from zkstore.storage.journal_generation import Generation, GenerationFile
from zkstore.storage.lmdb_rewrite import LogEnvironment
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.segment_table import SegmentTable

_LARGE_BYTES: Final = 64 << 10
"""An append skips the journal if its txns are this large on average.

The overhead of an LMDB commit is about half this size.
"""

_SLOW_SYNC_S: Final = 0.002  # If a sync is quicker than this, large values always skip the journal.
# The assumed speed of writing the data a second time. It is lower than a disk's real speed, because the resulting time
# is compared with measured sync times, which include the writing of the first copy.
_COPIED_BYTES_PER_S: Final = 0.75 * CLOUD_DISK_BYTES_PER_MS * 1000
_TIMED_APPENDS: Final = 8  # The sync time is the minimum over this many large appends. Some may have waited for a CPU.


@compiled
class Appender:
    """The base class of `Log`, which opens the files, and sets the attributes that describe them.

    Attributes:
        end: the end of the newest segment, or the log's start if it is empty.
        unflushed: the newest segments, which are only in the journal so far. A flush replaces the list.
    """

    __slots__ = (
        "_end_marker", "_env", "_generation", "_generation_file", "_journal", "_journal_lock", "_marked_epochs",
        "_must_end_generation", "_syncs_s", "_table", "end", "path", "unflushed",
    )  # fmt: skip

    _env: LogEnvironment
    _table: SegmentTable
    _generation: Generation
    end: SegmentEnd

    def __init__(self, path: Path) -> None:
        self.path = path
        self.unflushed: list[Segment] = []
        self._generation_file: GenerationFile | None = None
        self._journal: Journal | None = None
        self._end_marker: EndMarker | None = None
        self._marked_epochs = Epochs(accepted=0, current=0)
        self._journal_lock = RLock()
        self._must_end_generation: bool = False
        self._syncs_s = deque([0.0], _TIMED_APPENDS)

    @compiled
    def append(self, segments: Sequence[Segment]) -> None:
        """Append segments to the log. They are durable when this returns.

        Raises DiskFullError, after which the log is unchanged and accepts appends again once there is space. Raises
        StorageError if a segment does not continue the chain, or if the disk fails. After a disk failure, recovery may
        or may not find the segments.
        """
        end_zxid, end_crc = self.end
        size: i64 = 0
        txns: i64 = 0
        segment: Segment
        for segment in segments:
            if segment.prev_zxid != end_zxid or segment.prev_crc != end_crc:
                raise StorageError(
                    f"the segment from {segment.first_zxid:#x} continues {segment.prev_zxid:#x},"
                    f" crc {segment.prev_crc:08x}; the log ends at {end_zxid:#x}, crc {end_crc:08x}",
                    where=self.path,
                )
            end_zxid, end_crc = segment.last_zxid, segment.crc
            size += envelope.ENVELOPE_BYTES + len(segment.data)
            txns += end_zxid - segment.first_zxid + 1

        end = SegmentEnd(end_zxid, end_crc)
        if size >= _LARGE_BYTES * txns:
            self._append_large(segments, size, end)
        else:
            self._store(segments, size, end, may_use_journal=True)
        failpoints.hit("log.append.after_sync")

    def _append_large(self, segments: Sequence[Segment], size: int, end: SegmentEnd) -> None:
        """Store large values in the way that has been faster lately, and measure the disk again."""
        began_s = time.perf_counter()
        syncs = self._store(segments, size, end, may_use_journal=self._is_worth_copying(size))
        self._syncs_s.append((time.perf_counter() - began_s) / syncs)

    @compiled
    def _store(self, segments: Sequence[Segment], size: i64, end: SegmentEnd, *, may_use_journal: bool) -> i64:
        """Make segments durable whose rows have `size` bytes. Return the number of syncs that it took."""
        with self._journal_lock:
            if self._must_end_generation:
                # It is unknown which generation is on disk, so recovery might ignore a record with the current key.
                self._end_generation()
            journal_: Journal | None = self._journal
            if journal_ is not None and self._env.allows_writes and may_use_journal and journal_.has_room(size):
                self._write_ahead(journal_, segments)
                self.unflushed.extend(segments)
                syncs = 1
            else:
                self._flush(segments)
                syncs = 2
            self.end = end
            if self._end_marker is not None:
                # This must follow the sync. A marker that is ahead of the log would look like lost writes.
                self._end_marker.write(self._marked_epochs, end)
        return syncs

    @property
    def _writable_journal(self) -> Journal:
        """The journal, which `Log.begin_writing` opens."""
        assert self._journal is not None, "the log is not open for writing"
        return self._journal

    def _is_worth_copying(self, size: int) -> bool:
        """Return whether writing `size` bytes to the journal as well costs less than an LMDB commit's second sync."""
        return min(self._syncs_s) >= max(_SLOW_SYNC_S, size / _COPIED_BYTES_PER_S)

    @compiled
    def _write_ahead(self, journal_: Journal, segments: Sequence[Segment]) -> None:
        """Write segments to the journal. Raises DiskFullError and StorageError, as `append` does."""
        key = self._generation.key
        try:
            journal_.write(key, envelope.wrap_all(segments, key), self._env.descriptor)
        except OSError as error:
            if isinstance(error, FileNotFoundError):
                self._env.check_writable()
            failpoints.hit("log.append.after_failure")
            failure = to_storage_error(error, journal_.path)
            if not isinstance(failure, DiskFullError):
                # After a failed sync the kernel may drop the data, and let the next sync succeed. A retry is unsafe.
                self._env.disable_writes()
            elif journal_.is_in_doubt:
                self._invalidate_failed_append()
            raise failure from error

    def _invalidate_failed_append(self) -> None:
        """End the generation, so that recovery ignores a failed append that may have reached the journal anyway.

        If that fails too, this raises StorageError and the log rejects all further writes.
        """
        try:
            self._end_generation()
        except DiskFullError as error:
            self._env.disable_writes()
            raise StorageError(f"what is on disk is unknown: {error}") from error

    def _flush(self, more: Sequence[Segment] = ()) -> None:
        """Write the unflushed segments, and `more`, to the table in one batch. Then rewind the journal.

        Raises DiskFullError, which changes nothing, and StorageError.
        """
        segments = [*self.unflushed, *more]
        if segments:
            self._table.put(segments, self._generation.key)
            self.unflushed = []  # Use a new list, so that a thread that still reads the old one misses nothing.
        self._writable_journal.rewind()

    def _end_generation(self, *, is_closing: bool = False) -> None:
        """Flush the journal and begin a new generation, which invalidates all records in the journal.

        After DiskFullError, the next append retries this first. After any other StorageError, the log rejects all
        further writes.
        """
        with self._journal_lock:
            journal_, file = self._writable_journal, self._generation_file
            assert file is not None, "the generation file is opened with the journal"
            self._must_end_generation = True
            self._flush()
            try:
                # Update the journal first: if it is one generation ahead, recovery knows that the table is complete.
                with storage_errors(journal_.path):
                    journal_.begin(self._generation.number + 1)
                self._generation = file.write_next(self._generation, is_closed=is_closing)
            except DiskFullError:
                raise
            except StorageError:
                self._env.disable_writes()
                raise
            self._must_end_generation = False


use_compiled(__name__)
