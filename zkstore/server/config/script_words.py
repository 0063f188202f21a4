"""Splits a script into commands and words. `shlex` cannot do that: it splits `"$(cat "$FILE")"` at the inner quotes."""

import re
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

UNKNOWN: Final = "\0"
"""Stands before each part of a value that could not be expanded."""

COMPUTED: Final = f"{UNKNOWN}$(...)"
"""Replaces an expression whose result only a shell could compute."""

# Balanced parentheses, such as (a (b) c). `re` has no recursion, so the pattern is nested in itself.
_PARENTHESES: Final = r"\((?:[^()]|" * 4 + r"\([^()]*\)" + r")*\)" * 4  # Up to five levels.
# $(command), <(command), `command` or ${variable}. The last may have one more pair of braces inside.
_EXPRESSION: Final = rf"[$<]{_PARENTHESES}|`[^`]*`|\$\{{(?:[^{{}}]|\{{[^{{}}]*\}})*\}}"
_QUOTED: Final = rf"""'[^']*'|"(?:{_EXPRESSION}|\\[\s\S]|(?!{_EXPRESSION})[^"\\])*\""""
"""Matches a quoted string. Its alternatives must not overlap, or an unclosed quote would take exponential time."""
# One word of a command, such as A="b c"$(d e), the array A=(b c), or 2>&1.
WORD: Final = rf"(?:{_EXPRESSION}|={_PARENTHESES}|{_QUOTED}|\\.|>&|[^\s;&|()])+"
# From <<EOF, <<-EOF or <<'EOF' to the line that has only EOF.
_HERE_DOCUMENT: Final = r"""<<-? *['"\\]?(?P<end>\w++).*?\n\t*(?P=end)(?=\n)"""
# A comment, a line continuation, a word, or a separator of commands. The () of a function counts as a separator.
_TOKEN: Final = rf"(?s)#[^\n]*|\\\n|(?P<word>{_HERE_DOCUMENT}|{WORD})|(?P<separator>(?:&&|\|\||\(\))\s*|[\n;&|()])"
# $NAME, ${NAME}, ${NAME:-default}, ${NAME:=default} or ${NAME:?message}. The colons are optional.
_REFERENCE: Final = r"(?s)\$\{?(?P<name>[A-Za-z_]\w*)(?::?[-=](?P<default>.*)\}|:?\?.*|\}?)"
_BLOCK_ENDS: Final = {"if": "fi", "case": "esac", "for": "done", "while": "done", "until": "done", "{": "}", "(": ")"}
_KEYWORDS: Final = ("if", "then", "elif", "else", "while", "until", "do", "!", "{", "builtin", "command")


class Command(NamedTuple):
    """One command of a script.

    Attributes:
        words: its words as they are written, with their quotes.
        conditions: how many blocks, `&&` and `||` decide whether it runs.
    """

    words: list[str]
    line: int
    conditions: int
    is_in_function: bool


def commands(text: str) -> Iterator[Command]:
    """Yield the commands of any text, without its comments."""
    # Rewrite `function name` as `name()`, and end the last command with a separator.
    text = re.sub(r"(?m)^[ \t]*function +([\w-]+)(?: *\(\))?", r"\1()", text) + "\n;"
    words: list[str] = []
    block_ends: list[str] = []  # the closing word of each open block
    function_depth: int | None = None  # inside a function, the number of blocks around that function
    line = first_line = 1
    chained = 0  # how many `&&`, `||` and `|` lead to the current command

    for match in re.finditer(_TOKEN, text):
        token = match.group()
        if match["separator"] and words:
            if token == "|":  # Keep the pipe, because `scripts` skips an `echo` whose output is only printed.
                words.append("|")
            yield Command(words, first_line, len(block_ends) + chained, is_in_function=function_depth is not None)
            chained = chained + 1 if token.startswith(("&&", "|")) else 0
            words = []

        if not words:  # Blocks open and close only between commands.
            first_line = line
            if token.startswith("()"):
                function_depth = len(block_ends)
            elif token in _BLOCK_ENDS:
                block_ends.append(_BLOCK_ENDS[token])
            elif block_ends and token == block_ends[-1]:
                block_ends.pop()
                if function_depth == len(block_ends):
                    function_depth = None
            elif token.startswith(("&&", "||")):  # The condition is a block, as in `(( DEBUG )) && ...`.
                chained = max(chained, 1)

        if match["word"] and (words or token not in _KEYWORDS):
            words.append(token)
        line += token.count("\n")


def expand(word: str, variables: Mapping[str, str], *, is_quoted: bool = False) -> str:
    """Remove the quotes from a word, and replace `$NAME` and `${NAME:-default}`. Any other expression is COMPUTED."""

    def replacement(found: re.Match[str]) -> str:
        part = found[0]
        if part.startswith("\\"):
            return part[1].strip("\n")  # The escaped character, or nothing for a line continuation.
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

    # Within double quotes, a backslash escapes only a few characters. Outside them, it escapes any character, and a
    # word may contain quoted strings or be an array.
    # Expressions and plain variables ($NAME, $@, $*) are replaced both inside and outside double quotes.
    quoting = r'\\[$`"\\\n]' if is_quoted else rf"\\.|{_QUOTED}|^{_PARENTHESES}"
    return re.sub(rf"(?s){quoting}|{_EXPRESSION}|\$(?:\w+|[@*])", replacement, word)
