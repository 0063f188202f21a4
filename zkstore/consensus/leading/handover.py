"""Handover: a leader passes its role to a follower of its choice, so that the election takes only a moment.

A leader does so when it stops, when it loses its vote, when the operator names a successor, and when its disk stays
slow. A slow disk is not urgent, because the followers are a quorum and commit without it. So if an election would close
the clients' connections, the leader stays unless its disk holds up writes or makes no progress at all.

The leader stops proposing, waits until its proposals are committed, and names a successor that has its whole log.
Safety does not depend on a handover: the successor runs discovery like any other leader.
"""

from collections.abc import Set
from typing import Final

from zkstore.consensus.core import Core
from zkstore.consensus.leading.broadcast import Broadcast
from zkstore.consensus.leading.learner_handler import LearnerHandler
from zkstore.consensus.reasons import Reason
from zkstore.consensus.settings import SLOW_DISK_MS, STALLED_DISK_MS
from zkstore.protocol.messages import HAND_OVER, HandOver

OFFER_MS: Final = 500
"""How long writes may wait for a successor in an optional handover. After that, the leader goes on leading."""

_SLOWER_FACTOR: Final = 4  # The leader's disk counts as slow only if the followers are this many times as fast.
_SUCCESSOR_FACTOR: Final = 12  # A successor tolerates a slow disk this many times as long, so handovers stay rare.


class Handover:
    """One transfer of leadership, started by `begin` or `offer`.

    The leader stops proposing. Once nothing is in flight, it picks a follower that has the whole log as its successor.
    It announces the successor to all learners, which vote for it first.
    """

    def __init__(self, core: Core, broadcast: Broadcast, handles: dict[int, LearnerHandler]) -> None:
        self.is_in_progress = False
        self._until_ms = 0
        # The servers that may accept an `offer`. None after `begin`, where any follower may take over.
        self._offered_to: Set[int] | None = None
        self._is_for_slow_disk = False
        self._core = core
        self._broadcast = broadcast
        self._handles = handles

    def begin(self) -> None:
        """Start the handover. Leadership ends as soon as possible, and after `sync_ms` at the latest."""
        # An offer in progress is replaced, because it could end with this server still leading.
        if not self.is_in_progress or self._offered_to is not None:
            self._start(None, self._core.settings.sync_ms)

    def offer(self, successors: Set[int], *, is_for_slow_disk: bool = False) -> None:
        """Hand over to one of these servers. If none is ready within `OFFER_MS`, go on leading."""
        if not self.is_in_progress:
            self._is_for_slow_disk = is_for_slow_disk
            self._start(successors, OFFER_MS)

    def _start(self, successors: Set[int] | None, timeout_ms: int) -> None:
        self.is_in_progress = True
        self._offered_to = successors
        self._until_ms = self._core.running_ms + timeout_ms
        self.advance()

    def tick(self) -> None:
        """Step down if a successor is ready, and check the timeout."""
        if self._core.running_ms < self._until_ms:
            self.advance()
        elif self._offered_to is None:
            self._core.leave(Reason.NO_SUCCESSOR)
        else:
            self.is_in_progress = self._is_for_slow_disk = False
            self._core.log(f"this server goes on leading: no successor had all txns within {OFFER_MS} ms")

    def advance(self) -> None:
        """Step down if nothing is in flight, and either a successor is ready or there is no other voter."""
        core = self._core
        if core.leaving is not None or len(self._broadcast):
            return
        ready = [each for each in self._candidates() if self._broadcast.acked.get(each, 0) >= core.end.zxid]
        if ready:
            for handle in self._handles.values():
                if handle.is_up_to_date:
                    core.send(handle.link, HandOver(HAND_OVER, min(ready)))
            if self._is_for_slow_disk:
                core.slow_disk_handovers += 1
            core.leave(Reason.HANDED_OVER, first_choice=min(ready))
        elif not core.config.voters - {core.server_id}:
            core.leave(Reason.NO_OTHER_VOTER)

    def _candidates(self) -> Set[int]:
        """Return the followers that may take over. Slow followers and the last failed leader are a last resort."""
        core = self._core
        followers = follower_latencies_ms(core, self._handles)
        electable = {each for each in followers if core.config.weight(each) > 0}
        if self._offered_to is not None:
            return electable & self._offered_to
        fast = {each for each in electable if followers[each] < SLOW_DISK_MS} or electable
        reliable = fast - {core.evidence.failed_leader}
        return reliable or fast


class DiskMonitor:
    """Offers the leadership to the followers if the leader's disk stays much slower than theirs.

    The followers' latency is measured by the same event loop as the disk's. So a busy leader delays both, and is not
    taken for a slow disk. If all disks are slow, no other leader would do better.
    """

    def __init__(
        self,
        core: Core,
        broadcast: Broadcast,
        handles: dict[int, LearnerHandler],
        handover: Handover,
        *,
        is_successor: bool,
    ) -> None:
        self._core = core
        self._broadcast = broadcast
        self._handles = handles
        self._handover = handover
        self._checked_ms = core.running_ms
        self._slow_ms = 0  # how long the disk has been busy since it was last seen to keep up
        self._patience_ms = core.settings.sync_ms // 2 * (_SUCCESSOR_FACTOR if is_successor else 1)

    def tick(self) -> None:
        """Compare the disk with the followers, and start a handover if it is due."""
        core = self._core
        latency_ms = core.disk_latency_ms
        passed_ms = core.running_ms - self._checked_ms
        self._checked_ms = core.running_ms

        followers = follower_latencies_ms(core, self._handles) if latency_ms >= SLOW_DISK_MS else {}
        faster = {each for each in followers if followers[each] * _SLOWER_FACTOR <= latency_ms}
        if not core.has_quorum(faster):
            self._slow_ms = 0
            return
        if not core.is_disk_idle:
            # This method is not called during a handover, and that time must not count.
            self._slow_ms += min(passed_ms, core.settings.ping_ms)
        blocks_writes = core.disk_wait_ms >= STALLED_DISK_MS and not self._broadcast.has_room
        stands_still = min(self._slow_ms, core.disk_wait_ms) >= core.settings.sync_ms
        is_slow_for_long = self._slow_ms >= self._patience_ms
        if (is_slow_for_long and core.keeps_connections) or blocks_writes or stands_still:
            self._slow_ms = 0
            core.log(
                f"this server hands over its leadership, because its disk is slow: a write takes {latency_ms} ms or"
                f" more, and its followers need {max(followers[each] for each in faster)} ms",
                is_warning=True,
            )
            self._handover.offer(faster, is_for_slow_disk=True)


def follower_latencies_ms(core: Core, handles: dict[int, LearnerHandler]) -> dict[int, int]:
    """Return the acknowledgement latency of each follower that is in sync and has a vote."""
    return {
        handle.server_id: handle.latency_ms(core.running_ms)
        for handle in handles.values()
        if handle.is_up_to_date and handle.has_vote and handle.server_id in core.config.voters
    }
