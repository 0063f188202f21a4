"""A server's two clocks, in whole milliseconds. The pure packages are given the time, and never read a clock."""

from __future__ import annotations

import time


def monotonic_ms() -> int:
    """Return the time for timeouts. It never goes backwards, and its origin is arbitrary."""
    return time.monotonic_ns() // 1_000_000


def wall_ms() -> int:
    """Return the Unix time, for timestamps that are stored or shown. It can jump."""
    return time.time_ns() // 1_000_000
