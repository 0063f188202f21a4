"""Writes znodes for the health checks to find."""

from zkstore.model import record
from zkstore.model.paths import parent_of
from zkstore.model.stat import Stat
from zkstore.model.tree import Tree


def put(tree: Tree, path: bytes, size: int = 0) -> None:
    made = record.make(bytes(size), Stat(0, 0, 0, 0, 0, 0, 0, 0, size, 0, 0))
    if path in tree.records:
        tree.put(path, made)
    else:
        tree.add(path, parent_of(path), made)
