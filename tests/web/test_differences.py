"""The rows in which the page shows how two values differ."""

import gzip
import json

import pytest

from zkstore.web import differences


def changed(was: bytes | None, now: bytes | None) -> list[str]:
    return [" ".join(f"{sign} {line}".split()) for sign, line in differences.rows(was, now) if sign in "-+"]


@pytest.mark.parametrize(
    ("was", "now", "lines"),
    [
        (b"a", b"a", []),
        (None, b"a", ["+ a"]),
        (b"\0\1", b"\0\2", ["- 000000 00 01 ··", "+ 000000 00 02 ··"]),
        (gzip.compress(b"size=1"), gzip.compress(b"size=2"), ["- size=1", "+ size=2"]),
        (b'{"a":1,"b":[],"c":1.10}', b'{"a":1,"b":[],"c":1.1}', ['- "c": 1.10', '+ "c": 1.1']),
        (b'{"a":1}', b'{"a": 1}', ['- {"a":1}', '+ {"a": 1}']),
        (b"a", "\ufeffa".encode(), ["- a", "+ \\ufeffa"]),
        (b"a\r\n", b"a\n", ["- a␍", "+ a"]),
        (b"[" * 100_000, b"", ["- " + "[" * 100_000]),
    ],
    ids=range(9),
)
def test_values_are_compared_in_their_most_readable_form(was: bytes | None, now: bytes, lines: list[str]) -> None:
    assert changed(was, now) == lines


def test_gzip_data_with_the_same_content_is_not_called_equal() -> None:
    assert changed(gzip.compress(b"a", mtime=1), gzip.compress(b"a", mtime=2))


def test_each_change_in_a_very_long_line_is_shown() -> None:
    was = ",".join(f"host{number}" for number in range(50_000))
    now = was.replace("host7,", "first,").replace("host49000,", "second,")
    old, new = changed(was.encode(), now.encode())
    assert "host7," in old and "host49000," in old and "first," in new and "second," in new
    assert len(old) + len(new) < 2_000


def test_lines_that_are_left_out_are_counted() -> None:
    lines = json.dumps(list(range(100)), indent=0)
    assert differences.rows(lines.encode(), lines.replace("\n50,", "\n0,").encode())[0] == ("same", 48)
    *shown, last = differences.rows(b"", b"a\n" * 99_999)
    assert last == ("more", 100_000 - len(shown))


@pytest.mark.parametrize(
    ("original", "edited", "restored"),
    [
        ("a\r\nb\r\n", "a\nnew\nb\n", "a\r\nnew\r\nb\r\n"),
        ("a\nb\r\nc\nd", "b\nc\nd\ne", "b\r\nc\nd\ne"),
        ("a\rb", "", ""),
    ],
)
def test_an_edit_keeps_the_ends_of_unchanged_lines(original: str, edited: str, restored: str) -> None:
    assert differences.with_original_line_ends(original, edited) == restored
