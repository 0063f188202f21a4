"""Which exits of the probing subprocess prove that a file is damaged, and which do not."""

import signal
import subprocess
from pathlib import Path
from typing import Any

import pytest

from zkstore.errors import DamageError
from zkstore.storage import lmdb_probe


@pytest.fixture
def environment(tmp_path: Path) -> Path:
    (tmp_path / "data.mdb").write_bytes(b"")
    return tmp_path


def ends(number: int, output: str = "", begun: str = "begun\n") -> subprocess.CompletedProcess[str]:
    return subprocess.CompletedProcess([], -number, begun, output)


def let_end(monkeypatch: pytest.MonkeyPatch, *ends: subprocess.CompletedProcess[str] | OSError) -> list[Any]:
    """Make successive subprocesses end with these results. Return the list of results that are still unused."""
    left = list(ends)

    def run(*arguments: object, **settings: object) -> subprocess.CompletedProcess[str]:
        end = left.pop(0)
        if isinstance(end, OSError):
            raise end
        return end

    monkeypatch.setattr(subprocess, "run", run)
    return left


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM, signal.SIGINT, signal.SIGXCPU])
def test_a_child_that_was_killed_from_outside_proves_no_damage(
    environment: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, number: int
) -> None:
    left = let_end(monkeypatch, *[ends(number)] * 4)
    lmdb_probe.check_in_subprocess(environment)
    assert left == []
    assert f"({signal.Signals(number).name}); the server starts without" in caplog.text


@pytest.mark.parametrize(
    "end",
    [
        OSError(12, "Cannot allocate memory"),
        ends(signal.SIGABRT, "Fatal Python error: no memory"),
        ends(signal.SIGSEGV, begun=""),
    ],
)
def test_a_child_that_ran_out_of_memory_proves_no_damage(
    environment: Path, monkeypatch: pytest.MonkeyPatch, end: subprocess.CompletedProcess[str] | OSError
) -> None:
    let_end(monkeypatch, *[end] * 4)
    lmdb_probe.check_in_subprocess(environment)


def test_only_a_repeated_fault_proves_damage(environment: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    left = let_end(monkeypatch, ends(signal.SIGBUS), ends(0))
    lmdb_probe.check_in_subprocess(environment)
    assert left == []
    let_end(monkeypatch, ends(signal.SIGKILL), ends(signal.SIGBUS), ends(signal.SIGBUS))
    with pytest.raises(DamageError, match=r"while reading the file \(SIGBUS\)"):
        lmdb_probe.check_in_subprocess(environment)


def test_the_child_has_this_import_path_and_a_failed_import_is_no_passed_check(
    environment: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    (environment / "lmdb.py").write_text("raise ImportError('no C module')")
    monkeypatch.syspath_prepend(environment)
    lmdb_probe.check_in_subprocess(environment)
    assert "could not check this file (ImportError: no C module)" in caplog.text
