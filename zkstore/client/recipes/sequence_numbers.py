"""Orders sequential znodes. Their numbers wrap around, so sorting the names is not enough.

After 2147483647, a server continues at -2147483648, and an old server at 0. Arithmetic modulo 2^31 handles both.
"""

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
    """Map each name that matches `pattern` to its sequence number, oldest first.

    `pattern` captures the number in a group called `number`. The znodes must be less than 2^30 creates apart.
    """
    numbers = {match[0]: int(match["number"]) for match in map(pattern.fullmatch, names) if match}
    # Go back half the range from one of the numbers. That point precedes all of them, even if they have wrapped around.
    start = min(numbers.values(), default=0) - _MODULUS // 2
    return dict(sorted(numbers.items(), key=lambda item: steps(start, item[1])))
