"""Replays a log of any length onto a tree image, in bounded memory, to compute the final digest.

The log is replayed in steps, and each step's changes are spilled to a temporary file. So memory holds only the znodes
that one step touches.

An `Overlay` holds the changes that one step makes to an image.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterable, Iterator
from contextlib import closing
from tempfile import NamedTemporaryFile
from typing import Final, NamedTuple
lazy import sqlite3  # Only a long log needs it, and a Python may lack it.

from zkstore.common.system import SHARED_MEMORY
from zkstore.errors import DamageError
from zkstore.model.tree import SessionRecord
from zkstore.offline.inspection.overlay import Overlay
from zkstore.offline.inspection.protocols import SegmentLog, TreeImage
from zkstore.storage.lmdb_file.page_file import Rows
from zkstore.storage.tree_image import ImageMark, TreeCounts

STEP_BYTES: Final = 16 << 20
"""The bytes of log in one step. Its txns need about ten times as much memory."""

_CACHE_KIB: Final = 32 << 10


class ReplayResult(NamedTuple):
    """The zxid that a replay reached, the tree's digest there, and the damage that stopped it early, if any."""

    zxid: int
    digest: int
    damage: DamageError | None


def roll_forward(image: TreeImage, log: SegmentLog | None, zxid: int, step_bytes: int = STEP_BYTES) -> ReplayResult:
    """Replay the log from `image` up to `zxid`.

    Raises DamageError and MovedOnError for the image, and OSError if there is no space for the temporary file.
    """
    digests: dict[int, int] = {}
    step = Overlay(image, log, zxid, step_bytes, digests)
    if not step.is_done:
        with closing(_RolledImage(image, _temporary_database())) as rolled:
            try:
                while not step.is_done:
                    rolled.take(step)
                    step = Overlay(rolled, log, zxid, step_bytes, digests)
            except sqlite3.Error as error:  # Even a query may write, when SQLite spills its cache.
                message = f"there is no room for temporary files there ({error}); name a directory that has some"
                raise OSError(errno.ENOSPC, message, "TMPDIR") from error
    return ReplayResult(step.zxid, step.digest, step.damage)


def _temporary_database() -> sqlite3.Connection:
    """Open a database in a file without a name.

    If no temporary directory is writable, as in a container with a read-only root, the file goes to shared memory.
    """
    usual = (os.environ.get("SQLITE_TMPDIR", ""), os.environ.get("TMPDIR", ""), "/var/tmp", "/tmp")
    if any(os.access(each, os.W_OK) for each in usual) or not os.access(SHARED_MEMORY, os.W_OK):
        return sqlite3.connect("")
    with NamedTemporaryFile(dir=SHARED_MEMORY) as file:
        return sqlite3.connect(file.name)


class _RolledImage:
    """An image plus the changes so far, kept in SQLite. It implements what an overlay needs of a `TreeImage`."""

    counts: TreeCounts | None = None

    def __init__(self, image: TreeImage, changed: sqlite3.Connection) -> None:
        self._image = image
        self.mark = image.mark
        self.name = image.name
        self._sessions = image.sessions()
        self._changed = changed
        self._changed.execute(f"PRAGMA cache_size = -{_CACHE_KIB}")  # A negative size is in KiB.
        self._changed.execute("PRAGMA journal_mode = OFF")
        self._changed.execute("CREATE TABLE changed (path BLOB PRIMARY KEY, record BLOB) WITHOUT ROWID")

    def take(self, step: Overlay) -> None:
        """Add the changes of a finished step."""
        self.mark = ImageMark(step.zxid, step.digest, step.crc)
        self._sessions = step.sessions
        self._changed.executemany("REPLACE INTO changed VALUES (?, ?)", step.records.items())
        self._changed.commit()

    def sessions(self) -> dict[int, SessionRecord]:
        return dict(self._sessions)

    def get_many(self, paths: Iterable[bytes]) -> Iterator[bytes | None]:
        wanted = list(paths)
        changed = {path: row[0] for path in wanted if (row := self._row(path)) is not None}
        same = self._image.get_many(path for path in wanted if path not in changed)
        for path in wanted:
            yield changed[path] if path in changed else next(same)

    def slices(self, start: bytes, stop: bytes | None, leaves: int, damage: list[DamageError] | None) -> Iterator[Rows]:
        """Yield a single slice, which is enough for the overlay's search for quotas."""
        records: dict[bytes, bytes | None] = {}
        for rows in self._image.slices(start, stop, leaves=leaves, damage=damage):
            records.update(rows)
        records.update(
            self._changed.execute(
                "SELECT path, record FROM changed WHERE path >= ? AND (? IS NULL OR path < ?)", (start, stop, stop)
            )
        )
        if present := sorted((path, record) for path, record in records.items() if record is not None):
            yield present

    def close(self) -> None:
        """Close the temporary file. The caller closes the underlying image."""
        self._changed.close()

    def _row(self, path: bytes) -> tuple[bytes | None] | None:
        row: tuple[bytes | None] | None = self._changed.execute(
            "SELECT record FROM changed WHERE path = ?", (path,)
        ).fetchone()
        return row
