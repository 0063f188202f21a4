"""The order of a lock's wait queue, also after the server's sequence counter has overflowed."""

from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.client.recipes.contenders import blocker_of, in_order, new_prefix
from zkstore.client.recipes.detection import holder_count, parse_contenders

MAX = 2**31 - 1


@pytest.mark.trio
@pytest.mark.parametrize(
    "sequences",
    [(1, 2, 10), (MAX - 1, MAX, -MAX - 1, -MAX), (-11, -2, -1, 0), (MAX - 1, MAX, MAX, -MAX - 1, MAX), (MAX - 5, 3)],
)
async def test_the_oldest_contender_is_first_whatever_the_counter_does(sequences: tuple[int, ...]) -> None:
    namings: Any = ("kazoo", "curator")
    names = [f"{new_prefix('exclusive', 0, namings[at % 2])}{each:010d}" for at, each in enumerate(sequences)]

    async def exists(path: str) -> Any:
        return SimpleNamespace(czxid=names.index(path.removeprefix("/lock/")))

    ops: Any = SimpleNamespace(exists=exists)
    assert [place.znode for place in await in_order(ops, "/lock", reversed(names), {})] == names


def test_other_children_are_no_contenders() -> None:
    assert parse_contenders(["1234567890", "job-0000000001", "a__lock__12", "a__lock__0000000001x"]) == []


def test_a_lease_waits_for_one_that_disagrees_although_a_lease_is_free() -> None:
    first, odd, own = parse_contenders(["a__lease3__0000000001", "b__lease5__0000000002", "c__lease3__0000000003"])
    assert (blocker_of(own, [first]), blocker_of(own, [first, odd])) == (None, odd)


@given(st.lists(st.sampled_from(["__lock__", "-lock-", "__rlock__", "__lease1__", "__lease3__"]), max_size=6))
def test_those_shown_as_holders_are_those_that_nobody_blocks(marks: list[str]) -> None:
    line = parse_contenders(f"a{mark}{number:010d}" for number, mark in enumerate(marks))
    free = [place for at, place in enumerate(line) if blocker_of(place, line[:at]) is None]
    assert line[: holder_count(line)] == free


def test_our_locks_do_not_wait_for_names_that_are_only_shown() -> None:
    names = ["_c_a-latch-0000000001", "n_0000000002"]
    assert (parse_contenders(names), len(parse_contenders(names, of_any_client=True))) == ([], 2)
