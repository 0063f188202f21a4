"""Rate-limits repeated log lines, and reports how many were suppressed."""

from __future__ import annotations

from typing import Final

LINE_EVERY_MS: Final = 1_000


class LogThrottle:
    """Tracks recently logged lines. Two lines count as repeats if their `what` is equal."""

    __slots__ = ("_every_ms", "_logged")

    def __init__(self, every_ms: int = LINE_EVERY_MS) -> None:
        self._every_ms = every_ms
        self._logged: dict[str, tuple[int, int]] = {}  # when each was logged, and how many were suppressed since

    def should_log(self, what: str, now_ms: int) -> bool:
        """Return whether to log the line now. Otherwise count it as suppressed."""
        if what in self._logged:
            logged_ms, count = self._logged[what]
            self._logged[what] = (logged_ms, count + 1)
            return False
        self._logged[what] = (now_ms, 0)
        return True

    def due(self, now_ms: int) -> list[tuple[str, int]]:
        """Return the suppressed lines whose interval has passed, with their counts.

        Call this periodically, and log them.
        """
        lines = []
        for what, (logged_ms, count) in list(self._logged.items()):
            if now_ms - logged_ms >= self._every_ms:
                if count:
                    lines.append((what, count))
                    self._logged[what] = (now_ms, 0)
                else:
                    del self._logged[what]
        return lines
