"""Paths as text follow the same rules as the server's paths."""

from hypothesis import given
from hypothesis import strategies as st

from zkstore.model import paths, text_paths

NAMES = st.sampled_from(["a", "ab", "b", "é"])
PATHS = st.lists(NAMES, max_size=4).map(lambda names: "/" + "/".join(names))


@given(path=PATHS, top=PATHS, name=NAMES)
def test_text_and_bytes_give_the_same_answers(path: str, top: str, name: str) -> None:
    encoded = path.encode()
    assert text_paths.child_of(path, name).encode() == paths.join(encoded, name.encode())
    assert text_paths.parent_of(path).encode() == paths.parent_of(encoded)
    assert [each.encode() for each in text_paths.ancestors(path)] == list(paths.ancestors(encoded))
    assert text_paths.is_within(path, top) == paths.is_at_or_below(encoded, top.encode())
