"""Tells whether the disk under test is full or unfit. A server that stops for that reason has lost nothing.

A disk is unfit if a server cannot work on it: for example, it is read-only, lacks locks, has I/O errors or hangs.
"""

import errno
import os
import shutil
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

import trio

from zkstore.common import system
from zkstore.storage.durable_files import NO_SPACE
from zkstore.testing.durations import Times

NEEDED_BYTES: Final = 24 << 20
FULL: Final = "the disk is full"
HANG_S_MAX: Final = 20.0

_NEARLY_FULL_BYTES: Final = 256 << 10
_FULL_CODES: Final = (errno.ENOSPC, errno.EDQUOT)
_UNFIT_CODES: Final = (errno.EIO, errno.EROFS, errno.EFBIG, errno.ENOLCK, errno.ENODEV)
_SYNCS: Final = 200
_SYNCS_S_MAX: Final = 2.0


def free_bytes(folder: Path) -> int:
    return shutil.disk_usage(folder).free


def is_in_memory(folder: Path) -> bool:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        return system.is_in_memory(descriptor)
    finally:
        os.close(descriptor)


def reason_of(error: OSError) -> str:
    return FULL if error.errno in _FULL_CODES else f"the disk is unfit ({error.strerror})"


def trouble(folder: Path, server_log: bytes) -> str:
    """Return what the free space or a server's log shows to be wrong with the disk, or ""."""
    if free_bytes(folder) < _NEARLY_FULL_BYTES:
        return FULL
    for code in (*_FULL_CODES, *_UNFIT_CODES):
        if os.strerror(code).encode() in server_log:
            return reason_of(OSError(code, os.strerror(code)))
    return f"{FULL}, or a limit on its files is reached" if NO_SPACE.encode() in server_log else ""


async def check_before_test(folder: Path, needed_bytes: int, syncs: Times) -> str:
    """Return why the disk has no room for a test. If it has room, time its syncs and return "". Raises OSError."""
    if (free := free_bytes(folder)) < needed_bytes:
        return f"{FULL}: {free >> 20} MiB are free, and the test needs {needed_bytes >> 20} MiB"
    await unless_it_hangs(partial(time_syncs, folder, syncs), "a sync")
    return ""


async def probe(folder: Path) -> str:
    """Write and sync one page. Return what is wrong with the disk, or ""."""
    try:
        await unless_it_hangs(partial(time_syncs, folder, Times(), 1), "a sync")
    except OSError as error:
        return reason_of(error)
    return ""


async def unless_it_hangs(work: Callable[[], object], what: str) -> None:
    """Run `work`, which waits for the disk, in a thread. Raises OSError if it fails or exceeds `HANG_S_MAX`."""
    with trio.move_on_after(HANG_S_MAX) as limit:
        await trio.to_thread.run_sync(work, abandon_on_cancel=True)
    if limit.cancelled_caught:
        raise OSError(errno.ETIMEDOUT, f"{what} has hung for {HANG_S_MAX:g} s")


def time_syncs(folder: Path, times: Times, count: int = _SYNCS) -> None:
    """Measure how long it takes to overwrite a page and sync it, as the journal does. Raises OSError.

    The server's own measurements cannot be used, because they are lost when it is killed.
    """
    end_s = time.monotonic() + _SYNCS_S_MAX
    with tempfile.TemporaryFile(dir=folder) as file:
        for _ in range(count):
            page = os.urandom(4096)
            began_s = time.monotonic()
            os.pwrite(file.fileno(), page, 0)
            system.sync_data(file.fileno())
            times.add_since(began_s)
            if time.monotonic() > end_s:
                break
