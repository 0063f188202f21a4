"""The journal's generation: a random key that tells valid `journal` records from stale ones.

A new generation begins whenever the log is opened or closed, after a failed append that may have left a record behind,
and before the log is truncated. So a rejected or truncated segment can never reappear.

The file has two slots, each in its own disk block, which are overwritten alternately. A crash corrupts at most the slot
being written, and the other one remains valid. The file never grows, so a new generation needs no free space, except on
a copy-on-write file system. There, a failed attempt is retried before the next append.

`zkstore manual formats` has the layout.
"""

import os
from pathlib import Path
from struct import Struct
from struct import error as StructError
from typing import Final, NamedTuple

from zkstore.common import failpoints, system
from zkstore.common.checksum import crc32
from zkstore.storage.durable_files import is_in_place, replace_file, storage_errors, to_storage_error

KEY_BYTES: Final = 16

_SLOT: Final = Struct(">4sQ?16s")  # the magic number, then the fields of `Generation`
_CRC: Final = Struct(">I")
_MAGIC: Final = b"zkG1"
_SLOT_BYTES: Final = 4096


class Generation(NamedTuple):
    """The content of one slot of the file. `is_closed` means that the log was closed, and the journal has no record."""

    number: int
    is_closed: bool
    key: bytes

    def encode(self) -> bytes:
        """Return the generation as one whole slot, with its CRC."""
        content = _SLOT.pack(_MAGIC, *self)
        return (content + _CRC.pack(crc32(content))).ljust(_SLOT_BYTES, b"\0")


def create(path: Path) -> None:
    """Create the file for a new log. Raises StorageError."""
    first = Generation(number=0, is_closed=True, key=os.urandom(KEY_BYTES))
    replace_file(path, content_of(first))
    failpoints.hit("log.generation.created")


class GenerationFile:
    """The generation file. It stays open, so that a server without free descriptors can still end a generation.

    Raises StorageError.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        with storage_errors(path):
            self._descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC)

    @property
    def is_in_place(self) -> bool:
        """Whether a start would find this file."""
        return is_in_place(self._descriptor, self.path)

    def write_next(self, current: Generation, *, is_closed: bool = False) -> Generation:
        """Begin the generation after `current`, fsync it, and return it.

        Raises DiskFullError and StorageError, after which either generation may be on disk.
        """
        following = Generation(current.number + 1, is_closed, os.urandom(KEY_BYTES))
        try:
            failpoints.hit("log.generation.before_write")
            os.pwrite(self._descriptor, following.encode(), following.number % 2 * _SLOT_BYTES)
            failpoints.hit("log.generation.before_sync")
            system.sync_data(self._descriptor)
            failpoints.hit("log.generation.after_sync")
        except OSError as error:
            raise to_storage_error(error, self.path) from error
        return following

    def close(self) -> None:
        """Close the file. Closing twice is harmless."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1


def content_of(generation: Generation) -> bytes:
    """Return the content of a file whose newest generation is this one.

    The other slot holds a stand-in for the previous generation, or is empty if this is generation 0.
    """
    number = generation.number
    other = Generation(number - 1, is_closed=False, key=bytes(KEY_BYTES)).encode() if number else bytes(_SLOT_BYTES)
    # An even generation is in the first slot, and an odd one in the second.
    return other + generation.encode() if number % 2 else generation.encode() + other


def valid_slots(content: bytes) -> list[Generation]:
    """Return the generations in a file's content."""
    slots = (_decode(content[:_SLOT_BYTES]), _decode(content[_SLOT_BYTES:]))
    return [generation for generation in slots if generation is not None]


def _decode(slot: bytes) -> Generation | None:
    try:
        magic, number, is_closed, key = _SLOT.unpack_from(slot)
        (crc,) = _CRC.unpack_from(slot, _SLOT.size)
    except StructError:
        return None
    return Generation(number, is_closed, key) if magic == _MAGIC and crc == crc32(slot[: _SLOT.size]) else None
