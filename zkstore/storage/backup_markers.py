"""Small files in a data directory, through which its running server and commands that copy it inform each other.

    committed     the zxid that an ensemble member has applied. Its log alone cannot show that the newest txns are
                  committed, because only a later segment says so.
    sync-wanted   empty. A command holds a shared flock on it to ask a member for a sync. That needs neither a login
                  nor free space, and works on a read-only mount.
    synced        a random ticket, written before each such sync begins, and the applied zxid once it has succeeded
    last-backup   when the last backup of this server was completed

A start takes its commit point from the first. A file that is missing or damaged just says nothing.
"""

from __future__ import annotations

import fcntl
import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common import system
from zkstore.common.clock import wall_ms
from zkstore.storage import checked_json
from zkstore.storage.durable_files import owner_only_opener, sync_directory, to_storage_error

COMMITTED: Final = "committed"
LAST_BACKUP: Final = "last-backup"
SYNC_WANTED: Final = "sync-wanted"
SYNCED: Final = "synced"

_SYNCED_BYTES: Final = 128


class SyncMarker(NamedTuple):
    """A member's newest sync for a copy. `zxid` is None unless it has succeeded."""

    ticket: str
    zxid: int | None = None


def write_committed(data_dir: Path, zxid: int) -> None:
    """Record the zxid that a member has applied. Raises OSError."""
    _overwrite(f"{data_dir}/{COMMITTED}", checked_json.encode({"zxid": f"{zxid:#018x}"}))  # This is frequent.


def read_committed(data_dir: Path) -> int | None:
    """Return a zxid that is committed, or None if the server does not say."""
    return _read(data_dir / COMMITTED, "zxid")


@contextmanager
def sync_requests(data_dir: Path) -> Iterator[Callable[[], None]]:
    """Yield a function that asks the directory's server to sync, again and again until this context ends.

    It never blocks, since the server may be frozen while it tests the lock. So call it repeatedly.
    """
    with ExitStack() as stack:

        def ask() -> None:
            stack.close()
            with suppress(OSError):  # Where the file or locks are not to be had, the server syncs unasked.
                fcntl.flock(stack.enter_context((data_dir / SYNC_WANTED).open("rb")), fcntl.LOCK_SH | fcntl.LOCK_NB)

        yield ask


def is_sync_wanted(data_dir: Path) -> bool:
    """Return whether a command asks for a sync, or True if the file system cannot tell."""
    try:
        descriptor = owner_only_opener(f"{data_dir}/{SYNC_WANTED}", os.O_WRONLY | os.O_CREAT)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        finally:
            os.close(descriptor)
    except OSError:
        return True
    return False


def write_synced(data_dir: Path, marker: SyncMarker) -> None:
    """Record that a sync is about to begin, or has succeeded. Raises OSError."""
    _overwrite(data_dir / SYNCED, checked_json.encode(marker._asdict()).ljust(_SYNCED_BYTES))


def read_synced(data_dir: Path) -> SyncMarker | None:
    """Return the newest sync, or None if the server does not say."""
    with suppress(OSError, ValueError, TypeError):
        return SyncMarker(**checked_json.decode((data_dir / SYNCED).read_bytes()))
    return None


def write_last_backup(data_dir: Path) -> None:
    """Record durably that a backup has just been completed. Raises StorageError.

    Root may call this on another user's directory. So the file gets that user as its owner, and no link is followed.
    """
    path = data_dir / LAST_BACKUP
    try:
        owner = (data_dir / "lock").lstat()
        descriptor, temporary = tempfile.mkstemp(".draft", f".{LAST_BACKUP}.", data_dir)
        try:
            with os.fdopen(descriptor, "wb", buffering=0) as file:
                if os.fstat(descriptor).st_uid != owner.st_uid:
                    os.fchown(descriptor, owner.st_uid, owner.st_gid)
                file.write(checked_json.encode({"time_ms": wall_ms()}))
                system.sync_data(descriptor)
            Path(temporary).rename(path)
        finally:
            Path(temporary).unlink(missing_ok=True)
        sync_directory(data_dir)
    except OSError as error:
        raise to_storage_error(error, path) from error


def read_last_backup(data_dir: Path) -> int | None:
    """Return the time of the last backup in ms, or None if none is recorded."""
    return _read(data_dir / LAST_BACKUP, "time_ms")


def last_backup_stamp(data_dir: Path) -> tuple[int, ...]:
    """Return something that changes with `read_last_backup`, and is cheaper to poll."""
    try:
        status = os.lstat(f"{data_dir}/{LAST_BACKUP}")
    except OSError:
        return ()
    return status.st_ino, status.st_ctime_ns, status.st_size


def _overwrite(path: Path | str, content: bytes) -> None:
    """Write in place, without an fsync. Each file has a fixed length, so this works on most full disks."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        os.write(descriptor, content)
    finally:
        os.close(descriptor)


def _read(path: Path, field: str) -> int | None:
    with suppress(OSError, ValueError, KeyError):
        return int(str(checked_json.decode(path.read_bytes())[field]), 0)
    return None
