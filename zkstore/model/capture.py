"""A point-in-time view of the changed znodes, which a checkpoint reads in batches while the tree keeps changing.

Records are immutable, so a capture only needs references to them. A checkpoint therefore takes no lock, and needs extra
memory only for the records that are replaced while it runs.
"""

from itertools import islice

from zkstore.model.large_table import Table
from zkstore.model.sessions import SessionRecord


class Capture:
    """The changed znodes of a tree at one zxid.

    Attributes:
        zxid, digest, sessions: The tree's values when the capture began.
        paths: The captured paths, with their records until `release`.
        count: The number of paths.
        tree_znodes, tree_data_bytes, tree_ephemerals: The totals of the whole tree at that zxid.
    """

    __slots__ = (
        "_left", "count", "digest", "paths", "sessions", "tree_data_bytes", "tree_ephemerals", "tree_znodes", "zxid",
    )  # fmt: skip

    def __init__(
        self,
        dirty: Table[bytes | None],
        *,
        zxid: int,
        digest: int,
        sessions: dict[int, SessionRecord],
        znodes: int,
        data_bytes: int,
        ephemerals: int,
    ) -> None:
        """Take ownership of `dirty`, which maps each changed path to its record, or to None if it was deleted."""
        self.paths = dirty
        # A plain dict yields the paths in the order of their changes. So znodes that were created in path order fill
        # LMDB's pages instead of splitting them. If `dirty` has grown into a `LargeTable`, that order is lost. An
        # ordered `LargeTable` would make each write slower the further the checkpoints fall behind.
        self._left = iter(dirty.items())
        self.zxid = zxid
        self.digest = digest
        self.sessions = sessions
        self.count = len(dirty)
        self.tree_znodes = znodes
        self.tree_data_bytes = data_bytes
        self.tree_ephemerals = ephemerals

    def take(self, count: int) -> list[tuple[bytes, bytes | None]]:
        """Return up to `count` more (path, record) pairs. The record is None for a deleted znode.

        An empty list means that all have been taken.
        """
        return list(islice(self._left, count))

    def release(self, taken: list[tuple[bytes, bytes | None]]) -> None:
        """Drop the references to these records, so that those which the tree has replaced can be freed."""
        for path, _ in taken:
            self.paths[path] = None
