"""The optimized build: when it is chosen, its training, and how it fails."""

import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.builds import compile_one_module_only, needs_extension
from tests.installation.packages import built, served, unpacked
from tests.installation.project import BINARY, PROJECT, ROOT
from tests.small_disk import small_disk
from tests.waiting import DEADLINE_S, wait_until
from zkstore import installation
from zkstore.server.config import loading


@pytest.mark.usefixtures("idle_compiler")
@pytest.mark.parametrize("step", [installation.get_requires_for_build_wheel, installation.build_in_place])
def test_an_unknown_build_ends_the_installation(monkeypatch: pytest.MonkeyPatch, step: Callable[[], object]) -> None:
    monkeypatch.setenv("ZKSTORE_BUILD", "fast")
    with pytest.raises(SystemExit, match="ZKSTORE_BUILD is 'fast'; set it to quick or optimized"):
        step()


@pytest.mark.usefixtures("idle_compiler")
@pytest.mark.parametrize(("value", "is_trained"), [("", False), ("quick", False), (" Optimized ", True)])
def test_only_the_optimized_build_asks_for_the_dependencies_of_a_server(
    monkeypatch: pytest.MonkeyPatch, value: str, is_trained: bool
) -> None:
    monkeypatch.setenv("ZKSTORE_BUILD", value)
    _cython, *others = installation.get_requires_for_build_wheel()
    assert others == PROJECT["project"]["dependencies"] * is_trained


def test_a_server_does_not_take_the_variable_for_a_setting(tmp_path: Path) -> None:
    _, warnings = loading.load(None, {"data_dir": str(tmp_path)}, {"ZKSTORE_BUILD": "optimized"})
    assert not warnings


@pytest.mark.usefixtures("idle_compiler")
@pytest.mark.parametrize("step", [installation.get_requires_for_build_wheel, installation.build_in_place])
@pytest.mark.parametrize(
    ("variables", "refused_flag", "why"),
    [
        ({"ZKSTORE_COMPILED": "false"}, "none", "ZKSTORE_COMPILED switches it off"),
        ({"CC": "missing"}, "none", "this machine lacks missing; install gcc"),
        ({}, "-fprofile-partial-training", "it needs gcc 10 or later"),  # as clang and older versions of gcc do
        ({}, "-shared", "with its library libgcov"),
    ],
)
def test_a_machine_that_cannot_make_the_optimized_build_gets_no_other_and_keeps_its_binary(
    monkeypatch: pytest.MonkeyPatch, step: Callable[[], object], variables: dict[str, str], refused_flag: str, why: str
) -> None:
    for name, value in (variables | {"ZKSTORE_BUILD": "optimized"}).items():
        monkeypatch.setenv(name, value)
    Path("gcc").write_text(f'#!/bin/sh\nfor flag; do [ "$flag" != {refused_flag} ] || exit 1; done')
    Path(BINARY).parent.mkdir(parents=True)
    Path(BINARY).write_text("old")

    with pytest.raises(SystemExit, match=f"cannot make the optimized build .*{why}"):
        step()
    assert Path(BINARY).read_text() == "old"


@pytest.mark.parametrize(
    ("program", "why"),
    [
        ("import no_such_library", "failed (ModuleNotFoundError: No module named 'no_such_library')"),
        ("import os; os.kill(os.getpid(), 9)", "failed (it was ended by signal 9)"),
        ("raise SystemExit(3)", "failed (exit code 3)"),
    ],
)
def test_a_failed_training_ends_the_installation_with_its_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, program: str, why: str
) -> None:
    monkeypatch.setattr(installation, "_TRAINING", program)
    with pytest.raises(SystemExit, match=re.escape(f"its training {why}")):
        installation._train(tmp_path / "_extension.so")


def test_a_training_that_takes_too_long_is_ended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(installation, "_TRAINING", "import signal; signal.pause()")
    monkeypatch.setattr(installation, "_TRAINING_S_MAX", 0)
    with pytest.raises(SystemExit, match="its training has not ended after 0 s"):
        installation._train(tmp_path / "_extension.so")  # It waits for its child, so this would hang if that lived on.


@needs_extension
@pytest.mark.thorough
def test_a_training_on_a_full_disk_says_so_and_removes_its_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with small_disk(tmp_path, 1) as disk:
        monkeypatch.setattr(tempfile, "tempdir", str(disk))
        with pytest.raises(SystemExit, match=r"its training failed .*(space|full).*TMPDIR"):
            installation._train(tmp_path / "_extension.so")
        assert not list(disk.iterdir())


@needs_extension
@pytest.mark.thorough
def test_the_training_ends_with_the_process_that_started_it(tmp_path: Path) -> None:
    command = [sys.executable, "-c", installation._TRAINING, tmp_path, tmp_path]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE) as training:
        wait_until((tmp_path / "one/lock").exists)
        training.stdin.close()
        assert training.wait(DEADLINE_S) == -signal.SIGTERM


@needs_extension
@pytest.mark.thorough
def test_an_optimized_wheel_is_made_of_the_sdist_and_has_no_profile_and_its_server_names_the_build(
    checkout: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    compile_one_module_only(checkout)
    subprocess.run(["tar", "-xf", built("build_sdist", checkout)], cwd=tmp_path, check=True)
    [source] = tmp_path.glob("zkstore-*")
    files = unpacked(built("build_wheel", source, ZKSTORE_BUILD="optimized"), tmp_path / "site")

    assert not [name for name in files if name.endswith(".gcda")]
    assert b".gcda" not in files[BINARY]  # An instrumented binary names the files for its counts.
    assert not (tmp_path / "cache").exists()
    _, line = served(tmp_path / "site", capsys)
    assert "the server runs with the C extension (optimized build)" in line
