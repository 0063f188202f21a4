"""The rules for which tests a run takes."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import LONGEST, RESOLVE_LOCALHOST, THOROUGH, WITHOUT_REPLICA, paths


def output_of(*arguments: str, **variables: str) -> str:
    command = [sys.executable, "-m", "pytest", "-n0", "-q", *arguments]
    return subprocess.check_output(command, cwd=Path(__file__).parents[1], env=os.environ | variables, text=True)


def test_every_rule_names_files_that_exist() -> None:
    assert [pattern for pattern in (*THOROUGH, *LONGEST) if not paths((pattern,))] == []


def test_what_runs_again_or_only_once_exists() -> None:
    for row in (*RESOLVE_LOCALHOST, *WITHOUT_REPLICA):
        name, _, test = row.partition("::")
        (path,) = paths((name,))
        assert not test or f"def {test.partition('[')[0]}" in path.read_text(), row


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("ci", "arguments", "is_taken"),
    [
        ("", ["tests/server/member"], False),
        ("true", ["tests/server/member"], True),
        ("", ["tests/server/member", "-m", "thorough"], True),
        ("", ["tests/server/member/test_boot.py", "tests/server/member/test_neighbours.py"], True),
    ],
)
def test_a_thorough_file_is_taken_only_in_ci_or_if_you_ask(ci: str, arguments: list[str], is_taken: bool) -> None:
    assert ("test_neighbours.py" in output_of("--collect-only", *arguments, CI=ci)) == is_taken


@pytest.mark.thorough
def test_the_run_without_passes_leaves_out_only_thorough_tests_that_make_no_replica() -> None:
    files = ["tests/interop/test_restarts.py", "tests/test_conftest.py"]
    listed = output_of("--collect-only", "--again=without-passes", *files, CI="true", ZKSTORE_COMPILED="false")
    assert "test_restarts.py" in listed
    assert test_every_rule_names_files_that_exist.__name__ in listed
    assert test_a_thorough_file_is_taken_only_in_ci_or_if_you_ask.__name__ not in listed


@pytest.mark.thorough
@pytest.mark.parametrize(("until_s", "outcome"), [(1, "1 skipped"), (1 << 40, "1 passed")])
def test_a_test_begins_only_while_there_is_time(until_s: int, outcome: str) -> None:
    test = f"tests/test_conftest.py::{test_every_rule_names_files_that_exist.__name__}"
    assert outcome in output_of(f"--until={until_s}", test)
