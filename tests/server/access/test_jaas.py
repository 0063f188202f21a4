"""Parsing of JAAS login configurations."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.errors import ConfigError
from zkstore.server.access.jaas import Module, Option, Section, is_jaas, parse, unescape


def options(text: str) -> dict[str, str]:
    [section] = parse(f"Server {{ a.B required {text}; }};", "jaas.conf")
    return {option.key: option.value for module in section.modules for option in module.options}


def test_sections_hold_modules_and_these_their_options_each_with_its_line() -> None:
    text = 'Client { a.B required x="1"; };\n\n"Server" {\n a.B REQUIRED\n /* \n */ x=1;\n c.D optional;\n}\n'
    assert parse(text, "jaas.conf") == [
        Section("Client", [Module("a.B", [Option("x", "1", 1)], 1)], 1),
        Section("Server", [Module("a.B", [Option("x", "1", 6)], 4), Module("c.D", [], 7)], 3),
    ]


def test_comments_are_those_of_java_and_of_shells() -> None:
    text = 'a="1" // b="2"\n # c="3"; };\n /* d="4"\n e="5" */ f="# // /*" # g="6"\n'
    assert options(text) == {"a": "1", "f": "# // /*"}


def test_quotes_are_single_or_double_and_escapes_are_javas() -> None:
    assert options("""a="it's \\"so\\"" b='a "b" \\\\' c=it's""") == {"a": 'it\'s "so"', "b": 'a "b" \\', "c": "it's"}
    assert unescape(r"\t\n\101\0\477\$") == "\t\nA\0\x277$"


@given(st.text(st.characters(exclude_characters="\r\n", exclude_categories=["Cs"])))
def test_any_text_can_stand_between_quotes(text: str) -> None:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    assert options(f'a="{escaped}"') == {"a": text}


@pytest.mark.parametrize(
    ("text", "line", "complaint"),
    [
        ("\nServer a", 2, "no section begins here"),
        ("A { a required; };\n}", 2, "no section begins here"),
        ("A {\n a required;\nB { a required; };", 1, "the section A does not end"),
        ("A {\n a required\n x=; };", 3, "an option has no value"),
        ("A {\n a required y=1\n =x; };", 3, "there is no name before the ="),
        ("A {\n a required x=1\n b required; };", 3, "a semicolon ends a login module"),
        ("A { /* a\n", 1, "the comment does not end"),
        ("A {\n a required x='1 }", 2, "a quote is open"),
        ("A {\n a required x=“1” }", 2, "typographic quotes"),
        ("A {\n a required x=http://1; }", 2, "a comment begins within a word"),
    ],
)
def test_a_syntax_error_is_reported_with_its_line(text: str, line: int, complaint: str) -> None:
    with pytest.raises(ConfigError) as caught:
        parse(text, "jaas.conf")
    assert str(caught.value).startswith(f"jaas.conf:{line}: ")
    assert complaint in str(caught.value)


def test_a_section_outside_of_comments_identifies_a_jaas_file() -> None:
    assert is_jaas("# for all\nServer\n{")
    assert is_jaas('"Server" {')
    assert not is_jaas("# Server {\n// Server {\n/* Server { */\nbob = { 7 }")
