"""The trie finds what a look at every ancestor would."""

from hypothesis import given
from hypothesis import strategies as st

from zkstore.model.path_trie import PathTrie
from zkstore.model.paths import ancestors

PATHS = st.lists(st.sampled_from([b"a", b"ab", b"b"]), max_size=5).map(lambda names: b"/" + b"/".join(names))
INVALID = st.sampled_from([b"a", b"a/b", b"//", b"/a/", b"/a//b", b"//a"])


@given(st.lists(PATHS | INVALID, max_size=30), st.lists(PATHS, max_size=5))
def test_it_finds_the_ancestors_that_it_holds_whatever_was_added_and_removed(
    toggled: list[bytes], asked: list[bytes]
) -> None:
    trie, held = PathTrie(), set()
    for path in toggled:
        (trie.remove if path in held else trie.add)(path)
        held ^= {path}
        for each in asked:
            assert trie.at_or_above(each) == [above for above in (each, *ancestors(each)) if above in held][::-1]
    for path in held:
        trie.remove(path)
    assert not trie._root.below


def test_a_deep_path_takes_one_node() -> None:
    trie = PathTrie([deep := b"/d" * 100_000])
    assert [node.below for node in trie._root.below.values()] == [{}]
    assert trie.at_or_above(deep + b"/x") == [deep]
