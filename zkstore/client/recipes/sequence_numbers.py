"""Orders sequential znodes. Their numbers wrap around, so sorting the names is not enough.

After 2147483647 a server continues at -2147483648, or at 0 if it is an old one. Arithmetic modulo 2^31 handles both.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

# A server formats the number with %010d: "0000000007", "-000000007" or "-2147483648".
NUMBER: Final = r"(?:[0-9]{10}|-[0-9]{9,10})"
_MODULUS: Final = 1 << 31


def steps(earlier: int, later: int) -> int:
    """Return how many creates lead from one sequence number to the other."""
    return (later - earlier) % _MODULUS


def oldest_first(names: Iterable[str], pattern: re.Pattern[str]) -> dict[str, int]:
    """Map the names that match `pattern` to its group `number`, oldest first. They must be within 2^30 creates."""
    numbers = {match[0]: int(match["number"]) for match in map(pattern.fullmatch, names) if match}
    # Half the range before any one of the numbers lies before all of them, even if they have wrapped around.
    start = min(numbers.values(), default=0) - _MODULUS // 2
    return dict(sorted(numbers.items(), key=lambda item: steps(start, item[1])))
