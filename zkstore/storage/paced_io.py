"""Paced writing and syncing of large files, so that they do not stall the log's fsyncs.

Writing hundreds of megabytes and syncing them at the end fills the disk's queue, and the log's next fsync waits for all
of it. So a large file is flushed in chunks, and after each chunk the writer pauses for as long as that chunk took. That
leaves the disk idle half of the time.
"""

import math
import os
import time
from pathlib import Path
from threading import Event
from typing import Final

from zkstore.common import system
from zkstore.common.checksum import crc32
from zkstore.errors import GivenUpError
from zkstore.storage.durable_files import owner_only_opener

_STEP_S: Final = 0.002  # how long a read may work between two pauses
_CHUNK_BYTES_MIN: Final = 1 << 20
_CHUNKS_MAX: Final = 512
"""The most chunks per file. A larger file gets larger chunks, so that it still finishes in about twenty seconds."""


class Urgency(Event):
    """An event that turns pacing off. It is set while a caller waits for the file.

    `until_s` is the deadline, by `system.clock_s`, at which the work is abandoned.
    """

    until_s = math.inf


class Pacer:
    """Keeps a long read to a share of one core, and to half of the disk's time. Call it between short steps.

    Create it in the thread that reads. The pauses stop once `urgency` is set. Raises GivenUpError after the deadline.
    """

    def __init__(self, urgency: Urgency, share: float = 0.5) -> None:
        self._urgency = urgency
        self._share = share
        self._began_s, self._cpu_s = system.clock_s(), time.thread_time()

    def __call__(self) -> None:
        now_s = system.clock_s()
        if now_s >= self._urgency.until_s:
            raise GivenUpError("The server is stopping")
        took_s = now_s - self._began_s
        if took_s >= _STEP_S:
            cpu_s = time.thread_time()
            # After a pause of this length, the CPU time is `share` of all the time that has passed.
            cpu_pause_s = (cpu_s - self._cpu_s) / self._share - took_s
            self._cpu_s = cpu_s
            self._urgency.wait(max(took_s, cpu_pause_s))  # A pause of `took_s` leaves the disk idle half of the time.
            self._began_s = system.clock_s()


def write(source: int, file: Path, size_bytes: int, urgency: Urgency) -> int:
    """Copy about `size_bytes` from the descriptor `source` into a new file, fsync it, and return its CRC-32.

    The pauses stop once `urgency` is set. Raises OSError, and GivenUpError after the deadline.
    """
    chunk_bytes = _chunk_bytes(size_bytes)
    checksum = 0
    with open(file, "xb", buffering=0, opener=owner_only_opener) as target:
        while chunk := _read(source, chunk_bytes):
            checksum = crc32(chunk, checksum)
            began_s = system.clock_s()
            left = memoryview(chunk)
            while left:
                left = left[target.write(left) :]
            is_urgent = urgency.is_set()
            has_deadline = urgency.until_s < math.inf
            # With a deadline, even urgent work syncs each chunk, because one long final sync could not be abandoned.
            if len(chunk) == chunk_bytes and (has_deadline or not is_urgent):
                system.sync_data(target.fileno())
                if not is_urgent:
                    urgency.wait(system.clock_s() - began_s)
            if system.clock_s() >= urgency.until_s:
                raise GivenUpError("the server is stopping, and gave up writing this file", where=file)
        system.sync_data(target.fileno())
    return checksum


def sync(descriptor: int, file: Path, urgency: Urgency) -> None:
    """Flush `file`, which is open at `descriptor`, in chunks, and then fsync it.

    The pauses stop once `urgency` is set. Raises OSError, and GivenUpError after the deadline.
    """
    size_bytes = os.fstat(descriptor).st_size
    chunk_bytes = _chunk_bytes(size_bytes)
    for at in range(0, size_bytes, chunk_bytes):
        began_s = system.clock_s()
        if began_s >= urgency.until_s:
            raise GivenUpError("the server is stopping, and gave up syncing this file", where=file)
        if not system.write_back(descriptor, at, chunk_bytes):
            break
        if at + chunk_bytes < size_bytes and not urgency.is_set():
            urgency.wait(system.clock_s() - began_s)
    # Writing back ranges is not durable: it covers neither the disk's cache nor the file's length.
    system.sync_data(descriptor)


def _chunk_bytes(size_bytes: int) -> int:
    return max(_CHUNK_BYTES_MIN, size_bytes // _CHUNKS_MAX)


def _read(source: int, length: int) -> bytes:
    """Read `length` bytes, or fewer at the end of the stream."""
    parts = []
    while length and (part := os.read(source, length)):
        parts.append(part)
        length -= len(part)
    return b"".join(parts)
