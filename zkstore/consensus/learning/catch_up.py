"""Estimates how far a learner has got with a snapshot or with the log, and the time left."""

from __future__ import annotations

from dataclasses import dataclass

from zkstore.consensus.progress import CatchUp


@dataclass(slots=True)
class Received:
    """All that a learner has got from its leader before it served, for the server's log."""

    from_zxid: int = 0
    began_ms: int = 0
    ended_ms: int = 0
    snapshot_bytes: int = 0
    log_bytes: int = 0
    segments: int = 0
    txns: int = 0


class CatchUpMeter:
    """Measures one transfer in units: bytes of a snapshot, or txns of the log.

    The log grows meanwhile, so the time left follows from how fast the remainder shrinks, not from the link's speed.
    """

    def __init__(self, received: Received | None = None, *, is_snapshot: bool) -> None:
        self.received = received or Received()
        self._is_snapshot = is_snapshot
        self._done_bytes = self._done_units = self._left_units = 0
        self._first: tuple[int, int] | None = None  # (when, units left)

    def add(self, size_bytes: int, units: int) -> None:
        """Count what has arrived."""
        self._done_bytes += size_bytes
        self._done_units += units
        if self._is_snapshot:
            self._left_units = max(0, self._left_units - units)
            self.received.snapshot_bytes += size_bytes
        else:
            self.received.log_bytes += size_bytes
            self.received.segments += 1
            self.received.txns += units

    def set_left(self, units: int, now_ms: int) -> None:
        """Record what is still to come."""
        self._left_units = units
        if self._first is None or units > self._first[1]:
            self._first = now_ms, units

    def read(self, now_ms: int) -> CatchUp:
        """Return the estimate."""
        if self._first is None or not self._done_units:
            return CatchUp(self._done_bytes, None, None, self._is_snapshot)
        (first_ms, first_units), left = self._first, self._left_units
        total_bytes = self._done_bytes + left * self._done_bytes // self._done_units
        left_ms = left * (now_ms - first_ms) // (first_units - left) if left < first_units else None
        return CatchUp(self._done_bytes, total_bytes, left_ms if left else 0, self._is_snapshot)
