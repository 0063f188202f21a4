"""Unpacking and running the code of earlier releases."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tools.harness import old_releases


@pytest.mark.parametrize("release", old_releases.RELEASES)
def test_a_process_runs_the_released_package_and_the_current_tools(
    released_code: Callable[[str], Path], release: str
) -> None:
    code = released_code(release)
    question = "import tools, zkstore; print(zkstore.__file__, tools.__file__)"
    command = [sys.executable, "-c", question]
    found = subprocess.run(
        command,
        env=old_releases.environment_for(code),
        cwd=old_releases.ROOT,
        capture_output=True,
        text=True,
        check=True,
    )
    assert found.stdout.split() == [
        str(code / "zkstore" / "__init__.py"),
        str(old_releases.ROOT / "tools" / "__init__.py"),
    ]
    assert released_code(release) == code


def test_a_release_that_is_not_in_the_history_is_named(tmp_path: Path) -> None:
    with pytest.raises(old_releases.NoHistoryError, match="release 0000000 is not in this repository's history"):
        old_releases.code_of("0000000", tmp_path)
    assert not list(tmp_path.iterdir())
