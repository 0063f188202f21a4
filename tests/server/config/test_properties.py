"""The properties syntax; every expectation here was compared with java.util.Properties."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.errors import ConfigError
from zkstore.server.config.properties import Property, parse


def settings_of(text: str) -> dict[str, str]:
    return {key: value for key, value, _ in parse(text, "zoo.cfg")}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("tickTime=2000", {"tickTime": "2000"}),
        ("tickTime:2000", {"tickTime": "2000"}),
        ("tickTime 2000", {"tickTime": "2000"}),
        ("  tickTime \t = \t 2000  ", {"tickTime": "2000"}),
        ("tickTime==2000", {"tickTime": "=2000"}),
        ("tickTime", {"tickTime": ""}),
        ("=2000", {"": "2000"}),
        ("server.1=zk1:2888:3888;2181", {"server.1": "zk1:2888:3888;2181"}),
        ("a\\ b\\=c\\:d=1", {"a b=c:d": "1"}),
        ("dataDir=C\\:\\\\zk\\data", {"dataDir": "C:\\zkdata"}),
        ("tab=a\\tb\\nc", {"tab": "a\tb\nc"}),
        ("word=\\u0041\\u00e9", {"word": "Aé"}),
        ("dir=/data/é", {"dir": "/data/é"}),
        ("a=1\r\nb=2\rc=3\n", {"a": "1", "b": "2", "c": "3"}),
        ("a=1\na=2", {"a": "2"}),
        ("a=1 # no comment", {"a": "1 # no comment"}),
    ],
)
def test_a_line_is_a_key_and_a_value(text: str, expected: dict[str, str]) -> None:
    assert settings_of(text) == expected


def test_comments_and_empty_lines_are_skipped_but_counted() -> None:
    text = "# tickTime=1\n\n  ! tickTime=2\n \t\ntickTime=3\n#"

    assert parse(text, "zoo.cfg") == [Property("tickTime", "3", 5)]


def test_a_continued_line_keeps_the_number_of_its_first_line() -> None:
    text = "words=srvr,\\\n    # ruok,\\\n    mntr\nnext=1"

    assert parse(text, "zoo.cfg") == [Property("words", "srvr,# ruok,mntr", 1), Property("next", "1", 4)]


def test_an_escaped_backslash_does_not_continue_the_line() -> None:
    assert settings_of("a=1\\\\\nb=2") == {"a": "1\\", "b": "2"}


def test_a_comment_cannot_be_continued() -> None:
    assert settings_of("# note \\\na=1") == {"a": "1"}


@pytest.mark.parametrize("comment", ["# a=2", "  ! a=2", "# note \\"])
def test_a_lone_backslash_does_not_turn_the_next_comment_into_a_setting(comment: str) -> None:
    assert parse(f"\\\n{comment}\na=1\n \\\nb=2", "zoo.cfg") == [("a", "1", 3), ("b", "2", 5)]


def test_inside_a_value_a_lone_backslash_continues_it() -> None:
    assert settings_of("a=1\\\n\\\n#2") == {"a": "1#2"}


def test_a_file_may_end_in_a_continuation() -> None:
    assert settings_of("a=1\\") == {"a": "1"}


def test_a_broken_escape_names_its_line() -> None:
    with pytest.raises(ConfigError, match=r"zoo\.cfg:2: \\u must be followed by four hexadecimal digits"):
        parse("a=1\ndir=C:\\users", "zoo.cfg")


def test_two_surrogate_escapes_are_one_character() -> None:
    assert settings_of("dir=/\\ud83d\\ude00") == {"dir": "/\U0001f600"}


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_lines_are_counted_whatever_they_end_with(end: str) -> None:
    text = end.join(["# \f\x85", "a=1,\\", "  2", "", "b=3"])

    assert parse(text, "zoo.cfg") == [Property("a", "1,2", 2), Property("b", "3", 5)]


def test_thousands_of_continued_lines_are_refused() -> None:
    assert settings_of("a=" + "1\\\n" * 2000) == {"a": "1" * 2000}
    with pytest.raises(ConfigError, match=r"zoo\.cfg: more than 2,000 lines end in a backslash"):
        settings_of("a=" + "1\\\n" * 2001)


@given(st.dictionaries(st.text(min_size=1), st.text()))
def test_what_is_written_with_escapes_is_read_back(settings: dict[str, str]) -> None:
    def escaped(text: str) -> str:
        units = text.encode("utf-16-be", "surrogatepass")
        return "".join(f"\\u{units[i]:02x}{units[i + 1]:02x}" for i in range(0, len(units), 2))

    plain = {key: value.rstrip() for key, value in settings.items()}
    text = "\n".join(f"{escaped(key)}={escaped(value)}" for key, value in plain.items())

    assert settings_of(text) == plain
