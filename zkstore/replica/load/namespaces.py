"""Adds up the sampled requests by namespace, which is the first name of a path, for ZooKeeper's metrics."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from zkstore.common.summary import Summary
from zkstore.model.record import image_end
from zkstore.protocol.opcodes import WRITES
from zkstore.replica.load.patterns import PATH_BYTES_MAX

NAMESPACES_MAX: Final = 100
OTHERS: Final = "/"
"""The label for all namespaces after the first hundred. No znode can have this name."""


class Namespaces:
    """The bytes that one server's clients have read and written, by namespace."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Discard all counts, for the `srst` command."""
        self.read_bytes: dict[str, Summary] = {}
        self.written_bytes: dict[str, Summary] = {}
        self._remainder = 0.5  # Summaries count whole operations, so fractions carry over to the next sample.

    def add(self, opcode: int, path: bytes, times: float, size: int, sent: int, records: Mapping[bytes, bytes]) -> None:
        """Count an operation of a request with `opcode`. `size` and `sent` are its parts of the request and reply."""
        whole, self._remainder = divmod(self._remainder + times, 1)
        if not whole:
            return
        if opcode in WRITES:
            by_name = self.written_bytes
        elif len(path) > PATH_BYTES_MAX:  # It was cut, so its znode cannot be looked up.
            by_name, size = self.read_bytes, size + sent
        else:
            by_name, size = self.read_bytes, len(path) + (image_end(records[path]) if path in records else 0)
        name = path.removesuffix(b"*")[1:].partition(b"/")[0].decode("utf-8", "replace")
        if name not in by_name and len(by_name) >= NAMESPACES_MAX:
            name = OTHERS
        by_name.setdefault(name, Summary()).add(size, int(whole))
