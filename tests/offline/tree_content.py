"""A tree in memory, as the source of a backup or an export."""

from collections.abc import Iterator
from dataclasses import dataclass

from zkstore.model.sessions import SessionRecord
from zkstore.model.tree import Tree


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
