"""Decides how many requests a lock's holder may have in flight. `connection.Connection` says why there is a limit.

The rule has three parts:

- A prompt reply widens the window by one, and a late reply narrows it by one. A large window needs many prompt replies
  in a row.
- A slow disk answers in batches, with pauses in between. A narrow window does not shorten those pauses, and would only
  starve the holder. So a write that has waited for just two pauses widens the window too, as far as the session stays
  safe. A read that has waited as long does not widen it.
- A reply that has waited for more pauses stood in a queue, as under a rate limit. From then on, only prompt replies may
  widen the window to near that size again, because each such trial puts the lock at risk.
"""

from __future__ import annotations

from collections import deque
from math import inf
from typing import Final, NamedTuple

_SIZE_MIN: Final = 16
_SAFE_SIZE_MAX: Final = 96.0
"""Only prompt replies keep the window wider. A rate limit can begin at any time, and delay what is in flight."""
_PROMPT_RUN: Final = 3 * _SAFE_SIZE_MAX
"""How many replies in a row must be prompt for that, once one was late. Even a slow disk has some quick syncs."""
_PAUSES_MAX: Final = 2.2
"""Without a queue, a write waits for the disk sync that is under way, and for its own. The rest allows for jitter."""
_ROUND_TRIPS_MAX: Final = 1.4
"""A reply within this many round trips has stood in no queue. It trickles in only if the requests trickled out."""
_BELOW_QUEUE: Final = 0.7
"""The fraction of a size that is considered safe, after that size has caused a queue."""

# The following constants are fractions of the session timeout.
_PROMPT: Final = 1 / 20
"""A reply that takes at most this long is prompt."""
_LATENCY_MAX: Final = 0.18
"""A later reply always narrows the window. If replies stay much later, they cannot confirm the session in time."""
_TRIAL_LATENCY_MAX: Final = 0.23
"""How late a wider window may make the replies once, if the server turns out to have no capacity to spare."""


class _Reply(NamedTuple):
    """When a reply came, the window's size after it, and how many replies have come before it."""

    at_s: float
    size: int
    number: int


class _Pause(NamedTuple):
    """A time in which requests were in flight, and no reply came."""

    ended_s: float
    length_s: float


class Window:
    """`size` is the limit for the requests in flight."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Start anew. No request may be in flight."""
        self.size = _SIZE_MIN
        self._safe_size = _SAFE_SIZE_MAX
        self._replies = deque([_Reply(-inf, self.size, 0)])  # The first came before the last answered request was sent.
        self._count = 0  # of all replies
        self._last_late = -inf  # the count at the last late reply
        self._pauses = deque[_Pause]()  # that request's longest pause, and each that is longer than all later ones
        self._round_trip_s = inf  # the shortest latency
        self._written_s = -inf  # when a write of the holder's own was last answered

    def on_reply(
        self, sent_s: float, now_s: float, timeout_s: float, *, is_write: bool, is_full: bool, is_noop: bool = False
    ) -> None:
        """Record the reply to a request that was sent at `sent_s`. The size changes only if the window `is_full`."""
        if is_write and not is_noop:
            self._written_s = now_s
        self._round_trip_s = min(self._round_trip_s, now_s - sent_s)
        self._count += 1
        replies = self._replies
        if not is_full and now_s == replies[-1].at_s:
            return  # The first reply of this batch has recorded the pause and the size.

        while len(replies) > 1 and replies[1].at_s <= sent_s:
            replies.popleft()
        self._record_pause(sent_s, now_s)
        if is_full:
            self._resize(now_s - sent_s, timeout_s, is_write=is_write)
        replies.append(_Reply(now_s, self.size, self._count - 1))

    def replies_per_s(self, span_s: float, now_s: float) -> float:
        """Return the rate of replies in the last `span_s`, or 0 if it is unknown.

        It is unknown if the record begins later, or after a long pause: the client itself may have stood still.
        """
        since_s = now_s - span_s
        if not any(-inf < reply.at_s < since_s for reply in self._replies) or self._pauses[0].length_s > span_s / 2:
            return 0
        return next((self._count - reply.number for reply in self._replies if reply.at_s >= since_s), 0) / span_s

    def _record_pause(self, sent_s: float, now_s: float) -> None:
        pause = _Pause(now_s, now_s - max(sent_s, self._replies[-1].at_s))
        pauses = self._pauses
        while pauses and pauses[0].ended_s <= sent_s:
            pauses.popleft()
        while pauses and pauses[-1].length_s <= pause.length_s:
            pauses.pop()
        pauses.append(pause)

    def _resize(self, latency_s: float, timeout_s: float, *, is_write: bool) -> None:
        if latency_s <= timeout_s * _PROMPT:
            if self.size < _SAFE_SIZE_MAX or self._count - self._last_late > _PROMPT_RUN:
                self.size += 1
            return

        self._last_late = self._count
        when_sent = self._replies[0]
        has_queued = latency_s > max(_PAUSES_MAX * self._pauses[0].length_s, _ROUND_TRIPS_MAX * self._round_trip_s)
        if has_queued and when_sent.size > _SIZE_MIN:
            self._safe_size = min(self._safe_size, when_sent.size * _BELOW_QUEUE)
        is_writing = self._written_s > when_sent.at_s
        if has_queued or not is_writing or self.size > _SAFE_SIZE_MAX or latency_s > timeout_s * _LATENCY_MAX:
            self.size = max(self.size - 1, _SIZE_MIN)
            return

        if not is_write:
            return  # A read waits for no sync of its own, so its latency can hide a queue.

        # A queue would grow with the window, which may have widened since the request was sent.
        next_latency_s = latency_s * self.size / when_sent.size
        if self.size < self._safe_size and next_latency_s <= timeout_s * _TRIAL_LATENCY_MAX:
            self.size += 1
