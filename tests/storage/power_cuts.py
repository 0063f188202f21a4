"""Simulates power cuts by building the disk images that they can leave of a log's directory.

The model follows what the log writes. When a call returns, everything that it wrote is on disk. Of a write in flight,
any sectors may be on disk, except LMDB's two meta pages, which are written only after everything else is synced.
"""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import lmdb

from zkstore.protocol.segment import Segment
from zkstore.storage import row_chunks
from zkstore.storage.log import Log
from zkstore.storage.segment_chain import SegmentEnd

META_BYTES = 2 * 4096
SECTOR_BYTES = 512


class Image(NamedTuple):
    """The content of the two files that an append may write to."""

    table: bytes
    journal: bytes


def content(log: Path) -> Image:
    """Return the current content of the files."""
    return Image((log / "data.mdb").read_bytes(), (log / "journal").read_bytes())


def cut(log: Path, image: Image) -> Path:
    """Return a copy of a log's directory with this image. Its other files are always synced."""
    copy = log.with_name("after-the-cut")
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(log, copy, ignore=shutil.ignore_patterns("lock.mdb"))
    (copy / "data.mdb").write_bytes(image.table)
    (copy / "journal").write_bytes(image.journal)
    return copy


def torn(before: Image, after: Image, kept: Callable[[int], bool]) -> Image:
    """Return `before`, plus those sectors of `after` whose number `kept` accepts."""
    return Image(
        _torn(before.table, after.table, kept, from_byte=META_BYTES),
        _torn(before.journal, after.journal, kept, from_byte=0),
    )


def _torn(before: bytes, after: bytes, kept: Callable[[int], bool], *, from_byte: int) -> bytes:
    mixed = bytearray(before.ljust(len(after), b"\0"))
    sectors = [slice(at, at + SECTOR_BYTES) for at in range(from_byte, len(after), SECTOR_BYTES)]
    changed = [sector for sector in sectors if mixed[sector] != after[sector]]
    for number, sector in enumerate(changed):
        if kept(number):
            mixed[sector] = after[sector]
    return bytes(mixed)


def referenced(log: Path) -> int:
    """Return the number of segments in LMDB, without the journal."""
    with lmdb.open(str(log), max_dbs=2, readonly=True, lock=False) as env, env.begin() as view:
        rows = view.cursor(db=env.open_db(b"segments", txn=view, create=False)).iternext()
        return len(list(row_chunks.joined(rows)))


def restarted(log: Path) -> list[Segment]:
    """Return the segments that the log holds at the next start, after a read-only inspection."""
    before = (log / "data.mdb").read_bytes()
    reader = Log(log, read_only=True)
    seen = list(reader.read(reader.start.zxid))
    last = reader.last()
    reader.close()
    assert (log / "data.mdb").read_bytes() == before
    opened = Log(log)
    found = list(opened.read(opened.start.zxid))
    assert found == seen
    assert last == (found[-1] if found else None)
    assert opened.end == (SegmentEnd(found[-1].last_zxid, found[-1].crc) if found else opened.start)
    assert opened.unflushed == []
    opened.close()
    assert referenced(log) == len(found)
    return found
