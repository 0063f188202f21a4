"""Durable operations on owner-only files and directories, and the translation of OSError to StorageError."""

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from shlex import quote
from typing import Final

from zkstore.common import failpoints, file_status, system
from zkstore.errors import DamageError, DirectoryUnusableError, DiskFullError, MissingFileError, StorageError

NO_SPACE: Final = "no space left on the disk"
FULL_CODES: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
DENIED_CODES: Final = (errno.EACCES, errno.EPERM)
_LOST_CODES: Final = frozenset(
    {errno.EIO, errno.ENODATA, errno.EBADMSG, errno.ENOENT, errno.EISDIR, *system.DAMAGE_CODES}
)
"""The read errors that mean the data is lost: a bad sector, a checksum mismatch, or a missing file."""


def make_directory(path: Path, *, parent_mode: int = 0o700) -> None:
    """Create `path` for the owner only, and its missing parents with `parent_mode`. Sync each new entry."""
    missing = []
    try:
        while not file_status.exists(path):
            reject_dangling_link(path)
            missing.append(path)
            path = path.parent
        if not file_status.is_dir(path):
            raise DirectoryUnusableError(
                "not a directory", where=path, advice="Name another one, or move the file away"
            )
        for child in reversed(missing):
            failpoints.hit("directory.make.before")
            child.mkdir(mode=0o700 if child == missing[0] else parent_mode, exist_ok=True)
            failpoints.hit("directory.make.after")
            with suppress(PermissionError):  # Only a user who may list a directory can sync it.
                sync_directory(child.parent)
    except OSError as error:
        raise unusable(path, error) from error


def reject_dangling_link(path: Path) -> None:
    """Raise DirectoryUnusableError if `path` is a dangling symlink, which usually means an unmounted disk."""
    if file_status.is_symlink(path) and not file_status.exists(path):
        raise DirectoryUnusableError(
            f"this is a link to {path.readlink()}, and nothing is there",
            where=path,
            advice="Mount the disk that it leads to, or correct the link",
        )


def owner_only_opener(path: str, flags: int) -> int:
    """An `opener` for `open` that creates files with mode 0600, whatever the umask allows."""
    return os.open(path, flags | os.O_CLOEXEC, 0o600)


def sync_directory(path: Path) -> None:
    """Fsync a directory, if its file system supports that, so that its entries survive a power cut.

    After a rename between two directories, sync both. A file system need not make it durable for one of them.
    """
    failpoints.hit("directory.sync")
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        system.sync_all(descriptor)
    except OSError as error:
        if error.errno not in system.UNSUPPORTED_CODES:  # SMB and FUSE may not support an fsync of a directory.
            raise
    finally:
        os.close(descriptor)


def sync_file(path: Path) -> None:
    """Fsync a file's content. Its directory entry needs `sync_directory`."""
    failpoints.hit("file.sync")
    descriptor = os.open(path, os.O_RDONLY)
    try:
        system.sync_data(descriptor)
    finally:
        os.close(descriptor)


def replace_file(path: Path, content: bytes, *, like: Path | None = None, is_private: bool = True) -> None:
    """Replace a small file atomically and durably. Raises StorageError.

    The new file is accessible to its owner only, or gets the owner and mode of the file `like`. If it is not
    private, the umask decides its mode.
    """
    temporary = path.with_name(f".{path.name}.draft")
    try:
        failpoints.hit("file.replace.before_write")
        with open(temporary, "wb", opener=owner_only_opener if is_private else None) as file:
            file.write(content)
        if like is not None:
            model_status = like.stat()
            temporary.chmod(stat.S_IMODE(model_status.st_mode))
            with suppress(PermissionError):
                os.chown(temporary, model_status.st_uid, model_status.st_gid)
        sync_file(temporary)  # Otherwise a power cut could keep the rename, and lose the content.
        failpoints.hit("file.replace.before_rename")
        temporary.rename(path)
        failpoints.hit("file.replace.after_rename")
        try:
            sync_directory(path.parent)
        except PermissionError:
            if os.access(path.parent, os.R_OK):
                raise
            os.sync()  # A directory that this user may not list can be synced only with all others.
    except OSError as error:
        with suppress(OSError):
            temporary.unlink(missing_ok=True)
        raise to_storage_error(error, path) from error


