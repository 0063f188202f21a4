"""Decodes text files from users: as UTF-8, or as UTF-16 if they begin with its byte-order mark.

A legacy 8-bit encoding cannot be detected, and often affects only a comment. Such bytes therefore become lone
surrogates instead of errors. Check each value that you take from the text with `is_valid`.
"""

import codecs
import re
from pathlib import Path
from typing import Final

from zkstore.errors import ConfigError

UTF_8: Final = "utf-8-sig"
"""Python's name for UTF-8 with an optional byte-order mark, which is not part of the text."""

_INVALID: Final = "[\ud800-\udfff\ufffd]"  # What `decode` makes of invalid bytes: a surrogate, or U+FFFD.
_LINE_END: Final = r"\r\n|\n|\r"


def decode(content: bytes, where: Path | str) -> str:
    """Return the text of the file `where`, without its byte-order mark.

    Raises ConfigError if it has a NUL. UTF-32, and UTF-16 without a mark, would otherwise pass for some other text.
    """
    encoding = encoding_of(content)
    text = content.decode(encoding, "surrogateescape" if encoding == UTF_8 else "replace")
    if "\0" in text:
        line = len(lines(text.partition("\0")[0]))
        kinds = "binary, UTF-32, or UTF-16 without a byte-order mark"
        raise ConfigError(f"{where}:{line}: this has NUL bytes, so it is {kinds}; give UTF-8 text")
    return text


def read(path: Path) -> str:
    """Read a file and `decode` it. Raises OSError and ConfigError."""
    return decode(path.read_bytes(), path)


def encoding_of(begin: bytes) -> str:
    """Return the encoding of a text that begins with these bytes."""
    return "utf-16" if begin.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else UTF_8


def encoding_of_stream(begin: bytes, where: Path | str) -> str:
    """Like `encoding_of`, for a stream that begins with ASCII. Raises ConfigError as `decode` does."""
    decode(begin[:4], where)  # Later NULs may be data.
    return encoding_of(begin)


def is_valid(text: str) -> bool:
    """Return whether the text was decoded without invalid bytes."""
    return re.search(_INVALID, text) is None


def lines(text: str) -> list[str]:
    """Split at Unix, Windows and classic Mac line endings.

    `str.splitlines` also splits at other characters, which may occur in passwords.
    """
    return re.split(_LINE_END, text)


def why_unreadable(path: Path, error: OSError) -> str:
    """Say why a file that the user has named cannot be read, and what to do."""
    advice = "make it readable for this user" if isinstance(error, PermissionError) else "correct the path"
    text = f"cannot be read ({error.strerror}); {advice}"
    return text if path.is_absolute() else f"{text} ({path.absolute()})"
