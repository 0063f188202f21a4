"""Measures how far this server is behind Apache's leader.

The lag matters because the leader keeps all unsent data in a queue in its heap, and that queue has no limit.

This server sends a no-op request to the leader twice a second. Its reply waits in the leader's queue like a txn, so
the lag is the age of the oldest unanswered request.

This server hangs up if data keeps arriving while the lag exceeds syncLimit. Just after it has joined, the limit is
initLimit. After hanging up, the server pauses, twice as long each time. When it reconnects, it asks for a snapshot,
because the leader would otherwise load all the missed txns into its heap at once.

This module is pure.
"""

from collections import deque
from enum import Enum, auto
from typing import Final, NamedTuple

PAUSE_MS_MIN: Final = 30_000
PAUSE_MS_MAX: Final = 16 * 60_000

_REQUEST_INTERVAL_MS: Final = 500
_ZNODES_PER_MS: Final = 20  # A snapshot's time limit assumes this speed, which even a busy machine exceeds.
_QUEUE_BYTES_MIN: Final = 1 << 16
"""If less than this arrives ahead of a late reply, there was no queue: the leader or the network stood still."""


class _Phase(Enum):
    """A connection begins in one of the first two phases. Its first lag request takes it to the last one."""

    CATCHING_UP = auto()  # There is no time limit, because a large tree takes long on any server.
    REFETCHING = auto()  # This server was too slow before, so its snapshot has a time limit that grows with the tree.
    OBSERVING = auto()  # The replies to lag requests have a time limit.


class _Moment(NamedTuple):
    age_ms: int
    received_bytes: int


class LagMeter:
    """The lag of one connection. Until the leader accepts lag requests, the request to join counts as the first one.

    Attributes:
        age_ms: how long this server has run since it connected.
    """

    def __init__(self, now_ms: int, *, sync_ms: int, init_ms: int) -> None:
        self.age_ms = 0
        self._now_ms = now_ms
        self._sync_ms = sync_ms
        self._limit_ms = max(sync_ms, init_ms)
        self._phase = _Phase.CATCHING_UP
        self._was_too_slow = False  # on its last connection
        self._snapshot_znodes = 0
        self._received_bytes = 0
        self._unanswered = deque([_Moment(age_ms=0, received_bytes=0)])
        self._next_request_ms = 0
        self._queue_ms = 0  # the lag if the arriving data shows a queue at the leader, or else 0

    def begin_refetch(self, znodes: int) -> None:
        """Note that this server was too slow on its last connection, and now fetches a tree of `znodes` again."""
        self._phase = _Phase.REFETCHING
        self._was_too_slow = True
        self._snapshot_znodes = znodes

    @property
    def lag_ms(self) -> int:
        """How long this server has waited for what the leader may have queued."""
        if not self._unanswered:
            return 0
        return self.age_ms - self._unanswered[0].age_ms

    @property
    def must_hang_up(self) -> bool:
        """Whether the lag exceeds the limit of the current phase."""
        match self._phase:
            case _Phase.CATCHING_UP:
                return False
            case _Phase.REFETCHING:
                return self._queue_ms > self._limit_ms + self._snapshot_znodes // _ZNODES_PER_MS
            case _Phase.OBSERVING:
                return self._queue_ms > self._limit_ms

    @property
    def is_far_behind(self) -> bool:
        """Whether the lag is large enough to explain a lost connection.

        The leader may hang up on a slow server before `must_hang_up` becomes true.
        """
        return self._queue_ms > self._limit_ms // 2

    @property
    def has_proved_too_slow(self) -> bool:
        """Whether this server has proved too slow, so that its next snapshot gets a time limit.

        A slow first snapshot is no proof, because a large tree takes long on any server.
        """
        if self._was_too_slow:
            return True
        return self._phase is _Phase.OBSERVING and self.is_far_behind

    def set_clock(self, now_ms: int) -> None:
        """Note the time. A long pause of this process says nothing about its speed, so it counts only in part."""
        self.age_ms += min(now_ms - self._now_ms, self._sync_ms // 4)
        self._now_ms = now_ms

    def take_request(self) -> bool:
        """Return whether a lag request is due. The caller must then send one."""
        if self.age_ms < self._next_request_ms:
            return False
        if self._phase is not _Phase.OBSERVING:
            self._phase = _Phase.OBSERVING
            self._unanswered.clear()
            self._queue_ms = 0
        self._next_request_ms = self.age_ms + _REQUEST_INTERVAL_MS
        self._unanswered.append(_Moment(self.age_ms, self._received_bytes))
        return True

    def on_snapshot_progress(self, znodes: int) -> None:
        """Extend the snapshot's time limit if more znodes have arrived than were expected.

        The writes that left this server behind may have created many znodes.
        """
        self._snapshot_znodes = max(self._snapshot_znodes, znodes)

    def on_data(self, size_bytes: int, *, replies: int, is_serving: bool) -> None:
        """Record that data has arrived from the leader. `replies` counts the replies to lag requests in it."""
        self._received_bytes += size_bytes
        if replies and is_serving and self.lag_ms < self._sync_ms // 2:
            self._limit_ms = self._sync_ms  # This server has caught up, so initLimit no longer applies.
        for _ in range(min(replies, len(self._unanswered))):
            self._unanswered.popleft()
        if self._unanswered and self._received_bytes - self._unanswered[0].received_bytes >= _QUEUE_BYTES_MIN:
            self._queue_ms = self.lag_ms
        else:
            self._queue_ms = 0


def next_pause_ms(last_pause_ms: int, since_last_ms: int) -> int:
    """Return how long a server that was too slow stays away. Its last such pause ended `since_last_ms` ago."""
    if since_last_ms > PAUSE_MS_MAX:
        return PAUSE_MS_MIN
    return max(PAUSE_MS_MIN, min(2 * last_pause_ms, PAUSE_MS_MAX))
