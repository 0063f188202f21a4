"""The LMDB table that stores the log's segments, each in its envelope and keyed by its first zxid.

Long rows are split by `row_chunks`. The table takes whole batches and knows nothing about the journal. Reads may run
concurrently with writes, and use short views so that no reader keeps the map from growing. Every read is verified, and
every write is durable when the call returns.

An *envelope* is a short header (see `envelope`). A *batch* is LMDB's write transaction, and a *view* its read
transaction.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import msgpack

from zkstore.common import failpoints
from zkstore.errors import DamageError
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage import envelope, row_chunks, segment_chain
from zkstore.storage.lmdb_env import Environment, lmdb_error
from zkstore.storage.segment_chain import SegmentEnd

SLICE_BYTES: Final = 4 << 20
"""The most that is read in one view. It bounds how long a reader blocks map growth and holds up the event loop."""

_SLICE_SEGMENTS: Final = 256


class SegmentTable:
    """The table "segments" of `env`. The start of its chain is stored in the table "meta".

    Attributes:
        end: the end of the newest segment, or the chain's start if the table is empty.
        freed_bytes: by how much removals have lowered `used_bytes`.
    """

    def __init__(self, env: Environment, path: Path) -> None:
        self._env = env
        self._path = path
        self.freed_bytes = 0
        with env.view() as view:
            self._used_bytes = env.bytes_in(view, b"segments")
        newest = self.last()
        self.end = self.start() if newest is None else SegmentEnd(newest.last_zxid, newest.crc)

    # Look these up within each view or batch, because the environment's file may be replaced between two of them.
    @property
    def _segments(self) -> Any:
        return self._env.databases[b"segments"]

    @property
    def _meta(self) -> Any:
        return self._env.databases[b"meta"]

    def start(self) -> SegmentEnd:
        """Return the zxid and CRC that precede the oldest segment."""
        with self._env.view() as view:
            value = view.get(b"start", db=self._meta)
        return SegmentEnd(0, 0) if value is None else SegmentEnd(*msgpack.unpackb(value))

    def used_bytes(self) -> int:
        """Return the size of the pages that hold segments. Freed pages stay in the file, and are reused."""
        return self._used_bytes

    # --- reading ----------------------------------------------------------------------------------

    def last(self) -> Segment | None:
        """Return the newest segment, verified, or None if the table is empty."""
        with self._env.view() as view:
            cursor = view.cursor(db=self._segments)
            if not cursor.last():
                return None
            cursor.set_range(_row_key(cursor))
            # A damaged key may send the cursor to an older row that looks sound. So read on, and keep the last row.
            (row,) = deque(row_chunks.joined(cursor.iternext()), maxlen=1)
        return self._decoded(*row)

    def read(self, after_zxid: int, slice_bytes: int) -> Iterator[Segment]:
        """Yield the segments that hold zxids after `after_zxid`, reading about `slice_bytes` per view."""
        while batch := self._slice(after_zxid, slice_bytes):
            before_zxid = after_zxid
            for key, stored in batch:
                segment = self._decoded(key, stored)
                after_zxid = max(after_zxid, segment.last_zxid)
                yield segment
            if after_zxid == before_zxid:  # Damage hides the next row, so another read would not get any further.
                return

    def _slice(self, after_zxid: int, bytes_max: int) -> list[tuple[bytes, bytes]]:
        """Read some rows in one short view, starting with the one that holds the first zxid after `after_zxid`."""
        rows: list[tuple[bytes, bytes]] = []
        if after_zxid >= self.end.zxid:
            return rows
        size = 0
        with self._env.view() as view:
            cursor = view.cursor(db=self._segments)
            if not self._seek(cursor, after_zxid + 1):
                return rows
            for key, stored in row_chunks.joined(cursor.iternext()):
                rows.append((key, stored))
                size += len(stored)
                if len(rows) == _SLICE_SEGMENTS or size >= bytes_max:
                    break
        return rows

    def _seek(self, cursor: Any, zxid: int) -> bool:
        """Move the cursor to the segment that holds `zxid`, or else to the next one, or else to the last one.

        Returns False if the table is empty.
        """
        wanted = row_chunks.key_of(zxid)
        if cursor.set_range(wanted):
            first_key = _row_key(cursor)
            if first_key == wanted or self._decoded(*_row_at(cursor)).prev_zxid < zxid:
                return bool(cursor.set_range(first_key))
            cursor.set_range(first_key)
            if not cursor.prev():  # The segment that holds `zxid` starts earlier.
                return bool(cursor.first())
        elif not cursor.last():
            return False
        return bool(cursor.set_range(_row_key(cursor)))

    def _decoded(self, key: bytes, stored: bytes) -> Segment:
        return decode_row(key, stored, self._path)

    # --- writing: each method may raise DiskFullError, which changes nothing, and StorageError ----

    def put(self, segments: Sequence[Segment], key: bytes) -> None:
        """Append segments, in envelopes with the generation key `key`."""
        rows = [
            row for each in segments for row in row_chunks.split(each.first_zxid, each.data, envelope.header(each, key))
        ]

        def put_all(batch: Any) -> None:
            """Write all rows in one batch. Zxids only grow, so LMDB can append them."""
            failpoints.hit("log.settle.before_write", lmdb_error)
            _, added = batch.cursor(db=self._segments).putmulti(rows, append=True)
            if added != len(rows):  # LMDB silently skips a row whose key is not above the last one.
                raise segment_chain.damage("the table's last key is too high", segments[0].first_zxid, self._path)
            failpoints.hit("log.settle.before_sync", lmdb_error)

        self._write(put_all)
        failpoints.hit("log.settle.after_sync")
        self.end = SegmentEnd(segments[-1].last_zxid, segments[-1].crc)

    def drop_before(self, zxid: int, at_most: int, bytes_max: int | None = None) -> tuple[int, SegmentEnd | None]:
        """Purge up to `at_most` segments that end at or before `zxid`. The newest segment always stays.

        This stops early once `bytes_max` have been freed. Returns how many segments were purged, and the chain's new
        start, or None if the start is unchanged.
        """
        next_zxid_key = row_chunks.key_of(zxid + 1)

        def drop(batch: Any) -> tuple[int, SegmentEnd | None]:
            """Delete the rows and store the new start in the same batch."""
            failpoints.hit("log.drop.before_write", lmdb_error)
            cursor = batch.cursor(db=self._segments)
            count = size = 0
            has_row = cursor.first()
            while has_row and count < at_most and (bytes_max is None or size < bytes_max):
                oldest = _row_key(cursor)
                if not cursor.set_range(row_chunks.after(oldest)):
                    break
                # Most rows need not be decoded: if the next segment starts at or before `zxid` + 1, this one ends at or
                # before `zxid`.
                if _row_key(cursor) > next_zxid_key and self._decoded(*_row_at(cursor)).prev_zxid > zxid:
                    break
                cursor.set_range(oldest)
                while _row_key(cursor) == oldest:
                    cursor.delete()  # This also moves the cursor to the next chunk.
                    size += row_chunks.CHUNK_BYTES
                count += 1
            if not count:
                return 0, None
            cursor.first()
            oldest_left = self._decoded(*_row_at(cursor))
            start = SegmentEnd(oldest_left.prev_zxid, oldest_left.prev_crc)
            batch.put(b"start", msgpack.packb(start), db=self._meta)
            failpoints.hit("log.drop.before_sync", lmdb_error)
            return count, start

        dropped = self._write(drop)
        failpoints.hit("log.drop.after_sync")
        return dropped

    def drop_after(self, end: SegmentEnd) -> None:
        """Remove every segment after `end`, which is the end of a segment or the start of the chain."""

        def drop(batch: Any) -> None:
            """Delete the segments in one batch, however many there are, so that a crash cannot leave a gap."""
            failpoints.hit("log.cut.before_write", lmdb_error)
            cursor = batch.cursor(db=self._segments)
            has_row = cursor.set_range(row_chunks.key_of(end.zxid + 1))
            while has_row:
                cursor.delete()
                has_row = bool(cursor.key())
            failpoints.hit("log.cut.before_sync", lmdb_error)

        self._write(drop)
        failpoints.hit("log.cut.after_sync")
        self.end = end

    def restart(self, start: SegmentEnd) -> None:
        """Remove all segments, and make `start` the start of the chain."""

        def replace(batch: Any) -> None:
            """Empty the table and store the new start in the same batch."""
            failpoints.hit("log.restart.before_write", lmdb_error)
            batch.drop(self._segments, delete=False)
            batch.put(b"start", msgpack.packb(start), db=self._meta)

        self._write(replace)
        failpoints.hit("log.restart.after_sync")
        self.end = start

    def _write[T](self, change: Callable[[Any], T]) -> T:
        """Run a write batch, and record the table's size. `used_bytes` then never has to read a damaged file."""

        def measured(batch: Any) -> tuple[int, T, int]:
            before = self._env.bytes_in(batch, b"segments")
            result = change(batch)
            return before, result, self._env.bytes_in(batch, b"segments")

        before, result, after = self._env.write(measured)
        self._used_bytes = after
        self.freed_bytes += max(0, before - after)
        return result


