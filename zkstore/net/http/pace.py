"""Decides how many requests go on in one round of trio's scheduler, after which the client port gets its turn."""

from time import monotonic
from typing import Final

_COUNT_MIN: Final = 2
_COUNT_MAX: Final = 16  # With more, a round's own cost no longer matters.
_SHORT_S: Final = 0.0015
_LONG_S: Final = 0.003


class Pace:
    """Lets fewer requests go on after a long round, and more after a short one."""

    def __init__(self) -> None:
        self._count = _COUNT_MIN
        self._began_s = 0.0

    def next_count(self) -> int:
        """Begin a round, and return its number of requests."""
        now_s = monotonic()
        took_s, self._began_s = now_s - self._began_s, now_s
        if took_s > _LONG_S:
            self._count = max(_COUNT_MIN, self._count // 2)
        elif took_s < _SHORT_S and self._count < _COUNT_MAX:
            self._count += 1
        return self._count
