"""Snapshots: compact, immutable copies of the checkpoint, each complete in itself, in a directory named by its zxid.

Beside the copy lies its checksum, so that a damaged file is found before LMDB follows a wrong pointer in it. A
snapshot appears under its name by one rename, when all of it is on disk; what a crash leaves has another name and is
removed by the next snapshot.
"""

from __future__ import annotations

import logging
import re
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from zkstore import failpoints
from zkstore.checksum import crc32
from zkstore.errors import DamageError, StorageError
from zkstore.model.tree import SessionRecord, Tree
from zkstore.storage import directory_moves, image
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.durable_files import (
    bytes_below,
    make_directory,
    replace_file,
    sync_directory,
    sync_file,
    translating,
    unreadable,
)
from zkstore.storage.env import Environment
from zkstore.storage.image import Mark
from zkstore.storage.large_files import Haste

logger = logging.getLogger(__name__)

_NAME: Final = re.compile("[0-9a-f]{16}")
_DRAFT: Final = ".draft"
_READ_BYTES: Final = 1 << 20


class Snapshot(NamedTuple):
    """A snapshot's zxid and its directory."""

    zxid: int
    path: Path


class Snapshots:
    """All snapshots below `path`, which need not exist yet.

    Attributes:
        haste: set it while a caller waits for the snapshot under way; otherwise the copy spares the disk.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.haste = Haste()

    def all(self) -> list[Snapshot]:
        """Every snapshot, oldest first."""
        if not self.path.is_dir():
            return []
        entries = [entry for entry in self.path.iterdir() if _NAME.fullmatch(entry.name)]
        return sorted(Snapshot(int(entry.name, 16), entry) for entry in entries if not directory_moves.is_going(entry))

    def newest(self) -> Snapshot | None:
        """The snapshot with the highest zxid, if there is any."""
        return max(self.all(), default=None)

    def take(self, checkpoint: Checkpoint, zxid: int) -> Snapshot:
        """Copy the checkpoint, which is of `zxid`. Nothing happens where there is such a snapshot.

        Raises DiskFullError, GivenUpError and StorageError; nothing is left behind then.
        """
        snapshot = Snapshot(zxid, self.path / f"{zxid:016x}")
        if directory_moves.is_going(snapshot.path):
            directory_moves.finish(self.path)
        if snapshot.path.exists():
            return snapshot
        draft = self.path / _DRAFT
        self._remove_draft()  # a crash may have left one
        try:
            with translating(self.path):
                failpoints.hit("snapshot.take.before")
                make_directory(draft)
                checksum = checkpoint.copy_to(draft / "data.mdb", self.haste)
                failpoints.hit("snapshot.take.before_checksum")
                replace_file(draft / "checksum", b"%08x\n" % checksum)
                failpoints.hit("snapshot.take.before_rename")
                draft.rename(snapshot.path)
                failpoints.hit("snapshot.take.after_rename")
                sync_directory(self.path)
        finally:
            self._remove_draft()
        return snapshot

    def remove(self, zxid: int) -> None:
        """Remove a snapshot; first its name, so that no half of it is ever taken for one. Raises StorageError."""
        self._remove_draft()
        with translating(self.path):
            failpoints.hit("snapshot.remove.before_rename")
            directory_moves.discard(self.path / f"{zxid:016x}", self.path / _DRAFT)
        failpoints.hit("snapshot.remove.after_rename")
        self._remove_draft()

    def replace(self, zxid: int, draft: Path) -> None:
        """Put another image of the same moment in a snapshot's place, whose file is below `draft`. A crash in between
        leaves either, or none of them, which costs a server nothing but that view of the past. Raises StorageError."""
        with translating(draft):
            sync_file(draft / "data.mdb")  # its length, too, which the checksum is made of
        replace_file(draft / "checksum", b"%08x\n" % file_checksum(draft / "data.mdb"))
        self.remove(zxid)
        with translating(self.path):
            draft.rename(self.path / f"{zxid:016x}")
            sync_directory(self.path)

    def finish_removing(self) -> None:
        """Remove what is left of snapshots that could not be renamed. A failure is only logged: `all` skips them."""
        try:
            directory_moves.finish(self.path)
        except StorageError as error:
            logger.error("an old snapshot is not removed. %s", error)

    def _remove_draft(self) -> None:
        """Once its name is gone from the disk, too: else a power cut may bring back a snapshot without its files."""
        if (self.path / _DRAFT).exists():
            with translating(self.path):
                sync_directory(self.path)
            shutil.rmtree(self.path / _DRAFT, ignore_errors=True)
        if (self.path / _DRAFT).exists():  # The next snapshot needs that name.
            left = self.path / f".left-{time.time_ns()}"
            with translating(self.path):
                directory_moves.move(self.path / _DRAFT, left)
            logger.error("%s: the files of an old snapshot cannot be removed; delete this directory yourself", left)


def load(snapshot: Snapshot, progress: image.Progress | None = None) -> tuple[Tree, Mark]:
    """The tree in a snapshot; checksum, zxid and digest compared. Raises FormatTooNewError, DamageError and
    StorageError."""
    try:
        check(snapshot)
    except DamageError as damage:
        if isinstance(damage.__cause__, OSError):
            raise unreadable(damage.__cause__, damage) from damage
        raise
    loaded = image.load(snapshot.path, progress)
    if loaded is None or loaded[1].zxid != snapshot.zxid:
        raise DamageError("the content is not what the name says", zxid=snapshot.zxid, where=snapshot.path)
    return loaded


def open_image(path: Path) -> Environment:
    """A snapshot's environment, for reading; the caller closes it. One process may have it open once."""
    return Environment(path, image.DATABASES, read_only=True)


