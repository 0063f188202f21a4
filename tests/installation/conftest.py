"""Fixtures that stand for the machine on which zkstore is installed."""

import shutil
import sysconfig
from pathlib import Path

import pytest

from tests.installation.project import ROOT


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


@pytest.fixture
def idle_compiler(machine: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A machine with headers, and a compiler that accepts everything and writes nothing."""
    monkeypatch.chdir(machine)
    Path("Python.h").touch()
    Path("gcc").touch(0o755)
    Path("gcc").write_text("#!/bin/sh")


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A copy of what is needed to install, with the extension if that is built."""
    shutil.copytree(ROOT / "zkstore", tmp_path / "checkout/zkstore")
    for name in ("pyproject.toml", "README.md"):
        shutil.copy(ROOT / name, tmp_path / "checkout")
    return tmp_path / "checkout"
