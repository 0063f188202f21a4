"""Writes, reads and deletes one copy of a follower's files. Functions raise OSError.

What runs for each unchanged file avoids `Path`, which would cost more than the system calls.
"""

import filecmp
import hashlib
import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from zkstore.deploy.follow.contents import Files
from zkstore.storage.durable_files import owner_only_opener


class Source(NamedTuple):
    """A copy whose files a new one may share, and the time by which all of them were durable."""

    top: Path
    synced_ns: int


def folder_mode(file_mode: int) -> int:
    """Return the mode that opens a folder to those who may read its files."""
    readers = file_mode & 0o044
    return 0o700 | readers | readers >> 2


def set_folder_mode(folder: Path, mode: int) -> None:
    """Set the permissions of a folder. An inherited setgid bit stays, to pass on the group."""
    old = folder.stat().st_mode
    if old & 0o777 != mode:  # Any chmod by a user outside the folder's group clears that bit.
        folder.chmod(mode | old & stat.S_ISGID)


def write(top: Path, files: Files, mode: int, source: Source | None = None) -> list[Path]:
    """Make the folder `top` with these files, or hard links to their equals in `source`. Return what is unsynced."""
    _make_folder(top, mode)
    made = top.stat()
    wanted = (stat.S_IFREG | mode, made.st_uid, made.st_gid)  # A new file gets the owner and group of a new folder.
    prefix, source_prefix = bytes(top) + b"/", bytes(source.top) + b"/" if source else b""
    unsynced = [top]
    for name, data in files.items():
        if source and data is not None and _link(source_prefix + name, prefix + name, data, wanted, source.synced_ns):
            continue
        path = top / os.fsdecode(name)
        if data is None:
            _make_folder(path, mode)
        else:
            with open(path, "xb", opener=owner_only_opener) as file:
                os.fchmod(file.fileno(), mode)
                file.write(data)
        unsynced.append(path)
    return unsynced


def _make_folder(folder: Path, file_mode: int) -> None:
    folder.mkdir(folder_mode(file_mode))
    set_folder_mode(folder, folder_mode(file_mode))


def _link(old: bytes, new: bytes, data: bytes, wanted: tuple[int, int, int], synced_ns: int) -> bool:
    """Link `new` to `old` if that has these bytes, and the `wanted` mode, owner and group. Return whether it did."""
    try:
        descriptor = os.open(old, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)  # Opening a pipe would block.
        try:
            found = os.fstat(descriptor)
            if (found.st_mode, found.st_uid, found.st_gid) != wanted or found.st_mtime_ns > synced_ns:
                return False
            if found.st_size != len(data) or os.read(descriptor, len(data)) != data:
                return False
        finally:
            os.close(descriptor)
        os.link(old, new)
    except OSError:  # The file is new, or the file system has no hard links. Writing will show any other fault.
        return False
    return True


def read(top: Path) -> Files | None:
    """Return the files below a folder. Return None if it is gone, or holds what a follower never writes."""
    files: Files = {}
    try:
        for name, entry in _walk(top):
            if entry.is_dir(follow_symlinks=False):
                files[name] = None
            elif entry.is_file(follow_symlinks=False):
                with open(entry, "rb", buffering=0) as file:  # noqa: PTH123
                    files[name] = file.read()
            else:
                return None
    except FileNotFoundError, PermissionError:
        return None
    return files


def has_hard_links(top: Path) -> bool:
    files = (entry for _, entry in _walk(top) if entry.is_file(follow_symlinks=False))
    return any(file.stat().st_nlink > 1 for file in files)


def differing_names(old: Path, new: Path) -> set[str]:
    """Return the top names at or below which two copies differ."""
    unshared = {os.fsdecode(name) for name, _ in _inodes(old) ^ _inodes(new)}
    return {name.partition("/")[0] for name in unshared if not _are_equal_files(old / name, new / name)}


def _are_equal_files(old: Path, new: Path) -> bool:
    try:
        return filecmp.cmp(old, new, shallow=False)
    except OSError:  # One of them is missing.
        return False


def _inodes(top: Path) -> set[tuple[bytes, int]]:
    try:
        return {(name, 0 if entry.is_dir(follow_symlinks=False) else entry.inode()) for name, entry in _walk(top)}
    except FileNotFoundError, PermissionError:
        return set()


def _walk(top: Path) -> Iterator[tuple[bytes, os.DirEntry[bytes]]]:
    """Yield all that is below a folder, parents first, with its relative path."""
    prefix = bytes(top) + b"/"
    folders = [prefix]
    for folder in folders:
        for entry in list(os.scandir(folder)):
            yield entry.path.removeprefix(prefix), entry
            if entry.is_dir(follow_symlinks=False):
                folders.append(entry.path)


def digest(files: Files) -> str:
    """Return a hash of the names and bytes. A user who sees it can guess a short secret among them."""
    hashed = hashlib.sha256()
    for name, data in sorted(files.items()):
        hashed.update(b"%b\0%d\0%b" % (name, -1 if data is None else len(data), data or b""))
    return hashed.hexdigest()[:32]


def delete(top: Path) -> None:
    with suppress(FileNotFoundError):
        shutil.rmtree(top)
