"""Tells a misspelt field of a setting from a field of another program."""

import re
from functools import lru_cache
from typing import Final

_NAME_LETTERS_MIN: Final = 4
"""Shorter names, such as `rx` and `tx`, often differ in one letter on purpose."""
_LONG_WORD: Final = re.compile("[a-z]{10,}")
_SEPARATORS: Final = re.compile(r"[\W_]")
_NUMBER: Final = re.compile("[0-9]+")


@lru_cache(maxsize=4096)
def is_misspelling(key: str, field: str) -> bool:
    """Return whether two names differ only in case, separators and one typo, or two typos in a long word.

    A measure of overall likeness would not do: `min_connections` is very like `max_connections`.
    """
    written, meant = letters_of(key), letters_of(field)
    if max(len(written), len(meant)) < _NAME_LETTERS_MIN or _NUMBER.findall(key) != _NUMBER.findall(field):
        return written == meant
    is_in_long_word = any(word not in written for word in _LONG_WORD.findall(field))
    return _is_within(written, meant, typos=2 if is_in_long_word else 1)


def letters_of(name: str) -> str:
    """Return a name in lower case, and without separators."""
    return _SEPARATORS.sub("", name).casefold()


def _is_within(written: str, meant: str, *, typos: int) -> bool:
    """Return whether the words differ by at most so many typos.

    A typo is an extra, missing or wrong letter, or two neighbours in the wrong order.
    """
    if written == meant or not typos:
        return written == meant
    while written[:1] == meant[:1]:
        written, meant = written[1:], meant[1:]
    rests = [(written[1:], meant), (written, meant[1:]), (written[1:], meant[1:])]
    if written[:2] == meant[:2][::-1]:  # The first two letters are swapped.
        rests.append((written[2:], meant[2:]))
    return any(_is_within(*rest, typos=typos - 1) for rest in rests)
