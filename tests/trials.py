"""How often randomised tests are tried, and whether a test may be skipped if a program is missing."""

import os
import shutil
from typing import Final, NoReturn

import pytest

IN_CI: Final = bool(os.environ.get("CI"))
NEEDS_ALL: Final = bool(os.environ.get("TESTS_NEED_ALL_PROGRAMS"))
"""Set by the gates, which install them. `CI=true` alone must work on a machine without them."""

PART: Final = 1 if os.environ.get("TESTS_ALL_TRIALS") else 4


def trials(many: int) -> int:
    """Return `many` with `TESTS_ALL_TRIALS=true`, and otherwise a quarter of it."""
    return -(-many // PART)


def missing(what: str) -> NoReturn:
    """Skip a test that needs another project's program; fail it where all programs should be installed."""
    if NEEDS_ALL:
        pytest.fail(what)
    pytest.skip(what)


def require(*programs: str) -> None:
    """Go on only if all these programs are on the PATH."""
    if absent := [program for program in programs if shutil.which(program) is None]:
        missing(f"this test needs {', '.join(absent)}")
