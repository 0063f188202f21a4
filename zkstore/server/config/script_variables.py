"""The variables of a shell script. Each character of a value remembers where it was written, and how sure it is."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

from zkstore.server.config import script_syntax

_REFERENCE: Final = r"(?s)\$\{?(?P<name>\w+)(?P<all_items>\[[*@]\])?(?:(?P<operator>:?[-=+?])(?P<word>.*)\}|\}?)"
_OWN_FILE: Final = r"\$\{?BASH_SOURCE(?:\[0\])?(?::?-\$0)?\}?"
_DIRNAME: Final = rf"(?:\$\(|`)dirname(?:{_OWN_FILE}|\$\((?:readlink-f|realpath){_OWN_FILE}\))[)`]"
_OWN_DIRECTORY: Final = (
    rf"{_DIRNAME}|\$\(cd{_DIRNAME}(?:&?>/dev/null(?:2>&1)?)?(?:&&|;)pwd(?:-P)?\)|\$\{{BASH_SOURCE(?:\[0\])?%/\*\}}"
)
"""Matches the usual ways in which a script names its own directory, without their quotes and blanks."""


class Origin(NamedTuple):
    """Where some text was written.

    Attributes:
        source: a file, or a variable of the environment, whose `line` is 0.
        is_conditional: the shell may never get there.
        expression: what only a shell could evaluate, such as `$(hostname)`, if the text stands for that.
    """

    source: str
    line: int = 0
    is_conditional: bool = False
    expression: str = ""

    @property
    def place(self) -> str:
        """The file and the line, or the variable, for messages."""
        return f"{self.source}:{self.line}" if self.line else self.source


class Character(NamedTuple):
    """One character of a value."""

    text: str
    origin: Origin


Value: TypeAlias = list[Character]


def value_of(text: str, origin: Origin) -> Value:
    """Return `text` as a value from one origin."""
    return [Character(each, origin) for each in text]


def text_of(value: Iterable[Character]) -> str:
    """Return the plain text of a value."""
    return "".join(each.text for each in value)


def expressions_in(value: Value) -> list[Origin]:
    """Return the origins of the parts that could not be evaluated."""
    return list(dict.fromkeys(each.origin for each in value if each.origin.expression))


def unknown(expression: str, origin: Origin) -> Value:
    """Return one word that stands for the result of `expression`."""
    shown = expression if re.fullmatch(r"\$\{?\w+\}?", expression) else "$(...)"
    return value_of(shown, origin._replace(expression=expression))


class _Replacement(NamedTuple):
    """An assignment under a condition, which has dropped the former value."""

    former: Value
    new: Value


class Variables:
    """The variables that scripts have assigned so far, above those of the environment.

    Attributes:
        assigned: the last value of each variable that a script has set.
        history: every assignment, in order.
        arrays: the names of the arrays. The value of an array is all its items, with blanks between them.
    """

    def __init__(self, environ: Mapping[str, str], optional: Collection[str]) -> None:
        """The `optional` variables are empty if they are not set. Others are unknown then."""
        self._optional = optional
        self._environ = environ
        self.assigned: dict[str, Value] = {}
        self.history: list[tuple[str, Value]] = []
        self.arrays: set[str] = set()
        self._replacements: dict[str, list[_Replacement]] = {}

    def get(self, name: str, *, all_items: bool = False) -> Value | None:
        """Return a variable's value, or None if it is not set."""
        if name in self.arrays and not all_items:  # The shell takes only the first item.
            return list(map(_conditional, self.assigned.get(name, [])))
        if name in self.assigned:
            return self.assigned[name]
        return value_of(self._environ[name], Origin(name)) if name in self._environ else None

    def assign(self, name: str, value: Value, origin: Origin) -> None:
        """Set a variable. Under a condition, only what it held before stays sure."""
        if origin.is_conditional:
            former = self.get(name, all_items=True) or []
            before = {each.origin for each in former}
            value = [each if each.origin in before else _conditional(each) for each in value]
            if former and _position(former, value) is None:
                value = value or unknown(f"${name}", origin)
                self._replacements.setdefault(name, []).append(_Replacement(list(map(_conditional, former)), value))
        self.assigned[name] = value
        self.history.append((name, self.get(name) or []))

    def alternatives(self, value: Value) -> Iterator[Value]:
        """Yield what `value` would be if a condition had left one of its variables as it was."""
        for replacements in list(self._replacements.values()):
            other = value
            for former, new in reversed(replacements):
                if (start := _position(new, other)) is not None:
                    other = other[:start] + former + other[start + len(new) :]
                    yield other

    def expand(self, word: str, origin: Origin, *, is_quoted: bool = False) -> Value:
        """Remove the quotes from a word, and replace its variables."""
        value: Value = []
        for part in script_syntax.parts(word, is_quoted=is_quoted):
            if len(part) == 1 or part == ">&":
                value += value_of(part, origin)
            elif part.startswith("\\"):
                is_escape = not is_quoted or part[1] in '$`"\\\n'
                value += value_of(part[1].strip("\n") if is_escape else part, origin)
            elif part.startswith("'"):
                value += value_of(part[1:-1], origin)
            elif part.startswith('"'):
                value += self.expand(part[1:-1], origin, is_quoted=True)
            else:
                value += self._expansion(part, origin)
        return value

    def _expansion(self, part: str, origin: Origin) -> Value:
        if "BASH_SOURCE" in part and re.fullmatch(_OWN_DIRECTORY, re.sub(r'[\s"]|--', "", part)):
            return value_of(str(Path(origin.source).parent), origin)
        reference = re.fullmatch(_REFERENCE, part)
        if reference is None:
            return unknown(part, origin)
        name, operator = reference["name"], reference["operator"] or "?"
        value = self.get(name, all_items=bool(reference["all_items"]))
        if operator.endswith("?"):
            return unknown(part, origin) if value is None and name not in self._optional else value or []
        is_set = bool(value) if operator.startswith(":") else value is not None
        if operator.endswith("+"):
            return [_conditional(each) for each in self.expand(reference["word"], origin)] if is_set else []
        if is_set:
            return value or []
        default = self.expand(reference["word"], origin)
        if operator.endswith("="):
            self.assign(name, default, origin)
        return default


def _position(part: Value, value: Value) -> int | None:
    starts = (start for start, each in enumerate(value) if each == part[0])
    return next((start for start in starts if value[start : start + len(part)] == part), None)


def _conditional(character: Character) -> Character:
    return character._replace(origin=character.origin._replace(is_conditional=True))
