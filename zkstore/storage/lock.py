"""One server per data directory: an flock on the file `lock`, which names its holder for people.

The kernel lets go of the lock when the process ends, however it ends; the file stays and means nothing by itself.

Some disks know no locks (NFS without its lock service, some of SMB and FUSE). ZooKeeper's users have their data there,
too, so a server starts with a warning; it can still check that no other server on this machine has the file open.
"""

from __future__ import annotations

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

from zkstore import failpoints, system
from zkstore.errors import DirectoryInUseError, DirectoryUnusableError, StorageError
from zkstore.storage.durable_files import advice_on

logger = logging.getLogger(__name__)

_TAKEN: Final = (errno.EWOULDBLOCK, errno.EACCES)  # the second is SMB's word
_PAUSES_S: Final = (0.001, 0.01, 0.05)
_LOCKLESS: Final = (errno.ENOLCK, *system.UNSUPPORTED_CODES)


class DirectoryLock:
    """The sole right to a directory, from construction to `release`.

    Raises DirectoryInUseError, which names the holder, and DirectoryUnusableError where the directory cannot be
    written or locked.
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
            self._take(root)
        except StorageError:
            os.close(self._descriptor)
            raise
        failpoints.hit("lock.taken")
        with suppress(OSError):  # the lock holds on a full disk, too, only without a name
            os.ftruncate(self._descriptor, 0)
            os.pwrite(self._descriptor, f"pid {os.getpid()} on {socket.gethostname()}\n".encode(), 0)

    def release(self) -> None:
        """Give up the lock, so that another process can take the directory."""
        with suppress(OSError):  # a disk that copies on write needs space even for this
            os.ftruncate(self._descriptor, 0)
        os.close(self._descriptor)

    def _take(self, root: Path) -> None:
        try:
            self._lock()
        except OSError as error:
            holder = _named(self._descriptor)
            if error.errno in _TAKEN or (error.errno in _LOCKLESS and _is_open_at(self._descriptor, holder)):
                raise DirectoryInUseError(
                    f"in use by {holder or 'another process'}",
                    where=root,
                    advice="Stop that server first, or name another data directory",
                ) from error
            if error.errno not in _LOCKLESS:
                raise DirectoryUnusableError(
                    f"cannot be locked: {error.strerror}", where=root, advice="Check the disk and the system's log"
                ) from error
            logger.warning(
                "%s: this disk knows no locks (%s), so nothing keeps a server on another machine from using the same "
                "directory, and that would spoil the data%s",
                root,
                error.strerror,
                f". {holder} was the last one here, and did not stop in order" if holder else "",
            )

    def _lock(self) -> None:
        """A process that only looks for a holder has the lock for an instant, so this retries."""
        for pause_s in _PAUSES_S:
            try:
                fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return
            except OSError as error:
                if error.errno not in _TAKEN:
                    raise
            time.sleep(pause_s)
        fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)


def holder_of(root: Path) -> str:
    """The holder of a directory, as it has named itself in the file; "" if there is none. Nothing is changed.

    The lock itself is asked, for /proc lists none of another container's, nor those on btrfs by their file's device.
    """
    try:
        descriptor = os.open(root / "lock", os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return ""
    try:
        named = _named(descriptor)
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        is_held = error.errno in _TAKEN or (error.errno in _LOCKLESS and _is_open_at(descriptor, named))
        return (named or "another process") if is_held else ""
    finally:
        os.close(descriptor)
    return ""


def _named(descriptor: int) -> str:
    """What the file says; some disks let only the holder read it."""
    with suppress(OSError):
        return os.pread(descriptor, 200, 0).decode("utf-8", "replace").strip()
    return ""


def _is_open_at(descriptor: int, holder: str) -> bool:
    """Whether a process that was named on this machine has the file open."""
    named = re.fullmatch(r"pid (\d+) on (.*)", holder)
    if named is None or named[2] != socket.gethostname() or int(named[1]) == os.getpid():
        return False
    lock = os.fstat(descriptor)
    with suppress(OSError):  # It has ended.
        for opened in (system.PROCESSES / named[1] / "fd").iterdir():
            with suppress(OSError):
                if os.path.samestat(opened.stat(), lock):
                    return True
    return False
