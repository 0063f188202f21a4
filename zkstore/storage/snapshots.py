"""Snapshots: compacted, immutable, self-contained copies of the checkpoint, each in a directory named by its zxid.

A snapshot replaces a damaged checkpoint in `recovery`, and goes to a learner that is too far behind for the log.

A checksum file beside the copy detects corruption before LMDB can follow a bad pointer. A snapshot is built in a
temporary directory, synced, checked against the tree's digest, and then renamed. The next snapshot removes whatever a
crash left behind.

A snapshot's *mark* holds its zxid, its tree's digest, and the log's CRC at that zxid.
"""

import logging
import os
import re
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common import failpoints, file_status
from zkstore.common.checksum import crc32
from zkstore.errors import DamageError, StorageError
from zkstore.model.record import IMAGE_OVERHEAD
from zkstore.model.tree import SessionRecord, Tree
from zkstore.storage import directory_moves, image_check, tree_image
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.durable_files import (
    disk_usage_bytes,
    make_directory,
    replace_file,
    storage_errors,
    sync_directory,
    sync_file,
    unreadable,
)
from zkstore.storage.lmdb_env import Environment
from zkstore.storage.lmdb_file.scan import Pause
from zkstore.storage.paced_io import Pacer, Urgency
from zkstore.storage.tree_image import ImageMark

logger = logging.getLogger(__name__)

SNAPSHOT_NAME: Final = re.compile("[0-9a-f]{16}")  # a zxid, as in 000000010000002a
_TEMP_NAME: Final = ".draft"
_TIMED_NAME: Final = "timed"  # an empty file in the directory of a timed snapshot
_READ_BYTES: Final = 1 << 20


class Snapshot(NamedTuple):
    """A snapshot's zxid and its directory."""

    zxid: int
    path: Path

    @property
    def is_timed(self) -> bool:
        """Whether only the clock has caused it; see `retention`."""
        return os.path.lexists(self.path / _TIMED_NAME)


