"""Regular expressions avoid possessive and atomic groups, which Debian 12's Python 3.11.2 matches incorrectly."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import tools
import zkstore

HOMES = [Path(package.__path__[0]) for package in (zkstore, tools)]

FAULTY = re.compile(r"(?:^|\))(?:[*+?]|\{[0-9,]+\})\+|\(\?>")
"""Matches a possessive or atomic group. The start of a string may follow an interpolated group."""


def faulty(source: str) -> Iterator[str]:
    """Yield the string literals, or literal parts of f-strings, in `source` that have such a group."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Constant) and isinstance(node.value, str | bytes):
            text = node.value.decode("latin-1") if isinstance(node.value, bytes) else node.value
            if FAULTY.search(text):
                yield text


@pytest.mark.thorough
@pytest.mark.parametrize("home", HOMES, ids=lambda home: home.name)
def test_no_expression_has_a_possessive_or_atomic_group(home: Path) -> None:
    modules = list(home.rglob("*.py"))
    assert len(modules) > 10
    assert {str(module): found for module in modules if (found := list(faulty(module.read_text())))} == {}


@pytest.mark.parametrize(
    ("expression", "is_faulty"),
    [
        ("r'(?:a)++'", True),
        ("rb'(a|b)*+c'", True),
        ("r'(?:ab)?+'", True),
        ("r'(?:ab){1,3}+'", True),
        ("r'(?>ab)'", True),
        ("rf'a{group}*+'", True),
        ("r'[a]++(?:b*+)+[()]?+'", False),
        ("rf'{group}+'", False),
    ],
)
def test_such_groups_are_found(expression: str, is_faulty: bool) -> None:
    assert bool(list(faulty(f"pattern = {expression}"))) == is_faulty
