"""Buffers large requests that arrive in many reads. `jute.maxbuffer` can allow up to a gigabyte.

The pieces go into one growing buffer, because joining on every read takes quadratic time. A request that fits in the
default `jute.maxbuffer` is charged to its connection's memory. So is a multiRead of any size in ClickHouse Keeper's
format. The total size of the other requests is limited here, or a few dozen clients could fill memory with them. A
single request is always accepted if there is memory for it.
"""

import io
from typing import Final

from zkstore import limits
from zkstore.errors import ClientLimitError

COPIES: Final = 6
"""The most copies of a request that can be in memory: its frame, body, data, segment, LMDB page and record."""

TOO_LARGE: Final = -0x7A6B0001
NO_MEMORY: Final = -0x7A6B0002
"""The pseudo-opcodes of an empty request that stands in for a refused one, so that the error is sent in order."""


class LongRequests:
    """Accounts for all incomplete large requests of one server.

    Attributes:
        reserved_bytes: the total length of the arriving requests that exceed the default of `jute.maxbuffer`.
        room_bytes: the server's free memory, or None if there is no limit. The server sets it.
    """

    __slots__ = ("reserved_bytes", "room_bytes")

    def __init__(self) -> None:
        self.reserved_bytes = 0
        self.room_bytes: int | None = None

    def begin(self, length: int, head: bytes) -> LongRequest:
        """Start a request of `length` bytes, whose frame begins with `head`. Raise ProtocolError if it does not fit."""
        if length <= limits.FRAME_BYTES_MAX:
            return LongRequest(self, 0, length, head)
        if self.room_bytes is not None and COPIES * length + self.reserved_bytes > self.room_bytes:
            raise ClientLimitError(
                f"a request of {length} bytes needs {COPIES * length >> 20} MiB of memory, and {self.room_bytes >> 20}"
                " MiB are left (zkstore.memoryBytesMax)"
            )
        if self.reserved_bytes and self.reserved_bytes + length > limits.LONG_REQUESTS_BYTES_MAX:
            raise ClientLimitError(
                f"there is no memory for a request of {length} bytes while others of {self.reserved_bytes} bytes arrive"
            )
        return LongRequest(self, length, length, head)


class LongRequest:
    """The pieces of one large request, kept until it is complete or its client disconnects.

    Attributes:
        missing_bytes: how much of the request has not arrived yet.
        unreserved_bytes: the memory that is charged to the request's connection, because no reservation covers it.
    """

    __slots__ = (
        "_all_requests",
        "_buffer",
        "_head_bytes",
        "_is_skipped",
        "_reserved_bytes",
        "missing_bytes",
        "unreserved_bytes",
    )

    def __init__(self, all_requests: LongRequests, reserved_bytes: int, length: int, head: bytes) -> None:
        self.unreserved_bytes = 0
        self._all_requests = all_requests
        self._reserved_bytes = reserved_bytes
        self._head_bytes = len(head)
        self.missing_bytes = 4 + length - len(head)
        self._is_skipped = False
        self._buffer = io.BytesIO()
        self._buffer.write(head)
        all_requests.reserved_bytes += reserved_bytes

    def replace_by(self, frame: bytes) -> None:
        """Discard the request as it arrives, and let `frame` take its place."""
        self._is_skipped = True
        self._buffer = io.BytesIO()
        self._buffer.write(frame)

    def feed(self, data: bytes) -> bool:
        """Add a piece, and return whether the request is now complete."""
        # If the request is discarded, keep only the bytes that follow it.
        self._buffer.write(data[max(0, self.missing_bytes) :] if self._is_skipped else data)
        self.missing_bytes -= len(data)
        if not self._reserved_bytes:
            self.unreserved_bytes = max(self.unreserved_bytes, self._buffer.tell() - self._head_bytes)
        return self.missing_bytes <= 0

    def complete(self, inbox: bytes) -> bytes:
        """Return the connection's unprocessed input, including the whole request.

        `inbox` ends with the request's head, which the buffer replaces. Usually nothing precedes the head, and then
        nothing is copied.
        """
        return inbox[: -self._head_bytes] + self._buffer.getvalue()

    def drop(self) -> None:
        """Release the request's reservation, because it is complete or its connection has ended."""
        self._all_requests.reserved_bytes -= self._reserved_bytes
