"""The transaction log: makes segments durable in zxid order, and reads them back for recovery and for learners.

Segments are stored in their wire format. Each names the zxid and CRC of its predecessor, so the log is a chain
(`segment_chain`). `append` rejects a segment that would break the chain, and `read` verifies it again. The chain's
start is the zxid and CRC that precede the oldest segment. It is (0, 0) in a new log, and advances when history is
purged or a tree is installed from elsewhere.

`appender` makes new segments durable, first in the journal and then in the table. Readers see *unflushed* segments,
which are only in the journal so far, like any others. A segment that was truncated never comes back after a crash.

Start with `read`. Only one caller at a time may append, while other threads read and purge. The log also stores the few
values of `log_metadata`, such as a member's epochs.
"""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import chain
from operator import index
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgpack

from zkstore.common import failpoints, file_status, system
from zkstore.errors import DamageError, DiskFullError, StorageError
from zkstore.model.zxid import epoch_of
from zkstore.protocol.messages import ENROLLED, FRESH
from zkstore.protocol.segment import Segment
from zkstore.storage import envelope, journal_generation, journal_reader, segment_chain
from zkstore.storage.appender import Appender
from zkstore.storage.directory import check_format_version
from zkstore.storage.durable_files import make_directory, replace_file, storage_errors, sync_directory
from zkstore.storage.end_marker import EndMarker
from zkstore.storage.journal import Journal
from zkstore.storage.journal_generation import Generation, GenerationFile
from zkstore.storage.lmdb_env import INITIAL_MAP_BYTES
from zkstore.storage.lmdb_file import last_commit
from zkstore.storage.lmdb_rewrite import LOG_DATABASES, REWRITE_TEMP_NAME, LogEnvironment, LogRewriter
from zkstore.storage.log_metadata import Epochs, MetadataTable
from zkstore.storage.segment_chain import ADVICE, RewrittenRange, SegmentEnd
from zkstore.storage.segment_table import SLICE_BYTES, SegmentTable

FORMAT_VERSION: Final = 4
"""The log's format, which is also the first one that was released."""


class LogState(NamedTuple):
    """The log's state in memory, which its files must match. `metadata` has all rows of the table "meta"."""

    metadata: dict[bytes, bytes]
    start: SegmentEnd
    table_end: SegmentEnd
    unflushed: list[Segment]
    generation: Generation


