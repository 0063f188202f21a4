"""A child process imports what its parent would."""

import subprocess
import sys
from pathlib import Path

import pytest

from zkstore.common import child_python


def test_a_child_imports_from_its_parents_path_and_not_from_the_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("packed", "clone"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "program.py").write_text(f"print({name!r})")
    monkeypatch.syspath_prepend(tmp_path / "packed")
    command = [sys.executable, "-m", "program"]
    assert subprocess.check_output(command, cwd=tmp_path / "clone", env=child_python.environment()) == b"packed\n"
