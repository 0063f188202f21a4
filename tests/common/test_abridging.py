"""Long lists in messages."""

import pytest

from zkstore.common.abridging import first_few


@pytest.mark.parametrize(
    ("count", "text"), [(0, ""), (1, "0"), (2, "0, 1"), (3, "0, 1 and 1 more"), (2002, "0, 1 and 2,000 more")]
)
def test_only_the_items_beyond_the_limit_are_counted(count: int, text: str) -> None:
    assert first_few(range(count), 2) == text


def test_only_the_named_items_are_turned_into_text() -> None:
    assert first_few([b"/a", b"/b", b"\xff"], 2, bytes.decode, separator=" ") == "/a /b and 1 more"
