"""Decides how many requests a lock's holder may have in flight. `connection.Connection` says why there is a limit.

Replies can be late for two reasons. Under a rate limit they trickle in, and each request in flight delays the later
ones, so the window must be narrow. With a slow disk or a far server they come in batches, with pauses in between. A
narrow window does not shorten those pauses, and would only starve the holder. So they do not count against it.
"""

from __future__ import annotations

from math import inf
from typing import Final

_SIZE_MIN: Final = 16
_PAUSES: Final = 3
"""A reply is prompt within this many pauses: the disk sync that is under way, its own sync, and one to spare."""

# The following constants are fractions of the session timeout.
_PROMPT: Final = 1 / 20
"""A reply that takes at most this long is always prompt."""
_LATENCY_MAX: Final = 1 / 3
"""A later reply is never prompt, because it comes too late to confirm the session."""


class Window:
    """`size` grows by one with each prompt reply, so it can double in a round trip. A late reply takes one away."""

    def __init__(self) -> None:
        self.size = _SIZE_MIN
        self._replied_s = -inf
        self._pause_s = 0.0  # the longest recent wait for the next reply
        self._pause_ended_s = -inf

    def reset(self) -> None:
        self.size = _SIZE_MIN

    def on_reply(self, sent_s: float, now_s: float, timeout_s: float, *, is_full: bool) -> None:
        """Record the reply to a request that was sent at `sent_s`. The size changes only if the window `is_full`."""
        pause_s = now_s - max(sent_s, self._replied_s)
        self._replied_s = now_s
        if pause_s >= self._pause_s or self._pause_ended_s <= sent_s:
            self._pause_s = pause_s
            self._pause_ended_s = now_s
        if not is_full:
            return
        prompt_s = min(max(timeout_s * _PROMPT, _PAUSES * self._pause_s), timeout_s * _LATENCY_MAX)
        if now_s - sent_s <= prompt_s:
            self.size += 1
        elif self.size > _SIZE_MIN:
            self.size -= 1
