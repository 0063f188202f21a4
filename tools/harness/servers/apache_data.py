"""Data directories for Apache's servers that hold many znodes from the start, which takes seconds and not minutes."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from typing import Final

from tools.harness.load_requests import Nodes
from zkstore.model.apply import apply_segment
from zkstore.model.sessions import SessionRecord
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, CreateTxn
from zkstore.storage.backup.apache import snapshot_writer
from zkstore.storage.log_metadata import Epochs

_EPOCH: Final = 1


@dataclass(frozen=True, slots=True)
class TreeContent:
    """A tree in memory as what an export reads."""

    tree: Tree

    @property
    def zxid(self) -> int:
        """Of the last txn in it."""
        return self.tree.zxid

    @property
    def digest(self) -> int:
        """Of all its znodes and sessions."""
        return self.tree.digest

    @property
    def sessions(self) -> dict[int, SessionRecord]:
        """By session id."""
        return self.tree.sessions

    def znodes(self) -> Iterator[tuple[bytes, bytes]]:
        """Every znode as (path, record), in the order of paths."""
        return iter(sorted(self.tree.records.items()))


def write(data_dirs: Sequence[Path], nodes: Nodes, size: int) -> None:
    """Give each of some new servers a snapshot with the znodes of a load, each of `size` bytes."""
    tree, now_ms = Tree.new(), int(time.time() * 1000)
    everything = chain(((path, b"") for path in nodes.ancestors()), _leaves(nodes, b"x" * size))
    txns = [CreateTxn(CREATE, 0, 0, now_ms, path, data, None, 0) for path, data in everything]
    apply_segment(tree, (_EPOCH << 32) + 1, txns)
    first, *others = data_dirs
    snapshot_writer.write(TreeContent(tree), Epochs(_EPOCH, _EPOCH), first, lambda _: None)
    for other in others:
        shutil.copytree(first, other)


def _leaves(nodes: Nodes, data: bytes) -> Iterator[tuple[bytes, bytes]]:
    for number in range(nodes.count):
        yield nodes.path(number), data
