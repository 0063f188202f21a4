"""Runs a suite of one file with this project's plugins and settings, to test the plugins."""

import os
import subprocess
import sys
from pathlib import Path

from tests import conftest

ROOT = Path(__file__).parents[2]


def output_of(folder: Path, source: str, *arguments: str, **variables: str) -> str:
    """Return what pytest prints, when `source` is `tests/test_it.py` in that folder."""
    (folder / "tests").mkdir(exist_ok=True)
    (folder / "tests/test_it.py").write_text(source)
    (folder / "pyproject.toml").write_text((ROOT / "pyproject.toml").read_text().replace('["."]', f'["{ROOT}"]'))
    plugins = ",".join(conftest.pytest_plugins)
    environ = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_PLUGINS": plugins, "CI": "true"} | variables
    command = [sys.executable, "-m", "pytest", "-q", f"--basetemp={folder / 'temporary'}", *arguments]
    return subprocess.run(
        command, cwd=folder, env=environ, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False
    ).stdout
