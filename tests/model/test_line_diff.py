"""The diff that the command line and the web UI share."""

import random
from functools import cache

from hypothesis import given
from hypothesis import strategies as st

from zkstore.model import line_diff

LINES = st.lists(st.sampled_from("abcd"), max_size=25)


def patched(old: list[str], new: list[str], context: int) -> list[str]:
    """Apply the hunks to `old`, as `patch` would."""
    result: list[str] = []
    at = 0
    for hunk in line_diff.hunks(old, new, context):
        lines = list(line_diff.signed_lines(hunk, old, new))
        assert at <= hunk.old.start
        assert [line for sign, line in lines if sign != "+"] == [old[index] for index in hunk.old]
        result += old[at : hunk.old.start]
        assert len(result) == hunk.new.start
        result += (line for sign, line in lines if sign != "-")
        at = hunk.old.stop
    return result + old[at:]


def edit_count(old: list[str], new: list[str]) -> int:
    return sum(len(change.old) + len(change.new) for change in line_diff.changes(old, new))


@given(LINES, LINES, st.integers(0, 3))
def test_the_hunks_turn_the_old_lines_into_the_new_with_the_fewest_edits(
    old: list[str], new: list[str], context: int
) -> None:
    @cache
    def fewest(i: int, j: int) -> int:
        if not (i and j):
            return i + j
        return fewest(i - 1, j - 1) if old[i - 1] == new[j - 1] else 1 + min(fewest(i - 1, j), fewest(i, j - 1))

    assert patched(old, new, context) == new
    assert edit_count(old, new) == fewest(len(old), len(new))


def test_many_changes_among_repeated_lines_are_each_found() -> None:
    old = [line for number in range(3_000) for line in (f"[{number}]", f"on = {number % 2 == 0}")]
    new = ["on = False" if at % 12 == 1 else line for at, line in enumerate(old)]
    assert edit_count(old, new) == 2 * 500


def test_a_search_that_gives_up_is_still_right() -> None:
    choices = random.Random(1).choices
    old, new = choices("abcdefgh", k=30_000), choices("abcdefgh", k=30_000)
    assert patched(old, new, context=1) == new
