"""The C extension is built where that is possible. Elsewhere the build says why it is not."""

import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests.builds import needs_extension
from tests.installation.project import BINARY, PROJECT, ROOT
from zkstore import installation, native
from zkstore.native import build, translation


@needs_extension
def test_uv_builds_again_when_a_source_of_the_extension_changes() -> None:
    keys = PROJECT["tool"]["uv"]["cache-keys"]
    watched = {path for key in keys if "file" in key for path in ROOT.glob(key["file"])}
    sources = sys.modules[native.EXTENSION].SOURCES
    assert {ROOT / "pyproject.toml", Path(build.__file__), *(ROOT / each for each in sources)} <= watched


@pytest.mark.parametrize(
    ("prefix", "advice"),
    [
        ("/usr", "install its development package, such as python3.15-dev or python3.15-devel"),
        ("/opt/python", "install the Python in /opt/python again, with its headers"),
    ],
)
def test_the_advice_on_missing_headers_fits_this_python(
    machine: Path, monkeypatch: pytest.MonkeyPatch, prefix: str, advice: str
) -> None:
    (machine / "gcc").touch(0o755)
    monkeypatch.setattr(sys, "base_prefix", prefix)
    monkeypatch.setattr(sys, "version_info", (3, 15))
    assert installation._obstacle() == f"this Python lacks {machine}/Python.h; {advice}"


def test_the_build_backend_needs_no_dependency() -> None:
    subprocess.run([sys.executable, "-S", "-E", "-c", "import zkstore.installation"], cwd=ROOT, check=True)


@pytest.mark.parametrize(
    ("script", "has_headers", "why"),
    [
        (None, True, "this machine lacks gcc; install gcc"),
        (None, False, "this machine lacks gcc; install gcc"),
        ("#!/bin/sh", False, "this Python lacks "),
        ("#!/bin/sh\nexit 3", True, "gcc failed (exit code 3); install gcc"),
        ("#!/bin/sh\necho In a.c; echo fatal error: no stdio.h; exit 1", True, "gcc failed (fatal error: no stdio.h)"),
        ("no program", True, "the compiler cannot be run ("),
    ],
)
def test_without_a_working_compiler_the_build_says_why_needs_no_cython_and_leaves_no_old_binary(
    machine: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
    script: str | None,
    has_headers: bool,
    why: str,
) -> None:
    monkeypatch.chdir(machine)
    Path(BINARY).parent.mkdir(parents=True)
    Path(BINARY).touch()
    if script is not None:
        Path("gcc").touch(0o755)
        Path("gcc").write_text(script)
    if has_headers:
        Path("Python.h").touch()

    assert installation.get_requires_for_build_wheel() == []
    assert not installation.build_in_place()
    [line] = capfd.readouterr().err.splitlines()
    assert line.startswith(f"zkstore will run in pure Python, without its C extension: {why}")
    assert not Path(BINARY).exists()


@pytest.mark.usefixtures("idle_compiler")
def test_with_a_compiler_the_build_asks_for_the_cython_that_the_tests_and_the_manual_name() -> None:
    [requirement] = installation.get_requires_for_build_editable()
    assert requirement.startswith("Cython")
    assert requirement in PROJECT["project"]["optional-dependencies"]["test"]
    assert f"`{requirement}`" in (ROOT / "zkstore/manual/configuration.md").read_text()


@pytest.mark.usefixtures("idle_compiler")
@pytest.mark.parametrize(
    ("owner", "name", "value", "why"),
    [
        (sys, "platform", "darwin", "it needs Linux, and a 64-bit CPython with the GIL"),
        (sys, "abiflags", "t", "it needs Linux"),
        (sys, "maxsize", (1 << 31) - 1, "it needs Linux"),
        (sys.implementation, "name", "pypy", "it needs Linux"),
        (os, "environ", {"ZKSTORE_COMPILED": "false"}, "ZKSTORE_COMPILED switches it off"),
    ],
)
def test_other_pythons_and_users_who_opt_out_get_no_extension_and_need_no_cython(
    capsys: pytest.CaptureFixture[str], owner: object, name: str, value: object, why: str
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, name, value)
        assert installation.get_requires_for_build_wheel() == []
        assert not installation.compile_extension(Path("build"), Path(BINARY))
    assert f"without its C extension: {why}" in capsys.readouterr().err


@pytest.mark.usefixtures("idle_compiler")
@pytest.mark.parametrize(
    ("version", "program", "why"),
    [
        (None, "", "but none is installed"),
        ("3.3.0", "", "but version 3.3.0 is installed"),
        ("3.4.2", "", "but version 3.4.2 is installed"),
        ("3.3.2", "raise SystemExit('code\\na.py:1:2: no such name')", "Cython failed (a.py:1:2: no such name)"),
        ("3.3.10", "", "the build failed (FileNotFoundError("),
    ],
)
def test_a_missing_or_failing_cython_is_named_as_the_reason(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], version: str | None, program: str, why: str
) -> None:
    module = version and SimpleNamespace(__version__=version)
    monkeypatch.setitem(sys.modules, "Cython", module)
    monkeypatch.setattr(translation, "compiled_modules", list)
    monkeypatch.setenv("PYTHONPATH", str(Path.cwd()))
    Path("cython.py").write_text(program)

    assert not installation.build_in_place()
    assert why in capsys.readouterr().err.splitlines()[-1]


@pytest.mark.usefixtures("idle_compiler")
@pytest.mark.parametrize(
    ("error", "is_our_bug"),
    [
        ("a.c:1:2: error: wrong pointer", True),
        ("/usr/bin/ld: a.o: undefined reference to `f'", True),
        ("gcc: fatal error: Killed signal terminated program cc1", False),
        ("a.c:9:1: fatal error: error writing to a.s: No space left on device", False),
    ],
)
def test_a_failed_build_leaves_its_error_until_the_next_one(
    monkeypatch: pytest.MonkeyPatch, error: str, is_our_bug: bool
) -> None:
    output = f"a.c:1:1: warning: unused label\n  goto __pyx_L1_error;\n{error}\ncollect2: error: it returned 1\n"
    monkeypatch.setattr(build, "build", Mock(side_effect=subprocess.CalledProcessError(1, ["gcc"], output)))
    monkeypatch.setattr(native, "_ROOT", ".")
    monkeypatch.setitem(sys.modules, native.EXTENSION, None)

    assert not installation.build_in_place()
    state, _, why = native.load.__wrapped__()
    said = native.describe(state, why)
    assert f"gcc failed ({error})" in said
    assert ("a bug in zkstore" in said, "install gcc" in said) == (is_our_bug, False)

    monkeypatch.setattr(build, "build", Mock(return_value=Path("Python.h")))
    assert installation.build_in_place()
    assert list(Path("zkstore/native").iterdir()) == [Path(BINARY)]


@needs_extension
@pytest.mark.parametrize("body", ["char *p = &n; return 0;", "char *p = n; return 0;", "return unknown();", "return;"])
def test_every_compiler_refuses_the_c_that_the_newest_ones_refuse(body: str) -> None:
    command = [*build._command(installation._compiler()), "-fsyntax-only", "-x", "c", "-"]
    assert build._run(command, stdin="int f(int n) { return n; }") == ""
    with pytest.raises(subprocess.CalledProcessError):
        build._run(command, stdin=f"int f(int n) {{ {body} }}")
