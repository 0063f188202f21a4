"""Wheels with and without the C extension are complete, and their servers run."""

import re
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from tests.builds import compile_one_module_only, needs_extension
from tests.installation.packages import built, served, unpacked
from tests.installation.project import BINARY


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
