"""Warnings about znodes that are nearly too large for clients to fetch. Servers and offline tools both use them."""

from typing import Final

from zkstore.model.escaping import escape_line, shorten
from zkstore.model.paths import text_of

DEFAULT_PERCENT: Final = 75  # of jute.maxbuffer
VALUE: Final = "value"
LIST: Final = "list of children"

_LIMIT: Final = "clients fail above {:,} bytes (jute.maxbuffer)"


def of_znode(what: str, path: bytes, size_bytes: int, frame_bytes_max: int) -> str:
    """Return the warning about one znode. `what` is `VALUE` or `LIST`."""
    name = escape_line(shorten(text_of(path)))
    return f"the {what} of {name} has {size_bytes:,} bytes; {_LIMIT.format(frame_bytes_max)}"


def of_rest(what: str, count: int, frame_bytes_max: int, *, follows_named: bool) -> str:
    """Return one warning about `count` znodes. `follows_named` means that warnings about single znodes precede it."""
    other = "other " if follows_named else ""
    znodes_have = "znode has" if count == 1 else "znodes have"
    return f"{count:,} {other}{znodes_have} a large {what}; {_LIMIT.format(frame_bytes_max)}"
