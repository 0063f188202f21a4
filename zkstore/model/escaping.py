"""Escapes and shortens user-supplied text, so that it cannot control a terminal, forge a log line or flood a log.

Control characters, line separators and bidirectional controls are escaped. Letters of all scripts, emoji and their
joiners are kept.
"""

import re
import reprlib
from typing import Final

_CONTROLS: Final = r"\x00-\x1f\x7f-\x9f"
# Bidirectional controls, the line and paragraph separators, and surrogates.
_OTHERS: Final = r"\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff"

_ON_A_LINE: Final = re.compile(f"[{_CONTROLS}{_OTHERS}]")
_CONTROL: Final = re.compile(f"[{_CONTROLS}]")
# A control character other than tab, LF and CR.
_NO_TEXT: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]")
# Any unsafe character, except for a tab or a line ending.
_IN_LINES: Final = re.compile(rf"(?!\r?\n|\t)[{_CONTROLS}{_OTHERS}]")
# Like `_IN_LINES`, but this does not match the ESC that begins a colour code, such as ESC[1;31m.
_BESIDE_COLOURS: Final = re.compile(rf"(?!\r?\n|\t|\x1b\[[0-9;]*m)[{_CONTROLS}{_OTHERS}]")

_SHOWN_CHARACTERS_MAX: Final = 200
MESSAGE_CHARACTERS_MAX: Final = 4_000
"""The limit for a whole message, which may contain several user-supplied values."""


def shorten(text: str, characters_max: int = _SHOWN_CHARACTERS_MAX) -> str:
    """Shorten text by removing its middle. The end is kept, because it holds a path's name or a message's advice."""
    if len(text) <= characters_max:
        return text
    half = characters_max // 2
    return f"{text[:half]}[... {len(text) - 2 * half:,} more characters ...]{text[-half:]}"


def quoted(value: object) -> str:
    """Return a shortened `repr` of a value of any length or depth."""
    if isinstance(value, int) and value.bit_length() > _SHOWN_CHARACTERS_MAX:  # Python refuses to print huge integers.
        return f"a number of {value.bit_length():,} bits"
    return shorten(reprlib.repr(value) if isinstance(value, (list, tuple, dict)) else repr(value))


def escape_line(text: str) -> str:
    """Escape text so that it takes exactly one line."""
    return _escaped(text, _ON_A_LINE)


def escape_controls(text: str) -> str:
    """Escape only control characters. Use this for output in which programs search for a name's exact text."""
    return _escaped(text, _CONTROL)


def escape_lines(text: str, *, has_colours: bool = False) -> str:
    """Escape multi-line text, keeping tabs and newlines. With `has_colours`, keep zkstore's own colour codes too."""
    if text.isprintable():
        return text
    pattern = _BESIDE_COLOURS if has_colours else _IN_LINES
    return pattern.sub(_code, text)


def escape_json(text: str) -> str:
    """Escape the unsafe characters in JSON text without changing its meaning."""
    return _IN_LINES.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def is_text(data: bytes) -> bool:
    """Return whether data is UTF-8 without control characters other than tabs and line endings."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return False
    return text.isprintable() or _NO_TEXT.search(text) is None


def _escaped(text: str, pattern: re.Pattern[str]) -> str:
    """Escape the pattern's matches. If there are any, double the backslashes too, so that escapes are unambiguous."""
    if text.isprintable() or pattern.search(text) is None:  # The first test is faster and nearly always enough.
        return text
    return pattern.sub(_code, text.replace("\\", "\\\\"))


def _code(match: re.Match[str]) -> str:
    code = ord(match[0])
    if 0xDC80 <= code <= 0xDCFF:  # an undecodable byte, as `surrogateescape` represents it
        return f"\\x{code - 0xDC00:02x}"
    return match[0].encode("unicode_escape").decode("ascii")
