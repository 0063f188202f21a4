"""A server's two clocks, in whole milliseconds. The pure packages are given the time, and never read a clock."""

import time

from zkstore.common import system
from zkstore.native import compiled, use_compiled


@compiled
def monotonic_ms() -> int:
    """Return the time for timeouts. Its origin is arbitrary.

    This clock keeps running while the machine is suspended, because leases run out during a suspend too.
    """
    return system.quick_clock_ns() // 1_000_000


@compiled
def wall_ms() -> int:
    """Return the Unix time, for timestamps that are stored or shown. It can jump."""
    return time.time_ns() // 1_000_000


use_compiled(__name__)
