"""Installing: the C extension where it can be built, Python alone elsewhere, and advice where lmdb has no wheel."""

import ast
import base64
import compileall
import csv
import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
import tomllib
import zipfile
from collections.abc import Callable
from pathlib import Path
from threading import Thread
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests.builds import compile_one_module_only, needs_extension
from tests.offline.inspection.directories import make
from tests.small_disk import small_disk
from tests.waiting import DEADLINE_S, wait_until
from zkstore import installation, native
from zkstore.cli import status
from zkstore.cli.main import main
from zkstore.common import system
from zkstore.native import build, translation
from zkstore.server import assembly
from zkstore.server.config import loading
from zkstore.testing import environment

ROOT = Path(__file__).parents[1]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
BINARY = f"zkstore/native/_extension{sysconfig.get_config_var('EXT_SUFFIX')}"


@pytest.fixture(autouse=True)
def own_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.delenv("ZKSTORE_BUILD", raising=False)


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty folder that stands for the PATH, the installed packages and Python's headers."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("CC", "gcc -pthread")
    monkeypatch.delenv("SKIP_LMDB_CHECK", raising=False)
    monkeypatch.delenv("ZKSTORE_COMPILED", raising=False)
    monkeypatch.setattr(sysconfig, "get_path", lambda _: str(tmp_path))
    return tmp_path


def complaint(version: tuple[int, int], libc: str = "gnu") -> str:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "version_info", version)
        patch.setattr(sysconfig, "get_config_var", {"HOST_GNU_TYPE": f"x86_64-pc-linux-{libc}"}.get)
        try:
            installation.check_lmdb_can_be_installed()
        except SystemExit as refusal:
            return str(refusal)
    return ""


def test_only_a_python_without_a_wheel_needs_a_compiler(machine: Path) -> None:
    assert complaint((3, 15)) == ""
    assert "no wheel for Python 3.16." in complaint((3, 16))
    assert "no wheel for Python 3.15 with musl." in complaint((3, 15), "musl")


def test_a_python_without_the_gil_has_no_wheel(machine: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "abiflags", "t")
    assert "no wheel for Python 3.15 without the GIL." in complaint((3, 15))


