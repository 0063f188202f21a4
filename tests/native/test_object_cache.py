"""The build reuses a unit only if nothing that matters has changed, and a bad cache only costs time."""

import os
import sys
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event
from types import SimpleNamespace

import pytest

from tests.waiting import DEADLINE_S
from zkstore.native import build, object_cache, translation
from zkstore.native.translation import Translated

ALL = ["_unit0", "_unit1", "_extension"]


@pytest.fixture
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    assert object_cache.directory() == tmp_path / "zkstore/native"
    return tmp_path / "zkstore/native"


@dataclass
class Tools:
    """Stands for Cython and the C compiler, which here only join their input files."""

    folder: Path
    modules: dict[str, Translated]
    answers: dict[str, str] = field(default_factory=lambda: {"-E": "headers", "--version": "12"})
    compiled: list[str] = field(default_factory=list)

    def run(self, command: list[str], cwd: Path) -> str:
        last = cwd / command[-1]
        if command[0] == sys.executable:
            self.compiled.append(last.stem)
            last.with_suffix(".c").write_text(last.read_text())
        elif "-o" in command:
            last.write_text("".join((cwd / each).read_text() for each in command[:-1] if each.endswith((".c", ".o"))))
        return "".join(self.answers.get(each, "") for each in command)

    def rebuilt(self, **options: bool) -> list[str]:
        """Build in a new folder. Check the binary against one without the cache, and return the compiled units."""
        self.folder /= "next"
        right = build.build(["cc"], self.folder / "right", **options).read_bytes()
        self.compiled = []
        assert build.build(["cc"], self.folder, cache=object_cache.directory(), **options).read_bytes() == right
        return self.compiled


@pytest.fixture
def tools(tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch) -> Tools:
    tools = Tools(tmp_path, {name: Translated(f"{name} = 1\n", "cdef f()\n", set()) for name in "ab"})
    monkeypatch.setattr(build, "_run", tools.run)
    monkeypatch.setattr(translation, "compiled_modules", tools.modules.keys)
    monkeypatch.setattr(translation, "translate", tools.modules.get)
    assert tools.rebuilt() == ALL
    return tools


def test_a_changed_body_rebuilds_its_unit_and_a_changed_declaration_also_the_later_ones(tools: Tools) -> None:
    assert tools.rebuilt() == []
    tools.modules["a"] = tools.modules["a"]._replace(code="a = 2\n")
    assert tools.rebuilt() == ["_unit0"]
    tools.modules["a"] = tools.modules["a"]._replace(declarations="cdef g()\n")
    assert tools.rebuilt() == ALL


def test_other_tools_headers_or_flags_rebuild_everything(tools: Tools, monkeypatch: pytest.MonkeyPatch) -> None:
    assert tools.rebuilt(checks_overflow=True) == ALL
    for change, *arguments in (
        (monkeypatch.setitem, tools.answers, "-E", "other headers"),
        (monkeypatch.setitem, tools.answers, "--version", "13"),
        (monkeypatch.setenv, "CFLAGS", "-Dother"),
        (monkeypatch.setattr, sys, "version", f"{sys.version} "),
        (monkeypatch.setattr, build, "cython_version", lambda: "other"),
    ):
        change(*arguments)
        assert tools.rebuilt() == ALL, arguments


@pytest.mark.parametrize("damage", ["empty", "cut", "swapped", "writable"])
def test_an_entry_that_cannot_be_trusted_is_built_again_once(tools: Tools, cache: Path, damage: str) -> None:
    entry, other, _ = cache.iterdir()
    content = entry.read_bytes()
    entry.write_bytes({"empty": b"", "cut": content[:-1], "swapped": other.read_bytes()}.get(damage, content))
    entry.chmod(0o666 if damage == "writable" else 0o600)
    assert len(tools.rebuilt()) == 1
    assert tools.rebuilt() == []


def test_a_cache_that_cannot_be_written_does_no_harm(
    tools: Tools, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for entry in list(cache.iterdir()):
        entry.unlink()
        entry.mkdir()
    assert tools.rebuilt() == ALL
    monkeypatch.setenv("XDG_CACHE_HOME", os.devnull)
    assert tools.rebuilt() == ALL


def test_only_a_private_directory_is_used(cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert cache.stat().st_mode & 0o777 == 0o700
    cache.chmod(0o770)
    assert object_cache.directory() is None
    cache.chmod(0o700)
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    assert object_cache.directory() is None


def test_the_least_recently_used_entry_makes_room(cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(object_cache, "BYTES_MAX", 2_500)
    for time_s, name in enumerate("ab"):
        object_cache.write(cache / name, bytes(1_000))
        os.utime(cache / name, (time_s, time_s))
    assert object_cache.read(cache / "a") == bytes(1_000)
    object_cache.write(cache / "c", bytes(1_000))
    assert {each.name for each in cache.iterdir()} == {"a", "c"}


def test_the_build_prints_while_the_compiler_works(tools: Tools, monkeypatch: pytest.MonkeyPatch) -> None:
    lines, has_printed = [], Event()

    def run(command: list[str], cwd: Path) -> str:
        assert "-o" not in command or has_printed.wait(DEADLINE_S)
        return tools.run(command, cwd)

    with monkeypatch.context() as patch:
        patch.setattr(build, "_run", run)
        patch.setattr(build, "PROGRESS_INTERVAL_S", 0.001)
        patch.setattr(sys, "stderr", SimpleNamespace(write=lambda line: (lines.append(line), has_printed.set())))
        build.build(["cc"], tools.folder)
    assert [lines[0], lines[-1]] == [f"building the C extension: {done} of 3 parts done\n" for done in (0, 3)]
