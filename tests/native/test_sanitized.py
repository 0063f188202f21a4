"""Runs the other tests of this folder with the address and undefined behaviour sanitizers."""

from __future__ import annotations

import os
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.trials import missing, require
from zkstore import native

if TYPE_CHECKING:
    from zkstore.native._extension import Extension

HERE = Path(__file__).parent
PROGRAM = """
import importlib.util, sys
spec = importlib.util.spec_from_file_location("zkstore.native._extension", sys.argv[1])
sys.modules[spec.name] = built = importlib.util.module_from_spec(spec)
import pytest
code = pytest.main(sys.argv[2:])
assert sys.modules["zkstore.native"].extension is built
sys.exit(code)
"""


@pytest.mark.thorough
def test_the_extension_compiles_without_a_warning_and_stays_within_bounds(extension: Extension, tmp_path: Path) -> None:
    require("gcc")
    runtime = subprocess.check_output(["gcc", "-print-file-name=libasan.so"], text=True).strip()
    headers = Path(sysconfig.get_path("include"))
    if not Path(runtime).is_absolute() or not (headers / "Python.h").exists():
        missing("this test needs libasan and Python's headers")
    built = tmp_path / "_extension.so"
    strict = "-Wall", "-Wextra", "-Werror", "-fsanitize=address,undefined", "-fno-sanitize-recover=all"
    usual = (
        "-g",
        "-shared",
        "-fPIC",
        "-fvisibility=hidden",
        f"-DSOURCE_CRC={extension.source_crc}u",
        "-isystem",
        headers,
    )
    subprocess.run(["gcc", *strict, *usual, *Path(native.__file__).parent.glob("*.c"), "-o", built], check=True)

    # Python's own allocator would hide its objects from the sanitizer. Leaks are counted by a test that needs it.
    watched = {"LD_PRELOAD": runtime, "PYTHONMALLOC": "malloc", "CI": ""}
    watched["ASAN_OPTIONS"] = "detect_leaks=0:malloc_context_size=0:quarantine_size_mb=32"
    options = "-n0", "-qxs", "-pno:cacheprovider", f"--basetemp={tmp_path / 'inner'}"
    chosen = "-k", "not sanitized and not behind and not much_of_the_work", "-m", "thorough or not thorough", HERE
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, built, *options, *chosen],
        cwd=HERE.parents[1],
        env=os.environ | watched,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert done.returncode == 0 and "skipped" not in done.stdout, done.stdout[-6_000:]
