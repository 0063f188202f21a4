"""Buffers large requests that arrive in many reads. `jute.maxbuffer` can allow up to a gigabyte.

The pieces are joined once, when the last one arrives, because joining on every read takes quadratic time. Up to the
default of `jute.maxbuffer`, they count as their connection's memory. The total size of longer requests is limited here,
or a few dozen clients could fill memory with them. A single one is always accepted if there is memory for it.
"""

from __future__ import annotations

from typing import Final

from zkstore import limits
from zkstore.errors import ProtocolError

COPIES: Final = 6
"""The most copies of a request that can be in memory: its pieces, frame, data, segment, LMDB page and record."""

_PIECE_BYTES_MIN: Final = 1 << 10  # Smaller pieces would take much more memory than their length.


class LongRequests:
    """Accounts for all incomplete large requests of one server.

    Attributes:
        reserved_bytes: the sum of the full lengths of those above the default limit.
        room_bytes: the server's free memory, or None if there is no limit. The server sets it.
    """

    __slots__ = ("reserved_bytes", "room_bytes")

    def __init__(self) -> None:
        self.reserved_bytes = 0
        self.room_bytes: int | None = None

    def begin(self, length: int, lacking: int) -> LongRequest:
        """Start a request of `length` bytes, of which `lacking` are to come. Raise ProtocolError if it does not fit."""
        if length <= limits.FRAME_BYTES_MAX:
            return LongRequest(self, 0, lacking)
        if self.room_bytes is not None and COPIES * length + self.reserved_bytes > self.room_bytes:
            raise ProtocolError(
                f"a request of {length} bytes needs {COPIES * length >> 20} MiB of memory, and {self.room_bytes >> 20}"
                " MiB are left"
            )
        if self.reserved_bytes and self.reserved_bytes + length > limits.LONG_REQUESTS_BYTES_MAX:
            raise ProtocolError(
                f"there is no memory for a request of {length} bytes while others of {self.reserved_bytes} bytes arrive"
            )
        return LongRequest(self, length, lacking)


class LongRequest:
    """The pieces of one large request, kept until it is complete or its client disconnects.

    Attributes:
        unreserved_bytes: the size of the pieces, unless a reservation covers them.
    """

    __slots__ = ("_arrivals", "_missing", "_pieces", "_reserved_bytes", "unreserved_bytes")

    def __init__(self, arrivals: LongRequests, reserved_bytes: int, lacking: int) -> None:
        self.unreserved_bytes = 0
        self._arrivals = arrivals
        self._reserved_bytes = reserved_bytes
        self._missing = lacking
        self._pieces = [b""]
        arrivals.reserved_bytes += reserved_bytes

    def feed(self, data: bytes) -> list[bytes]:
        """Add a piece. Return all pieces if the request is now complete, and an empty list otherwise."""
        if len(self._pieces[-1]) < _PIECE_BYTES_MIN:
            self._pieces[-1] += data
        else:
            self._pieces.append(data)
        self._missing -= len(data)
        if not self._reserved_bytes:
            self.unreserved_bytes += len(data)
        return [] if self._missing > 0 else self._pieces

    def drop(self) -> None:
        """Release the request's reservation, because it is complete or its connection has ended."""
        self._arrivals.reserved_bytes -= self._reserved_bytes
