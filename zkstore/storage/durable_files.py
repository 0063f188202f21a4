"""Files and directories for the owner alone, on disk when a call returns; and the system's errors as StorageErrors."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from zkstore import failpoints, system
from zkstore.errors import DamageError, DirectoryUnusableError, DiskFullError, StorageError

FULL_CODES: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
DENIED_CODES: Final = (errno.EACCES, errno.EPERM)
_LOST_CODES: Final = frozenset(
    {errno.EIO, errno.ENODATA, errno.EBADMSG, errno.ENOENT, errno.EISDIR, *system.DAMAGE_CODES}
)
"""Answers to a read by which a disk says that it has not got what was written: a bad sector, a checksum that does not
fit, a file that has gone."""


def make_directory(path: Path) -> None:
    """`path` exists and so do its parents, each for the owner alone, and that survives a loss of power."""
    missing = []
    try:
        while not path.exists():
            refuse_lost_link(path)
            missing.append(path)
            path = path.parent
        if not path.is_dir():
            raise DirectoryUnusableError(
                "not a directory", where=path, advice="Name another one, or move the file away"
            )
        for child in reversed(missing):
            failpoints.hit("directory.make.before")
            child.mkdir(mode=0o700, exist_ok=True)
            failpoints.hit("directory.make.after")
            sync_directory(child.parent)
    except OSError as error:
        raise unusable(path, error) from error


def refuse_lost_link(path: Path) -> None:
    """Raise DirectoryUnusableError if `path` is a link to where nothing is: mostly to a disk that is not mounted."""
    if path.is_symlink() and not path.exists():
        raise DirectoryUnusableError(
            f"this is a link to {path.readlink()}, and nothing is there",
            where=path,
            advice="Mount the disk that it leads to, or correct the link",
        )


def private(path: str, flags: int) -> int:
    """An `opener` for `open`: a new file is for its owner alone, whatever the umask allows."""
    return os.open(path, flags | os.O_CLOEXEC, 0o600)


def sync_directory(path: Path) -> None:
    """The names in a directory survive a loss of power, if its file system can sync directories."""
    failpoints.hit("directory.sync")
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        system.sync_all(descriptor)
    except OSError as error:
        if error.errno not in system.UNSUPPORTED_CODES:  # SMB and FUSE write directories in their own way.
            raise
    finally:
        os.close(descriptor)


def sync_file(path: Path) -> None:
    """A file's content survives a loss of power; its name needs `sync_directory`."""
    failpoints.hit("file.sync")
    descriptor = os.open(path, os.O_RDONLY)
    try:
        system.sync_data(descriptor)
    finally:
        os.close(descriptor)


def replace_file(path: Path, content: bytes, *, like: Path | None = None) -> None:
    """A small file has this content, or after a crash its old one, never half of it. Raises StorageError.

    It is for its owner alone, or has the owner and the mode of the file `like`.
    """
    draft = path.with_name(f".{path.name}.draft")
    try:
        failpoints.hit("file.replace.before_write")
        with open(draft, "wb", opener=private) as file:
            file.write(content)
        if like is not None:
            model_status = like.stat()
            draft.chmod(stat.S_IMODE(model_status.st_mode))
            with suppress(PermissionError):
                os.chown(draft, model_status.st_uid, model_status.st_gid)
        sync_file(draft)
        failpoints.hit("file.replace.before_rename")
        draft.rename(path)
        failpoints.hit("file.replace.after_rename")
        sync_directory(path.parent)
    except OSError as error:
        with suppress(OSError):
            draft.unlink(missing_ok=True)
        raise translated(error, path) from error


def bytes_below(path: Path) -> int:
    """Disk space taken by all files below a directory; sparse files count what they take."""
    total = 0
    for folder, folders, files in os.walk(path):  # which passes over a folder that is removed meanwhile
        for name in (*folders, *files):
            try:
                total += Path(folder, name).lstat().st_blocks * 512
            except FileNotFoundError:
                continue  # removed meanwhile
    return total


def translated(error: OSError, where: Path) -> StorageError:
    """The StorageError that stands for an OSError."""
    if error.errno in FULL_CODES:
        return disk_full(where)
    if error.errno in DENIED_CODES:
        return StorageError(
            f"cannot be used: {error.strerror}",
            where=where,
            advice="Run this as its owner, or give this user the right to it",
        )
    return StorageError(
        f"the disk refused ({error.strerror})", where=where, advice="Check the disk and the system's log"
    )


def unreadable(error: OSError, damage: DamageError) -> StorageError:
    """Why a file could not be read: `damage`, if the disk has lost it; anything else says nothing of what is there."""
    if error.errno in _LOST_CODES:
        return damage
    where = Path(str(damage.where or error.filename))
    return unusable(where, error) if error.errno in DENIED_CODES else translated(error, where)


@contextmanager
def translating(where: Path) -> Iterator[None]:
    """Raise each OSError of the block as a StorageError."""
    try:
        yield
    except OSError as error:
        raise translated(error, where) from error


def memory_gone(where: Path) -> StorageError:
    """The error for a lack of memory, with advice."""
    return StorageError(
        "no memory is left",
        where=where,
        advice="Give the server more memory (the container's limit, ulimit -v); what was acknowledged is on disk",
    )


def disk_full(where: Path) -> DiskFullError:
    """The error for a full disk, with advice."""
    return DiskFullError(
        "no space left on the disk", where=where, advice="Free some space; what was written before is intact"
    )


def unusable(path: Path, error: OSError) -> StorageError:
    if error.errno in FULL_CODES:
        return disk_full(path)
    return DirectoryUnusableError(
        f"cannot be used: {error.strerror or error}",
        where=error.filename or path,
        advice=advice_on(error, "Make the directory and let the server's user own it, or name another one"),
    )


def advice_on(error: OSError, otherwise: str) -> str:
    """Advice on a directory that cannot be written. Its owner does not matter where no user may write."""
    is_read_only = error.errno == errno.EROFS
    return "Mount its disk or volume for writing, or name another directory" if is_read_only else otherwise
