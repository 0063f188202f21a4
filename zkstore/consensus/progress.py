"""Describes the progress of servers. Heartbeats do not show it: a server may answer every Ping and be of no use.

A server loses its role if one of these stalls lasts for `sync_ms`:

    the stall                              the server                            measured in
    its disk finishes no write             leaves, until its disk has caught up  `learning.learner`
    it lacks a committed txn               is dropped, until it has caught up    `leading.watchdog`
    it leads, and can commit nothing       steps down, and abstains for a while  `leading.watchdog`

While a leader abstains, a server with a shorter log may win. That needs a quorum that lacks the old leader's extra
txns, so those were never committed.

The link between leader and learner may itself be stuck. So the leader also announces its decision in a vote, which
travels on another connection.
"""

from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple

from zkstore.consensus.settings import PeerSettings


class StallKind(StrEnum):
    """The three kinds of stall in the module's table."""

    DISK = "disk"
    LAG = "lag"
    NO_COMMITS = "no_commits"


class Stall(NamedTuple):
    """What a server has failed to do, and for how long."""

    kind: StallKind
    duration_ms: int


class CatchUp(NamedTuple):
    """How far a learner has got with a snapshot, or with the log.

    `total_bytes` is an estimate, and None if the leader has not yet said how much is left. `left_ms` is then None too,
    and also while the remainder does not shrink.
    """

    done_bytes: int
    total_bytes: int | None
    left_ms: int | None
    is_snapshot: bool

    def __str__(self) -> str:
        what = "the leader's snapshot" if self.is_snapshot else "the txns that it lacks"
        if self.total_bytes is None:
            return f"{self.done_bytes / 1e6:.1f} MB of {what}"
        amount = f"{self.done_bytes / 1e6:.1f} of about {self.total_bytes / 1e6:.1f} MB of {what}"
        if self.left_ms is None:
            return f"{amount}; it has not got closer yet"
        left_s = (self.left_ms + 999) // 1000
        return f"{amount}; about {left_s} s are left"


@dataclass(slots=True)
class Received:
    """The totals of what a learner received from its leader before it began to serve, for the diagnostic log."""

    from_zxid: int = 0
    began_ms: int = 0
    ended_ms: int = 0
    snapshot_bytes: int = 0
    log_bytes: int = 0
    segments: int = 0
    txns: int = 0


class CatchUpMeter:
    """Measures one transfer in units: bytes of a snapshot, or txns of the log.

    The leader's log grows during the transfer, so the time left follows from how fast the remainder shrinks, not from
    the link's speed.
    """

    def __init__(self, received: Received | None = None, *, is_snapshot: bool) -> None:
        self.received = received or Received()
        self._is_snapshot = is_snapshot
        self._done_bytes = self._done_units = self._left_units = 0
        # The largest remainder so far, and when it was reported. The speed is measured from there.
        self._peak_units: int | None = None
        self._peak_ms = 0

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

    def set_left(self, units: int, running_ms: int) -> None:
        """Record what is still to come."""
        self._left_units = units
        if self._peak_units is None or units > self._peak_units:
            self._peak_units = units
            self._peak_ms = running_ms

    def read(self, running_ms: int) -> CatchUp:
        """Return the estimate."""
        if self._peak_units is None or not self._done_units:
            return CatchUp(self._done_bytes, None, None, self._is_snapshot)
        left = self._left_units
        total_bytes = self._done_bytes + left * self._done_bytes // self._done_units
        left_ms = None
        if not left:
            left_ms = 0
        elif left < self._peak_units:
            left_ms = left * (running_ms - self._peak_ms) // (self._peak_units - left)
        return CatchUp(self._done_bytes, total_bytes, left_ms, self._is_snapshot)


class Abstention:
    """Keeps a leader that has failed out of the next election, which it would often win with its uncommitted txns.

    The server votes again after a while, in case the others have no quorum without it. Each failure doubles that time.
    """

    def __init__(self, settings: PeerSettings) -> None:
        self._settings = settings
        self._duration_ms = settings.tick_ms
        self._until_ms: int | None = None  # None if this server has not failed since there last was a leader
        self._announce_ms = 0

    def begin(self, running_ms: int) -> None:
        """Abstain from now on."""
        self._duration_ms = min(2 * self._duration_ms, self._settings.silence_ms)
        self._until_ms = running_ms + self._duration_ms
        self._announce_ms = running_ms

    def end(self) -> None:
        """Stop abstaining, because there is a leader."""
        self._until_ms = None
        self._duration_ms = self._settings.tick_ms

    def lasts(self, running_ms: int) -> bool:
        """Return whether the server abstains now."""
        return self._until_ms is not None and running_ms < self._until_ms

    def should_announce(self, running_ms: int) -> bool:
        """Return whether to announce the abstention now. Servers that have a leader reply with that leader's id."""
        if not self.lasts(running_ms) or running_ms < self._announce_ms:
            return False
        self._announce_ms = running_ms + self._settings.ping_ms
        return True
