"""Splits a script into commands and words. `shlex` cannot do that: it splits `"$(cat "$FILE")"` at the inner quotes."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

UNKNOWN: Final = "\0"
"""Stands before each part of a value that could not be expanded."""

COMPUTED: Final = f"{UNKNOWN}$(...)"

_PARENTHESES: Final = r"\((?:[^()]|" * 4 + r"\([^()]*\)" + r")*\)" * 4  # Up to five levels.
_EXPRESSION: Final = rf"[$<]{_PARENTHESES}|`[^`]*`|\$\{{(?:[^{{}}]|\{{[^{{}}]*\}})*\}}"
_QUOTED: Final = rf"""'[^']*'|"(?:{_EXPRESSION}|\\[\s\S]|(?!{_EXPRESSION})[^"\\])*\""""
"""Only one alternative fits at each place, or a quote that is never closed would take exponential time."""
WORD: Final = rf"(?:{_EXPRESSION}|={_PARENTHESES}|{_QUOTED}|\\.|>&|[^\s;&|()])+"
_HERE_DOCUMENT: Final = r"""<<-? *['"\\]?(?P<end>\w++).*?\n\t*(?P=end)(?=\n)"""
_TOKEN: Final = rf"(?s)#[^\n]*|\\\n|(?P<word>{_HERE_DOCUMENT}|{WORD})|(?P<separator>(?:&&|\|\||\(\))\s*|[\n;&|()])"
_REFERENCE: Final = r"(?s)\$\{?(?P<name>[A-Za-z_]\w*)(?::?[-=](?P<default>.*)\}|:?\?.*|\}?)"
_BLOCK_ENDS: Final = {"if": "fi", "case": "esac", "for": "done", "while": "done", "until": "done", "{": "}", "(": ")"}
_KEYWORDS: Final = ("if", "then", "elif", "else", "while", "until", "do", "!", "{", "builtin", "command")


class Command(NamedTuple):
    """The words of a command as they are written, and how many blocks, `&&` and `||` it depends on."""

    words: list[str]
    line: int
    conditions: int
    is_in_function: bool


def commands(text: str) -> Iterator[Command]:
    """Yield the commands of any text, without its comments."""
    text = re.sub(r"(?m)^[ \t]*function +([\w-]+)(?: *\(\))?", r"\1()", text) + "\n;"
    words: list[str] = []
    block_ends: list[str] = []
    function_depth: int | None = None
    line = first_line = 1
    chained = 0
    for token in re.finditer(_TOKEN, text):
        if token["separator"] and words:
            if token[0] == "|":  # This tells a piped `echo` from a message.
                words.append("|")
            yield Command(words, first_line, len(block_ends) + chained, function_depth is not None)
            chained = chained + 1 if token[0].startswith(("&&", "|")) else 0
            words = []
        if not words:
            first_line = line
            if token[0].startswith("()"):
                function_depth = len(block_ends)
            elif token[0] in _BLOCK_ENDS:
                block_ends.append(_BLOCK_ENDS[token[0]])
            elif token[0] in block_ends[-1:]:
                block_ends.pop()
                function_depth = None if function_depth == len(block_ends) else function_depth
            elif token[0].startswith(("&&", "||")):  # As after `(( DEBUG ))`.
                chained = max(chained, 1)
        if token["word"] and (words or token[0] not in _KEYWORDS):
            words.append(token[0])
        line += token[0].count("\n")


def expand(word: str, variables: Mapping[str, str], *, is_quoted: bool = False) -> str:
    """Remove the quotes from a word, and replace `$NAME` and `${NAME:-default}`. Any other expression is COMPUTED."""

    def replacement(found: re.Match[str]) -> str:
        part = found[0]
        if part.startswith("\\"):
            return part[1].strip("\n")
        if part.startswith("'"):
            return part[1:-1]
        if part.startswith('"'):
            return expand(part[1:-1], variables, is_quoted=True)
        reference = re.fullmatch(_REFERENCE, part)
        if reference is None:
            return COMPUTED
        value = variables.get(reference["name"])
        if reference["default"] is not None and not value:
            return expand(reference["default"], variables)
        return f"{UNKNOWN}${reference['name']}" if value is None else value

    quoting = r'\\[$`"\\\n]' if is_quoted else rf"\\.|{_QUOTED}|^{_PARENTHESES}"
    return re.sub(rf"(?s){quoting}|{_EXPRESSION}|\$(?:\w+|[@*])", replacement, word)
