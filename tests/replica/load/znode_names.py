"""Makes names for znodes."""

from __future__ import annotations


def name(number: int) -> bytes:
    """Return a distinct name without digits."""
    return bytes(ord("g") + int(digit) for digit in str(number))
