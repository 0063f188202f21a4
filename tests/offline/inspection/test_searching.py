"""Searching for znodes, with patterns that behave as in a shell."""

from pathlib import Path

import pytest

from tests.offline.inspection.directories import make
from zkstore.errors import StorageError
from zkstore.offline.inspection.searching import data_matcher, find, grep, path_matcher
from zkstore.offline.inspection.source import open_source


@pytest.mark.parametrize(
    ("pattern", "path", "is_match"),
    [
        ("node-*7", b"/a/node-007", True),
        ("node-*7", b"/node-007/x", False),
        ("/a/*/x", b"/a/b/c/x", True),
        ("/a/*/x", b"/b/a/b/x", False),
        ("serv", b"/my/services/x", True),
        ("/my/s", b"/my/services", True),
        ("n?", b"/x/n1", True),
        ("n[12]", b"/x/n3", False),
        ("a.b", b"/axb", False),
        ("*\u00e9", "/caf\u00e9".encode(), True),
        ("caf?", "/caf\u00e9".encode(), True),
        ("caf??", "/caf\u00e9".encode(), False),
        ("caf[\u00e8\u00e9]", "/caf\u00e9".encode(), True),
        ("[!\u00e9]", "/\u00e8".encode(), True),
    ],
)
def test_a_path_pattern(pattern: str, path: bytes, is_match: bool) -> None:
    assert bool(path_matcher(pattern)(path)) is is_match


def test_regular_expressions_case_and_plain_text() -> None:
    assert path_matcher("A$", is_regex=True, ignores_case=True)(b"/x/a")
    assert not path_matcher("A", ignores_case=False)(b"/x/a")
    assert data_matcher("^b", ignores_case=True)(b"a\nB")
    assert data_matcher("a.c", is_fixed=True)(b"xa.cx")
    assert not data_matcher("a.c", is_fixed=True)(b"abc")
    for make_matcher in (lambda: path_matcher("(", is_regex=True), lambda: data_matcher("(")):
        with pytest.raises(StorageError, match="is not a regular expression"):
            make_matcher()


def test_a_letter_is_one_character_however_many_bytes_it_takes() -> None:
    name, other = "/x/caf\u00e9".encode(), b"\xff\xe9"
    assert path_matcher("CAF\u00c9", ignores_case=True)(name)
    assert path_matcher("^/x/.{4}$", is_regex=True)(name)
    assert path_matcher("\u00e9?x", is_regex=True)(b"/x")
    assert data_matcher("^.{4}$")("caf\u00e9".encode())
    assert data_matcher("CAF\u00c9", is_fixed=True, ignores_case=True)(name)
    assert data_matcher("^..$")(other)
    assert data_matcher(r"\xff")(other)
    assert data_matcher(r"\xc3\xa9")(name)


def test_characters_may_be_named_by_their_numbers() -> None:
    assert data_matcher(r"[\u4e00-\u9fff]")("x\u4e2d".encode())
    assert path_matcher(r"/\u00e9$", is_regex=True)("/\u00e9".encode())
    assert not data_matcher(r"[\u4e00-\u9fff]")(b"x\xff")


def test_what_was_typed_in_another_encoding_is_found_in_data_of_that_encoding() -> None:
    typed = b"caf\xe9".decode("utf-8", "surrogateescape")
    assert data_matcher(typed)(b"a caf\xe9")
    assert not data_matcher(typed, is_fixed=True)("caf\u00e9".encode())


def test_a_search_returns_all_matches_and_continues_after_a_cursor(tmp_path: Path) -> None:
    made = make(tmp_path / "data")
    counts: list[int] = []
    with open_source(made.root) as source:
        view = source.view()
        expected = sorted(path for path in made.states[made.end] if b"/many/1" in path)
        assert [path for path, _ in find(view, b"/", None, path_matcher("/many/1*"), counts.append)] == expected
        cursor = expected[3]
        assert [path for path, _ in find(view, b"/many", cursor, path_matcher("1*"), counts.append)] == expected[4:]
        again = [path for path, _ in grep(view, b"/", None, data_matcher("again [0-9]5$"), counts.append)]
        assert again == [
            b"/many/025",
            b"/many/035",
            b"/many/045",
            b"/many/055",
            b"/many/065",
            b"/many/075",
            b"/many/095",
        ]
        assert list(grep(view, b"/app/null", None, data_matcher(""), counts.append)) == []
    assert sum(counts) > len(made.states[made.end])
