from math import ceil, isnan

from hypothesis import given, settings
from hypothesis import strategies as st

from zkstore.common.summary import QUANTILES, Summary

MINUTE_MS = 60_000


def test_a_summary_knows_count_sum_and_extremes() -> None:
    summary = Summary()
    for value in (3.0, 1.0, 2.0):
        summary.add(value)
    assert (summary.count, summary.sum, summary.min, summary.max) == (3, 6.0, 1.0, 3.0)
    summary.reset()
    assert (summary.count, summary.sum, summary.min, summary.max) == (0, 0.0, 0.0, 0.0)


def test_a_value_may_count_for_many() -> None:
    summary = Summary()
    summary.add(2, 9)
    summary.add(40, 1)
    assert (summary.count, summary.sum, summary.min, summary.max) == (10, 58, 2, 40)
    assert summary.quantiles(0) == (2, 2, 40, 40)


def test_quantiles_of_an_empty_summary_are_nan() -> None:
    assert all(map(isnan, Summary().quantiles(0)))


@settings(max_examples=200)
@given(st.lists(st.floats(0, 1e9) | st.integers(0, 200).map(float), min_size=1, max_size=60))
def test_a_quantile_is_at_most_a_32nd_below_the_true_one(values: list[float]) -> None:
    summary = Summary()
    for value in values:
        summary.add(value)
    ordered = sorted(values)
    for share, found in zip(QUANTILES, summary.quantiles(0), strict=True):
        true = ordered[max(1, ceil(share * len(ordered))) - 1]
        assert true * 31 / 32 - 1 / 1024 <= found <= true


@given(st.integers(0, 64))
def test_small_whole_numbers_are_exact(number: int) -> None:
    summary = Summary()
    summary.add(number)
    assert summary.quantiles(0) == (number,) * 4


def test_quantiles_expire_after_ten_minutes_and_sums_do_not() -> None:
    summary = Summary()
    summary.quantiles(MINUTE_MS * 10)
    summary.add(8)
    assert summary.quantiles(MINUTE_MS * 14)[0] == 8
    assert summary.quantiles(MINUTE_MS * 16)[0] == 8
    assert isnan(summary.quantiles(MINUTE_MS * 21)[0])
    assert (summary.count, summary.sum) == (1, 8)


def test_memory_is_bounded_for_any_input() -> None:
    summary = Summary()
    for exponent in range(600):
        summary.add(1.05**exponent)
    assert len(summary._recent) < 60 * 32
