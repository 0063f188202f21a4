"""Histograms of durations, and their percentiles."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping
from typing import TypeVar

_Number = TypeVar("_Number", int, float)


def percentile(counts: Mapping[_Number, int], fraction: float) -> _Number:
    """Return the smallest key that covers `fraction` of a histogram's counts, or 0 if it is empty."""
    rank = fraction * sum(counts.values())
    seen = 0
    for key in sorted(counts):
        seen += counts[key]
        if seen >= rank:
            return key
    return 0


class Times:
    """A histogram of durations, rounded to three significant digits."""

    def __init__(self) -> None:
        self._counts: Counter[float] = Counter()

    def add_since(self, began_s: float) -> None:
        self._counts[float(f"{(time.monotonic() - began_s) * 1000:.3g}")] += 1

    def in_ms(self) -> dict[str, float]:
        """Return the median, the 99th percentile and the maximum, or nothing if there is no duration."""
        if not self._counts:
            return {}
        fractions = {"median": 0.5, "p99": 0.99, "max": 1}
        return {name: percentile(self._counts, fraction) for name, fraction in fractions.items()}
