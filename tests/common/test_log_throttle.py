"""Throttling of repeated log lines."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from zkstore.common.log_throttle import LINE_EVERY_MS, LogThrottle


def test_one_of_many_lines_alike_is_written_and_the_others_are_counted() -> None:
    lines = LogThrottle()
    assert [lines.should_log("full", now_ms) for now_ms in (0, 0, 10, 999)] == [True, False, False, False]
    assert lines.should_log("slow", 10)
    assert lines.due(999) == []
    assert lines.due(1_000) == [("full", 3)]
    assert not lines.should_log("full", 1_500), "the line with the count was the one of this second"
    assert lines.due(2_000) == [("full", 1)]
    assert lines.due(3_000) == []
    assert lines.should_log("full", 3_000)


def test_a_line_that_no_longer_occurs_is_forgotten() -> None:
    lines = LogThrottle()
    for turn in range(100):
        assert all(lines.should_log(f"{turn} {number}", turn * LINE_EVERY_MS) for number in range(10))
        assert lines.due((turn + 1) * LINE_EVERY_MS) == []


@given(steps=st.lists(st.tuples(st.sampled_from("ab"), st.integers(0, 700)), max_size=100))
def test_lines_and_counts_add_up_and_come_once_a_second(steps: list[tuple[str, int]]) -> None:
    lines = LogThrottle()
    now_ms = 0
    written: dict[str, list[int]] = {"a": [], "b": []}
    told = 0
    for what, step_ms in steps:
        now_ms += step_ms
        for late, count in lines.due(now_ms):
            written[late].append(now_ms)
            told += count
        if lines.should_log(what, now_ms):
            written[what].append(now_ms)
            told += 1
    told += sum(count for _, count in lines.due(now_ms + LINE_EVERY_MS))
    assert told == len(steps)
    for times in written.values():
        assert all(later - earlier >= LINE_EVERY_MS for earlier, later in pairwise(times))


def test_the_kinds_that_are_remembered_are_bounded() -> None:
    lines = LogThrottle()
    assert sum(lines.should_log(f"kind{number}", 0) for number in range(1000)) == 513
    assert lines.due(LINE_EVERY_MS) == [("lines of other kinds", 487)]
