"""Large files, written and synced so that they do not hold up the log's syncs.

A program that writes hundreds of megabytes and syncs them at the end fills the disk's queue, and the log's next sync
waits for all of it: 450 to 650 ms for a tree of a million znodes. So a large file goes to the disk piece by piece,
with a pause as long as each piece took. That leaves the disk free half of the time.
"""

from __future__ import annotations

import math
import os
import time
from pathlib import Path
from threading import Event
from typing import Final

from zkstore import system
from zkstore.checksum import crc32
from zkstore.errors import GivenUpError
from zkstore.storage.durable_files import private

_PIECE_BYTES: Final = 1 << 20
_PIECES: Final = 512
"""How many pieces a large file has. A larger file has larger pieces, so that it is done within some twenty seconds all
the same."""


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
                system.sync_data(target.fileno())
                if not is_hasty:
                    haste.wait(time.perf_counter() - began_s)
            if time.perf_counter() >= haste.until_s:
                raise GivenUpError("the server is stopping, and gave up writing this file", where=file)
        system.sync_data(target.fileno())
    return checksum


def sync(descriptor: int, file: Path, haste: Haste) -> None:
    """All that was written to `file`, open at `descriptor`, is on disk when this returns.

    Once `haste` is set, it no longer pauses. Raises OSError, and GivenUpError if it takes longer than `haste` allows.
    """
    size_bytes = os.fstat(descriptor).st_size
    piece_bytes = _piece_bytes(size_bytes)
    for at in range(0, size_bytes, piece_bytes):
        began_s = time.perf_counter()
        if began_s >= haste.until_s:
            raise GivenUpError("the server is stopping, and gave up syncing this file", where=file)
        if not system.write_back(descriptor, at, piece_bytes):
            break
        if at + piece_bytes < size_bytes and not haste.is_set():
            haste.wait(time.perf_counter() - began_s)
    # Ranges are no promise: the disk's own cache and the file's length are not in them.
    system.sync_data(descriptor)


def _piece_bytes(size_bytes: int) -> int:
    return max(_PIECE_BYTES, size_bytes // _PIECES)


def _read(source: int, length: int) -> bytes:
    """So many bytes; fewer at the end."""
    parts = []
    while length and (part := os.read(source, length)):
        parts.append(part)
        length -= len(part)
    return b"".join(parts)
