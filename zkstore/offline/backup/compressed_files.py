"""Reads and writes files that may be gzipped, and reads their lines of text."""

import gzip
import io
import os
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any, BinaryIO, Final, cast

from zkstore.common import decoding
from zkstore.common.progress import CountReport, Stage
from zkstore.errors import ConfigError, DamageError

_GZIP_MAGIC: Final = b"\x1f\x8b"
_LEVEL: Final = 6
_READ_BYTES: Final = 1 << 20
_BYTE_ORDER_MARK: Final = "\ufeff".encode()


@contextmanager
def opened(file: Path) -> Iterator[io.BufferedReader[Any]]:
    """Open a file, and decompress it if it is gzipped. Raises OSError, and DamageError for invalid gzip data."""
    with io.BufferedReader(io.FileIO(file), _READ_BYTES) as plain:
        if not plain.peek().startswith(_GZIP_MAGIC):
            yield plain
            return
        try:
            with gzip.open(plain) as content:
                yield io.BufferedReader(cast(io.RawIOBase, content), _READ_BYTES)
        except (gzip.BadGzipFile, EOFError, zlib.error) as error:
            raise DamageError(
                f"the gzip data cannot be decompressed ({error})", where=file, advice="Take another copy of it"
            ) from error


def read_so_far(content: IO[Any], prefix: str = "") -> str:
    """Return a progress report on how much of the underlying file has been read, or "" for a pipe."""
    try:
        at = os.lseek(content.fileno(), 0, os.SEEK_CUR)
    except OSError:
        return ""
    return CountReport(at >> 10, os.fstat(content.fileno()).st_size >> 10, "KiB read", Stage.READ_FILE, prefix=prefix)


@contextmanager
def compressing(file: BinaryIO, path: Path) -> Iterator[BinaryIO]:
    """Yield a stream that writes to `file`, through gzip if `path` ends in .gz. Raises OSError."""
    if path.suffix.lower() != ".gz":
        yield file
        return
    # Without a name and a time, the output is reproducible.
    with gzip.GzipFile("", "wb", _LEVEL, file, mtime=0) as content:
        yield cast(BinaryIO, content)


@contextmanager
def lines_of(file: Path) -> Iterator[IO[bytes] | IO[str]]:
    """Open a text file to read its lines. UTF-8 is yielded as a binary stream, which is faster.

    Raises OSError, DamageError and, for UTF-16, UnicodeError.
    """
    with opened(file) as content:
        begin = content.peek()
        try:
            encoding = decoding.encoding_of_stream(begin, file)
        except ConfigError as error:
            raise DamageError(str(error)) from None
        # Only a text stream can split lines that end in a bare CR.
        if encoding == decoding.UTF_8 and (b"\n" in begin or b"\r" not in begin):
            if begin.startswith(_BYTE_ORDER_MARK):
                content.read(len(_BYTE_ORDER_MARK))
            yield cast(BinaryIO, content)
        else:
            yield io.TextIOWrapper(content, encoding)
