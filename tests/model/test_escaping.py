"""Escaping user-supplied text that could control a terminal or forge a log line."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.model.escaping import escape_controls, escape_json, escape_line, escape_lines, is_text

ORDINARY = "größe 東京 שלום سلام می‌خواهم हिन्दी 👩‍👩‍👧 🏴󠁧󠁢󠁥󠁮󠁧󠁿 a\u00a0b C:\\data"


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("a\x1b[2Jb", "a\\x1b[2Jb"),
        ("a\nb\r\tc", "a\\nb\\r\\tc"),
        ("\x9b31m", "\\x9b31m"),
        ("txt.\u202egpj", "txt.\\u202egpj"),
        ("a\u2028b\u2067c\u200f", "a\\u2028b\\u2067c\\u200f"),
        (b"\xff".decode("utf-8", "surrogateescape"), "\\xff"),
        ("\\x1b and \x1b", "\\\\x1b and \\x1b"),
    ],
)
def test_control_characters_are_escaped_into_one_readable_line(text: str, shown: str) -> None:
    assert escape_line(text) == shown


def test_letters_of_all_scripts_and_emoji_stay() -> None:
    for escape in (escape_line, escape_lines, escape_controls, escape_json):
        assert escape(ORDINARY) == ORDINARY
    assert is_text(ORDINARY.encode())


def test_newlines_and_tabs_are_kept_but_carriage_returns_are_escaped() -> None:
    assert escape_lines("a\tb\r\nc\nd") == "a\tb\r\nc\nd"
    assert escape_lines("password: \rharmless\x08\x0b") == "password: \\rharmless\\x08\\x0b"


def test_colours_stay_where_they_are_ours() -> None:
    assert escape_lines("\x1b[31mred\x1b[0m\x1b[2J", has_colours=True) == "\x1b[31mred\x1b[0m\\x1b[2J"
    assert escape_lines("\x1b[31mred") == "\\x1b[31mred"


def test_programs_find_names_as_they_are_but_for_controls() -> None:
    assert escape_controls("a\u202eb") == "a\u202eb"
    assert escape_controls("a\x1bb") == "a\\x1bb"


@given(st.text())
def test_json_means_the_same(text: str) -> None:
    shown = escape_json(json.dumps({"a": text}, ensure_ascii=False))
    assert json.loads(shown) == {"a": text}
    assert escape_line(shown) == shown


@given(st.text())
def test_nothing_is_escaped_twice(text: str) -> None:
    assert escape_line(escape_line(text)) == escape_line(text)
    assert escape_lines(escape_lines(text)) == escape_lines(text)


def test_text_is_what_has_no_controls_but_those_that_lay_it_out() -> None:
    assert is_text(b'{"a":\n\t1}\r\n')
    assert not is_text(b"\x07")
    assert not is_text(b"\xff")