class Snapshots:
    """All snapshots in the directory `path`, which need not exist yet.

    Attributes:
        urgency: set it while a caller waits for the snapshot in progress. Otherwise the copy is paced.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.urgency = Urgency()
        self._verified: dict[int, ImageMark] = {}  # the snapshots whose content has matched its digest

    def all(self) -> list[Snapshot]:
        """Return all snapshots, oldest first. Raises StorageError."""
        with storage_errors(self.path):
            names = self.path.iterdir() if file_status.is_dir(self.path) else ()
            entries = [entry for entry in names if SNAPSHOT_NAME.fullmatch(entry.name)]
            return sorted(
                Snapshot(int(entry.name, 16), entry) for entry in entries if not directory_moves.is_being_moved(entry)
            )

    def newest(self) -> Snapshot | None:
        """Return the snapshot with the highest zxid, or None."""
        return max(self.all(), default=None)

    def take(
        self,
        checkpoint: Checkpoint,
        zxid: int,
        mark: ImageMark | None = None,
        *,
        is_timed: bool = False,
        checks_source: bool = True,
    ) -> Snapshot:
        """Copy the checkpoint, which was written at `zxid` with `mark`, unless that snapshot already exists.

        The copy is always verified. `checks_source` checks the checkpoint first, since a damaged page could crash LMDB.
        Raises DamageError, DiskFullError, GivenUpError and StorageError, and leaves nothing behind in that case.
        """
        snapshot = Snapshot(zxid, self.path / f"{zxid:016x}")
        if directory_moves.is_being_moved(snapshot.path):
            directory_moves.finish(self.path)
        if file_status.exists(snapshot.path):
            if snapshot.is_timed and not is_timed:  # History relies on it from now on.
                with storage_errors(snapshot.path):
                    (snapshot.path / _TIMED_NAME).unlink()
                    sync_directory(snapshot.path)
            return snapshot
        temp_path = self.path / _TEMP_NAME
        self._remove_temporary()  # A crash may have left one.
        try:
            with storage_errors(self.path):
                failpoints.hit("snapshot.take.before")
                make_directory(temp_path)
                if checks_source:
                    image_check.check(checkpoint.path, mark, Pacer(self.urgency))
                checksum = checkpoint.copy_to(temp_path / "data.mdb", self.urgency)
                # Verify the content, because a purge relies on this snapshot. The checksum cannot reveal damage that
                # was copied from the checkpoint.
                mark = image_check.check(temp_path, mark, Pacer(self.urgency))
                if is_timed:
                    (temp_path / _TIMED_NAME).touch(mode=0o600)
                failpoints.hit("snapshot.take.before_checksum")
                replace_file(temp_path / "checksum", b"%08x\n" % checksum)
                failpoints.hit("snapshot.take.before_rename")
                temp_path.rename(snapshot.path)
                failpoints.hit("snapshot.take.after_rename")
                sync_directory(self.path)
        finally:
            self._remove_temporary()
        self._verified[zxid] = mark
        return snapshot

    def check_content(self, snapshot: Snapshot, pause: Pause) -> ImageMark:
        """Verify the digest of a snapshot whose checksum is right, unless that was done before, and return its mark.

        An older release may have copied damage into it before computing the checksum. Raises DamageError.
        """
        mark = self._verified.get(snapshot.zxid) or image_check.check(snapshot.path, None, pause)
        if mark.zxid != snapshot.zxid:
            raise tree_image.damage(snapshot.path, snapshot.zxid, "the content does not match the name")
        self._verified[snapshot.zxid] = mark
        return mark

    def remove(self, zxid: int) -> None:
        """Remove a snapshot. It is renamed first, so that a partly deleted one is never used. Raises StorageError."""
        self._verified.pop(zxid, None)
        self._remove_temporary()
        with storage_errors(self.path):
            failpoints.hit("snapshot.remove.before_rename")
            directory_moves.discard(self.path / f"{zxid:016x}", self.path / _TEMP_NAME)
        failpoints.hit("snapshot.remove.after_rename")
        self._remove_temporary()

    def replace(self, zxid: int, temp_path: Path) -> None:
        """Replace a snapshot by the image in `temp_path`, which is of the same zxid. Raises StorageError.

        A crash leaves the old one, the new one or neither. In the last case, the server loses only access to that part
        of the history.
        """
        with storage_errors(temp_path):
            sync_file(temp_path / "data.mdb")  # This syncs the length too, which the checksum depends on.
            if Snapshot(zxid, self.path / f"{zxid:016x}").is_timed:
                (temp_path / _TIMED_NAME).touch(mode=0o600)
        replace_file(temp_path / "checksum", b"%08x\n" % file_checksum(temp_path / "data.mdb"))
        self.remove(zxid)
        with storage_errors(self.path):
            temp_path.rename(self.path / f"{zxid:016x}")
            sync_directory(self.path)

    def finish_removing(self) -> None:
        """Finish removing snapshots that could not be renamed. A failure is only logged, because `all` skips them."""
        try:
            directory_moves.finish(self.path)
        except StorageError as error:
            logger.error("an old snapshot could not be removed. %s", error)

    def _remove_temporary(self) -> None:
        """Delete the temporary directory. Sync its rename first, or a power cut could revive an empty snapshot."""
        if file_status.exists(self.path / _TEMP_NAME):
            with storage_errors(self.path):
                sync_directory(self.path)
            shutil.rmtree(self.path / _TEMP_NAME, ignore_errors=True)
        if file_status.exists(self.path / _TEMP_NAME):  # The next snapshot needs that name.
            left = self.path / f".left-{time.time_ns()}"
            with storage_errors(self.path):
                directory_moves.move(self.path / _TEMP_NAME, left)
            logger.error("%s: the files of an old snapshot cannot be removed; delete this directory yourself", left)


def load(snapshot: Snapshot) -> tuple[Tree, ImageMark]:
    """Load a snapshot's tree, and verify its checksum, zxid and digest.

    Raises FormatTooNewError, DamageError and StorageError.
    """
    try:
        check(snapshot)
    except DamageError as damage:
        if isinstance(damage.__cause__, OSError):
            raise unreadable(damage.__cause__, damage) from damage
        raise
    loaded = tree_image.load(snapshot.path)
    if loaded is not None:
        _, mark = loaded
        if mark.zxid == snapshot.zxid:
            return loaded
    raise DamageError("the content does not match the name", zxid=snapshot.zxid, where=snapshot.path)


def open_image(path: Path) -> Environment:
    """Open a snapshot's environment for reading. The caller closes it. LMDB allows only one open per process."""
    return Environment(path, tree_image.DATABASES, read_only=True)


