"""Histograms of durations, and their percentiles."""

import time
from collections import Counter
from collections.abc import Mapping


def percentile[Number: (int, float)](counts: Mapping[Number, int], fraction: float) -> Number:
    """Return a histogram's percentile, such as the median for a `fraction` of 0.5, or 0 if the histogram is empty."""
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

    @property
    def count(self) -> int:
        return self._counts.total()

    def add(self, duration_s: float) -> None:
        self._counts[float(f"{duration_s * 1000:.3g}")] += 1

    def add_since(self, began_s: float) -> None:
        self.add(time.monotonic() - began_s)

    def in_ms(self) -> dict[str, float]:
        """Return the median, the 99th percentile and the maximum, or an empty dict if no duration was recorded."""
        if not self._counts:
            return {}
        fractions = {"median": 0.5, "p99": 0.99, "max": 1}
        return {name: percentile(self._counts, fraction) for name, fraction in fractions.items()}
