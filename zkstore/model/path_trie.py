"""A set of paths that quickly finds its members at or above a given path. The time is linear in that path's length.

Looking up each ancestor in a dict would copy and hash it, which takes time quadratic in the depth. Here a search walks
down from the root, and compares each byte once. A run of names without a branch shares one node, so a deep path takes
little more memory than its bytes.

For example, the set of /a/b/c and /a/b/d has one node below the root, with the edge /a/b. That node has two children,
with the edges /c and /d.
"""

from collections.abc import Iterable
from typing import Final, final

from zkstore.model.paths import ROOT
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import has_at

_SLASH: Final = 0x2F


@compiled
@final
class _Node:
    """A path of the set, or a point at which several paths branch.

    Attributes:
        edge: the names that lead here from the node above, each with the slash before it.
        below: the next nodes, by the first name of their edge.
    """

    __slots__ = ("below", "edge", "path")

    def __init__(self, edge: bytes) -> None:
        self.edge: bytes = edge
        self.path: bytes | None = None
        self.below: dict[bytes, _Node] = {}


@compiled
@final
class PathTrie:
    """A set of paths. It accepts invalid paths too, but never reports one as an ancestor of a valid path."""

    __slots__ = ("_root",)

    def __init__(self, paths: Iterable[bytes] = ()) -> None:
        self._root: _Node = _Node(b"")
        for path in paths:
            self.add(path)

    @compiled
    def at_or_above(self, path: bytes) -> list[bytes]:
        """Return the paths of the set that are `path` or its ancestors, from the root downwards."""
        found: list[bytes] = []
        node: _Node = self._root
        at: i64 = 0
        while True:
            if node.path is not None:
                found.append(node.path)
            if not node.below or at == len(path):
                return found
            child: _Node | None = node.below.get(_name_at(path, at))
            if child is None or not _continues_with(path, at, child.edge):
                return found
            node = child
            at += len(child.edge)

    def add(self, path: bytes) -> None:
        """Add a path, unless the set has it."""
        node = self._root
        at = 0
        while at < len(path) and path != ROOT:
            name = _name_at(path, at)
            child = node.below.get(name)
            if child is None:
                child = node.below[name] = _Node(path[at:])
            elif not _continues_with(path, at, child.edge):
                child = node.below[name] = _split(child, path, at)
            node = child
            at += len(child.edge)
        node.path = path

    def remove(self, path: bytes) -> None:
        """Remove a path that the set has."""
        above = node = self._root
        at = 0
        while at < len(path) and path != ROOT:
            above = node
            node = node.below[_name_at(path, at)]
            at += len(node.edge)
        node.path = None
        if not node.below and node is not self._root:
            del above.below[_name_at(node.edge, 0)]
            node = above
        if node.path is None and len(node.below) == 1 and node is not self._root:
            # The node no longer branches, so merge it with its only child.
            (only,) = node.below.values()
            node.edge += only.edge
            node.path = only.path
            node.below = only.below


def _split(node: _Node, path: bytes, at: int) -> _Node:
    """Return a new node above `node`, at the last name that its edge shares with the path from `at` on."""
    shared = 0
    name = _name_at(node.edge, shared)
    while _continues_with(path, at + shared, name):
        shared += len(name)
        name = _name_at(node.edge, shared)
    fork = _Node(node.edge[:shared])
    fork.below[name] = node
    node.edge = node.edge[shared:]
    return fork


@compiled
def _name_at(path: bytes, at: i64) -> bytes:
    """Return the slash at this offset, with the name that follows it."""
    end: i64 = path.find(b"/", at + 1)
    return path[at:] if end < 0 else path[at:end]


@compiled
def _continues_with(path: bytes, at: i64, names: bytes) -> bool:
    end: i64 = at + len(names)
    return has_at(path, names, at) and (end == len(path) or path[end] == _SLASH)


use_compiled(__name__)
