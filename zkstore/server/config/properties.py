"""A parser for Java's properties syntax, the format of a zoo.cfg, that records each property's line number.

It follows `java.util.Properties.load`, with two deliberate differences. The text is UTF-8 rather than Latin-1, and
trailing whitespace in a value is dropped, as ZooKeeper does.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from zkstore.common.decoding import lines
from zkstore.errors import ConfigError
from zkstore.server.config.value_cleanup import split_words

# Whitespace in this syntax. A vertical tab or a no-break space is an ordinary character.
_BLANKS: Final = " \t\f"

# "key=value", "key: value" or "key value". The key ends at the first =, : or blank that is not escaped.
_KEY_AND_VALUE: Final = r"(?s)((?:\\.|[^\\=: \t\f])*)[ \t\f]*[=:]?[ \t\f]*(.*)"
# A backslash with a Unicode escape (\u00e9), with any one character (\t), or at the very end.
_ESCAPE: Final = r"(?s)\\(u[0-9a-fA-F]{4}|.|$)"
_ESCAPED: Final = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}


class Property(NamedTuple):
    """One property. `line` is the number of its first line, counted from 1."""

    key: str
    value: str
    line: int


def parse(text: str, name: str) -> list[Property]:
    """Return the properties of `text` in order, including repeated keys.

    Raises ConfigError for an invalid Unicode escape. `name` is the file name for that message.
    """
    properties = []
    for line, logical in _logical_lines(text):
        match = re.match(_KEY_AND_VALUE, logical)
        assert match is not None, "every part of the pattern may be empty"
        try:
            key, value = _unescape(match[1]), _unescape(match[2]).rstrip()
        except ValueError as error:
            raise ConfigError(f"{name}:{line}: {error}") from None
        properties.append(Property(key, value, line))
    return properties


def from_options(text: str) -> Iterator[tuple[str, str]]:
    """Yield the key and value of each `-Dkey=value` in a string of JVM options."""
    for option in split_words(text):
        key, _, value = option.removeprefix("-D").partition("=")
        if option.startswith("-D") and value:
            yield key, value


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield each logical line with its first line number. Continuations are joined; comments are skipped."""
    first = 0
    joined = ""
    for number, raw in enumerate(lines(text), start=1):
        line = raw.lstrip(_BLANKS)
        if not joined:
            if not line or line[0] in "#!":
                continue
            first = number
        continued = is_continued(line)
        joined += line[:-1] if continued else line
        if joined and not continued:
            yield first, joined
            joined = ""
    if joined:
        yield first, joined  # The file ends with a continuation backslash.


def without(text: str, gone: Collection[int]) -> list[str]:
    """Return the lines of `text`, less the properties that start at the line numbers in `gone`.

    Blank lines at the end are dropped too.
    """
    kept = []
    is_gone = False
    for number, line in enumerate(lines(text), start=1):
        if number in gone:
            is_gone = True
        if not is_gone:
            kept.append(line)
        elif not is_continued(line):
            is_gone = False

    while kept and not kept[-1].strip():
        kept.pop()
    return kept


def is_continued(line: str) -> bool:
    """Whether the line ends in an unescaped backslash, which continues it on the next line."""
    return (len(line) - len(line.rstrip("\\"))) % 2 == 1


def _unescape(text: str) -> str:
    return re.sub(_ESCAPE, _character, text)


def _character(match: re.Match[str]) -> str:
    escaped = match[1]
    if escaped == "u":
        raise ValueError("\\u must be followed by four hexadecimal digits; for a backslash write two")
    if len(escaped) == len("uXXXX"):
        number = int(escaped[1:], 16)
        if 0xD800 <= number <= 0xDFFF:  # a UTF-16 surrogate
            raise ValueError(f"\\{escaped} is half a character; write the character itself")
        return chr(number)
    return _ESCAPED.get(escaped, escaped)
