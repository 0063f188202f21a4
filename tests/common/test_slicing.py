"""Batches, and sorting in steps."""

import random

import pytest

from zkstore.common.slicing import batches, sorted_in_steps


def test_batches_hold_every_item_once() -> None:
    assert list(batches(range(5), 2)) == [[0, 1], [2, 3], [4]]
    assert list(batches((), 2)) == []


@pytest.mark.parametrize("count", [0, 3, 10_000])
def test_sorting_in_steps_is_a_stable_sort(count: int) -> None:
    numbers = random.Random(count).sample(range(count), count)
    assert sorted_in_steps(numbers) == sorted(numbers)
    assert sorted_in_steps(numbers, key=int.bit_count) == sorted(numbers, key=int.bit_count)
