"""Ensures one server per data directory, by an flock on the file `lock`. The file names the holder for operators.

The kernel releases the lock when the process exits for any reason. The file remains, and means nothing by itself.

Some file systems have no locks (NFS without its lock service, and some SMB and FUSE mounts). ZooKeeper's users keep
data there too, so a server starts with a warning. It can still check that no other server on this machine has the file
open.
"""

import errno
import fcntl
import logging
import os
import re
import socket
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkstore.common import failpoints, system
from zkstore.errors import DirectoryInUseError, DirectoryUnusableError, StorageError
from zkstore.storage.durable_files import advice_on, is_in_place, storage_errors

logger = logging.getLogger(__name__)

_LOCKED_CODES: Final = (errno.EWOULDBLOCK, errno.EACCES)  # SMB reports EACCES.
_PAUSES_S: Final = (0.001, 0.01, 0.05)
_NO_LOCKS_CODES: Final = (errno.ENOLCK, *system.UNSUPPORTED_CODES)


class DirectoryLock:
    """An exclusive lock on a directory, held from construction until `release`.

    Raises DirectoryInUseError, which names the holder, and DirectoryUnusableError if the directory cannot be written or
    locked.
    """

    def __init__(self, root: Path) -> None:
        self._path = root / "lock"
        try:
            failpoints.hit("lock.before_open")
            self._descriptor = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError as error:
            raise DirectoryUnusableError(
                f"cannot be written: {error.strerror}",
                where=root,
                advice=advice_on(error, "Let the server's user own the directory, or name another one"),
            ) from error
        try:
            self._acquire(root)
        except StorageError:
            os.close(self._descriptor)
            raise
        self._is_held = True
        failpoints.release_after_crash(self.release)
        failpoints.hit("lock.taken")
        with suppress(OSError):  # On a full disk the lock still works; only the holder's name is missing.
            os.ftruncate(self._descriptor, 0)
            os.pwrite(self._descriptor, f"pid {os.getpid()} on {socket.gethostname()}\n".encode(), 0)

    @property
    def is_in_place(self) -> bool:
        """Whether the locked file is still the one that another process would find."""
        return is_in_place(self._descriptor, self._path)

    def release(self) -> None:
        """Release the lock, so that another process can take the directory."""
        if not self._is_held:
            return
        self._is_held = False
        with suppress(OSError):  # A copy-on-write file system needs free space even to truncate.
            os.ftruncate(self._descriptor, 0)
        os.close(self._descriptor)

    def _acquire(self, root: Path) -> None:
        try:
            self._lock()
        except OSError as error:
            holder = _read_holder(self._descriptor)
            if _is_held_by_another(error, self._descriptor, holder):
                raise DirectoryInUseError(
                    f"in use by {holder or 'another process'}",
                    where=root,
                    advice="Stop that server first, or name another data directory",
                ) from error
            if error.errno not in _NO_LOCKS_CODES:
                raise DirectoryUnusableError(
                    f"cannot be locked: {error.strerror}", where=root, advice="Check the disk and the system's log"
                ) from error
            logger.warning(
                "%s: this file system has no locks (%s), so nothing keeps a server on another machine from using the "
                "same directory, and that would corrupt the data%s",
                root,
                error.strerror,
                f". {holder} used it last, and did not shut down cleanly" if holder else "",
            )

    def _lock(self) -> None:
        """Take the lock, with retries, because `holder_of` in another process holds it for an instant."""
        for pause_s in _PAUSES_S:
            try:
                fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return
            except OSError as error:
                if error.errno not in _LOCKED_CODES:
                    raise
            time.sleep(pause_s)
        fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)


def lock_for_import(root: Path) -> int:
    """Lock the directory itself against a second import, and return the descriptor to close. Raises StorageError."""
    with storage_errors(root):
        descriptor = os.open(root, os.O_RDONLY | os.O_CLOEXEC)
    with suppress(OSError):  # Some file systems have no locks.
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            advice = "Wait for it to finish, or name another directory"
            raise DirectoryInUseError("another import or restore is writing here", where=root, advice=advice) from None
    return descriptor


def holder_of(root: Path) -> str:
    """Return the process that has locked a directory, as named in the lock file, or "" if it is not locked.

    This tests the lock itself and changes nothing. /proc/locks would not do: it omits the locks of other containers,
    and on btrfs it lists them under a device number that differs from that of the locked file.
    """
    try:
        descriptor = os.open(root / "lock", os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return ""
    try:
        named = _read_holder(descriptor)
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        if _is_held_by_another(error, descriptor, named):
            return named or "another process"
    finally:
        os.close(descriptor)
    return ""


def _is_held_by_another(error: OSError, descriptor: int, holder: str) -> bool:
    """Return whether a failed flock means that another process is using the directory."""
    if error.errno in _LOCKED_CODES:
        return True
    return error.errno in _NO_LOCKS_CODES and _is_open_in_holder(descriptor, holder)


def _read_holder(descriptor: int) -> str:
    """Return the content of the lock file, or "". Some file systems let only the holder read it."""
    with suppress(OSError):
        return os.pread(descriptor, 200, 0).decode("utf-8", "replace").strip()
    return ""


def _is_open_in_holder(descriptor: int, holder: str) -> bool:
    """Return whether `holder` names another process on this machine that has the lock file open."""
    named = re.fullmatch(r"pid (?P<pid>\d+) on (?P<host>.*)", holder)
    if named is None or named["host"] != socket.gethostname() or int(named["pid"]) == os.getpid():
        return False
    lock = os.fstat(descriptor)
    with suppress(OSError):  # The process has exited.
        for opened in (system.PROCESSES / named["pid"] / "fd").iterdir():
            with suppress(OSError):
                if os.path.samestat(opened.stat(), lock):
                    return True
    return False
