"""Paths: which bytes name a znode, and how a path splits and joins.

A path is `bytes`, the UTF-8 form it has on the wire. The rules are those of ZooKeeper's own validator, which looks
at UTF-16 units: whatever needs a surrogate there, or arrives as malformed UTF-8, is illegal here. Only writes check
a path; a read of an illegal one simply finds nothing.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from zkstore.errors import BadArgumentsError
from zkstore.model.stat import COUNTER_MAX

ROOT: Final = b"/"

CONFIG: Final = b"/zookeeper/config"
"""Its data names the members of the ensemble."""

SEQUENTIAL: Final = b"%b%010d"
"""The path of a sequential znode: what was asked for, and its parent's counter of creations."""

PLAIN_CHARACTERS: Final = b"0123456789-_:abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
"""Every name that is made of these is legal, and most names are. About the others, `check` must tell."""

PROTECTED: Final = frozenset({ROOT, b"/zookeeper", b"/zookeeper/quota", CONFIG})
"""Znodes that every tree has and that cannot be deleted."""

_NUMBERED: Final = re.compile(rb"(?<![0-9])[0-9]{10}\Z")

# One element after another, none empty, none `.` or `..`. Each is possessive, so that a refusal costs one pass, too.
# All together are not: Python matches possessive groups wrongly until 3.11.5.
_LEGAL_ASCII: Final = re.compile(rb"(?:/(?!\.\.?(?:/|\Z))[ -.0-~]++)+|/")

# The same over characters. Strict UTF-8 decoding has refused lone surrogates before this looks at them.
_LEGAL_TEXT: Final = re.compile(
    r"(?:/(?!\.\.?(?:/|\Z))[^/\x00-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\uffff\U00010000-\U0010ffff]++)+"
)


def text_of(path: bytes) -> str:
    """A path in a message for people; one from a damaged tree may hold anything."""
    return path.decode("utf-8", "backslashreplace")


def check(path: bytes) -> None:
    """Raise BadArgumentsError unless `path` is absolute and every element of it may name a znode."""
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


def flaw(path: bytes) -> str:
    """What `check` has against a path, for people; "" for nothing."""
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
    """The parent of a path that a create or a delete names, before the rest of it has been checked.

    A sequential create may ask for `/a/`, and a missing parent is reported before an illegal name: so this asks only
    for what splitting needs. Raises BadArgumentsError if there is no slash, or a NUL anywhere.
    """
    if b"/" not in path or b"\0" in path:
        raise BadArgumentsError(path)
    return parent_of(path)


def is_at_or_below(path: bytes, top: bytes) -> bool:
    """Whether `path` belongs to the subtree that begins at `top`."""
    return top == ROOT or path == top or path.startswith(top + b"/")


def parent_of(path: bytes) -> bytes:
    """The text before the last slash, b"/" for a top-level path. The root is its own parent."""
    slash = path.rfind(b"/")
    return path[:slash] if slash > 0 else ROOT


def name_of(path: bytes) -> bytes:
    """The text after the last slash; b"" for the root."""
    return path[path.rfind(b"/") + 1 :]


def join(parent: bytes, name: bytes) -> bytes:
    """The path of the child `name` under `parent`."""
    return b"/" + name if parent == ROOT else parent + b"/" + name


def ancestors(path: bytes) -> Iterator[bytes]:
    """All proper ancestors, the nearest first and the root last; none for the root itself."""
    while path != ROOT:
        path = parent_of(path)
        yield path


def sequential(path: bytes, counter: int) -> bytes:
    """`path` with the parent's counter of creations appended, ten characters wide, or eleven: 0000000007, -000000007,
    -2147483648."""
    return SEQUENTIAL % (path, counter)


def number_of(path: bytes) -> int | None:
    """The number with which a sequential name ends; None for other names."""
    match = _NUMBERED.search(path)
    number = COUNTER_MAX if match is None else int(match[0])
    return number if number < COUNTER_MAX else None


def is_zookeepers(path: bytes) -> bool:
    """Whether this is /zookeeper or below it, where the servers keep their own znodes."""
    return path == b"/zookeeper" or path.startswith(b"/zookeeper/")
