"""Parses and formats numbers of bytes with units."""

import re
from typing import Final

# In `1.5 GiB`, the groups are `1`, `5` and `G`. A fraction needs one of K, M, G and T; `i` and `B` are optional.
_SIZE: Final = re.compile(r"(?i)([0-9]{1,18})(?:(?:\.([0-9]{1,9}))? ?([KMGT])i?| ?)B?")
_UNITS: Final = "BKMGT"


def parse(text: str) -> int:
    """Return a size such as `4096`, `512MB`, `1.5G` or `2Gi` in bytes. Raises ValueError.

    All units are powers of 1024.
    """
    size_bytes = 0
    if match := _SIZE.fullmatch(text):
        whole, fraction, unit = match.groups("")
        unit_bytes = 1024 ** _UNITS.index(unit.upper() or "B")
        size_bytes = int(whole + fraction) * unit_bytes // 10 ** len(fraction)  # Integers keep large sizes exact.
    if not size_bytes:
        raise ValueError(f"{text!r} is no size")
    return size_bytes


def size_text(count: float) -> str:
    """Format a number of bytes with a binary unit."""
    unit = 0
    while count >= 1024 and unit < len(_UNITS) - 1:
        count /= 1024
        unit += 1
    return f"{count:.1f} {_UNITS[unit]}iB" if unit else f"{count:.0f} B"
