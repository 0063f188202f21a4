"""Text that users chose, made fit for places where it could do harm: a terminal that it would steer, a line that it
would end to forge the next one, a message or a log that it would flood.

Escaped are control characters, what ends a line, and what turns the direction of writing. Letters of all scripts,
emoji and the joiners between them stay.
"""

from __future__ import annotations

import re
import reprlib
from typing import Final

_CONTROLS: Final = r"\x00-\x1f\x7f-\x9f"
_OTHERS: Final = r"\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff"

_ON_A_LINE: Final = re.compile(f"[{_CONTROLS}{_OTHERS}]")
_CONTROL: Final = re.compile(f"[{_CONTROLS}]")
_NO_TEXT: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]")
_IN_LINES: Final = re.compile(rf"(?!\r?\n|\t)[{_CONTROLS}{_OTHERS}]")
_BESIDE_COLOURS: Final = re.compile(rf"(?!\r?\n|\t|\x1b\[[0-9;]*m)[{_CONTROLS}{_OTHERS}]")

_SHOWN_CHARACTERS_MAX: Final = 200
MESSAGE_CHARACTERS_MAX: Final = 4_000
"""For `cut` of a whole message, which may name several things that users chose."""


def cut(text: str, characters_max: int = _SHOWN_CHARACTERS_MAX) -> str:
    """Text of any length for a message. Its middle goes: a path ends in the name, and a message in what to do."""
    if len(text) <= characters_max:
        return text
    half = characters_max // 2
    return f"{text[:half]}[... {len(text) - 2 * half:,} more characters ...]{text[-half:]}"


def quoted(value: object) -> str:
    """The `repr` of a value of any length and depth, for a message."""
    if isinstance(value, int) and value.bit_length() > _SHOWN_CHARACTERS_MAX:  # Python refuses to print the longest.
        return f"a number of {value.bit_length():,} bits"
    return cut(reprlib.repr(value) if isinstance(value, (list, tuple, dict)) else repr(value))


def on_a_line(text: str) -> str:
    """A name or anything else that is to take one line, and no more."""
    return _escaped(text, _ON_A_LINE)


def without_controls(text: str) -> str:
    """The same, but that writing may change its direction: for programs, which look for names as they are."""
    return _escaped(text, _CONTROL)


def in_lines(text: str, *, has_colours: bool = False) -> str:
    """Text of several lines, whose tabs and ends of lines stay; so do colours, if zkstore added all of them."""
    return text if text.isprintable() else (_BESIDE_COLOURS if has_colours else _IN_LINES).sub(_code, text)


def in_json(text: str) -> str:
    """JSON that means the same."""
    return _IN_LINES.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def is_text(data: bytes) -> bool:
    """Whether data is text without control characters, other than those that lay it out."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return False
    return text.isprintable() or _NO_TEXT.search(text) is None


def _escaped(text: str, pattern: re.Pattern[str]) -> str:
    """Where anything is escaped backslashes are doubled, so that nobody takes them for what stands for a character."""
    if text.isprintable() or pattern.search(text) is None:  # the first is the quicker one, and nearly always enough
        return text
    return pattern.sub(_code, text.replace("\\", "\\\\"))


def _code(match: re.Match[str]) -> str:
    code = ord(match[0])
    if 0xDC80 <= code <= 0xDCFF:  # a byte that is no text, as `surrogateescape` has it
        return f"\\x{code - 0xDC00:02x}"
    return match[0].encode("unicode_escape").decode("ascii")
