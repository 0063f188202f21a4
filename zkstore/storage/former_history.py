"""Old history, kept aside when a tree from elsewhere or a new ensemble does not continue the log.

past-2026-11-24T20-45-12/     what was before a whole tree came; the oldest ones go where all take more than history may
former-2026-11-24T20-45-12/   what was there before the user asked to begin anew; it stays

Each is a data directory of its own: `zkstore inspect` shows it.
"""

from __future__ import annotations

import os
import shutil
import time
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

from zkstore.storage import directory_moves
from zkstore.storage.directory import DataDirectory
from zkstore.storage.durable_files import bytes_below, make_directory, sync_directory, translated
from zkstore.storage.lock import DirectoryLock

_PAST: Final = "past-"
_FORMER: Final = "former-"
_MOVED: Final = ("tree", "tree.damaged", "snapshots", "clean", "format")


def copy(directory: DataDirectory, bytes_max: int) -> Path:
    """Copy the log and the snapshots, which must not be written meanwhile. Older copies are removed until all fit in
    `bytes_max`, or one is left. Raises StorageError, and leaves nothing then."""
    target = _place(directory, _PAST)
    free_bytes = bytes_max - bytes_below(directory.log) - bytes_below(directory.snapshots)
    for earlier in reversed(copies(directory)):
        free_bytes -= bytes_below(earlier)
        if free_bytes < 0:
            shutil.rmtree(earlier, ignore_errors=True)
    try:
        make_directory(target)
        shutil.copytree(directory.log, target / "log", ignore=shutil.ignore_patterns("lock.mdb"))
        if directory.snapshots.exists():
            shutil.copytree(directory.snapshots, target / "snapshots", copy_function=_link)
        shutil.copy2(directory.format, target / "format")
        sync_directory(target)
    except (OSError, shutil.Error) as error:
        shutil.rmtree(target, ignore_errors=True)
        raise translated(error if isinstance(error, OSError) else OSError(str(error)), target) from error
    return target


def copies(directory: DataDirectory) -> list[Path]:
    """The existing copies, oldest first."""
    return sorted(directory.root.glob(f"{_PAST}*"))


def move(directory: DataDirectory) -> Path | None:
    """Move all data aside; no server may be using it. None if there is nothing. Raises StorageError."""
    if not directory.format.exists():
        return None
    locks = [DirectoryLock(root) for root in directory.roots]
    target = _place(directory, _FORMER)
    try:
        make_directory(target)
        for root in directory.roots:
            directory_moves.finish(root)
        directory_moves.move(directory.log, target / "log")
        for name in _MOVED:
            with suppress(FileNotFoundError):
                directory_moves.move(directory.root / name, target / name)
        sync_directory(directory.root)
    except OSError as error:
        raise translated(error, target) from error
    finally:
        for lock in locks:
            lock.release()
    return target


def _place(directory: DataDirectory, prefix: str) -> Path:
    """A new name: what was kept in the same second, or in the hour that clocks go through twice, stays as it is."""
    named = target = directory.root / f"{prefix}{time.strftime('%Y-%m-%dT%H-%M-%S')}"
    for number in count(2):
        if not target.exists():
            break
        target = named.with_name(f"{named.name}-{number}")
    return target


def _link(source: str, target: str) -> None:
    """Snapshots never change, so a hard link will do, if the file system has them."""
    try:
        os.link(source, target)
    except OSError:
        shutil.copy2(source, target)
