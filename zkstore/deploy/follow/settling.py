"""When a follower may apply a state that lacks pushed names.

A recursive delete takes many txns, and its first looks like the deletion of one file. Only time tells them apart.
"""

from typing import Final

SETTLE_S: Final = 3.0


class Settling:
    """Remembers since when the same names have been missing."""

    def __init__(self) -> None:
        self._missing: frozenset[str] = frozenset()
        self._since_s = 0.0

    def left_s(self, missing: frozenset[str], now_s: float) -> float:
        """Take note of the newest state's missing names. Return how long it must still wait, or 0."""
        if missing != self._missing:
            self._missing, self._since_s = missing, now_s
        return max(0.0, self._since_s + SETTLE_S - now_s) if missing else 0.0
