"""Decides when a leader seals its clients' requests into a segment.

With a few clients that each wait for their reply, it briefly waits to batch their requests. Otherwise they would form
many small segments, each of which costs every server a commit. Large segments are pipelined, without waiting for a
quorum, once they have as many txns as are in flight. So many waiting clients form two groups: one is being committed
while the other is prepared.

Beside heavy work, a batch is not held back. It would have to wait for a whole turn, or for all long commits.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from zkstore.replica.flow.host import BatchingHost
from zkstore.replica.flow.turns import SLICE_NS

_WAIT_FOR_CLIENTS_S: Final = 0.001  # The resolution of epoll's timeout.
_WAIT_FOR_QUORUM_S: Final = 0.004  # Other trio tasks are delayed this long, but no longer than they are under load.
# How long to wait for one more request of a batch. Clients that got their replies together send again in a burst, so a
# longer gap means that the rest is not coming.
_LINGER_NS: Final = 50_000
_PIPELINED_BATCH_MIN: Final = 16  # The smallest batch to propose while another is in flight.
_LARGE_BATCH: Final = 64  # A segment's fixed cost is small beside the cost of this many txns.
_IN_FLIGHT_MAX: Final = 4  # Segments in flight. The disk merges queued segments, so more would only mean smaller ones.


class Batching:
    """One member's open batch. `run_effects` executes the effects that the member leaves to its host."""

    def __init__(self, member: BatchingHost, run_effects: Callable[[], None]) -> None:
        self._member = member
        self._replica = member.replica
        self._run_effects = run_effects
        self._batch_target = 0
        self._lingering_count = 0
        self._linger_until_ns = self._batch_due_ns = 0

    def gather(self) -> None:
        """After reading input, forward requests, and propose the open batch if it is due."""
        open_count = self._replica.role.unsealed_count
        if open_count and self._is_due(open_count):
            self.seal()
        else:
            self._member.dispatch()
            self._run_effects()

    def _is_due(self, open_count: int) -> bool:
        in_flight, turns = self._member.peer.in_flight_count, self._replica.turns
        if not in_flight:
            return open_count >= self._batch_target or turns.is_busy or self._is_overdue()
        if self._replica.window.is_full():  # Its own segments must not make a light write miss the next sync.
            return in_flight < 3 * _IN_FLIGHT_MAX
        wanted = min(max(self._replica.pending_count, _PIPELINED_BATCH_MIN), _LARGE_BATCH)
        return in_flight < _IN_FLIGHT_MAX and (open_count >= wanted or self._replica.role.has_long_unsealed)

    def _is_overdue(self) -> bool:
        """Return whether the batch has waited for a slice. Other input may keep the loop from ever waiting."""
        now_ns = self._replica.turns.clock()
        self._batch_due_ns = self._batch_due_ns or now_ns + SLICE_NS
        return now_ns >= self._batch_due_ns

    def before_wait(self) -> float:
        """Called when there is no more input. Return how many seconds to wait for more, or for the quorum.

        0 means to poll again immediately: a fuller batch is worth waiting for, but epoll cannot wait that briefly.
        """
        if self._member.peer.in_flight_count:
            return _WAIT_FOR_QUORUM_S
        open_count = self._replica.role.unsealed_count
        if not open_count:
            self._batch_target = 0
            self._member.dispatch()  # An event outside a turn may have queued a message for a peer.
            if self._member.effects:
                self._run_effects()
            awaits_leader = self._replica.pending_count or self._replica.window.size_bytes
            return _WAIT_FOR_QUORUM_S if awaits_leader else _WAIT_FOR_CLIENTS_S
        if open_count < self._batch_target:
            now_ns = self._replica.turns.clock()
            if open_count != self._lingering_count:
                self._lingering_count, self._linger_until_ns = open_count, now_ns + _LINGER_NS
            if now_ns < self._linger_until_ns:
                return 0.0
        self.seal()
        return _WAIT_FOR_QUORUM_S if self._member.peer.in_flight_count else _WAIT_FOR_CLIENTS_S

    def seal(self) -> None:
        """Propose all open requests, up to the in-flight limit.

        The same clients are likely to send again after their replies, so this batch's size is the next one's target.
        """
        self._lingering_count, self._batch_due_ns = 0, 0
        self._batch_target = min(self._replica.role.unsealed_count, _LARGE_BATCH)
        self._member.flush()
        self._run_effects()