class Log(Appender, MetadataTable):
    """The log and its metadata, stored in one LMDB environment and a journal.

    With `waits`, opening an existing log changes no file until `begin_writing`. So if recovery rejects the data, the
    operator finds it as it was.

    Attributes:
        start: the zxid and CRC that precede the oldest segment.
        rewritten: the range in which CRCs may differ between servers, after `forget` or `begin_ensemble`; or None.
        mended: the damage that was repaired when the log was opened. No write was lost to it.

    Raises FormatTooNewError, DamageError and StorageError.
    """

    def __init__(
        self, path: Path, *, map_bytes: int = INITIAL_MAP_BYTES, read_only: bool = False, waits: bool = False
    ) -> None:
        super().__init__(path)
        if not read_only and not file_status.exists(self._file):
            make_directory(path)
            journal_generation.create(path / "generation")
        self.mended = last_commit.prepare(self._file, read_only=read_only) if file_status.exists(self._file) else []
        self._env = LogEnvironment(
            path, LOG_DATABASES, map_bytes=map_bytes, shared=True, read_only=read_only, checks_pages=True
        )
        try:
            self._open()
            if not (read_only or waits):
                self.begin_writing()
        except StorageError:
            self._close_files()
            raise

    def _open(self) -> None:
        if self._env.is_blank:
            raise DamageError("there is nothing in this log", where=self.path, advice=ADVICE)
        with self._env.view() as view:  # Metadata has no checksum, so a scrub compares the file with this copy.
            self._metadata = dict(view.cursor(db=self._meta).iternext())
        if self._metadata:
            check_metadata(self._metadata, self.path)
        self._table = SegmentTable(self._env, self.path)
        self.start = self.stored_start()
        renewed = self._get(b"renewed")  # the stored name of `rewritten`
        self.rewritten = None if renewed is None else RewrittenRange(*renewed)
        found = journal_reader.decode(journal_reader.read(self.path), self._table.end)
        if found.loss is not None:
            raise found.loss
        self._generation = found.generation
        self.unflushed = found.segments
        self.end = self._table.end
        if self.unflushed:
            self.end = SegmentEnd(self.unflushed[-1].last_zxid, self.unflushed[-1].crc)
        self._journal_damage = found.damage

    def begin_writing(self) -> None:
        """Repair and flush the journal, and accept writes from now on. Raises StorageError."""
        if self._journal is not None:
            return
        failpoints.hit("log.open.found")
        shutil.rmtree(self.path / REWRITE_TEMP_NAME, ignore_errors=True)
        if self._journal_damage:
            self.replace_journal()
            self.mended += self._journal_damage
        else:
            self._journal = Journal(self.path / "journal")
            self._generation_file = GenerationFile(self.path / "generation")
        if not self._generation.is_closed:
            # Release 0.7.0 overwrote its epochs in place, and synced them later. If that release has crashed, the
            # epochs that were just read may be only in the page cache.
            with suppress(DiskFullError), storage_errors(self._file):
                system.sync_data(self._env.descriptor)
        if not self._metadata:
            # The enrolment says whether this server's vote counts. It is FRESH in a new log, and ENROLLED for a voter.
            new = {b"epochs": Epochs(accepted=0, current=0), b"start": SegmentEnd(0, 0), b"enrolment": FRESH}
            self._put({b"format_version": FORMAT_VERSION, **new})
        with suppress(DiskFullError):  # The next append retries it.
            self._end_generation()

    def mark_end_in(self, root: Path) -> None:
        """Rewrite the `end_marker` of this data directory, and keep it up to date from now on."""
        with self._journal_lock:
            self._end_marker = self._end_marker or EndMarker(root, self.path, self.store_id or b"")
            self._end_marker.reopen()
            self._mark_end()

    def close(self) -> None:
        """Flush the journal to the table, and close the files. Raises StorageError if the flush fails."""
        try:
            if self._generation_file is not None and self._env.allows_writes:
                failpoints.hit("log.close.before")
                self._end_generation(is_closing=True)
        finally:
            self._close_files()

    def abandon(self) -> None:
        """Close the files without flushing, as a crash would."""
        self._close_files()

    def _close_files(self) -> None:
        self._env.close()
        self._close_journal()
        if self._end_marker is not None:
            self._end_marker.close()

    def _close_journal(self) -> None:
        for file in (self._journal, self._generation_file):
            if file is not None:
                file.close()

    @property
    def _file(self) -> Path:
        return self.path / "data.mdb"

    # --- segments ---------------------------------------------------------------------------------

    def read(self, after_zxid: int) -> Iterator[Segment]:
        """Yield the segments after `after_zxid`, oldest first, and verify their CRCs and the chain.

        `after_zxid` must not be before `start`. If it is in the middle of a segment, that segment comes first. Segments
        that are appended during the iteration are included. Raises a DamageError that names the first untrusted zxid,
        also if a purge overtakes a slow reader.
        """
        return self._chain(after_zxid, SLICE_BYTES)

    @property
    def generation(self) -> int:
        """A number that changes whenever segments are truncated, or the log restarts."""
        return self._generation.number

    def stored_start(self) -> SegmentEnd:
        """Return `start` as it is on disk. During a purge in another thread, that changes before the attribute."""
        return self._table.start()

    def last(self) -> Segment | None:
        """Return the newest segment, verified, or None if the log is empty."""
        unflushed = self.unflushed
        return unflushed[-1] if unflushed else self._table.last()

    def read_some(self, after_zxid: int, bytes_max: int) -> list[Segment]:
        """Return the segments after `after_zxid` that fit into `bytes_max`, but at least one if there is any.

        Raises DamageError.
        """
        segments: list[Segment] = []
        size = 0
        for segment in self._chain(after_zxid, bytes_max):
            size += len(segment.data)
            if segments and size > bytes_max:
                break
            segments.append(segment)
            if size >= bytes_max:
                break
        return segments

    def end_at_or_before(self, zxid: int) -> SegmentEnd | None:
        """Return the last segment boundary at or before `zxid`, including `start`, or None if `start` is later."""
        if zxid >= self.end.zxid:
            return self.end
        if zxid <= self.start.zxid:
            return self.start if zxid == self.start.zxid else None
        if following := self.read_some(zxid, bytes_max=0):
            holder = following[0]  # This segment holds the next zxid, so its predecessor ends at the boundary.
            return SegmentEnd(holder.prev_zxid, holder.prev_crc)
        raise DamageError(f"a damaged key hides the segment after {zxid:#x}", where=self.path, advice=ADVICE)

    def crc_at(self, zxid: int) -> int | None:
        """Return the CRC at `zxid`, or None if `zxid` is neither the end of a segment nor the log's start."""
        if zxid == self.start.zxid:
            return self.start.crc
        if zxid == self.end.zxid:
            return self.end.crc
        segment = next(self.read(zxid - 1), None) if zxid > self.start.zxid else None
        return segment.crc if segment is not None and segment.last_zxid == zxid else None

    def drop_before(self, zxid: int, at_most: int, bytes_max: int | None = None) -> int:
        """Purge up to `at_most` segments that end at or before `zxid`, in one batch. The newest segment always stays.

        Returns how many were purged. That is fewer than `at_most` if no more qualify, or if `bytes_max` was reached.
        """
        if zxid >= self._table.end.zxid:  # Flush first, because the table never purges its own last segment.
            # On a full disk, only segments that are already in the table can be purged.
            with self._journal_lock, suppress(DiskFullError):
                self._flush()
        count, start = self._table.drop_before(zxid, at_most, bytes_max)
        if start is not None:
            self.start = start
        return count

    def truncate_after(self, zxid: int, known_crc: int | None = None) -> None:
        """Remove every segment after `zxid`, which must be the end of a segment or the log's start.

        A learner does this if its newest segments were never committed. Raises StorageError for any other `zxid`.
        With the `known_crc` at `zxid`, it works even if the segment there is damaged.
        """
        try:
            crc = self.crc_at(zxid)
        except DamageError:
            if known_crc is None:
                raise
            crc = known_crc
        if crc is None:
            raise StorageError(f"no segment ends at {zxid:#x}, so the log cannot be truncated there", where=self.path)
        with self._rolling_back():
            self._end_generation()  # Do this first, so that a crash cannot restore truncated segments from the journal.
            assert not self.unflushed, "the table has the whole log before it is truncated"
            self._table.drop_after(SegmentEnd(zxid, crc))
            self.end = self._table.end

    def restart(self, start: SegmentEnd) -> None:
        """Remove all segments, and continue at `start`, the position of a tree that was installed from elsewhere."""
        with self._rolling_back():
            self._end_generation()
            self._table.restart(start)
            self.start = self.end = start

    @contextmanager
    def _rolling_back(self) -> Iterator[None]:
        """Keep the end marker blank while the log's end or its epochs are lowered, so that it is never ahead."""
        with self._journal_lock:
            if self._end_marker is not None:
                self._end_marker.clear()
            yield
            self._mark_end()

    def _mark_end(self) -> None:
        if self._end_marker is not None:
            # Only an ensemble member's epochs are promises to others, so only those are checked at the next start.
            self._marked_epochs = Epochs(accepted=0, current=0) if self.ensemble_id is None else self.epochs
            self._end_marker.write(self._marked_epochs, self.end)

    def rewrite(
        self,
        change: Callable[[Segment], Segment],
        metadata: Callable[[], dict[bytes, Any]],
        pause: Callable[[], None] = lambda: None,
    ) -> None:
        """Rewrite the whole log atomically, replacing each segment by `change(segment)`, oldest first.

        `metadata` is called after the last segment, and returns the metadata to update. The chain must end as it did
        before. The rewrite needs as much free space as the log uses. Other threads may append concurrently, but must
        not purge. `pause` may sleep or raise, and is not called while appends wait. Raises DamageError, DiskFullError
        and StorageError.
        """
        temp_path = self.path / REWRITE_TEMP_NAME
        with ExitStack() as stack, storage_errors(self.path):
            stack.callback(shutil.rmtree, temp_path, ignore_errors=True)
            # Freeing a large file takes long. This descriptor puts that off until appends go on again.
            stack.callback(os.close, os.dup(self._env.descriptor))
            rewriter = stack.enter_context(closing(LogRewriter(temp_path, self._table, self.start, change)))
            # Copy while appends go on, until the rest is so small that appends can wait while it is copied.
            while rewriter.catch_up(pause) > SLICE_BYTES:
                pass
            with self.frozen() as state:
                self._flush()
                with self._env.write_lock():
                    rewriter.catch_up(lambda: None)
                    changed = metadata()
                    rewriter.finish(state.metadata | _packed(changed))
                    rewriter.close()
                    self._env.swap_file(rewriter.file)
                self._metadata |= _packed(changed)
                if changed.get(b"renewed"):
                    self.rewritten = RewrittenRange(*changed[b"renewed"])
                # Old records in the journal may still hold the data that was to be erased.
                with storage_errors(self._writable_journal.path):
                    self._writable_journal.wipe()

    def begin_ensemble(self, ensemble_id: bytes, first_zxid: int) -> None:
        """Join, as a voter, a new ensemble whose own history begins at `first_zxid`.

        Its servers have different segments before that zxid, so a learner with an older log gets a snapshot.
        """
        epoch = epoch_of(first_zxid)
        renewed = RewrittenRange(after_zxid=0, before_zxid=first_zxid)
        metadata = {b"epochs": Epochs(epoch, epoch), b"enrolment": ENROLLED, b"ensemble_id": ensemble_id}
        self._put({**metadata, b"renewed": renewed})
        self.rewritten = renewed

    def used_bytes(self) -> int:
        """Return the bytes that segments use in the table and the journal. The file also has free pages."""
        return self._table.used_bytes() + sum(len(segment.data) for segment in self.unflushed)

    def added_bytes(self) -> int:
        """Return what `used_bytes` would be if nothing had been removed since the log was opened."""
        return self.used_bytes() + self._table.freed_bytes

    # --- for `scrub` and `repair` -----------------------------------------------------------------

    @contextmanager
    def frozen(self) -> Iterator[LogState]:
        """Block appends, truncations and metadata changes, but not a purge. Leave the block soon: writes wait."""
        with self._journal_lock:
            metadata = self._metadata | _packed({b"start": self.start})
            yield LogState(metadata, self.start, self._table.end, list(self.unflushed), self._generation)

    @property
    def table_file(self) -> LogEnvironment:
        """The table's open file."""
        return self._env

    @property
    def is_journal_in_place(self) -> bool:
        """Whether a start would find the open journal and generation file."""
        return all(file.is_in_place for file in (self._journal, self._generation_file) if file is not None)

    def replace_table(self, file: Path) -> None:
        """Switch to another LMDB file, whose table has the same end. The log must be `frozen`. Raises StorageError."""
        with self._env.write_lock():
            self._env.swap_file(file)
        old = self._table
        self._table = SegmentTable(self._env, self.path)
        self._table.freed_bytes = old.freed_bytes + old.used_bytes() - self._table.used_bytes()
        self.start = self.stored_start()

    def replace_journal(self) -> None:
        """Write the journal and its generation from memory into new files. Raises StorageError.

        Each new file is equivalent to an intact old one, so any mix of them that a crash leaves is valid.
        """
        with self.frozen() as state, storage_errors(self.path), ExitStack() as unused:
            self._env.check_enabled()
            key = state.generation.key
            journal_draft = self.path / ".journal.new"
            generation_draft = self.path / ".generation.new"
            journal_draft.unlink(missing_ok=True)
            journal_ = unused.enter_context(closing(Journal(journal_draft)))
            journal_.begin(state.generation.number)
            journal_.write(key, envelope.wrap_all(state.unflushed, key))
            replace_file(generation_draft, journal_generation.content_of(state.generation))
            generation = unused.enter_context(closing(GenerationFile(generation_draft)))
            try:
                journal_.path = journal_draft.rename(self.path / "journal")
                generation.path = generation_draft.rename(self.path / "generation")
                sync_directory(self.path)
            except FileNotFoundError:
                raise  # The directory is being deleted, and `missing_files` tries again.
            except OSError:
                self._env.disable_writes()  # It is unknown which files the next start finds.
                raise
            unused.pop_all()
            self._close_journal()
            self._journal = journal_
            self._generation_file = generation

    # --- internals ----------------------------------------------------------------------------------

    @property
    def _meta(self) -> Any:
        return self._env.databases[b"meta"]

    def _put(self, values: dict[bytes, Any]) -> None:
        rows = _packed(values)

        def put_all(batch: Any) -> None:
            for name, value in rows.items():
                batch.put(name, value, db=self._meta)

        marked = self._marked_epochs
        accepted, current = values.get(b"epochs", marked)
        is_lowered = accepted < marked.accepted or current < marked.current
        with self._rolling_back() if is_lowered else self._journal_lock:
            with storage_errors(self.path):
                failpoints.hit("log.facts.before_write")
            self._env.write(put_all)
            self._metadata |= rows
            self._mark_end()
        failpoints.hit("log.facts.after_sync")

    def _chain(self, after_zxid: int, slice_bytes: int) -> Iterator[Segment]:
        """Implement `read`. A concurrent flush is safe, because segments reach the table before leaving `unflushed`."""
        previous: SegmentEnd | None = None
        may_have_more = True
        while may_have_more:
            may_have_more = False
            unflushed = self.unflushed  # Take it before the table is read, or a segment could move there unseen.
            for segment in chain(self._table.read(after_zxid, slice_bytes), unflushed):
                if previous is not None and segment.last_zxid <= previous.zxid:
                    continue
                if previous is not None:
                    segment_chain.check(previous, segment, self.path)
                elif segment.prev_zxid > after_zxid:
                    raise segment_chain.missing(after_zxid, segment, self.path)
                previous = SegmentEnd(segment.last_zxid, segment.crc)
                if segment.last_zxid > after_zxid:
                    after_zxid = segment.last_zxid
                    may_have_more = True  # More may be appended while the caller handles this segment.
                    yield segment


