"""The read interface that consensus needs from the log. The server's log and the simulator's disk implement it.

A position is the (zxid, CRC) at the end of a segment, and (0, 0) is the beginning. Segments are chained by CRC, so
equal positions imply equal histories. This interface shows only what is on disk; `leading.broadcast` holds the segments
in flight.
"""

from __future__ import annotations

from typing import Protocol, TypeAlias

from zkstore.protocol.segment import Segment

LogPosition: TypeAlias = tuple[int, int]
"""A log position: the (zxid, CRC) at the end of a segment."""

BEGINNING: LogPosition = (0, 0)


class SegmentChain(Protocol):
    """The durable log: a chain of segments after `start` (a checkpoint or the beginning), up to `end`."""

    @property
    def start(self) -> LogPosition:
        """The position just before the first retained segment."""

    @property
    def end(self) -> LogPosition:
        """The end of the last segment, or `start` if the log is empty."""

    def prefetch(self, zxid: int, bytes_max: int) -> bool:
        """Start to load what the next two methods need for `zxid`. Return whether they can answer without blocking."""

    def end_at_or_before(self, zxid: int) -> LogPosition | None:
        """Return the last segment end at or before `zxid`, counting `start`. Return None if `zxid` is before that."""

    def read(self, after_zxid: int, bytes_max: int) -> list[Segment]:
        """Return the segments after `after_zxid` in order, up to `bytes_max`, but at least one if any exists."""
