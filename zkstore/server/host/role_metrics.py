"""Metrics on a member's elections and roles, for the four-letter words and `/metrics`. No decision depends on them."""

from typing import final

from zkstore.common.summary import Summary
from zkstore.native import compiled, use_compiled


@compiled
@final
class RoleMetrics:
    """Counters since startup or `reset`. Times are from the monotonic clock, in ms.

    Attributes:
        election_ms: how long the server looked for a leader each time, until it led or followed.
        joins_ms: those durations again, by the role that resulted: "follower" or "observer".
        proposal_bytes: the (last, min, max) size of proposed segments; -1 before the first.
    """

    __slots__ = (
        "_leading_since_ms", "_looking_since_ms", "election_ms", "joins_ms", "looking_count", "proposal_bytes",
        "snapshots_sent",
    )  # fmt: skip

    def __init__(self, now_ms: int) -> None:
        self.election_ms = Summary()
        self.joins_ms = {"follower": Summary(), "observer": Summary()}
        self.proposal_bytes = (-1, -1, -1)
        self._looking_since_ms: int | None = now_ms
        self._leading_since_ms: int | None = None
        self.looking_count = 1  # A server begins by looking for a leader.
        self.snapshots_sent = 0

    def on_looking(self, now_ms: int) -> None:
        """Record that the server has lost its role and is looking for a leader."""
        self._leading_since_ms = None
        if self._looking_since_ms is None:
            self._looking_since_ms = now_ms
            self.looking_count += 1

    def on_serving(self, now_ms: int, *, leads: bool, votes: bool = True) -> None:
        """Record that the server now leads, follows or observes."""
        if self._looking_since_ms is not None:
            looked_ms = now_ms - self._looking_since_ms
            self.election_ms.add(looked_ms)
            if not leads:
                self.joins_ms["follower" if votes else "observer"].add(looked_ms)
            self._looking_since_ms = None
        self._leading_since_ms = now_ms if leads else None

    @compiled
    def proposed(self, size: int) -> None:
        """Record a proposed segment of `size` bytes."""
        _, least, most = self.proposal_bytes
        # The fields are (last, min, max). Before the first proposal, the minimum is -1, which must not be kept.
        self.proposal_bytes = size, size if least < 0 else min(least, size), max(most, size)

    def snapshot_sent(self) -> None:
        """Record that a learner was sent a snapshot."""
        self.snapshots_sent += 1

    def leading_ms(self, now_ms: int) -> int | None:
        """Return how long the server has been the leader, or None if it is not."""
        return None if self._leading_since_ms is None else now_ms - self._leading_since_ms

    def reset(self) -> None:
        """Reset the counters, for the four-letter word srst."""
        for summary in (self.election_ms, *self.joins_ms.values()):
            summary.reset()
        self.proposal_bytes = (-1, -1, -1)
        self.looking_count = self.snapshots_sent = 0


use_compiled(__name__)
