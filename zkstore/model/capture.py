"""The exact content of a tree at one zxid, for a checkpoint, taken in slices while the tree moves on.

A record never changes: the tree replaces it. So a capture only has to hold the records of its moment. A checkpoint
takes no lock, and needs memory only for what changes under it.
"""

from __future__ import annotations

from itertools import islice

from zkstore.model.sessions import SessionRecord


class Capture:
    """The changed znodes of one tree as of one zxid, handed out in slices.

    Attributes:
        zxid, digest, sessions: of the tree when the capture began.
        paths: of all znodes in it, in the order in which they were changed; with their records until `release`.
        count: how many they are.
        tree_znodes, tree_data_bytes, tree_ephemerals: how much the whole tree was then.
    """

    __slots__ = (
        "_left", "count", "digest", "paths", "sessions", "tree_data_bytes", "tree_ephemerals", "tree_znodes", "zxid",
    )  # fmt: skip

    def __init__(
        self,
        dirty: dict[bytes, bytes | None],
        *,
        zxid: int,
        digest: int,
        sessions: dict[int, SessionRecord],
        znodes: int,
        data_bytes: int,
        ephemerals: int,
    ) -> None:
        """`dirty` has the record of each changed znode, None for a deleted one. It belongs to the capture now."""
        self.paths = dirty
        # As they were changed: where many were created in the order of their paths, pages are filled and not halved.
        self._left = iter(dirty.items())
        self.zxid = zxid
        self.digest = digest
        self.sessions = sessions
        self.count = len(dirty)
        self.tree_znodes = znodes
        self.tree_data_bytes = data_bytes
        self.tree_ephemerals = ephemerals

    def take(self, count: int) -> list[tuple[bytes, bytes | None]]:
        """The next `count` znodes at most: (path, record as of `zxid`), None for one that was deleted.

        An empty list means that all were taken.
        """
        return list(islice(self._left, count))

    def release(self, taken: list[tuple[bytes, bytes | None]]) -> None:
        """Hold these records no longer. That frees those that the tree has replaced, unless the caller keeps them."""
        for path, _ in taken:
            self.paths[path] = None
