"""Taking off what people put around a value: blanks, quotes, a comment after it, a semicolon or comma at its end.

Java takes all of these for a part of the value, so nobody means them. Secrets stay as they are written.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

QUOTES: Final = {'"': '"', "'": "'", "“": "”", "„": "“", "‘": "’", "`": "`"}
"""Opening quotes, word processors' among them, each with its closing one."""

_COMMENT: Final = r"(?s)(?:^|\s)#.*"
_COMMENT_NOTE: Final = "what follows # is taken for a comment; give it a line of its own"
_BLANKS: Final = " \t\n\v\f\r\x1c\x1d\x1e\x1f\x85\xa0\u1680\u2028\u2029\u202f\u205f\u2060\u3000\ufeff" + "".join(
    map(chr, range(0x2000, 0x2010))
)
_WITHOUT_WIDTH: Final = "[\u00ad\u200b\u200e\u200f\u202a-\u202e\u2060\u2066-\u2069\ufeff]"
"""Marks for line breaks and text direction, which come along with text copied from web pages. A path with one of them
would name another directory that looks the same."""

_PAIRED: Final = r""""[^"]*"|'[^']*'"""
_WORD: Final = rf"""(?:[^\s"']|{_PAIRED}|["']|(?<=,)\s+(?!-|[\w.]+\s*=))+"""


class Tidied(NamedTuple):
    """A value, and what its author should know of how it was taken; mostly nothing."""

    value: str
    note: str = ""


def bare(text: str) -> str:
    """`text` without invisible characters: blanks of any kind at its ends, and marks without a width anywhere."""
    return re.sub(_WITHOUT_WIDTH, "", text).strip(_BLANKS)


def words(text: str) -> list[str]:
    """The words of a variable, without quotes. A blank within quotes or after a comma does not end a word."""
    text = text.strip(_BLANKS)  # There may be secrets in it.
    inner, rest = _quoted(text)
    if inner is not None and not rest:
        text = inner
    return [re.sub(_PAIRED, lambda quoted: quoted[0][1:-1], word) for word in re.findall(_WORD, text)]


def tidied(text: str, *, may_have_comment: bool) -> Tidied:
    """The value that `text` stands for."""
    text = bare(text)
    inner, rest = _quoted(text)
    if inner is not None and (not rest or (may_have_comment and rest.startswith("#"))):
        return Tidied(inner.strip(), _COMMENT_NOTE if rest else "")
    if may_have_comment and (found := re.search(_COMMENT, text)) is not None:
        return Tidied(tidied(text[: found.start()], may_have_comment=False).value, _COMMENT_NOTE)
    if text[-1:] in (";", ","):
        inner = text.rstrip(f";,{_BLANKS}")
        return Tidied(tidied(inner, may_have_comment=False).value, f"the {text[-1]} at its end is ignored")
    return Tidied(text)


def has_more(text: str) -> bool:
    """Whether quotes stand round a value, or a comment after it, of which nothing is to be taken off."""
    return _quoted(text)[0] is not None or re.search(_COMMENT, text) is not None


def _quoted(text: str) -> tuple[str | None, str]:
    """What stands between the quotes that `text` begins with, and after them; None if it begins with none."""
    end = text.find(QUOTES[text[0]], 1) if text[:1] in QUOTES else -1
    return (None, "") if end < 0 else (text[1:end], text[end + 1 :].strip(" \t;,"))
