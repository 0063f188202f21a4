"""Reads the tree that a leader sends after a SNAP packet: a snapshot's body, then the string "BenWasHere"."""

from collections.abc import Iterator
from typing import Final

from zkstore.apache import snapshot_records
from zkstore.apache.receive_buffer import ReceiveBuffer
from zkstore.apache.tree import ApacheTree
from zkstore.errors import ProtocolError

_END: Final = b"\0\0\0\x0aBenWasHere"


class SnapshotStream:
    """Parses one snapshot, in whatever chunks its bytes arrive.

    Attributes:
        tree: The tree read so far. It is fuzzy: it may include any part of the txns after the SNAP's zxid.
        rest: The bytes after the end marker, which belong to the next packets.
    """

    def __init__(self, bytes_max: int) -> None:
        """`bytes_max` limits each path, each znode's data and each field of an ACL."""
        self.tree = ApacheTree()
        self.rest = b""
        self._window = ReceiveBuffer()
        self._needs = self._read(bytes_max)
        self._needed = 0

    def feed(self, data: bytes) -> bool:
        """Add received bytes, and return whether the tree is complete. Raises ProtocolError for invalid input."""
        self._window.feed(data)
        while self._window.has(self._needed):
            needed = next(self._needs, None)
            if needed is None:
                self.rest = self._window.rest()
                return True
            self._needed = needed
        return False

    def _read(self, bytes_max: int) -> Iterator[int]:
        """Parse the snapshot. Yield the number of unread bytes that the buffer must hold before parsing can go on."""
        window = self._window
        yield from snapshot_records.read(window, self.tree, bytes_max)
        yield len(_END)
        end = window.data[window.at : window.at + len(_END)]
        if end != _END:
            raise ProtocolError(f"after the snapshot's znodes comes {end!r}, not its end mark")
        window.at += len(_END)
