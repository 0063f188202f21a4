"""Finds the values and the lists of children whose replies are near the size that clients accept.

A scan walks the changing tree in short slices, so writes need no extra work. The scan only finds candidates. Their
sizes are read from the current tree, so a znode that has shrunk is dropped at once.
"""

from collections.abc import Callable, Iterator
from itertools import compress, repeat
from operator import ge
from typing import Final

import trio

from zkstore.common.alarm import Sleep
from zkstore.model.integers import INT32
from zkstore.model.paths import ROOT, join
from zkstore.model.tree import Tree

SLICE_ZNODES: Final = 1500
"""How many znodes a slice visits. That takes less than a millisecond."""

_PARENT_ZNODES: Final = 10  # Opening a list of children costs as much as visiting this many znodes.
_PAUSE_S: Final = 0.05  # After each slice, so that the scan takes about 1% of a core.
_REST_S: Final = 1.0


class LargeZnodes:
    """The znodes whose value or list of children has `bytes_min` or more. `tree` returns the current tree."""

    def __init__(self, tree: Callable[[], Tree], bytes_min: int) -> None:
        self._tree = tree
        self._bytes_min = bytes_min
        self._values: set[bytes] = set()
        self._bytes_per_child: dict[bytes, float] = {}

    def values(self) -> dict[bytes, int]:
        """Return the length of each large value, by path."""
        tree = self._tree()
        sizes = {path: tree.stat(path).data_length for path in self._values if path in tree.records}
        return self._large(sizes)

    def lists(self) -> dict[bytes, int]:
        """Return the encoded length of each large list, by parent.

        This is an estimate: the current number of children, times their average size at the last scan.
        """
        children = self._tree().children
        sizes = {path: round(each * len(children.get(path, ()))) for path, each in self._bytes_per_child.items()}
        return self._large(sizes)

    def _large(self, sizes: dict[bytes, int]) -> dict[bytes, int]:
        return {path: size for path, size in sizes.items() if size >= self._bytes_min}

    async def run(self, sleep: Sleep = trio.sleep) -> None:
        """Scan again and again while the tree changes, until cancelled."""
        scanned_zxid = None
        while True:
            if (zxid := self._tree().zxid) != scanned_zxid:
                scanned_zxid = zxid
                for _ in self.scan():
                    await trio.sleep(_PAUSE_S)
            await sleep(_REST_S)

    def scan(self) -> Iterator[None]:
        """Walk the whole tree once, and yield after each slice. The tree may change, or be replaced, meanwhile."""
        self._values.add(ROOT)  # The walk visits only children, so the root is always a candidate.
        parents = [ROOT]
        visited = 0
        while parents:
            parent = parents.pop()
            paths = list(self._tree().children.get(parent, ()))  # A dict cannot be iterated while it changes.
            count = len(paths)
            path_bytes = 0
            visited += _PARENT_ZNODES

            while True:
                if visited >= SLICE_ZNODES:
                    visited = 0
                    yield
                if not paths:
                    break
                batch = _pop_many(paths, SLICE_ZNODES - visited)
                visited += len(batch)
                path_bytes += sum(map(len, batch))
                parents += self._visit(batch)

            list_bytes = _list_bytes(parent, count, path_bytes)
            if count and list_bytes >= self._bytes_min:
                self._bytes_per_child[parent] = list_bytes / count
            else:
                self._bytes_per_child.pop(parent, None)

        self._values = set(self.values())
        self._bytes_per_child = {path: self._bytes_per_child[path] for path in self.lists()}

    def _visit(self, paths: list[bytes]) -> list[bytes]:
        """Record the znodes that may have a large value, and return the znodes that have children.

        This uses `map` and `filter` with built-in functions, so that the loops run in C.
        """
        tree = self._tree()
        record_lengths = map(len, map(tree.records.get, paths, repeat(b"")))  # A record is longer than its value.
        are_large = map(ge, record_lengths, repeat(self._bytes_min))
        self._values.update(compress(paths, are_large))
        has_children = tree.children.__contains__
        return list(filter(has_children, paths))


def _pop_many(paths: list[bytes], count: int) -> list[bytes]:
    """Remove and return the last `count` paths, or all if there are fewer. `count` must be positive."""
    taken = paths[-count:]
    del paths[-count:]
    return taken


def _list_bytes(parent: bytes, count: int, path_bytes: int) -> int:
    """Return the size of a reply that lists `count` children, whose whole paths have `path_bytes` in all."""
    name_bytes = path_bytes - count * len(join(parent, b""))
    return name_bytes + count * INT32.size
