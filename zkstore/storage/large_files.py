"""Large files, written and synced so that they do not hold up the log's syncs.

A program that writes hundreds of megabytes and syncs them at the end fills the disk's queue, and the log's next sync
waits for all of it: 450 to 650 ms for a tree of a million znodes. So a large file goes to the disk piece by piece,
with a pause as long as each piece took. That leaves the disk free half of the time.
"""

from __future__ import annotations

import errno
import math
import os
import time
from collections.abc import Callable
from functools import cache
from pathlib import Path
from threading import Event
from typing import Final

from zkstore.checksum import crc32
from zkstore.errors import GivenUpError
from zkstore.storage.durable_files import private

_PIECE_BYTES: Final = 1 << 20
_PIECES: Final = 512
"""How many pieces a large file has. A larger file has larger pieces, so that it is done within some twenty seconds all
the same."""

_WRITE: Final = 2
_WRITE_AND_WAIT: Final = 7
"""SYNC_FILE_RANGE_WRITE; _WAIT_BEFORE and _WAIT_AFTER with it."""

_NOT_HERE: Final = (errno.ENOSYS, errno.EINVAL, errno.EOPNOTSUPP, errno.ESPIPE)
"""Answers of systems and disks that know nothing of ranges."""


class Haste(Event):
    """Set while a caller waits for a file. The caller gives up at `until_s` (by `time.perf_counter`)."""

    until_s = math.inf


def write(source: int, file: Path, size_bytes: int, haste: Haste) -> int:
    """Everything that can be read from the descriptor `source`, some `size_bytes`, into a new file; its CRC-32.

    On disk when this returns; once `haste` is set, it no longer pauses. Raises OSError, and
    GivenUpError.
    """
    piece_bytes = _piece_bytes(size_bytes)
    checksum = 0
    with open(file, "xb", buffering=0, opener=private) as target:
        while piece := _read(source, piece_bytes):
            checksum = crc32(piece, checksum)
            began_s = time.perf_counter()
            left = memoryview(piece)
            while left:
                left = left[target.write(left) :]
            is_hasty, is_limited = haste.is_set(), haste.until_s < math.inf
            if len(piece) == piece_bytes and (is_limited or not is_hasty):
                os.fdatasync(target)
                if not is_hasty:
                    haste.wait(time.perf_counter() - began_s)
            if time.perf_counter() >= haste.until_s:
                raise GivenUpError("the server is stopping, and gave up writing this file", where=file)
        os.fdatasync(target)
    return checksum


def sync(descriptor: int, file: Path, haste: Haste) -> None:
    """All that was written to `file`, open at `descriptor`, is on disk when this returns.

    Once `haste` is set, it no longer pauses. Raises OSError, and GivenUpError if it takes longer than `haste` allows.
    """
    sync_range, size_bytes = _range_syncer(), os.fstat(descriptor).st_size
    piece_bytes = _piece_bytes(size_bytes)
    for at in range(0, size_bytes, piece_bytes):
        began_s = time.perf_counter()
        if began_s >= haste.until_s:
            raise GivenUpError("the server is stopping, and gave up syncing this file", where=file)
        if not sync_range(descriptor, at, piece_bytes, _WRITE_AND_WAIT):
            break
        if at + piece_bytes < size_bytes and not haste.is_set():
            haste.wait(time.perf_counter() - began_s)
    # Ranges are no promise: the disk's own cache and the file's length are not in them.
    os.fdatasync(descriptor)


def begin_sync(descriptor: int) -> None:
    """Have the disk begin with what was written so far, where it has nothing better to do. Raises OSError."""
    _range_syncer()(descriptor, 0, 0, _WRITE)


def _piece_bytes(size_bytes: int) -> int:
    return max(_PIECE_BYTES, size_bytes // _PIECES)


@cache
def _range_syncer() -> Callable[[int, int, int, int], bool]:
    """The system's sync_file_range: descriptor, offset, length (0: all that follows) and flags. It returns False where
    that cannot be, and raises OSError."""
    try:
        import ctypes  # Takes some milliseconds, which a start need not wait for.

        call = ctypes.CDLL(None, use_errno=True).sync_file_range
    except (AttributeError, ImportError, OSError):
        return lambda descriptor, at, length, flags: False
    call.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)

    def sync_range(descriptor: int, at: int, length: int, flags: int) -> bool:
        if not call(descriptor, at, length, flags):
            return True
        code = ctypes.get_errno()
        if code in _NOT_HERE:
            return False
        raise OSError(code, os.strerror(code))

    return sync_range


def _read(source: int, length: int) -> bytes:
    """So many bytes; fewer at the end."""
    parts = []
    while length and (part := os.read(source, length)):
        parts.append(part)
        length -= len(part)
    return b"".join(parts)