def decode_row(key: bytes, stored: bytes, where: Path) -> Segment:
    """Return the segment in a row of the table. Raises DamageError."""
    if len(key) != row_chunks.KEY_BYTES:
        message = f"a segment is stored under {key!r}, which is not a zxid"
        raise DamageError(message, where=where, advice=segment_chain.ADVICE)
    zxid = row_chunks.zxid_of(key)
    try:
        segment = segments_.decode(envelope.unwrap(stored))
    except DamageError as error:
        raise segment_chain.damage(str(error), zxid, where) from error
    if segment.first_zxid != zxid:
        message = f"the segment stored under {zxid:#x} begins at {segment.first_zxid:#x}"
        raise segment_chain.damage(message, zxid, where)
    return segment


def check_chain(
    chunks: Iterable[tuple[bytes, bytes]], after: SegmentEnd, where: Path, pause: Callable[[], None]
) -> SegmentEnd:
    """Verify that the table's rows hold intact segments that continue `after`. Return their end. Raises DamageError."""
    end = after
    for key, row in row_chunks.joined(chunks):
        segment = decode_row(key, row, where)
        segment_chain.check(end, segment, where)
        end = SegmentEnd(segment.last_zxid, segment.crc)
        pause()
    return end


def _row_key(cursor: Any) -> bytes:
    """Return the key of the first chunk of the row under the cursor."""
    return bytes(cursor.key()[: row_chunks.KEY_BYTES])


def _row_at(cursor: Any) -> tuple[bytes, bytes]:
    """Return the whole row under the cursor. This moves the cursor."""
    cursor.set_range(_row_key(cursor))
    return next(row_chunks.joined(cursor.iternext()))
