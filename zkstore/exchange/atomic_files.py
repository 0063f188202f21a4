"""Files that appear under their names when all of them is on disk, for the owner alone: they may hold secrets."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from zkstore import system
from zkstore.errors import DirectoryUnusableError, StorageError
from zkstore.storage.durable_files import sync_directory, translated


@contextmanager
def draft(path: Path) -> Iterator[BinaryIO]:
    """A file to be written, which is `path` afterwards, or nothing where the writer fails. Raises StorageError."""
    if path.is_dir():
        raise DirectoryUnusableError(
            "this is a directory, and a file is to be written", where=path, advice=f"Name a file in it: {path}/NAME"
        )
    if system.is_descriptor_link(path) or (path.exists() and not path.is_file()):
        # The new file would take its place, and /dev/null would be gone for the whole machine.
        raise DirectoryUnusableError(
            "this is a device, a pipe or a stream, which no file may replace",
            where=path,
            advice="Name a file, or - for standard output",
        )
    hidden = path.with_name(f".{path.name}.draft")
    try:
        hidden.touch(mode=0o600)
    except (FileNotFoundError, NotADirectoryError, PermissionError) as error:
        raise DirectoryUnusableError(
            f"no file can be made in {path.parent} ({error.strerror})",
            where=path,
            advice="Name one in a directory that is there, and that you may write to",
        ) from error
    except OSError as error:
        raise translated(error, path) from error
    try:
        with hidden.open("r+b") as file:
            _claim(file, hidden, path)
            try:
                file.truncate()  # a crash may have left something
                yield file
                file.flush()
                system.sync_data(file.fileno())
                hidden.rename(path)
            except BaseException:
                hidden.unlink(missing_ok=True)
                raise
        sync_directory(path.parent)
    except OSError as error:
        raise translated(error, path) from error


def _claim(file: BinaryIO, hidden: Path, path: Path) -> None:
    """Raises StorageError if another process writes the same file: it would hold some of both."""
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        is_claimed = os.path.samestat(os.fstat(file.fileno()), hidden.stat())
    except (BlockingIOError, FileNotFoundError):  # it is being written, or was finished a moment ago
        is_claimed = False
    except OSError:  # a file system without locks
        return
    if not is_claimed:
        raise StorageError(
            "another process is writing this file", where=path, advice="Wait until it is done, or name another file"
        )
