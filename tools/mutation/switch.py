"""Turns on one mutant, and records which others would have made a difference. It is copied into the rewritten package.

Both go through the environment, so they also work in the servers that a test starts.
"""

import mmap
import operator
import os
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

ACTIVE_VARIABLE: Final = "TESTS_MUTANT"
REACHED_VARIABLE: Final = "TESTS_MUTANTS_REACHED"
MUTANTS_MAX: Final = 1 << 14

_RIGHT_AND_MOVED: Final = {
    "<": (operator.lt, operator.le),
    "<=": (operator.le, operator.lt),
    ">": (operator.gt, operator.ge),
    ">=": (operator.ge, operator.gt),
}

active = -1
reached: bytearray | mmap.mmap = bytearray(MUTANTS_MAX)


def load() -> None:
    """Read the environment."""
    global active, reached
    active = int(os.environ.get(ACTIVE_VARIABLE, -1))
    # A server that runs as another user cannot open the file.
    with suppress(KeyError, OSError), Path(os.environ[REACHED_VARIABLE]).open("r+b") as file:
        reached = mmap.mmap(file.fileno(), MUTANTS_MAX)


def keeps(number: int) -> bool:
    """Return whether to run a statement that this mutant drops."""
    reached[number] = 1
    return active != number


def operand[Value](number: int, neutral: bool, value: Value) -> Value:
    """Return the value of an operand, which this mutant replaces with `neutral`."""
    if bool(value) is not neutral:
        reached[number] = 1
    return value


def compare(signs: tuple[tuple[int, str], ...], *values: Any) -> bool:
    """Evaluate a chain of comparisons. Each sign comes with the number of the mutant that moves it by one."""
    for index, (number, sign) in enumerate(signs):
        left = values[index]
        right = values[index + 1]
        if left == right:
            reached[number] = 1
        if not _RIGHT_AND_MOVED[sign][active == number](left, right):
            return False
    return True


load()
