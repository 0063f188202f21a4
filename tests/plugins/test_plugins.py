"""Which tests a run takes, how many run at once, and which get a process of their own."""

from itertools import accumulate
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from tests.plugins import scheduling
from tests.plugins.small_suite import output_of
from zkstore import native

pytestmark = pytest.mark.thorough

MARKED = """
import pytest
def test_plain(): pass
@pytest.mark.thorough
def test_thorough(): pass
@pytest.mark.heavy
def test_heavy(): pass
@pytest.mark.thorough
@pytest.mark.long
def test_long(): pass
@pytest.mark.request_path
def test_request(): pass
@pytest.mark.python_alone
def test_patching(): pass
"""

CROWD = """
import time, pytest
@pytest.mark.parametrize("number", range(8))
@pytest.mark.heavy
def test_one(number):
    with open("running", "a", buffering=1) as file:
        file.write("1\\n")
        time.sleep(0.05)
        file.write("-1\\n")
"""

APART = """
import os, pytest
@pytest.mark.own_process
@pytest.mark.parametrize("number", [1, 2])
def test_changes_its_process(number):
    os.environ["CHANGED"] = "yes"
    assert number == 1, "the second one fails"
def test_finds_its_process_unchanged():
    assert "CHANGED" not in os.environ
"""

PATCHING = """
import pytest
from zkstore.model.watches import Watches
@pytest.mark.python_alone
def test_marked(monkeypatch): monkeypatch.setattr(Watches, "changed", None)
def test_method(monkeypatch): monkeypatch.setattr(Watches, "changed", None)
def test_global(monkeypatch): monkeypatch.setattr("zkstore.model.watches._PATH_ENTRY_BYTES", None)
def test_interpreted_method(monkeypatch): monkeypatch.setattr(Watches, "by_path", None)
"""


@pytest.mark.parametrize(
    ("ci", "arguments", "taken"),
    [
        ("", "", "plain request patching"),
        ("true", "", "plain thorough heavy request patching"),
        ("", "-m thorough", "thorough"),
        ("", "-m long", "long"),
        ("", "-k test_heavy", "heavy"),
        ("", "tests/test_it.py", "plain thorough heavy request patching"),
        ("true", "--again=python-alone", "request patching"),
        ("", "--part package", "plain thorough request patching"),
        ("", "--part servers", "heavy"),
    ],
)
def test_markers_select_the_tests(tmp_path: Path, ci: str, arguments: str, taken: str) -> None:
    listed = output_of(tmp_path, MARKED, "-n0", "--co", *arguments.split(), CI=ci, ZKSTORE_COMPILED="false")
    assert [line.partition("::test_")[2] for line in listed.splitlines() if "::" in line] == taken.split()


def test_only_half_of_the_workers_run_heavy_tests_at_once(tmp_path: Path) -> None:
    assert "8 passed" in output_of(tmp_path, CROWD, "-n2")
    assert max(accumulate(map(int, (tmp_path / "running").read_text().split()))) == 1


def test_no_heavy_test_runs_beside_a_simulation(tmp_path: Path) -> None:
    simulations = CROWD.replace("@pytest.mark.heavy\n", "").replace("1\\n", "100\\n")
    (tmp_path / "tests/tools/sim").mkdir(parents=True)
    (tmp_path / "tests/tools/sim/test_seeds.py").write_text(simulations)
    assert "16 passed" in output_of(tmp_path, CROWD, "-n2")
    assert set(accumulate(map(int, (tmp_path / "running").read_text().split()))) <= {0, 1, 100, 200}


def test_half_of_the_workers_begin_with_heavy_tests_and_the_others_with_slow_ones() -> None:
    def item(path: str, *markers: str) -> Any:
        return Mock(path=path, get_closest_marker=lambda name: name in markers or None)

    light = [item("a") for _ in range(7)]
    short, long, slow = [item("b", "heavy"), item("b", "heavy")], item("c", "heavy", "first"), item("d", "first")
    items = [*light, *short, long, slow, last := item("e")]
    list(scheduling.pytest_collection_modifyitems(Mock(workerinput={"workercount": 4}), items))
    assert items == [long, *light[:2], *short, light[2], slow, *light[3:], last]


def test_a_test_in_its_own_process_leaves_the_worker_unchanged_and_can_fail(tmp_path: Path) -> None:
    printed = output_of(tmp_path, APART, "-n0")
    assert "1 failed, 2 passed" in printed
    assert "the second one fails" in printed


def test_a_patch_that_compiled_code_would_ignore_needs_the_marker(tmp_path: Path) -> None:
    assert ("2 failed, 1 passed, 1 skipped" if native.is_used() else "4 passed") in output_of(tmp_path, PATCHING, "-n0")
