"""Writes Apache data directories that already hold many znodes. Creating them through a client would take minutes."""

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
from zkstore.offline.apache import snapshot_writer
from zkstore.storage.log_metadata import Epochs

_EPOCH: Final = 1


@dataclass(frozen=True, slots=True)
class TreeContent:
    """Adapts an in-memory tree to the interface that an export reads."""

    tree: Tree

    @property
    def zxid(self) -> int:
        """The zxid of the tree's last txn."""
        return self.tree.zxid

    @property
    def digest(self) -> int:
        """The digest of the tree's znodes and sessions."""
        return self.tree.digest

    @property
    def sessions(self) -> dict[int, SessionRecord]:
        """The sessions by id."""
        return self.tree.sessions

    def znodes(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield every znode as (path, record), sorted by path."""
        return iter(sorted(self.tree.records.items()))


def write(data_dirs: Sequence[Path], nodes: Nodes, size: int) -> None:
    """Write a snapshot with a load's znodes, each of `size` bytes, to each new data directory."""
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
