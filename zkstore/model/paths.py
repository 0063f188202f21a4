"""Znode paths: validation, splitting and joining.

A path is `bytes`, in the UTF-8 form that it has on the wire. The rules are those of ZooKeeper's validator, which checks
UTF-16 units. So characters that need a surrogate pair are illegal, as is malformed UTF-8. Only writes validate their
path; a read of an illegal path simply finds nothing.
"""

import re
from collections.abc import Iterator
from typing import Final

from zkstore.errors import BadArgumentsError
from zkstore.model.stat import COUNTER_MAX
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import is_plain_path, numbered
from zkstore.native.primitives import parent_of as parent_of

ROOT: Final = b"/"

CONFIG: Final = b"/zookeeper/config"
"""The znode that holds the ensemble's membership."""

LAST_BACKUP: Final = b"/zookeeper/backup"
"""Holds the time of the ensemble's newest backup, in ms since 1970."""

PROTECTED: Final = frozenset({ROOT, b"/zookeeper", b"/zookeeper/quota", CONFIG})
"""Znodes that every tree has and that cannot be deleted."""

_SLASH: Final = 0x2F
# Exactly ten digits at the end, as in "lock-0000000007".
_NUMBERED: Final = re.compile(rb"(?<![0-9])[0-9]{10}\Z")

# Control characters, surrogates, the private use area, and everything from U+FFF0 on.
# Strict UTF-8 decoding has already rejected lone surrogates.
_ILLEGAL_CHARACTER: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\uffff\U00010000-\U0010ffff]")


def text_of(path: bytes) -> str:
    """Decode a path for a message. A path from a corrupt tree may contain any bytes."""
    return path.decode("utf-8", "backslashreplace")


@compiled
def check(path: bytes) -> None:
    """Raise BadArgumentsError unless `path` is absolute and all of its names are legal."""
    if not is_plain_path(path) and invalid_reason(path):  # The first test quickly accepts most valid paths.
        raise BadArgumentsError(path)


def _has_relative_name(path: bytes) -> bool:
    names = path.split(b"/")
    return b"." in names or b".." in names


def _is_legal_text(path: bytes) -> bool:
    try:
        return _ILLEGAL_CHARACTER.search(path.decode()) is None
    except UnicodeDecodeError:
        return False  # Apache's server would read U+FFFD here, which no path may contain.


@compiled
def invalid_reason(path: bytes) -> str:
    """Return a readable reason why `check` rejects a path, or "" if the path is valid."""
    if not path.startswith(b"/"):
        return "it does not begin with a slash"
    if path.endswith(b"/") and path != ROOT:
        return "it ends with a slash"
    if b"//" in path:
        return "it has two slashes in a row"
    if b"/." in path and _has_relative_name(path):
        return "a znode cannot be named . or .."
    return "" if _is_legal_text(path) else "it has a character that no znode's name may have"


@compiled
def requested_parent(path: bytes) -> bytes:
    """Return the parent of a path in a create or delete, before the path is fully validated.

    A sequential create may name `/a/`, and a missing parent is reported before an illegal name. So this raises
    BadArgumentsError only if the path has no slash or contains a NUL.
    """
    if _SLASH not in path or 0 in path:
        raise BadArgumentsError(path)
    return parent_of(path)


def is_at_or_below(path: bytes, top: bytes) -> bool:
    """Return whether `path` is in the subtree rooted at `top`."""
    return top == ROOT or path == top or path.startswith(top + b"/")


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


@compiled
def sequential(path: bytes, counter: i64) -> bytes:
    """Append a sequence counter of ten or eleven characters: 0000000007, -000000007 or -2147483648."""
    return numbered(path, counter)


def sequence_number_of(path: bytes) -> int | None:
    """Return the sequence number at the end of a name, or None if there is none."""
    match = _NUMBERED.search(path)
    if match is None:
        return None
    number = int(match[0])
    return number if number < COUNTER_MAX else None


def is_reserved(path: bytes) -> bool:
    """Return whether the path is /zookeeper or below it, where servers keep their own znodes."""
    return path == b"/zookeeper" or path.startswith(b"/zookeeper/")


use_compiled(__name__)
