"""What zkstore needs of Python and of lmdb, and the advice that a user gets if something is missing."""

import ast
import os
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from tests.installation.project import PROJECT, ROOT
from tests.offline.inspection.directories import make
from tests.waiting import DEADLINE_S
from zkstore import installation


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
