"""Crash-safe moving and removal of directories, including those that cannot be renamed.

overlayfs refuses to rename a directory that came with a container image (EXDEV), and no system can rename across file
systems. Such a directory is moved file by file. A marker beside it records the move, so that `finish` can complete it
after a crash:

    NAME.zkstore-move    the target, relative to the marker; empty if the directory is being removed
"""

import errno
import os
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkstore.common import file_status
from zkstore.storage.durable_files import replace_file, storage_errors, sync_directory, sync_file

_MARKER_SUFFIX: Final = ".zkstore-move"


def move(source: Path, target: Path) -> None:
    """Move a directory or a file to a new name. The caller syncs both parents. Raises OSError and StorageError."""
    if not rename(source, target):
        _begin_move_by_files(source, os.path.relpath(target.parent.resolve() / target.name, source.parent.resolve()))


def discard(source: Path, trash: Path) -> None:
    """Like `move`, for a directory that the caller then deletes. If it cannot be renamed, delete it at once."""
    if not rename(source, trash):
        _begin_move_by_files(source, "")  # Moving a file out of a container image would copy it.


def is_being_moved(path: Path) -> bool:
    """Return whether a directory is being moved or removed, so that any of its files may be missing."""
    return file_status.exists(_marker_of(path))


def finish(parent: Path) -> None:
    """Complete interrupted moves in `parent`, which this process must own. Raises StorageError."""
    with storage_errors(parent):
        for marker in list(parent.glob(f"*{_MARKER_SUFFIX}")):
            source, target = _described_by(marker)
            # A target such as ../data/former-2026-11-24T20-45-12/log is an archive in the data directory.
            if file_status.exists(source) and Path(target).match("*/former-*/log"):
                _undo_log_move(source, parent.resolve() / target)
                _remove_marker(marker)
            else:
                _complete_move(marker)


def _undo_log_move(log: Path, target: Path) -> None:
    """Undo an interrupted move of a log to the data volume.

    Releases up to 0.5.0 began such a move even if the log could not fit there, so completing it might never succeed.
    A data directory that such a release has left in that state must still open.
    """
    for file in sorted(target.glob("*")):
        if file_status.is_file(file) and not file_status.exists(log / file.name):
            draft = log / f".{file.name}.draft"
            shutil.copy2(file, draft)
            with suppress(PermissionError):
                os.chown(draft, log.stat().st_uid, log.stat().st_gid)
            sync_file(draft)
            draft.rename(log / file.name)
    sync_directory(log)
    shutil.rmtree(target, ignore_errors=True)
    with suppress(OSError):
        target.parent.rmdir()


def _described_by(marker: Path) -> tuple[Path, str]:
    """Return the source of a marker's move, and its relative target. The target is "" for a removal."""
    return marker.with_name(marker.name.removesuffix(_MARKER_SUFFIX)), os.fsdecode(marker.read_bytes())


def rename(source: Path, target: Path) -> bool:
    """Rename `source`, or return False if the system cannot do that in one step."""
    try:
        source.rename(target)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        return False
    return True


def _marker_of(path: Path) -> Path:
    return path.with_name(path.name + _MARKER_SUFFIX)


def _begin_move_by_files(source: Path, target: str) -> None:
    replace_file(_marker_of(source), os.fsencode(target))
    _complete_move(_marker_of(source))


def _complete_move(marker: Path) -> None:
    """Perform the move that a marker describes. Every step is idempotent."""
    source, target = _described_by(marker)
    if os.path.lexists(source):
        if target:
            _move_by_files(source, marker.parent / target)
        else:
            shutil.rmtree(source)
    _remove_marker(marker)


def _remove_marker(marker: Path) -> None:
    sync_directory(marker.parent)
    marker.unlink()
    # If a power cut revived the marker, `finish` would move or remove a new directory of the same name.
    sync_directory(marker.parent)


def _move_by_files(source: Path, target: Path) -> None:
    """Move recursively. Each file is synced at the target before it is removed from the source."""
    if file_status.is_dir(source) and not file_status.is_symlink(source):
        target.mkdir(mode=0o700, exist_ok=True)
        sync_directory(target.parent)
        for child in sorted(source.iterdir()):
            _move_by_files(child, target / child.name)
        sync_directory(source)
        source.rmdir()
        return
    if not rename(source, target):
        target.unlink(missing_ok=True)
        shutil.copy2(source, target, follow_symlinks=False)
        if not file_status.is_symlink(target):
            sync_file(target)
    sync_directory(target.parent)
    source.unlink(missing_ok=True)