def check_metadata(rows: dict[bytes, bytes], path: Path) -> None:
    """Raise DamageError if a row of the metadata is missing or malformed, and FormatTooNewError for another format.

    Using a default instead would be unsafe: a member could forget the epoch that it has promised.
    """
    try:
        values = {name: msgpack.unpackb(row) for name, row in rows.items()}
        check_format_version(values[b"format_version"], FORMAT_VERSION, path, oldest=FORMAT_VERSION)
        pairs = [values[b"epochs"], values[b"start"]]
        # These are the stored names of `discarded_zxids` and `rewritten`.
        pairs += [values[name] for name in (b"given_up", b"renewed") if values.get(name)]
        numbers = [number for first, second in pairs for number in (first, second)]
        numbers.append(values.get(b"settled_epoch", 0))
        are_in_range = all(0 <= index(number) < 1 << 63 for number in numbers)  # `index` rejects all but integers.
        if not are_in_range or not FRESH <= values[b"enrolment"] <= ENROLLED:
            raise ValueError("a number is out of range")
        if list(values) != sorted(values):
            raise ValueError("the names are out of order")
    except (KeyError, TypeError, ValueError) as error:
        raise DamageError(
            f"the log's metadata is corrupt ({error!r})", where=path / "data.mdb", advice=ADVICE
        ) from error


def _packed(values: dict[bytes, Any]) -> dict[bytes, bytes]:
    return {name: msgpack.packb(value) for name, value in values.items()}
