"""The plugin on the versions of pytest that distributions ship."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.trials import missing

TESTS = """
import pytest
from zkstore.client import connect_blocking

@pytest.mark.zk_sweep
def test_sweep(zk_proxy):
    pass

def test_unrelated():
    pass

def test_fixtures(zk_proxy):
    with connect_blocking(zk_proxy.address) as client:
        client.create("/a")
"""


@pytest.mark.thorough
@pytest.mark.parametrize(("version", "pluggy"), [("6.2.5", "0.13.1"), ("7.2.1", "1.0.0"), ("7.4.4", "1.4.0")])
def test_only_a_sweep_needs_a_newer_pytest(tmp_path: Path, version: str, pluggy: str) -> None:
    pip = [sys._base_executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", tmp_path / "old"]
    if subprocess.run([*pip, f"pytest=={version}", f"pluggy=={pluggy}"], check=False).returncode:
        missing(f"pip cannot install pytest {version}")
    (tmp_path / "test_it.py").write_text(TESTS)
    variables = {"PYTHONPATH": f"{tmp_path}/old:{Path(__file__).parents[2]}", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "zkstore.testing.pytest_plugin", "--assert=plain", "test_it.py"]
    done = subprocess.run(
        command, cwd=tmp_path, env=os.environ | variables, capture_output=True, text=True, check=False
    )
    assert f"\nzk_sweep needs pytest 8 or later, not {version}.\n" in done.stdout, done.stdout + done.stderr
    assert "= 2 passed, " in done.stdout
    assert " 1 error in " in done.stdout
