"""What a child process that looks at a file proves by its end, and what it does not."""

from __future__ import annotations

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


def ends(number: int, said: str = "", begun: str = "begun\n") -> subprocess.CompletedProcess[str]:
    return subprocess.CompletedProcess([], -number, begun, said)


def let_end(monkeypatch: pytest.MonkeyPatch, *ends: subprocess.CompletedProcess[str] | OSError) -> list[Any]:
    """The children end like that, one after the other; what is left over is for those that were not needed."""
    left = list(ends)

    def run(*arguments: object, **settings: object) -> subprocess.CompletedProcess[str]:
        end = left.pop(0)
        if isinstance(end, OSError):
            raise end
        return end

    monkeypatch.setattr(subprocess, "run", run)
    return left


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM, signal.SIGINT, signal.SIGXCPU])
def test_a_child_that_was_ended_from_outside_has_found_nothing(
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
def test_nor_has_one_that_got_no_memory(
    environment: Path, monkeypatch: pytest.MonkeyPatch, end: subprocess.CompletedProcess[str] | OSError
) -> None:
    let_end(monkeypatch, *[end] * 4)
    lmdb_probe.check_in_subprocess(environment)


def test_one_fault_is_no_proof_and_the_same_again_is(environment: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    left = let_end(monkeypatch, ends(signal.SIGBUS), ends(0))
    lmdb_probe.check_in_subprocess(environment)
    assert left == []
    let_end(monkeypatch, ends(signal.SIGKILL), ends(signal.SIGBUS), ends(signal.SIGBUS))
    with pytest.raises(DamageError, match=r"while reading the file \(SIGBUS\)"):
        lmdb_probe.check_in_subprocess(environment)
