"""The syntax of If-Match and If-None-Match."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.net.http.preconditions import TagList, parse

TAGS = st.text("ab,W/*\\-\xe9", max_size=4)


@given(st.lists(st.tuples(st.sampled_from(["", "W/"]), TAGS)), st.sampled_from([",", ", ", " ,\t, "]))
def test_a_list_gives_its_tags(tags: list[tuple[str, str]], comma: str) -> None:
    text = comma.join(f'{weak}"{tag}"' for weak, tag in tags)
    assert parse({"if-match": text}) == (TagList(tuple(tag for _, tag in tags)), None)


@pytest.mark.parametrize("text", ["7", "1-a", '"a', '"a" "b"', '"a b"', '*, "a"', 'w/"a"', '"a"x', '"a",' * 4000 + "x"])
def test_anything_else_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"If-None-Match is .* with its double quotes"):
        parse({"if-none-match": text})
