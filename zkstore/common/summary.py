"""A summary metric in bounded space: count, sum, min and max since the start, and quantiles of the last minutes.

Values are counted in exponential buckets, 32 per doubling. So a quantile is at most 3 % too low, and integers up to 64
are exact. This module reads no clock: the caller of `quantiles` passes the time.
"""

from collections.abc import Sequence
from math import nan
from typing import Final, final

from zkstore.native import compiled, i64, use_compiled

QUANTILES: Final = (0.5, 0.9, 0.95, 0.99)
"""The exported quantiles: all that any ZooKeeper release exports."""

_STEPS: Final = 1024  # The smallest bucket is 1/1024 wide. With a power of two, small integers fall on bucket edges.
_BITS: Final = 5  # This many bits after a value's highest bit select its bucket.
_WINDOW_MS: Final = 300_000
_NEW_MAX: Final = 64  # With more distinct values than this, `add` moves their counts into the buckets.


@compiled
@final
class Summary:
    """Summarises durations in ms, sizes or counts, like ZooKeeper's summaries.

    Most values repeat, so `add` only counts each distinct value. The counts are moved into the buckets once there are
    many distinct values, or when the summary is read.
    """

    __slots__ = ("_before", "_count", "_max", "_min", "_new", "_recent", "_since_ms", "_sum")

    def __init__(self) -> None:
        self._since_ms = 0
        self.reset()

    @compiled
    def add(self, value: float, times: i64 = 1) -> None:
        """Record a non-negative value `times` times."""
        new = self._new
        if value in new:
            new[value] += times
            return
        new[value] = times
        if len(new) > _NEW_MAX:
            self._flush()

    def reset(self) -> None:
        """Discard all values."""
        self._count = 0
        self._sum = self._min = self._max = 0.0
        self._new: dict[float, int] = {}
        # The count in each bucket, for the current period of `_WINDOW_MS` and for the one before it.
        self._recent: dict[int, int] = {}
        self._before: dict[int, int] = {}

    @property
    def count(self) -> int:
        """The number of values. Like `sum`, `min` and `max`, it covers the time since the start or `reset`."""
        self._flush()
        return self._count

    @property
    def sum(self) -> float:
        """The sum of the values. Like `min` and `max`, it is 0 if there are none."""
        self._flush()
        return self._sum

    @property
    def min(self) -> float:
        """The smallest value."""
        self._flush()
        return self._min

    @property
    def max(self) -> float:
        """The largest value."""
        self._flush()
        return self._max

    def quantiles(self, now_ms: int, shares: Sequence[float] = QUANTILES) -> tuple[float, ...]:
        """Return the quantiles of recent values, or NaNs if there are no such values.

        They cover the last five to ten minutes, or the time since the previous call if that is longer.
        """
        self._flush()
        if not self._recent and not self._before:
            return (nan,) * len(shares)
        if now_ms - self._since_ms >= _WINDOW_MS:
            self._before = self._recent
            self._recent = {}
            self._since_ms = now_ms
        buckets = dict(self._before)
        for bucket, times in self._recent.items():
            buckets[bucket] = buckets.get(bucket, 0) + times
        ordered = sorted(buckets.items())
        total = sum(buckets.values())
        return tuple(_value_at(ordered, share * total) for share in shares)

    def _flush(self) -> None:
        if not self._new:
            return
        least, greatest = min(self._new), max(self._new)
        self._min = min(self._min, least) if self._count else least
        self._max = max(self._max, greatest)
        recent = self._recent
        for value, times in self._new.items():
            self._count += times
            self._sum += value * times
            # A bucket's number is like a small float: `shift` is the exponent, and the value's top bits follow.
            steps = int(value * _STEPS)
            shift = steps.bit_length() - _BITS - 1
            bucket = steps if shift <= 0 else (shift << _BITS) + (steps >> shift)
            recent[bucket] = recent.get(bucket, 0) + times
        self._new = {}


def _value_at(ordered: list[tuple[int, int]], rank: float) -> float:
    """Return the value at `rank` in ascending order."""
    for bucket, times in ordered:
        rank -= times
        if rank <= 0:
            # Reverse the numbering in `Summary._flush`, which gives the lowest value of the bucket.
            shift = (bucket >> _BITS) - 1
            steps = bucket if shift <= 0 else (bucket - (shift << _BITS)) << shift
            return steps / _STEPS
    return nan


use_compiled(__name__)
