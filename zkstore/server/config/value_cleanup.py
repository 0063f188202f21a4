"""Strips what users accidentally put around a value: whitespace, quotes, a comment, or a trailing separator.

Java would treat all of these as part of the value, which is never the intention. Callers leave passwords as they are.
"""

import re
from typing import Final, NamedTuple

QUOTES: Final = {'"': '"', "'": "'", "“": "”", "„": "“", "‘": "’", "`": "`"}
"""Maps opening quotes, including typographic ones, to their closing quotes."""

# Everything from a # that is at the start or follows whitespace.
_COMMENT: Final = r"(?s)(?:^|\s)#.*"
_COMMENT_NOTE: Final = "what follows # is taken for a comment; give it a line of its own"
# Unicode's whitespace, and invisible characters such as the byte order mark.
_BLANKS: Final = " \t\n\v\f\r\x1c\x1d\x1e\x1f\x85\xa0\u1680\u2028\u2029\u202f\u205f\u2060\u3000\ufeff" + "".join(
    map(chr, range(0x2000, 0x2010))
)
_ZERO_WIDTH: Final = "[\u00ad\u200b\u200e\u200f\u202a-\u202e\u2060\u2066-\u2069\ufeff]"
"""Invisible marks for line breaks and text direction, which text copied from web pages often contains.

A path with one of them would name a different directory that looks the same.
"""

# A string in double or single quotes.
_PAIRED: Final = r""""[^"]*"|'[^']*'"""
# One word, such as a="b c" or a=b, c. Whitespace after a comma ends it only if an -option or another key= follows.
_WORD: Final = rf"""(?:[^\s"']|{_PAIRED}|["']|(?<=,)\s+(?!-|[\w.]+\s*=))+"""


class CleanedValue(NamedTuple):
    """A cleaned value, and a warning if the user should know how it was interpreted."""

    value: str
    note: str = ""


def strip_invisible(text: str) -> str:
    """Strip Unicode whitespace from both ends of `text`, and remove zero-width marks everywhere."""
    return re.sub(_ZERO_WIDTH, "", text).strip(_BLANKS)


def split_words(text: str) -> list[str]:
    """Split a variable into unquoted words. Whitespace inside quotes or after a comma does not end a word."""
    text = text.strip(_BLANKS)  # Keep zero-width marks, since the text may contain secrets.
    inner, rest = _quoted(text)
    if inner is not None and not rest:
        text = inner
    return [re.sub(_PAIRED, lambda quoted: quoted[0][1:-1], word) for word in re.findall(_WORD, text)]


def clean_value(text: str, *, may_have_comment: bool) -> CleanedValue:
    """Return `text` without surrounding quotes, a trailing comment, or a trailing comma or semicolon."""
    text = strip_invisible(text)
    inner, rest = _quoted(text)
    is_rest_comment = may_have_comment and rest.startswith("#")
    if inner is not None and (not rest or is_rest_comment):
        return CleanedValue(inner.strip(), _COMMENT_NOTE if rest else "")
    if may_have_comment and (found := re.search(_COMMENT, text)) is not None:
        return CleanedValue(clean_value(text[: found.start()], may_have_comment=False).value, _COMMENT_NOTE)
    if text[-1:] in (";", ","):
        inner = text.rstrip(f";,{_BLANKS}")
        return CleanedValue(clean_value(inner, may_have_comment=False).value, f"the {text[-1]} at its end is ignored")
    return CleanedValue(text)


def has_quotes_or_comment(text: str) -> bool:
    """Whether `text` starts with a quoted string or contains a comment."""
    inner, _ = _quoted(text)
    return inner is not None or re.search(_COMMENT, text) is not None


def _quoted(text: str) -> tuple[str | None, str]:
    """Return the quoted string that `text` starts with and the text after it, or (None, "") if there is none."""
    if text[:1] not in QUOTES:
        return None, ""
    end = text.find(QUOTES[text[0]], 1)
    if end < 0:
        return None, ""
    return text[1:end], text[end + 1 :].strip(" \t;,")
