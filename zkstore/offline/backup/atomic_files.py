"""Writes output files atomically and durably. They may hold secrets, so only their owner can read them."""

import fcntl
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from zkstore.common import file_status, system
from zkstore.errors import DirectoryUnusableError, StorageError
from zkstore.storage.durable_files import sync_directory, to_storage_error


@contextmanager
def atomic_write(path: Path, final_path: Callable[[], Path] | None = None) -> Iterator[BinaryIO]:
    """Yield a temporary file that is renamed to `path` on success, and deleted on failure. Raises StorageError.

    `final_path` is for a file whose name depends on its content. It is called after the writing, and returns the path
    to use instead of `path`, in the same directory.
    """
    if file_status.is_dir(path):
        raise DirectoryUnusableError(
            "this is a directory, and a file is to be written", where=path, advice=f"Name a file in it: {path}/NAME"
        )
    if system.is_descriptor_link(path) or (file_status.exists(path) and not file_status.is_file(path)):
        # The rename would replace the device, and /dev/null would be gone for the whole machine.
        raise DirectoryUnusableError(
            "this is a device, a pipe or a stream, which no file may replace",
            where=path,
            advice="Name a file, or - for standard output",
        )
    temporary = path.with_name(f".{path.name}.draft")
    try:
        temporary.touch(mode=0o600)
    except (FileNotFoundError, NotADirectoryError, PermissionError) as error:
        raise DirectoryUnusableError(
            f"no file can be made in {path.parent} ({error.strerror})",
            where=path,
            advice="Name one in a directory that is there, and that you may write to",
        ) from error
    except OSError as error:
        raise to_storage_error(error, path) from error
    try:
        with temporary.open("r+b") as file:
            _claim(file, temporary, path)
            try:
                file.truncate()  # A crash may have left data in it.
                yield file
                file.flush()
                system.sync_data(file.fileno())
                temporary.rename(path if final_path is None else final_path())
            except BaseException:
                temporary.unlink(missing_ok=True)
                raise
        sync_directory(path.parent)
    except OSError as error:
        raise to_storage_error(error, path) from error


def flush_for_reading_back(file: BinaryIO) -> Path:
    """Sync a file that `atomic_write` has yielded, and return its temporary path.

    Where possible, the file is dropped from the page cache, so that reading it back checks what is on the disk.
    """
    file.flush()
    system.sync_data(file.fileno())
    system.drop_cache(file.fileno())
    return Path(file.name)


def _claim(file: BinaryIO, temporary: Path, path: Path) -> None:
    """Lock the temporary file. Raises StorageError if another process is writing it, which would mix their data."""
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        is_claimed = os.path.samestat(os.fstat(file.fileno()), temporary.stat())
    except BlockingIOError, FileNotFoundError:  # Another process is writing it, or has just renamed it.
        is_claimed = False
    except OSError:  # a file system without locks
        return
    if not is_claimed:
        raise StorageError(
            "another process is writing this file", where=path, advice="Wait until it is done, or name another file"
        )
