"""`python -m tools build-release`."""

import sys
from pathlib import Path

import pytest

from tools.release.distributions import find_pythons, main


def test_a_stub_on_the_path_is_ignored_unless_it_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    (tmp_path / "python3.16").touch(0o755)
    (tmp_path / "python3.16").write_text("#!/bin/sh\necho not installed; exit 127")
    assert list(find_pythons([]).values()) == [sys.executable]
    for name, said in {"python3.16": "not installed", "python3.17": "there is no program python3.17"}.items():
        assert main([name, f"--output={tmp_path}/dist"]) == 1
        assert said in capsys.readouterr().err


def test_a_release_is_not_mixed_with_older_files(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "old.whl").touch()
    assert main([f"--output={tmp_path}"]) == 1
    assert "is not empty" in capsys.readouterr().err


@pytest.mark.long
def test_only_a_wheel_with_the_optimized_extension_is_released(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    pytest.importorskip("auditwheel", reason="needs the extra `release`")
    arguments = [sys.executable, f"--output={tmp_path}"]
    monkeypatch.setenv("CC", "false")
    assert main(arguments) == 1
    assert "cannot make the optimized build of its C extension: false failed" in capsys.readouterr().err
    monkeypatch.delenv("CC")
    assert main(arguments) == 0
    wheel, sdist, client = sorted(path.name for path in tmp_path.iterdir())
    assert client.startswith("zkstore_client-") and client.endswith("-none-any.whl")
    assert "manylinux_2_28" in wheel
    assert sdist.endswith(".tar.gz")
