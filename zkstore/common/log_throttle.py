"""Rate-limits repeated log lines, and reports how many were suppressed."""

import re
from dataclasses import dataclass, field
from typing import Final

LINE_EVERY_MS: Final = 1_000
_CLIENTS_MAX: Final = 5
_EXACT_KINDS_MAX: Final = 64
_KINDS_MAX: Final = 512
_VARYING_PARTS: Final = re.compile(r"""-?\b\d\w*|['"].*['"]""")
"""The numbers and quoted names in a line, such as `-12`, `0x1f` or `'/app'`.

By varying them, a client can cause any number of distinct lines.
"""


@dataclass(slots=True)
class _Interval:
    """The clients that one kind of line has named since `start_ms`, and how many lines were suppressed."""

    start_ms: int
    length_ms: int
    named: set[object] = field(default_factory=set)
    suppressed: int = 0


class LogThrottle:
    """Tracks recently logged lines. Two lines count as repeats if their `what` is equal."""

    __slots__ = ("_every_ms", "_intervals")

    def __init__(self, every_ms: int = LINE_EVERY_MS) -> None:
        self._every_ms = every_ms
        self._intervals: dict[str, _Interval] = {}

    def should_log(self, what: str, now_ms: int, client: object = None, every_ms: int = 0) -> bool:
        """Return whether to log the line now. Otherwise count it as suppressed.

        Within one interval, a line is logged once for each `client`, up to `_CLIENTS_MAX` clients.
        `every_ms` overrides the interval for this line.
        """
        if what not in self._intervals and len(self._intervals) >= _EXACT_KINDS_MAX:
            # Merge a flood of similar lines into one kind, so that there is room left for lines with other causes.
            what = _VARYING_PARTS.sub("...", what)
        if what not in self._intervals and len(self._intervals) >= _KINDS_MAX:
            what = "lines of other kinds"
            client = None
        if (interval := self._intervals.get(what)) is None:
            interval = self._intervals[what] = _Interval(now_ms, every_ms or self._every_ms)
        if client in interval.named or len(interval.named) >= _CLIENTS_MAX:
            interval.suppressed += 1
            return False
        interval.named.add(client)
        return True

    def due(self, now_ms: int) -> list[tuple[str, int]]:
        """Return the suppressed lines whose interval has passed, with their counts.

        Call this periodically, and log the lines that it returns.
        """
        lines = []
        for what, interval in list(self._intervals.items()):
            if now_ms - interval.start_ms >= interval.length_ms:
                if interval.suppressed:
                    lines.append((what, interval.suppressed))
                if interval.suppressed and None in interval.named:
                    # A line that names no client may be logged only once per interval. The report of its count is
                    # logged now, so the line stays suppressed for the next interval.
                    interval.start_ms = now_ms
                    interval.suppressed = 0
                else:
                    del self._intervals[what]
        return lines
