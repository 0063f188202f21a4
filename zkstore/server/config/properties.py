"""Reads Java's properties syntax, the format of a zoo.cfg, and records each property's line number.

It follows `java.util.Properties.load`, with two deliberate differences. The text is UTF-8 rather than Latin-1, and
trailing whitespace in a value is dropped, as ZooKeeper does.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

lazy import javaproperties

from zkstore.common.decoding import lines
from zkstore.errors import ConfigError
from zkstore.server.config.value_cleanup import split_words

_CONTINUED_LINES_MAX: Final = 2000  # The library takes quadratic time for them.


class Property(NamedTuple):
    """One property. `line` is the number of its first line, counted from 1."""

    key: str
    value: str
    line: int


def parse(text: str, name: str) -> list[Property]:
    """Return the properties of `text` in order, including repeated keys.

    Raises ConfigError, whose message calls the file `name`.
    """
    if sum(map(is_continued, lines(text))) > _CONTINUED_LINES_MAX:
        raise ConfigError(f"{name}: more than {_CONTINUED_LINES_MAX:,} lines end in a backslash; join some of them")

    properties = []
    line = 1
    try:
        for element in javaproperties.parse("\n".join(_without_empty_starts(text))):
            if isinstance(element, javaproperties.KeyValue):
                properties.append(Property(element.key, element.value.rstrip(), line))
            line += len(lines(element.source)) - 1
    except javaproperties.InvalidUEscapeError:
        raise ConfigError(
            f"{name}:{line}: \\u must be followed by four hexadecimal digits; for a backslash write two"
        ) from None
    return properties


def _without_empty_starts(text: str) -> Iterator[str]:
    """Yield the lines, but blank a lone backslash before a property. The library would continue it into a comment."""
    is_in_property = False
    for line in lines(text):
        bare = line.lstrip(" \t\f")
        is_skipped = not is_in_property and (bare == "\\" or bare.startswith(("#", "!")))
        is_in_property = not is_skipped and is_continued(line)
        yield "" if is_skipped else line


def from_options(text: str) -> Iterator[tuple[str, str]]:
    """Yield the key and value of each `-Dkey=value` in a string of JVM options."""
    for option in split_words(text):
        key, _, value = option.removeprefix("-D").partition("=")
        if option.startswith("-D") and value:
            yield key, value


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
