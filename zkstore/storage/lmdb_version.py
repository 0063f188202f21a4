"""Pins the file format to that of LMDB 0.9, whatever py-lmdb would choose for new files.

LMDB 1.0 writes another format, and neither version reads the other's. py-lmdb bundles both, and uses the older one
unless the environment variable LMDB_DEFAULT_LIB_VERSION says otherwise. It may also be built against a system
library, which has only one version. So zkstore requests the version explicitly.

A file in another format is not corrupt, and `lmdb_conversion` converts it.
"""

from __future__ import annotations

import os
from pathlib import Path
from struct import Struct
from typing import Any, Final

import lmdb

from zkstore.errors import FormatTooNewError, StorageError
lazy from zkstore.installation import LMDB, reinstall_command

_MAJOR: Final = 0  # the library's major version, as in 0.9
_FORMAT: Final = 1  # the number of the file format that LMDB 0.9 writes
_MAGIC: Final = 0xBEEFC0DE
_SUPPORTED: Final = (16, "<")  # In zkstore's files, the magic number is at byte 16, and little-endian.
_HEADS: Final = {  # The offset and byte order of the magic number identify the kind of machine that wrote a file.
    _SUPPORTED: "a machine of 64 bits",
    (24, "<"): "a machine of 64 bits",
    (12, "<"): "a machine of 32 bits",
    (20, "<"): "a machine of 32 bits",
    (16, ">"): "a big-endian machine",
    (24, ">"): "a big-endian machine",
    (12, ">"): "a big-endian machine of 32 bits",
    (20, ">"): "a big-endian machine of 32 bits",
}
_PAGE_SIZES: Final = tuple(1 << bits for bits in range(8, 17))  # 256 bytes to 64 KiB


def open_environment(path: str, **settings: Any) -> Any:
    """Call `lmdb.open` with the LMDB version of zkstore's files. Raises lmdb.Error and StorageError."""
    check_library()
    # Pass bytes, because py-lmdb encodes a str as UTF-8, and a directory's name may not be valid UTF-8.
    return lmdb.open(os.fsencode(path), **settings, lib_version=_MAJOR)


def check_library() -> None:
    """Raise StorageError if the installed lmdb package cannot write zkstore's format."""
    try:
        lmdb.version(lib_version=_MAJOR)
    except lmdb.Error:
        installed = ".".join(map(str, lmdb.version()))
        raise StorageError(
            f"the Python package lmdb {lmdb.__version__} was built here with LMDB {installed} alone, and zkstore's"
            " files are those of LMDB 0.9",
            advice=f"To install the package as it comes, run `{reinstall_command('--only-binary=lmdb', LMDB)}`",
        ) from None


def check_file_format(file: Path) -> None:
    """Raise FormatTooNewError if this file was written by another version of LMDB or on another kind of machine.

    Both meta pages must agree on that, because a single one may just be corrupt. A missing or unreadable file raises
    nothing.
    """
    try:
        with file.open("rb") as content:
            head = content.read(64)
            if _format_in(head, *_SUPPORTED) == _FORMAT:
                return
            head += content.read(2 * _PAGE_SIZES[-1])
    except OSError:
        return
    for (at, byte_order), machine in _HEADS.items():
        version = _format_in(head, at, byte_order)
        # The second meta page is one page further on, and the page size is not known.
        if version is not None and any(_format_in(head, size + at, byte_order) == version for size in _PAGE_SIZES):
            raise FormatTooNewError(
                f"this file is intact, but has LMDB's format {version}, written by {machine}; zkstore reads format"
                f" {_FORMAT}, written by {_HEADS[_SUPPORTED]}",
                where=file,
                advice="Format 3 is converted by a server that starts on the directory;"
                " from another kind of machine, bring over the file that `zkstore backup` makes",
            )


def _format_in(head: bytes, at: int, byte_order: str) -> int | None:
    """Return the format version that follows the magic number at `at`, or None if there is no magic number."""
    numbers = Struct(f"{byte_order}II")
    if len(head) < at + numbers.size:
        return None
    magic, version = numbers.unpack_from(head, at)
    return int(version) if magic == _MAGIC else None
