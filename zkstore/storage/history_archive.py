"""Archives the old history when an installed tree or a new ensemble does not continue the log.

    past-2026-11-24T20-45-12/     from before a snapshot sync; the oldest are removed to fit the history budget
    former-2026-11-24T20-45-12/   from before a reset, or a snapshot that may be of another history; never removed

Each archive is a data directory of its own, which `zkstore inspect` can read.
"""

from __future__ import annotations

import os
import shutil
import time
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

from zkstore.errors import DiskFullError
from zkstore.storage import backup_markers, directory_moves
from zkstore.storage.directory import DataDirectory
from zkstore.storage.durable_files import (
    disk_usage_bytes,
    make_directory,
    storage_errors,
    sync_directory,
    sync_file,
    to_storage_error,
)
from zkstore.storage.lock import DirectoryLock

_PAST: Final = "past-"
_FORMER: Final = "former-"
_MOVED_NAMES: Final = ("tree", "tree.damaged", "snapshots", "clean", backup_markers.COMMITTED, "format")
_ROOM_FACTOR: Final = 3  # A copy must leave the server room for its next checkpoints and snapshots.


def copy(directory: DataDirectory, bytes_max: int) -> Path:
    """Copy the log and the snapshots, which must not be written concurrently, and return the new directory.

    The copy is durable when this returns, so the caller may discard the original. Older copies are removed until all
    fit into `bytes_max`, or only the new one is left. On failure, this removes the partial copy and raises
    StorageError.
    """
    target = _new_archive_path(directory, _PAST)
    free_bytes = bytes_max - disk_usage_bytes(directory.log) - disk_usage_bytes(directory.snapshots)
    for earlier in reversed(copies(directory)):
        free_bytes -= disk_usage_bytes(earlier)
        if free_bytes < 0:
            shutil.rmtree(earlier, ignore_errors=True)
    return _copy(directory, target, [directory.log])


def copy_all(directory: DataDirectory) -> Path:
    """Like `copy`, but with the checkpoint, and for good. Raises DiskFullError if that would leave little room."""
    parts = [part for part in (directory.log, directory.tree) if part.exists()]
    with storage_errors(directory.root):
        needed_bytes = sum(file.stat().st_size for part in parts for file in part.iterdir())
        if shutil.disk_usage(directory.root).free < _ROOM_FACTOR * needed_bytes:
            raise DiskFullError(f"there is too little room for a copy of {needed_bytes:,} bytes", where=directory.root)
    return _copy(directory, _new_archive_path(directory, _FORMER), parts)


def _copy(directory: DataDirectory, target: Path, environments: list[Path]) -> Path:
    try:
        make_directory(target)
        for path in environments:
            shutil.copytree(path, target / path.name, ignore=shutil.ignore_patterns("lock.mdb"))
        if directory.snapshots.exists():
            shutil.copytree(directory.snapshots, target / "snapshots", copy_function=_link)
        shutil.copy2(directory.format, target / "format")
        _sync_recursively(target)
    except (OSError, shutil.Error) as error:
        shutil.rmtree(target, ignore_errors=True)
        raise to_storage_error(error if isinstance(error, OSError) else OSError(str(error)), target) from error
    return target


def copies(directory: DataDirectory) -> list[Path]:
    """Return the existing copies, oldest first."""
    return sorted(directory.root.glob(f"{_PAST}*"))


def move(directory: DataDirectory) -> Path | None:
    """Move all data into an archive and return it, or None if there is no data. Raises StorageError.

    No server may be using the directory.
    """
    if not directory.format.exists():
        return None
    locks = [DirectoryLock(root) for root in directory.roots]
    target = _new_archive_path(directory, _FORMER)
    try:
        make_directory(target)
        for root in directory.roots:
            directory_moves.finish(root)
        if directory.log.exists():
            directory_moves.move(directory.log, target / "log")
        for name in _MOVED_NAMES:
            with suppress(FileNotFoundError):
                directory_moves.move(directory.root / name, target / name)
        for changed in (target, *directory.roots):
            sync_directory(changed)
    except OSError as error:
        raise to_storage_error(error, target) from error
    finally:
        for lock in locks:
            lock.release()
    return target


def _new_archive_path(directory: DataDirectory, prefix: str) -> Path:
    """Return an unused name. Timestamps can repeat within a second, or when daylight saving time ends."""
    named = target = directory.root / f"{prefix}{time.strftime('%Y-%m-%dT%H-%M-%S')}"
    for number in count(2):
        if not target.exists():
            break
        target = named.with_name(f"{named.name}-{number}")
    return target


def _sync_recursively(directory: Path) -> None:
    """Fsync every file and directory below `directory`, and then the directory itself."""
    for entry in directory.iterdir():
        if entry.is_dir():
            _sync_recursively(entry)
        else:
            sync_file(entry)
    sync_directory(directory)


def _link(source: str, target: str) -> None:
    """Hard-link a snapshot's file, which never changes, or copy it if the file system has no hard links."""
    try:
        os.link(source, target)
    except OSError:
        shutil.copy2(source, target)
