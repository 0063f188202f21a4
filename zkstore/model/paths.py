"""Znode paths: validation, splitting and joining.

A path is `bytes`, in the UTF-8 form that it has on the wire. The rules are those of ZooKeeper's validator, which checks
UTF-16 units. So characters that need a surrogate pair are illegal, as is malformed UTF-8. Only writes validate their
path; a read of an illegal path simply finds nothing.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from zkstore.errors import BadArgumentsError
from zkstore.model.stat import COUNTER_MAX

ROOT: Final = b"/"

CONFIG: Final = b"/zookeeper/config"
"""The znode that holds the ensemble's membership."""

SEQUENTIAL: Final = b"%b%010d"
"""The format of a sequential znode's path: the requested path, then the parent's sequence counter."""

PLAIN_CHARACTERS: Final = b"0123456789-_:abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
"""Any name made of these characters is legal, which covers most names. Other names need `check`."""

PROTECTED: Final = frozenset({ROOT, b"/zookeeper", b"/zookeeper/quota", CONFIG})
"""Znodes that every tree has and that cannot be deleted."""

_NUMBERED: Final = re.compile(rb"(?<![0-9])[0-9]{10}\Z")

# Matches a series of names, none of them empty, `.` or `..`. Each name is possessive, so rejection takes linear time.
# The outer group is not, because Python before 3.11.5 matches possessive groups incorrectly.
_LEGAL_ASCII: Final = re.compile(rb"(?:/(?!\.\.?(?:/|\Z))[ -.0-~]++)+|/")

# The same pattern for decoded text. Strict UTF-8 decoding has already rejected lone surrogates.
_LEGAL_TEXT: Final = re.compile(
    r"(?:/(?!\.\.?(?:/|\Z))[^/\x00-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\uffff\U00010000-\U0010ffff]++)+"
)


def text_of(path: bytes) -> str:
    """Decode a path for a message. A path from a corrupt tree may contain any bytes."""
    return path.decode("utf-8", "backslashreplace")


def check(path: bytes) -> None:
    """Raise BadArgumentsError unless `path` is absolute and all of its names are legal."""
    if _LEGAL_ASCII.fullmatch(path):
        return
    if path.isascii():
        raise BadArgumentsError(path)
    try:
        text = path.decode()
    except UnicodeDecodeError:
        # Apache's server would read U+FFFD here, which no path may contain.
        raise BadArgumentsError(path) from None
    if not _LEGAL_TEXT.fullmatch(text):
        raise BadArgumentsError(path)


def invalid_reason(path: bytes) -> str:
    """Return a readable reason why `check` rejects a path, or "" if the path is valid."""
    try:
        check(path)
    except BadArgumentsError:
        if not path.startswith(ROOT):
            return "it does not begin with a slash"
        if path.endswith(ROOT):
            return "it ends with a slash"
        names = path.split(ROOT)[1:]
        if b"" in names:
            return "it has two slashes in a row"
        if b"." in names or b".." in names:
            return "a znode cannot be named . or .."
        return "it has a character that no znode's name may have"
    return ""


def requested_parent(path: bytes) -> bytes:
    """Return the parent of a path in a create or delete, before the path is fully validated.

    A sequential create may name `/a/`, and a missing parent is reported before an illegal name. So this raises
    BadArgumentsError only if the path has no slash or contains a NUL.
    """
    if b"/" not in path or b"\0" in path:
        raise BadArgumentsError(path)
    return parent_of(path)


def is_at_or_below(path: bytes, top: bytes) -> bool:
    """Return whether `path` is in the subtree rooted at `top`."""
    return top == ROOT or path == top or path.startswith(top + b"/")


def parent_of(path: bytes) -> bytes:
    """Return the path's parent. The root is its own parent."""
    slash = path.rfind(b"/")
    return path[:slash] if slash > 0 else ROOT


def name_of(path: bytes) -> bytes:
    """Return the part after the last slash, which is b"" for the root."""
    return path[path.rfind(b"/") + 1 :]


def join(parent: bytes, name: bytes) -> bytes:
    """Return the path of the child `name` under `parent`."""
    return b"/" + name if parent == ROOT else parent + b"/" + name


def ancestors(path: bytes) -> Iterator[bytes]:
    """Yield all proper ancestors, from the parent up to the root."""
    while path != ROOT:
        path = parent_of(path)
        yield path


def sequential(path: bytes, counter: int) -> bytes:
    """Append a sequence counter of ten or eleven characters: 0000000007, -000000007 or -2147483648."""
    return SEQUENTIAL % (path, counter)


def sequence_number_of(path: bytes) -> int | None:
    """Return the sequence number at the end of a name, or None if there is none."""
    match = _NUMBERED.search(path)
    number = COUNTER_MAX if match is None else int(match[0])
    return number if number < COUNTER_MAX else None


def is_reserved(path: bytes) -> bool:
    """Return whether the path is /zookeeper or below it, where servers keep their own znodes."""
    return path == b"/zookeeper" or path.startswith(b"/zookeeper/")
