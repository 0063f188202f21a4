"""Whether an installed zkstore uses its C extension, and what a server says if it does not."""

import compileall
import json
import os
import subprocess
import sys
from pathlib import Path
from threading import Thread

import pytest

from tests.builds import needs_extension
from tests.installation.packages import served
from tests.installation.project import BINARY, ROOT
from zkstore import installation, native
from zkstore.common import system
from zkstore.native import build, translation
from zkstore.server import assembly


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
