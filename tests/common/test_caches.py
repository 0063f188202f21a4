"""The bound for a dict that serves as a cache."""

import pytest

from zkstore.common.caches import drop_oldest


@pytest.mark.parametrize(("count_max", "kept"), [(4, "cab"), (3, "cab"), (2, "ab"), (1, "b"), (0, "")])
def test_the_entries_that_were_inserted_last_are_kept(count_max: int, kept: str) -> None:
    entries = dict.fromkeys("cab")
    drop_oldest(entries, count_max)
    assert "".join(entries) == kept