def test_a_python_without_abiflags_has_a_wheel(machine: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(sys, "abiflags")  # as on Windows
    assert complaint((3, 15)) == ""


@needs_extension
def test_uv_builds_again_when_a_source_of_the_extension_changes() -> None:
    keys = PROJECT["tool"]["uv"]["cache-keys"]
    watched = {path for key in keys if "file" in key for path in ROOT.glob(key["file"])}
    sources = sys.modules[native.EXTENSION].SOURCES
    assert {ROOT / "pyproject.toml", Path(build.__file__), *(ROOT / each for each in sources)} <= watched


def test_the_installation_names_the_tools_that_are_missing(machine: Path) -> None:
    assert "lacks gcc, patch." in complaint((3, 16))
    assert f"Besides, this Python lacks {machine}/Python.h" in complaint((3, 16))
    (machine / "gcc").touch(0o755)
    (machine / "Python.h").touch()
    assert "lacks patch." in complaint((3, 16))
    (machine / "patch").touch(0o755)
    assert complaint((3, 16)) == ""


def test_an_lmdb_from_elsewhere_needs_no_compiler(machine: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SKIP_LMDB_CHECK", "1")
    assert complaint((3, 16)) == ""
    monkeypatch.delenv("SKIP_LMDB_CHECK")
    (machine / "lmdb").mkdir()
    assert complaint((3, 16)) == ""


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


@pytest.mark.thorough
@pytest.mark.parametrize("failure", ["import lmdb.cpython", "raise RuntimeError('no compiler')"])
def test_a_server_without_the_c_module_of_lmdb_says_what_to_install(tmp_path: Path, failure: str) -> None:
    (tmp_path / "lmdb").mkdir()
    (tmp_path / "lmdb/__init__.py").write_text(failure)
    done = subprocess.run(
        [sys.executable, "-m", "zkstore", "serve", "--client-port", "0"],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": f"{tmp_path}:{ROOT}"},
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )
    assert done.returncode == 1
    assert done.stderr.startswith("zkstore serve: the Python package lmdb is missing, or its C module cannot be loaded")
    assert "apt install gcc" in done.stderr


def test_a_python_that_is_too_old_gets_one_line() -> None:
    ast.parse((ROOT / "zkstore/__init__.py").read_text(), feature_version=(3, 7))
    program = "import sys; sys.hexversion, sys.version = 0x030A0CF0, '3.10.12 (main)'; import zkstore.installation"
    done = subprocess.run([sys.executable, "-S", "-c", program], cwd=ROOT, capture_output=True, text=True, check=False)
    [line] = done.stderr.splitlines()
    oldest = PROJECT["project"]["requires-python"].removeprefix(">=")
    assert line.startswith(f"zkstore needs Python {oldest} or later, not 3.10.12: install one")
    assert "Delete the old one first" in line
    assert done.returncode == 1


@pytest.mark.parametrize(
    ("state", "is_terminal", "is_possible", "level"),
    [
        ("not_built", True, True, "WARNING"),
        ("not_built", False, True, "INFO"),
        ("not_built", True, False, "INFO"),
        ("build_failed", False, True, "WARNING"),
        ("switched_off", True, True, "INFO"),
    ],
)
def test_a_server_at_a_terminal_warns_if_it_could_have_the_extension(
    caplog: pytest.LogCaptureFixture, state: str, is_terminal: bool, is_possible: bool, level: str
) -> None:
    with pytest.MonkeyPatch.context() as patch, caplog.at_level("INFO"):
        patch.setattr(native, "load", lambda: native.Loaded(native.ExtensionState(state)))
        patch.setattr(os, "isatty", lambda _: is_terminal)
        patch.setattr(system, "can_have_extension", lambda: is_possible)
        assembly._log_extension()
    record, *cures = caplog.records
    assert (record.levelname, "apt install gcc" in record.message) == (level, state == "not_built")
    assert [cure.levelname for cure in cures] == [level] * (state == "not_built" and is_possible)


@pytest.mark.parametrize(
    ("origin", "ending"),
    [
        ('{"url": "file:///z-1.tar.gz", "archive_info": {}}', " file:///z-1.tar.gz`"),
        ('{"url": "file:///all", "dir_info": {}, "subdirectory": "z"}', " 'file:///all#subdirectory=z'`"),
        ('{"url": "file:///z-1-py3-none-any.whl", "archive_info": {}}', "and install that"),
        ('{"url": ', "and install that"),
    ],
)
def test_only_a_recorded_source_is_built_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, origin: str, ending: str
) -> None:
    (tmp_path / "zkstore-1.dist-info").mkdir()
    (tmp_path / "zkstore-1.dist-info/direct_url.json").write_text(origin)
    monkeypatch.syspath_prepend(tmp_path)
    assert installation.rebuild_advice().endswith(ending)


WITHOUT_OPTIONAL_MODULES = """
import sys
for name in ("bz2", "lzma", "sqlite3"):
    sys.modules.pop(name, None)
    sys.modules[f"_{name}"] = None
from zkstore.cli.main import main
print([main(command.split()) for command in sys.argv[1:]])
"""


@pytest.mark.thorough
def test_a_python_without_optional_modules_loses_only_what_needs_them(tmp_path: Path) -> None:
    make(tmp_path / "data")
    for kind in ("gztar", "bztar", "xztar"):
        shutil.make_archive(str(tmp_path / "a"), kind, tmp_path, "data")
    working = ["backup data a.zkb", "verify a.zkb", "verify data", "restore a.zkb new", "inspect a.tar.gz"]
    lost = {"bz2": "inspect a.tar.bz2", "lzma": "verify a.tar.xz", "sqlite3": "export data a.db --format sqlite"}
    command = [sys.executable, "-c", WITHOUT_OPTIONAL_MODULES, *working, *lost.values()]
    variables = os.environ | {"PYTHONPATH": str(ROOT)}
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
    assert done.stdout.splitlines()[-1] == str([0] * len(working) + [1] * len(lost)), done.stderr
    assert re.findall(r"this needs the module (\w+), .* apt install lib\1-dev", done.stderr) == list(lost)


def test_lmdb_is_installed_again_into_the_python_that_lacks_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "executable", "/my venv/python")
    assert "'/my venv/python' " in installation.explain(ImportError(name="lmdb"))


