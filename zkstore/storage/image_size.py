"""Predicts the size of a tree image whose pages are full, by laying out its rows as LMDB does.

The bytes of the paths and records are no measure of that. A record of 2,100 bytes takes a page of 4,096.
"""

import math
import os
from collections.abc import Iterable
from typing import Final

from zkstore.storage import tree_image

PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")
_PAGE_HEADER_BYTES: Final = 16
_ROOM_BYTES: Final = PAGE_BYTES - _PAGE_HEADER_BYTES
_NODE_HEADER_BYTES: Final = 10  # including the node's entry in the page's index
_NODE_BYTES_MAX: Final = _ROOM_BYTES // 2  # The value of a larger node moves to overflow pages of its own.
_PAGE_NUMBER_BYTES: Final = 8


class ImageSize:
    """The pages that the znodes of an image take. Add the znodes in `tree_image.image_order`.

    Attributes:
        overflow_bytes: the pages of the values that do not fit into a leaf page.
        overflow_bytes_max: the most that one znode takes of those.
    """

    def __init__(self) -> None:
        self.overflow_bytes = self.overflow_bytes_max = 0
        self._leaf_pages = self._left_bytes = 0
        self._branch_pages = 0.0

    @property
    def leaf_bytes(self) -> int:
        """The leaf and branch pages."""
        return (self._leaf_pages + math.ceil(self._branch_pages)) * PAGE_BYTES

    @property
    def total_bytes(self) -> int:
        """All pages."""
        return self.leaf_bytes + self.overflow_bytes

    def add(self, znodes: Iterable[tuple[bytes, bytes]]) -> None:
        """Account for more znodes, given as (path, record)."""
        for path, record in znodes:
            key_bytes, value_bytes = tree_image.row_bytes(path, record)
            head_bytes = _NODE_HEADER_BYTES + key_bytes
            if head_bytes + value_bytes > _NODE_BYTES_MAX:
                own_bytes = math.ceil((_PAGE_HEADER_BYTES + value_bytes) / PAGE_BYTES) * PAGE_BYTES
                self.overflow_bytes += own_bytes
                self.overflow_bytes_max = max(self.overflow_bytes_max, own_bytes)
                value_bytes = _PAGE_NUMBER_BYTES
            node_bytes = head_bytes + value_bytes
            node_bytes += node_bytes % 2
            if node_bytes > self._left_bytes:
                self._leaf_pages += 1
                self._left_bytes = _ROOM_BYTES
                # With N keys in a branch page, all levels above a leaf have 1/N + 1/N**2 + ... pages for it.
                self._branch_pages += 1 / (_ROOM_BYTES // head_bytes - 1)
            self._left_bytes -= node_bytes
