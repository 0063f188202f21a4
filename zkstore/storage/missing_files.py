"""Puts back the files that were deleted or moved away under a running server.

The server still has the log's LMDB file open, so it copies that file whole. It writes the small files again from
memory, and the whole tree with the next checkpoint.

Files that somebody has put in their place, such as a restored backup, are never overwritten.
"""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkstore.common import file_status
from zkstore.errors import DirectoryInUseError, DiskFullError, GivenUpError
from zkstore.storage.damage import CHECKPOINT, LOG, SMALL_FILES, Part, Place
from zkstore.storage.durable_files import make_directory, storage_errors
from zkstore.storage.lock import DirectoryLock
from zkstore.storage.store import Store
lazy from zkstore.storage import repair

_GONE: Final = "It was deleted, moved or cut short while it was in use (to empty a server, stop it first)"


def any_missing(store: Store) -> bool:
    """Return whether a file that a start needs seems to be gone. It may only be in the middle of being replaced."""
    return bool(_missing(store)) or _lacks_checkpoint(store) or not all(lock.is_in_place for lock in store.locks)


def report_checkpoint(store: Store) -> None:
    """Report the checkpoint as damaged if its file is gone. The next checkpoint then writes the whole tree.

    No other thread may be replacing the file, because it can be missing for a moment then.
    """
    if _lacks_checkpoint(store):
        store.report_damage(_GONE, CHECKPOINT)


def restore(store: Store) -> None:
    """Put back what is missing, except the checkpoint. Writes wait meanwhile.

    If the disk has no room for a file, the file stays recorded as damaged. Raises GivenUpError if other data has taken
    the files' place, and StorageError.
    """
    if not any_missing(store):
        return
    with store.log.frozen(), storage_errors(store.directory.root):
        missing = _missing(store)
        if (
            Place(Part.FORMAT) in missing
            and store.myid_content is not None
            and not file_status.exists(store.directory.myid)
        ):
            missing.append(Place(Part.MYID))
        for place in missing:
            store.report_damage(_GONE, place)
        _take_directories(store)
        with suppress(DiskFullError):
            # The format file comes first. Without it, a start could mistake the directory for a new one.
            for place in [each for each in SMALL_FILES if each in missing]:
                repair.rewrite_small_file(store, place)
            table = store.log.table_file
            # Copy the file only if that leaves room for the checkpoint. Without a copy, `repair.rebuild_log` later
            # builds a new log, which lacks the history.
            if (
                LOG in missing
                and not table.is_file_truncated
                and shutil.disk_usage(store.log.path).free > 2 * table.size_bytes
            ):
                table.restore_file()
                store.report_repair(LOG, "it was copied from the open file, with all its history")
                store.damage.suspect()  # Ask for a check of all files, because the old file may have been damaged too.


def _missing(store: Store) -> list[Place]:
    is_there = {
        Place(Part.FORMAT): not _is_gone(store.directory.format),
        Place(Part.JOURNAL): store.log.is_journal_in_place,
        LOG: store.log.table_file.is_in_place and not store.log.table_file.is_file_truncated,
    }
    return [place for place in is_there if not is_there[place]]


def _lacks_checkpoint(store: Store) -> bool:
    return store.checkpoint_mark is not None and _is_gone(store.checkpoint.path / "data.mdb")


def _is_gone(file: Path) -> bool:
    try:
        return not file.stat().st_size
    except OSError as error:
        return isinstance(error, FileNotFoundError)


def _take_directories(store: Store) -> None:
    """Create and lock the directories again. Raises GivenUpError if other data or another server is there now."""
    directory = store.directory
    replaced = (root for root, lock in zip(directory.roots, store.locks, strict=True) if not lock.is_in_place)
    in_the_way = GivenUpError(
        "other data stands in the place of this server's files, so only its memory has its tree",
        where=next(filter(Path.exists, replaced), directory.log),
        advice="Move that data away, once no other server uses it. If you stop this server instead, its tree is lost",
    )
    if not store.log.table_file.is_in_place and file_status.exists(directory.log / "data.mdb"):
        raise in_the_way
    for at, root in enumerate(directory.roots):
        if not store.locks[at].is_in_place:
            if file_status.exists(directory.format) and directory.format.read_bytes() != store.format_content:
                raise in_the_way
            make_directory(root)
            try:
                new_lock = DirectoryLock(root)
            except DirectoryInUseError as error:
                raise in_the_way from error
            old_lock = store.locks[at]
            store.locks[at] = new_lock
            old_lock.release()
    make_directory(directory.log)
