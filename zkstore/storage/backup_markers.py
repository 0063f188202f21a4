"""Small files in a data directory, through which a running server and the commands that copy its data communicate.

    committed     the zxid that an ensemble member has applied. Its log alone cannot show that the newest txns are
                  committed, because only a later segment says so.
    sync-wanted   empty. A command holds a shared flock on it to ask a member for a sync. That needs neither a login
                  nor free space, and works on a read-only mount.
    synced        a random id (the *ticket*), written before each such sync. Once the sync has succeeded, the file also
                  holds the applied zxid.
    last-backup   when the last backup of this server was completed

A sync here is ZooKeeper's `sync`: the member catches up with its leader, so that the copy has all acknowledged writes.

A starting member also reads its commit point from `committed`. Readers ignore a file that is missing or damaged.
"""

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

_SYNCED_BYTES: Final = 128  # `synced` is padded to this length, so that each write covers the previous one.


class SyncMarker(NamedTuple):
    """The newest sync that a member has begun for a copying command. `zxid` is None until the sync has succeeded."""

    ticket: str
    zxid: int | None = None


def write_committed(data_dir: Path, zxid: int) -> None:
    """Record the zxid that a member has applied. Raises OSError."""
    # This runs often, and formatting a string is cheaper than joining Paths.
    _overwrite(f"{data_dir}/{COMMITTED}", checked_json.encode({"zxid": f"{zxid:#018x}"}))


def read_committed(data_dir: Path) -> int | None:
    """Return the zxid in the file `committed`, or None if the file is missing or damaged."""
    return _read(data_dir / COMMITTED, "zxid")


@contextmanager
def sync_requests(data_dir: Path) -> Iterator[Callable[[], None]]:
    """Yield a function that asks the directory's server to keep syncing until this context ends.

    The function does not wait for the lock, because a frozen server may be holding it. So a call can fail silently, and
    the caller should repeat it.
    """
    with ExitStack() as stack:

        def ask() -> None:
            stack.close()  # Close the file of the previous call.
            with suppress(OSError):  # Without this file, or without locks, the server syncs unasked.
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
    """Return the content of the file `synced`, or None if the file is missing or damaged."""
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
    """Return a value that changes whenever the file `last-backup` does, and is cheaper to poll than its content."""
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
        # Base 0 accepts both a decimal time and a zxid such as "0x1f".
        return int(str(checked_json.decode(path.read_bytes())[field]), 0)
    return None
