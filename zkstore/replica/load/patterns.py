"""Folds paths into patterns such as `/tables/*/log`, so that many similar znodes are ranked as one.

Numbers, UUIDs, hashes and addresses become `*` at once. Other names become `*` once their parent is seen to have very
many children.
"""

import re
from typing import Final

PATH_BYTES_MAX: Final = 200
SIBLINGS_MAX: Final = 48

_NAME_BYTES_MAX: Final = 64
_DEPTH_MAX: Final = 12
_NAMES_MAX: Final = 4_096
_ANY: Final = b"*"
_CUT: Final = b"..."
# An id, such as `fe80::1`, `0x1f`, `3fa9c2` or `x7k2p`, or else any run of digits. An id must not touch other letters,
# so that names such as `cafe` and `node7` keep their letters.
_ID: Final = re.compile(
    rb"(?<![a-z0-9])(?:"
    rb"(?=[-0-9a-f]{16})[0-9a-f]+(?:-[0-9a-f]+){2,}"  # a UUID
    rb"|(?:[0-9a-f]{0,4}:){2,7}[0-9a-f]{1,4}"  # an IPv6 address
    rb"|0x[0-9a-f]+|(?![a-f]+[0-9]+(?![a-z0-9]))(?=[a-f]*[0-9])[0-9a-f]{6,}"  # hex, but not a name such as b10000
    rb"|(?=[a-z0-9]*?[0-9][a-z]{1,3}[0-9])[a-z0-9]{5,}"  # a random token, in which digits and letters alternate
    rb")(?![a-z0-9])|[0-9]+",
    re.IGNORECASE,
)
# Stars with only separators between them, such as the `*.*.*.*:*` that is left of `10.0.0.1:2181`.
_ADJACENT: Final = re.compile(rb"\*(?:[-_.:]*\*)+")

# A word of hex letters before a star, such as the `ab*` that is left of `ab1234`.
_HEX_PREFIX: Final = re.compile(rb"(?<![a-z0-9])[a-f]+\*", re.IGNORECASE)

_Names = dict[bytes, "_Names"]


def shortened(path: bytes) -> bytes:
    """Cut a path, because a client may send one of a megabyte."""
    return path if len(path) <= PATH_BYTES_MAX else path[:PATH_BYTES_MAX] + _CUT


def wider(pattern: bytes) -> bytes:
    """Return the pattern of everything below the same top-level znode."""
    first, slash, _ = pattern[1:].partition(b"/")
    return b"/%b/%b" % (first, _CUT) if slash else pattern


class Patterns:
    """Remembers a bounded number of names, to notice which parents have very many children."""

    __slots__ = ("_count", "_root")

    def __init__(self) -> None:
        self._root: _Names = {}
        self._count = 0

    def fold(self, path: bytes) -> bytes:
        """Return the pattern of a path that is `shortened`, and remember its names."""
        if self._count > _NAMES_MAX:
            self._root = {}
            self._count = 0
        names = _ADJACENT.sub(_ANY, _ID.sub(_ANY, path)).split(b"/")
        if len(names) > _DEPTH_MAX:
            names[_DEPTH_MAX:] = [_CUT]
        known = self._root
        for index, whole in enumerate(names):
            name = whole if len(whole) <= _NAME_BYTES_MAX else whole[: _NAME_BYTES_MAX - 1] + _ANY
            if _is_folded(known, name, index):
                name = _ANY
            if name not in known:
                known[name] = {}
                self._count += 1
            names[index] = name
            known = known[name]
        return b"/".join(names)

    def refold(self, pattern: bytes) -> bytes:
        """Fold the siblings that have become too many since `pattern` was made. Any thread may call this."""
        names = pattern.split(b"/")
        known = self._root
        for index, name in enumerate(names):
            plain = _ADJACENT.sub(_ANY, _HEX_PREFIX.sub(_ANY, name))  # Some hex ids look like a name and a number.
            if _is_folded(known, name, index):
                names[index] = _ANY
            elif plain in known:
                names[index] = plain
            known = known.get(names[index], {})
        return b"/".join(names)


def _is_folded(siblings: _Names, name: bytes, depth: int) -> bool:
    """Return whether a name becomes `*` because it has too many siblings.

    /zookeeper keeps its name, because a user who may see the other paths may not be allowed to see the paths below it.
    """
    return len(siblings) >= SIBLINGS_MAX and (depth, name) != (1, b"zookeeper")