def test_other_errors_are_not_blamed_on_lmdb() -> None:
    with pytest.raises(ImportError) as raised:
        __import__("no_such_package")
    assert installation.explain(raised.value) is None


# --- the C extension ------------------------------------------------------------------------------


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


@pytest.fixture
def idle_compiler(machine: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A machine with headers, and a compiler that accepts everything and writes nothing."""
    monkeypatch.chdir(machine)
    Path("Python.h").touch()
    Path("gcc").touch(0o755)
    Path("gcc").write_text("#!/bin/sh")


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


def printed_by(program: str) -> str:
    variables = os.environ | {"ZKSTORE_COMPILED": "true"}
    return subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, env=variables, text=True)


def test_the_client_imports_nothing_that_only_the_build_needs() -> None:
    imported = set(
        printed_by(
            "import sys; from zkstore.client import Stat, Transaction, read_profile; print(*sys.modules)"
        ).split()
    )
    assert "zkstore.native" in imported
    assert not imported & {"Cython", "cython", build.__name__, translation.__name__, "subprocess", "sysconfig"}


SHOW_STATE = (
    "from zkstore import native; from zkstore.model import paths;"
    " print(native.load().state, paths.parent_of(b'/a/b').decode(), flush=True)"
)


@needs_extension
@pytest.mark.parametrize(
    "again",
    [
        "[sys.modules.pop(name) for name in list(sys.modules) if name.startswith('zkstore')]; exec(show)",
        "import _testcapi; _testcapi.run_in_subinterp(f'import sys; sys.path[:] = {sys.path}; {show}')",
    ],
)
def test_a_second_import_or_interpreter_runs_in_python_alone(again: str) -> None:
    if "_testcapi" in again:
        pytest.importorskip("_testcapi")
    assert printed_by(f"import sys; show = {SHOW_STATE!r}; exec(show); {again}") == "used /a\nbroken /a\n"


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A copy of what is needed to install, with the extension if that is built."""
    shutil.copytree(ROOT / "zkstore", tmp_path / "checkout/zkstore")
    for name in ("pyproject.toml", "README.md"):
        shutil.copy(ROOT / name, tmp_path / "checkout")
    return tmp_path / "checkout"


def built(hook: str, source: Path, **variables: str) -> Path:
    """Call a hook of the build backend as pip does, and return the file that it made."""
    call = f"from zkstore import installation; print(installation.{hook}('dist'))"
    said = subprocess.check_output([sys.executable, "-E", "-c", call], cwd=source, env=os.environ | variables)
    return source / "dist" / said.decode().splitlines()[-1]


def unpacked(wheel: Path, target: Path) -> dict[str, bytes]:
    """Check a wheel's file list and tag, unpack it, and return its files by name."""
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(target)
        files = {name: archive.read(name) for name in archive.namelist()}
    name, version, tag = wheel.stem.split("-", 2)
    about = f"{name}-{version}.dist-info"
    rows = list(csv.reader(files[f"{about}/RECORD"].decode().splitlines()))
    assert sorted(row[0] for row in rows) == sorted(files)
    for path, digest, size in (row for row in rows if row[0] != f"{about}/RECORD"):
        right = base64.urlsafe_b64encode(hashlib.sha256(files[path]).digest()).decode().rstrip("=")
        assert (digest, int(size)) == (f"sha256={right}", len(files[path]))
    lines = set(files[f"{about}/WHEEL"].decode().splitlines())
    assert {f"Tag: {tag}", f"Root-Is-Purelib: {str(tag == 'py3-none-any').lower()}"} <= lines
    return files


def served(code: Path, capsys: pytest.CaptureFixture[str], *flags: str, compiled: str = "") -> tuple[str, str]:
    """Run a server of this code, and write to it. Return what `status` and the server's log say about the extension."""
    variables = environment.for_servers() | {"PYTHONPATH": str(code), "ZKSTORE_COMPILED": compiled}
    command = [sys.executable, "-m", "zkstore", "serve", "--host=127.0.0.1", "--client-port=0", "--until-stdin-ends"]
    command += ["--four-letter-words=*", *flags]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=code, env=variables, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as server:
        assert server.stdout is not None
        [address] = re.findall(r"127\.0\.0\.1:\d+", server.stdout.readline())
        assert main(["shell", "-server", address, "create", "-s", "/tried", "yes"]) == 0
        capsys.readouterr()
        assert status.main(["--json", address]) == 0
        [row] = json.loads(capsys.readouterr().out)["servers"]
        assert status.main(["--versions", address]) == 0
        _, log = server.communicate(timeout=DEADLINE_S)
    assert server.returncode == 0, log
    [line] = [line for line in log.splitlines() if "C extension" in line]
    description = native.describe(
        native.ExtensionState(row["extension"]), row["extension_error"], row["extension_build"]
    )
    assert f"the server runs {description}" in json.loads(line).values()
    assert "".join(description.split()) in "".join(capsys.readouterr().out.split())
    return row["extension"], line


@needs_extension
@pytest.mark.thorough
def test_a_wheel_for_this_machine_is_made_of_the_sdist_and_serves(
    checkout: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    compile_one_module_only(checkout)
    with tarfile.open(built("build_sdist", checkout)) as sdist:
        assert not [name for name in sdist.getnames() if name.endswith(".so")]
    subprocess.run(["tar", "-xf", str(sdist.name)], cwd=tmp_path, check=True)
    [source] = tmp_path.glob("zkstore-*")
    wheel = built("build_wheel", source)

    assert re.search(rf"-(cp3{sys.version_info.minor})-\1-linux_\w+\.whl$", wheel.name)
    assert BINARY in unpacked(wheel, tmp_path / "site")
    state, line = served(tmp_path / "site", capsys)
    assert state == "used"
    assert "the server runs with the C extension (quick build)" in line


@pytest.mark.thorough
def test_a_pure_wheel_has_nothing_of_earlier_builds_and_serves(
    checkout: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for left in (BINARY, f"build/lib/{BINARY}", "build/lib/zkstore/native/old.c"):
        (checkout / left).parent.mkdir(parents=True, exist_ok=True)
        (checkout / left).touch()
    wheel = built("build_wheel", checkout, CC="false")

    assert wheel.name.endswith("-py3-none-any.whl")
    assert not [name for name in unpacked(wheel, tmp_path / "site") if name.endswith((".so", "old.c"))]
    state, line = served(tmp_path / "site", capsys)
    assert state == "not_built"
    assert "apt install gcc" in line


@needs_extension
@pytest.mark.thorough
def test_after_a_failed_build_the_log_and_status_give_the_compilers_error(
    checkout: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (checkout / "zkstore/native/units.h").write_text("#error wrong C\n")
    unpacked(built("build_wheel", checkout), tmp_path / "site")
    state, line = served(tmp_path / "site", capsys)
    assert state == "build_failed"
    assert re.search(r"a bug in zkstore.* failed \(\S*units.h:1:2: error: .*wrong C", line)


@needs_extension
@pytest.mark.thorough
def test_a_flag_or_a_file_that_can_be_read_only_once_switches_the_extension(
    checkout: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert served(checkout, capsys, "--compiled=true", compiled="false")[0] == "used"

    os.mkfifo(pipe := tmp_path / "zoo.cfg")
    Thread(target=pipe.write_text, args=("zkstore.compiled=false",), daemon=True).start()
    state, line = served(checkout, capsys, str(pipe))
    assert state == "switched_off"
    assert "switched off" in line


@needs_extension
@pytest.mark.thorough
def test_a_server_warns_and_runs_in_python_alone_if_the_extension_is_stale_or_broken(
    checkout: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with (checkout / "zkstore/model/tree.py").open("a") as source:
        source.write("\n")
    state, line = served(checkout, capsys)
    assert state == "stale"
    assert "install zkstore again" in line
    assert json.loads(line)["level"] == "warning"

    (checkout / BINARY).write_text("no library")
    state, line = served(checkout, capsys)
    assert state == "broken"
    assert BINARY in line
    assert json.loads(line)["level"] == "warning"


@needs_extension
@pytest.mark.thorough
def test_a_package_of_bytecode_alone_uses_the_extension(checkout: Path, capsys: pytest.CaptureFixture[str]) -> None:
    compileall.compile_dir(checkout / "zkstore", quiet=1, legacy=True)
    for source in checkout.glob("zkstore/**/*.py"):
        source.unlink()
    assert served(checkout, capsys)[0] == "used"


# --- the optimized build --------------------------------------------------------------------------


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
