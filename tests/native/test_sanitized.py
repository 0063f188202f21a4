"""Builds the extension with the address and undefined behaviour sanitizers, and runs other tests on it."""

import os
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from tests.trials import missing, require
from zkstore.common import system
from zkstore.native import build, translation
from zkstore.native.translation import ROOT

# Without -fwrapv, an i64 that overflows is an error too.
FLAGS = "-O0 -g1 -fno-wrapv -fsanitize=address,undefined -fno-sanitize-recover=all"
PROGRAM = """
import sys, pytest, zkstore.native as native
folder, is_whole = sys.argv[1], sys.argv[2] == "True"
native.__path__.insert(0, folder)
assert native.load().extension.__file__.startswith(folder)
if not is_whole:
    native.use_compiled = lambda module: None
sys.exit(pytest.main(sys.argv[3:]))
"""
HEADERS = Path(sysconfig.get_path("include"))


@pytest.fixture
def runtime() -> str:
    """The path of the address sanitizer's library."""
    require("gcc")
    path = subprocess.check_output(["gcc", "-print-file-name=libasan.so"], text=True).strip()
    if not Path(path).is_absolute() or not (HEADERS / "Python.h").exists():
        missing("this test needs libasan and Python's headers")
    return path


def run_sanitized(folder: Path, runtime: str, *tests: str, is_whole: bool) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("CFLAGS", FLAGS)
        if not is_whole:
            patch.setattr(translation, "compiled_modules", list)
        build.build(["gcc"], folder / "build", system.usable_cores(), checks_overflow=True).rename(
            folder / "_extension.so"
        )
    # Python's own allocator would hide its objects from the sanitizer. Leaks are counted by a test that needs it.
    watched = {"LD_PRELOAD": runtime, "PYTHONMALLOC": "malloc", "CI": "", "ZKSTORE_COMPILED": "true"}
    watched["ASAN_OPTIONS"] = "detect_leaks=0:malloc_context_size=0:quarantine_size_mb=32"
    options = ["-n0", "-qxs", "--assert=plain", f"--basetemp={folder / 'inner'}"]
    options += ["-m", "not python_alone and not thorough and not heavy and not long"]
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, folder, str(is_whole), *options, *tests],
        cwd=ROOT,
        env=os.environ | watched,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert done.returncode == 0 and "skipped" not in done.stdout, done.stdout[-6_000:]


@pytest.mark.thorough
def test_the_primitives_compile_without_a_warning_and_stay_within_bounds(runtime: str, tmp_path: Path) -> None:
    strict = "-fsyntax-only", "-Wall", "-Wextra", "-Werror", "-isystem", HEADERS, "-include", "Python.h"
    subprocess.run(["gcc", *strict, "-xc", ROOT / "zkstore/native/primitives.h"], check=True)
    run_sanitized(tmp_path, runtime, "tests/native/test_primitives.py", is_whole=False)


@pytest.mark.long
def test_scenarios_edges_sockets_and_the_fuzzer_stay_within_bounds(runtime: str, tmp_path: Path) -> None:
    tests = "native/test_differential", "native/test_integers", "net/clients/test_batches", "tools/fuzz/test_cli"
    in_this_process = "-k", "not test_release_ and not two_seconds"
    run_sanitized(tmp_path, runtime, *in_this_process, *(f"tests/{name}.py" for name in tests), is_whole=True)
