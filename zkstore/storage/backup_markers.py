"""Two small files in a data directory, through which its running server and commands that copy it inform each other.

    committed     the zxid that an ensemble member has applied. Its log alone cannot show that the newest txns are
                  committed, because only a later segment says so.
    last-backup   when the last backup of this server was completed

A start takes its commit point from the first. A file that is missing or damaged just says nothing.
"""

from __future__ import annotations

import os
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkstore.common import system
from zkstore.common.clock import wall_ms
from zkstore.storage import checked_json
from zkstore.storage.durable_files import sync_directory, to_storage_error

COMMITTED: Final = "committed"
LAST_BACKUP: Final = "last-backup"


def write_committed(data_dir: Path, zxid: int) -> None:
    """Overwrite the file in place, without an fsync. Its length is fixed. Raises OSError."""
    descriptor = os.open(data_dir / COMMITTED, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        os.write(descriptor, checked_json.encode({"zxid": f"{zxid:#018x}"}))
    finally:
        os.close(descriptor)


def read_committed(data_dir: Path) -> int | None:
    """Return a zxid that is committed, or None if the server does not say."""
    return _read(data_dir / COMMITTED, "zxid")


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


def _read(path: Path, field: str) -> int | None:
    with suppress(OSError, ValueError, KeyError):
        return int(str(checked_json.decode(path.read_bytes())[field]), 0)
    return None
