"""Splits a shell script into commands and words. It accepts any text, and evaluates nothing."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

_CLOSERS: Final = {'"': '"', "'": "'", "$'": "'", "`": "`", "${": "}", "$(": ")", "<(": ")", "=(": ")", "(": ")"}
_NESTED: Final = {
    "'": r"'",
    "$'": r"\\.|'",
    "`": r"\\.|`",
    '"': r'\\.|\$[({]|[`"]',
    "${": r"""\\.|\$[({]|[`"'}]""",
}
"""What has a meaning within each kind of quotes or brackets."""

_IN_PARENTHESES: Final = r"""\\.|(?<=\s)#[^\n]*|\$[({']|[`"'()]"""
_PART: Final = r"""(?s)\\.|\$[({']|[<=]\(|\$(?:[A-Za-z_]\w*|[\d@*#])|>&|."""
_BLANK: Final = r"(?:[^\S\n]|\\\n)+|#[^\n]*"
_OPERATOR: Final = r"&&|\|\||\([ \t]*\)|[\n;&|()]"
_REDIRECTION: Final = r"<<<|<<-?|<(?!\()"
_SOURCE_IF_PRESENT: Final = (
    r"(?m)^(?:if )?(?:\[\[?|test) -[efr] (?P<file>[^\s;]+)(?: \]\]?)?"
    r"(?: &&|[;\s]+then)\s+(?:\.|source) (?P=file)(?:; fi)?$"
)
_OPENS_BLOCK: Final = ("if", "case", "for", "select", "while", "until", "{")
_CLOSES_BLOCK: Final = ("fi", "esac", "done", "}")
_BEFORE_COMMAND: Final = (
    "if",
    "then",
    "elif",
    "else",
    "while",
    "until",
    "do",
    "{",
    "!",
    "function",
    "builtin",
    "command",
)


class Command(NamedTuple):
    """One simple command.

    Attributes:
        words: as they are written, with their quotes. A here-document is one word.
        conditions: how many blocks, lists and pipelines it is part of. With any, it may have no effect.
        function: the name of the function that it belongs to, or "".
        is_piped: another command reads its output.
    """

    words: list[str]
    line: int
    conditions: int
    function: str
    is_piped: bool


class _Token(NamedTuple):
    text: str
    line: int
    is_operator: bool = False


class _Block(NamedTuple):
    opener: str
    function: str


def commands(text: str) -> Iterator[Command]:
    """Yield the commands of a script in order."""
    blocks: list[_Block] = []
    words: list[_Token] = []
    is_chained = False
    declared = ""
    for token in _tokens(text + "\n\n"):
        function = blocks[-1].function if blocks else ""
        if words and (re.fullmatch(r"\(\s*\)", token.text) or (token.text == "{" and len(words) == 1)):
            declared = words.pop().text
        if not token.is_operator:
            if not words and token.text in _OPENS_BLOCK:
                blocks.append(_Block(token.text, declared or function))
                declared = ""
            elif not words and token.text in _CLOSES_BLOCK:
                del blocks[-1:]
            if words or token.text not in _BEFORE_COMMAND:
                words.append(token)
            continue
        is_pattern = token.text == ")" and bool(blocks) and blocks[-1].opener == "case"
        if words and not is_pattern:
            conditions = len(blocks) + is_chained + (token.text in ("|", "&"))
            yield Command([word.text for word in words], words[0].line, conditions, function, token.text == "|")
        if words or token.text != "\n":
            is_chained = token.text in ("&&", "||", "|")
        words = []
        if token.text == "(":
            blocks.append(_Block("(", function))
        elif token.text == ")" and not is_pattern:
            del blocks[-1:]


def lines_that_source_if_present(text: str) -> set[int]:
    """Return the lines that source a file on the sole condition that it exists, as in `[ -f FILE ] && . FILE`."""
    return {text.count("\n", 0, found.end()) + 1 for found in re.finditer(_SOURCE_IF_PRESENT, text)}


def parts(word: str, *, is_quoted: bool = False) -> Iterator[str]:
    """Yield the parts of a word: quoted strings, expansions, escapes and single characters."""
    at = 0
    while at < len(word):
        is_literal = word[at] == "=" or (is_quoted and word.startswith(("'", "$'", "<("), at))
        end = at + 1 if is_literal else _end_of_part(word, at)
        yield word[at:end]
        at = end


def _tokens(text: str) -> Iterator[_Token]:
    blank, operator, redirection = re.compile(_BLANK), re.compile(_OPERATOR), re.compile(_REDIRECTION)
    at, line = 0, 1
    previous = delimiter = ""
    while at < len(text):
        if delimiter and text[at] == "\n":
            found = re.compile(rf"(?m)^\t*{re.escape(delimiter)}$").search(text, at)
            end, delimiter = found.end() if found else at, ""
            yield _Token(text[at:end], line)
        elif found := blank.match(text, at):
            end = found.end()
        elif found := operator.match(text, at):
            end = found.end()
            yield _Token(found[0], line, is_operator=True)
        else:
            found = redirection.match(text, at)
            end = found.end() if found else _end_of_word(text, at)
            if previous in ("<<", "<<-"):
                delimiter = text[at:end].strip("\"'\\")
            previous = text[at:end]
            yield _Token(previous, line)
        line += text.count("\n", at, end)
        at = end


def _end_of_word(text: str, at: int) -> int:
    at = _end_of_part(text, at)
    while at < len(text) and not text[at].isspace() and text[at] not in ";&|()<":
        at = _end_of_part(text, at)
    return at


def _end_of_part(text: str, at: int) -> int:
    """Return where the part at `at` ends. A quote or a bracket that is never closed is an ordinary character."""
    first = re.compile(_PART).match(text, at)
    assert first is not None, "any character is a part"
    end = first.end()
    opened = [first[0]] if first[0] in _CLOSERS and first[0] != "(" else []
    while opened:
        mark = re.compile(_NESTED.get(opened[-1], _IN_PARENTHESES), re.DOTALL).search(text, end)
        if mark is None:
            return at + 1
        end = mark.end()
        if mark[0] == _CLOSERS[opened[-1]]:
            opened.pop()
        elif mark[0] in _CLOSERS:
            opened.append(mark[0])
    return end