def is_in_place(descriptor: int, path: Path) -> bool:
    """Return whether `path` still names this open file. If an I/O error hides the answer, assume that it does."""
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except OSError as error:
        return error.errno not in (errno.ENOENT, errno.ENOTDIR)


def has_content(file: Path) -> bool:
    """Return whether the file exists and is not empty. Raises StorageError if that is unknown."""
    with storage_errors(file):
        return file_status.size_bytes(file) > 0


def disk_usage_bytes(path: Path) -> int:
    """Return the disk space that all files below a directory use. Sparse files count by allocated blocks."""
    total = 0
    for folder, folders, files in os.walk(path):  # os.walk skips a directory that is removed concurrently.
        for name in (*folders, *files):
            try:
                total += Path(folder, name).lstat().st_blocks * 512  # st_blocks counts units of 512 bytes.
            except FileNotFoundError:
                continue  # removed concurrently
    return total


def to_storage_error(error: OSError, where: Path) -> StorageError:
    """Return the StorageError that corresponds to an OSError."""
    if error.errno in FULL_CODES:
        return disk_full(where)
    if error.errno in DENIED_CODES:
        return StorageError(
            f"cannot be used: {error.strerror}",
            where=where,
            advice=advice_on(error, "Run this as its owner, or give this user access to it"),
        )
    kind = MissingFileError if error.errno == errno.ENOENT else StorageError
    return kind(f"the disk refused ({error.strerror})", where=where, advice="Check the disk and the system's log")


def unreadable(error: OSError, damage: DamageError) -> StorageError:
    """Return the error for a failed read: `damage` if the data is lost, and otherwise an ordinary StorageError."""
    if error.errno in _LOST_CODES:
        return damage
    where = Path(str(damage.where or error.filename))
    return unusable(where, error) if error.errno in DENIED_CODES else to_storage_error(error, where)


@contextmanager
def storage_errors(where: Path) -> Iterator[None]:
    """Raise any OSError in the block as a StorageError."""
    try:
        yield
    except OSError as error:
        raise to_storage_error(error, where) from error


def out_of_memory(where: Path) -> StorageError:
    """Return the out-of-memory error, with advice."""
    return StorageError(
        "no memory is left",
        where=where,
        advice="Give the server more memory (the container's limit, ulimit -v); what was acknowledged is on disk",
    )


def disk_full(where: Path) -> DiskFullError:
    """Return the disk-full error, with advice."""
    return DiskFullError(NO_SPACE, where=where, advice="Free some space; what was written before is intact")


def unusable(path: Path, error: OSError) -> StorageError:
    """Return the error for a directory that cannot be created or accessed, with advice."""
    if error.errno in FULL_CODES:
        return disk_full(path)
    return DirectoryUnusableError(
        f"cannot be used: {error.strerror or error}",
        where=error.filename or path,
        advice=advice_on(error, "Make the directory and let the server's user own it, or name another one"),
    )


def advice_on(error: OSError, otherwise: str) -> str:
    """Return advice for an unwritable directory. On a read-only file system, changing the owner would not help."""
    if error.errno == errno.EROFS:
        return "Mount its disk or volume for writing, or name another directory"
    if error.errno in DENIED_CODES and isinstance(error.filename, str | Path):
        with suppress(OSError):
            return _advice_on_owner(Path(error.filename).absolute()) or otherwise
    return otherwise


def _is_data_directory(path: Path) -> bool:
    return all(map(os.path.isfile, (path / "lock", path / "format")))


def _advice_on_owner(path: Path) -> str:
    """Return advice if this part of a data directory belongs to another user, or else "".

    The advice gives `chown -R` a path only if that is a data directory, because any other directory may hold the files
    of other programs.
    """
    existing = [each for each in (path, *path.parents) if os.path.lexists(each)]
    root = next(filter(_is_data_directory, existing), None)
    nearest = existing[0]
    owner = nearest.stat().st_uid
    user = os.geteuid()
    if owner == user or (root is None and nearest != path):
        return ""
    cure = "give it the server's files with `chown -R`"
    if root:  # Given a symbolic link, chown would change only the link.
        cure = f"run `chown -R {user} {quote(str(root.resolve()))}` as root"
    return (
        f"{nearest} belongs to user {owner}, and this process runs as user {user}. Run it as the owner. Or, if {user}"
        f" is the server's user, {cure}"
    )
