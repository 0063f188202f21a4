"""The marker `own_process`: the test runs in a pytest of its own, because it changes or measures its whole process.

A worker has threads, and keeps what earlier tests left: memory, descriptors, signal handlers.
"""

import os
import subprocess
import sys
from tempfile import TemporaryDirectory
from typing import Final

import pytest

IS_CHILD: Final = "TESTS_IN_OWN_PROCESS"


def _runs_in_a_child(item: pytest.Item) -> bool:
    return item.get_closest_marker("own_process") is not None and IS_CHILD not in os.environ


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Function) -> None:
    if _runs_in_a_child(item):
        item.fixturenames = []  # The child sets up its own.


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    if not _runs_in_a_child(pyfuncitem):
        return None
    test = f"{pyfuncitem.path}::{pyfuncitem.nodeid.partition('::')[2]}"
    with TemporaryDirectory() as folder:
        done = subprocess.run(
            [sys.executable, "-m", "pytest", "-n0", "-qrs", "-m", "long or not long", f"--basetemp={folder}", test],
            env=os.environ | {IS_CHILD: "true"},
            capture_output=True,
            text=True,
            check=False,
        )
    if done.returncode:
        pytest.fail(done.stdout + done.stderr, pytrace=False)
    if "\nSKIPPED" in done.stdout:
        pytest.skip(done.stdout.partition("\nSKIPPED")[2].splitlines()[0])
    return True
