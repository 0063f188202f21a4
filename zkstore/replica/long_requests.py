"""Requests that arrive in many pieces, which a `jute.maxbuffer` of up to a gigabyte allows.

Their pieces are joined once, when the last one is there: joined at each arrival, 30 MB took ten seconds. And all that
are on their way at once are bounded together, or sixty clients could fill the memory with halves of requests. One alone
may always come, if memory has room for it.
"""

from __future__ import annotations

from typing import Final

from zkstore import limits
from zkstore.errors import ProtocolError

COPIES: Final = 6
"""How often a request's bytes are in memory at worst: in pieces, whole, as data, in segment, page and tree."""


class Arrivals:
    """All long requests that are on their way to one server.

    Attributes:
        bytes_wanted: their lengths together.
        room_bytes: what the server may still take; None where there is no limit. The server sets it.
    """

    __slots__ = ("bytes_wanted", "room_bytes")

    def __init__(self) -> None:
        self.bytes_wanted = 0
        self.room_bytes: int | None = None

    def begin(self, length: int, lacking: int) -> LongRequest:
        """A request of `length` bytes of which some are `lacking`. Raises ProtocolError if there is no room for it."""
        if self.room_bytes is not None and COPIES * length + self.bytes_wanted > self.room_bytes:
            raise ProtocolError(
                f"a request of {length} bytes needs {COPIES * length >> 20} MiB of memory, and {self.room_bytes >> 20}"
                " MiB are left"
            )
        if self.bytes_wanted and self.bytes_wanted + length > limits.LONG_REQUESTS_BYTES_MAX:
            raise ProtocolError(
                f"there is no memory for a request of {length} bytes while others of {self.bytes_wanted} bytes arrive"
            )
        return LongRequest(self, length, lacking)


class LongRequest:
    """What comes of one of them, until it is whole or its client gone."""

    __slots__ = ("_arrivals", "_lacking", "_length", "_pieces")

    def __init__(self, arrivals: Arrivals, length: int, lacking: int) -> None:
        self._arrivals = arrivals
        self._length = length
        self._lacking = lacking
        self._pieces: list[bytes] = []
        arrivals.bytes_wanted += length

    def take(self, data: bytes) -> list[bytes]:
        """All that came, once nothing is lacking; nothing before."""
        self._pieces.append(data)
        self._lacking -= len(data)
        return [] if self._lacking > 0 else self._pieces

    def drop(self) -> None:
        """Stop counting its bytes as wanted: the request is complete, or its connection has ended."""
        self._arrivals.bytes_wanted -= self._length