def check(snapshot: Snapshot) -> None:
    """Compare a snapshot's file with its checksum. Raises DamageError."""
    file = snapshot.path / "data.mdb"
    try:
        failpoints.hit("snapshot.check")
        written = int((snapshot.path / "checksum").read_text(), 16)
        actual_crc = file_checksum(file)
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else "its checksum file holds no number"
        raise image.damage(snapshot.path, snapshot.zxid, f"it cannot be read ({reason})") from error
    if actual_crc != written:
        raise image.damage(file, snapshot.zxid, f"its checksum is {actual_crc:08x}, written was {written:08x}")


def size_bytes(snapshot: Snapshot) -> int:
    """Disk space that a snapshot takes."""
    return bytes_below(snapshot.path)


def file_checksum(file: Path) -> int:
    """The CRC-32 of all of it."""
    checksum = 0
    with file.open("rb") as content:
        while piece := content.read(_READ_BYTES):
            checksum = crc32(piece, checksum)
    return checksum


# --- snapshots on their way to learners ---------------------------------------------------------------
#
# They are read row by row while the server goes on. LMDB lets a process open a file only once, so the senders of one
# snapshot share it. An open snapshot stays readable to its end, even if a purge removes its name meanwhile.


class Outgoing:
    """One sending of a snapshot; made by `OutgoingTrees.open`.

    Attributes:
        mark: what it is of.
        sessions: those that were alive then.
    """

    def __init__(self, shared: _Shared, mark: Mark) -> None:
        self._shared = shared
        self.mark = mark
        self.sessions: dict[int, SessionRecord] = image.sessions(shared.env)

    def rows(self) -> Iterator[tuple[bytes, bytes]]:
        """All znodes as (path, record). Raises DamageError."""
        yield from image.znodes(self._shared.env)

    def close(self) -> None:
        """Release the snapshot. Call it once no `rows` are read any more."""
        self._shared.let_go()


class OutgoingTrees:
    """The snapshots that are being sent. For one thread; rows may be read in other threads."""

    def __init__(self) -> None:
        self._open: dict[int, _Shared] = {}

    def open(self, snapshot: Snapshot) -> Outgoing:
        """Begin to send a snapshot. Raises DamageError if its checksum does not fit, or it holds no tree."""
        with translating(snapshot.path):
            failpoints.hit("sync.tree.open")
        shared = self._open.get(snapshot.zxid)
        if shared is None or not shared.users:
            check(snapshot)
            shared = self._open[snapshot.zxid] = _Shared(open_image(snapshot.path))
        shared.users += 1  # Before anything is read, because another sender may release it in another thread.
        try:
            mark = image.read_mark(shared.env)
            if mark is None or mark.zxid != snapshot.zxid:
                raise image.damage(snapshot.path, snapshot.zxid, "the content is not what the name says")
            outgoing = Outgoing(shared, mark)
        except StorageError:
            shared.let_go()
            raise
        self._open = {zxid: other for zxid, other in self._open.items() if other.users or other is shared}
        return outgoing


class _Shared:
    """An open snapshot, and how many read it."""

    def __init__(self, env: Environment) -> None:
        self.env = env
        self.users = 0

    def let_go(self) -> None:
        """Count one reader less, and close the snapshot after the last."""
        self.users -= 1
        if not self.users:
            self.env.close()
