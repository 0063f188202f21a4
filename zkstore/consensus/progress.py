"""Progress counts as life, and heartbeats do not: a server can reply to every Ping and still be of no use.

    for `sync_ms`, the server has      it                                    decided in
    stored nothing of what waits       leaves, until its disk has caught up  `learning.learner`
    lacked a committed txn             is dropped, until it has caught up    `leading.watchdog`
    led, and committed nothing         steps down, and abstains for a while  `leading.watchdog`

The link on which such news would travel may be the very thing that is stuck. So it travels as a vote too.
"""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple

from zkstore.consensus.settings import PeerSettings


class StallKind(StrEnum):
    """The three rows above."""

    DISK = "disk"
    LAG = "lag"
    NO_COMMITS = "no_commits"


class Stall(NamedTuple):
    """What a server has failed to do, and for how long."""

    kind: StallKind
    duration_ms: int


class CatchUp(NamedTuple):
    """How far a learner has got with a snapshot, or with the log.

    `total_bytes` is an estimate, and None if the leader has not said enough. `left_ms` is also None while the learner
    gets no closer.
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
        return f"{amount}; about {-(-self.left_ms // 1000)} s are left"


class Abstention:
    """Keeps a leader that has failed out of the next election, which it would often win with its uncommitted txns.

    It votes again after a while, in case the others cannot do without it. That takes longer after each failure.
    """

    def __init__(self, settings: PeerSettings) -> None:
        self._settings = settings
        self._duration_ms = settings.tick_ms
        self._until_ms: int | None = None
        self._announce_ms = 0

    def begin(self, now_ms: int) -> None:
        """Abstain from now on."""
        self._duration_ms = min(2 * self._duration_ms, self._settings.silence_ms)
        self._until_ms, self._announce_ms = now_ms + self._duration_ms, now_ms

    def end(self) -> None:
        """Stop abstaining, because there is a leader."""
        self._until_ms, self._duration_ms = None, self._settings.tick_ms

    def lasts(self, now_ms: int) -> bool:
        """Return whether the server abstains now."""
        return self._until_ms is not None and now_ms < self._until_ms

    def should_announce(self, now_ms: int) -> bool:
        """Return whether to tell the other servers now. Those that have a leader reply with its name."""
        if not self.lasts(now_ms) or now_ms < self._announce_ms:
            return False
        self._announce_ms = now_ms + self._settings.ping_ms
        return True
