"""Says how exact a measured ratio is, from how much it varies between the rounds of one run."""

import math
from collections.abc import Sequence
from statistics import fmean, stdev
from typing import NamedTuple

_STUDENTS_T = {2: 12.71, 3: 4.31, 4: 3.19, 5: 2.78, 6: 2.58, 7: 2.45, 8: 2.37, 10: 2.27, 12: 2.21, 16: 2.14, 30: 2.05}
"""The half width of a 95 % interval in standard errors, by the least number of rounds."""


class Interval(NamedTuple):
    """A 95 % confidence interval."""

    low: float
    high: float

    def text(self) -> str:
        """Format both ends, rounded outwards."""
        return f"{math.floor(self.low * 100) / 100:.2f}–{math.ceil(self.high * 100) / 100:.2f}"


def of_ratio(ours: Sequence[float], theirs: Sequence[float]) -> Interval | None:
    """Return the interval for the quotient of the two means, or None with one round, or if a server did no work.

    The rates of a round form a pair, so whatever slows both servers alike does not widen the interval.
    """
    rounds = len(theirs)
    if rounds < min(_STUDENTS_T) or not (any(ours) and any(theirs)):
        return None
    our_mean, their_mean = fmean(ours), fmean(theirs)
    deviations = [our / our_mean - their / their_mean for our, their in zip(ours, theirs, strict=True)]
    standard_error = stdev(deviations) / math.sqrt(rounds)
    half_width = min(t for rounds_min, t in _STUDENTS_T.items() if rounds >= rounds_min)
    factor = math.exp(half_width * standard_error)
    ratio = our_mean / their_mean
    return Interval(ratio / factor, ratio * factor)