def check(snapshot: Snapshot) -> None:
    """Verify a snapshot's checksum. Raises DamageError."""
    file = snapshot.path / "data.mdb"
    try:
        failpoints.hit("snapshot.check")
        written = int((snapshot.path / "checksum").read_text(), 16)
        actual_crc = file_checksum(file)
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else "its checksum file holds no number"
        raise tree_image.damage(snapshot.path, snapshot.zxid, f"it cannot be read ({reason})") from error
    if actual_crc != written:
        raise tree_image.damage(file, snapshot.zxid, f"its checksum is {actual_crc:08x}, expected {written:08x}")


def size_bytes(snapshot: Snapshot) -> int:
    """Return the disk space that a snapshot uses."""
    return disk_usage_bytes(snapshot.path)


def file_checksum(file: Path) -> int:
    """Return the CRC-32 of a whole file."""
    checksum = 0
    with file.open("rb") as content:
        while piece := content.read(_READ_BYTES):
            checksum = crc32(piece, checksum)
    return checksum


# --- snapshots that are being sent to learners --------------------------------------------------------
#
# They are read row by row while the server keeps running. LMDB lets a process open a file only once, so all senders of
# a snapshot share one environment. An open snapshot stays readable even if a purge removes it.


class OutgoingSnapshot:
    """One transfer of a snapshot to a learner, created by `OutgoingSnapshots.open`.

    Attributes:
        mark: the snapshot's zxid, digest and log CRC.
        sessions: the sessions that were alive at that zxid.
        size_bytes: about the size of all rows, without ACLs. It is None if an older release wrote the image.
    """

    def __init__(self, shared: _SharedSnapshot, mark: ImageMark) -> None:
        self._shared = shared
        self.mark = mark
        self.sessions: dict[int, SessionRecord] = tree_image.sessions(shared.env)
        counts = tree_image.read_counts(shared.env, mark)
        self.size_bytes = None if counts is None else counts.data_bytes + counts.znodes * IMAGE_OVERHEAD

    def rows(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield all znodes as (path, record). Raises DamageError."""
        yield from tree_image.znodes(self._shared.env)

    def close(self) -> None:
        """Release the snapshot. No thread may still be reading `rows`."""
        self._shared.release()


class OutgoingSnapshots:
    """The snapshots that are being sent. Only one thread may use this object, but others may read the rows."""

    def __init__(self) -> None:
        self._open: dict[int, _SharedSnapshot] = {}

    def open(self, snapshot: Snapshot) -> OutgoingSnapshot:
        """Open a snapshot that the caller has verified. Raises DamageError if it holds no tree, and StorageError."""
        with storage_errors(snapshot.path):
            failpoints.hit("sync.tree.open")
            inode = (snapshot.path / "data.mdb").stat().st_ino
        shared = self._open.get(snapshot.zxid)
        if shared is None or not shared.users:
            shared = self._open[snapshot.zxid] = _SharedSnapshot(open_image(snapshot.path), inode)
        elif shared.inode != inode:
            raise StorageError("the snapshot was replaced, and the old one is still being sent", where=snapshot.path)
        shared.users += 1  # Count this reader before reading, because another sender may release it in another thread.
        try:
            mark = tree_image.read_mark(shared.env)
            if mark is None or mark.zxid != snapshot.zxid:
                raise tree_image.damage(snapshot.path, snapshot.zxid, "the content does not match the name")
            outgoing = OutgoingSnapshot(shared, mark)
        except StorageError:
            shared.release()
            raise
        self._open = {zxid: other for zxid, other in self._open.items() if other.users or other is shared}
        return outgoing


class _SharedSnapshot:
    """An open snapshot with a reference count."""

    def __init__(self, env: Environment, inode: int) -> None:
        self.env = env
        self.inode = inode
        self.users = 0

    def release(self) -> None:
        """Drop one reference, and close the snapshot after the last one."""
        self.users -= 1
        if not self.users:
            self.env.close()
