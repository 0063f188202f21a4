"""Parses and formats numbers of bytes with units."""

from __future__ import annotations

import re
from typing import Final

_SIZE: Final = re.compile(r"(?i)([0-9]{1,18})(?:(?:\.([0-9]{1,9}))? ?([KMGT])i?| ?)B?")
_UNITS: Final = "BKMGT"


def parse(text: str) -> int:
    """Return a size such as `4096`, `512MB`, `1.5G` or `2Gi` in bytes, by binary units. Raises ValueError."""
    size_bytes = 0
    if match := _SIZE.fullmatch(text):
        whole, fraction, unit = match.groups("")
        size_bytes = (int(whole + fraction) << 10 * _UNITS.index(unit.upper())) // int("1" + "0" * len(fraction))
    if not size_bytes:
        raise ValueError(f"{text!r} is no size")
    return size_bytes


def size_text(count: float) -> str:
    """Format a number of bytes with a binary unit."""
    unit = 0
    while count >= 1024 and unit < len(_UNITS) - 1:
        count, unit = count / 1024, unit + 1
    return f"{count:.1f} {_UNITS[unit]}iB" if unit else f"{count:.0f} B"
