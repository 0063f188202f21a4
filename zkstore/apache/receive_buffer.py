"""A buffer for the bytes that a connection has received but not parsed yet."""


class ReceiveBuffer:
    """The next unread bytes are `data[at:]`. The reader advances `at`, and calls `has` when it needs more.

    Chunks are joined only once enough bytes have arrived, so a long record is copied only once.
    """

    __slots__ = ("_later", "_later_bytes", "at", "data")

    def __init__(self) -> None:
        self.data = b""
        self.at = 0
        self._later: list[bytes] = []
        self._later_bytes = 0

    def feed(self, data: bytes) -> None:
        """Add received bytes."""
        self._later.append(data)
        self._later_bytes += len(data)

    def has(self, count: int) -> bool:
        """Return whether `count` more bytes have arrived, and if so put them in `data[at:]`.

        This may change both `data` and `at`.
        """
        missing = count - len(self.data) + self.at
        if missing > 0:
            if missing > self._later_bytes:
                return False
            self.data = self.rest()
            self.at = 0
        return True

    def rest(self) -> bytes:
        """Remove and return all unread bytes."""
        rest = b"".join([self.data[self.at :], *self._later])
        self.data = b""
        self.at = 0
        self._later = []
        self._later_bytes = 0
        return rest
