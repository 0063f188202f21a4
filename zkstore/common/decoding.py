"""Decodes text files from users, in whichever Unicode encoding an editor or a shell wrote them.

A legacy 8-bit encoding cannot be detected, and often affects only a comment. Such bytes therefore become lone
surrogates instead of errors. Check each value that you take from the text with `is_valid`.
"""

from __future__ import annotations

import codecs
import re
from pathlib import Path
from typing import Final

UTF_8: Final = "utf-8-sig"
"""Python's name for UTF-8 with an optional byte-order mark, which is not part of the text."""

_BYTE_ORDER_MARKS: Final = (
    (codecs.BOM_UTF32_LE, "utf-32"),  # This must precede UTF-16, whose mark is the first two bytes of this one.
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_INVALID: Final = "[\ud800-\udfff\ufffd]"  # What `decode` makes of invalid bytes: a surrogate, or U+FFFD.
_LINE_END: Final = r"\r\n|\n|\r"


def decode(content: bytes) -> str:
    """Decode `content` in the encoding that `encoding_of` detects, and drop any byte-order mark."""
    encoding = encoding_of(content)
    # Only UTF-8 can reliably detect invalid bytes. The other encodings produce text from almost anything.
    return content.decode(encoding, "surrogateescape" if encoding == UTF_8 else "replace")


def encoding_of(begin: bytes) -> str:
    """Detect the encoding from the start of a text: UTF-8, unless a byte-order mark or NUL bytes indicate another."""
    for mark, encoding in _BYTE_ORDER_MARKS:
        if begin.startswith(mark):
            return encoding
    return _without_mark(begin)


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


def _without_mark(content: bytes) -> str:
    """Guess the encoding of text without a byte-order mark. In UTF-16, every other byte of ASCII text is NUL."""
    if b"\0" in content and len(content) % 2 == 0:
        even, odd = content[::2].count(0), content[1::2].count(0)
        if max(even, odd) > len(content) // 4:
            return "utf-16-le" if odd > even else "utf-16-be"
    return UTF_8
