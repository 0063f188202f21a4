"""A host takes the wheels that fit it."""

import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from packaging.tags import compatible_tags, cpython_tags

from zkstore.provisioning import wheels
from zkstore.provisioning.unpack import choose

PLATFORMS = ["manylinux_2_28_aarch64", "manylinux2014_aarch64", "linux_aarch64"]
HOST = [*cpython_tags((3, 15), ["cp315"], PLATFORMS), *compatible_tags((3, 15), "cp315", PLATFORMS)]


def write_wheel(path: Path, *modules: str, python: str = ">=3.8") -> None:
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("any.dist-info/METADATA", f"Requires-Python: {python}\n")
        for name in modules:
            archive.writestr(f"{name}.py", "def main(): print('it runs')")


@pytest.mark.parametrize(
    ("tag", "fits"),
    [
        ("py2.py3-none-any", True),
        ("py38-none-any", True),
        ("py2-none-any", False),
        ("cp315-cp315-linux_x86_64", False),
        ("cp315-abi3.abi3t-linux_aarch64", True),
        ("cp316-abi3-linux_aarch64", False),
        ("1-cp37-abi3-manylinux_2_34_aarch64.manylinux2014_aarch64", True),
        ("cp37-abi3-manylinux_2_34_aarch64", False),
    ],
)
def test_a_wheel_fits_by_python_processor_and_c_library(tmp_path: Path, tag: str, fits: bool) -> None:
    write_wheel(tmp_path / f"lmdb-1.4-{tag}.whl")
    assert bool(choose(tmp_path, HOST)[0]) is fits


def test_of_wheels_for_several_kinds_of_hosts_each_package_has_one(tmp_path: Path) -> None:
    best = ["trio-0.30-py3-none-any.whl", "zkstore-1-cp315-cp315-linux_aarch64.whl"]
    others = ["trio-0.30rc1-py3-none-any.whl", "zkstore-1-py3-none-any.whl", "zkstore-1-cp315-cp315-linux_s390x.whl"]
    foreign = "lmdb-1.4-cp37-abi3-linux_s390x.whl"
    for name in (*best, *others, foreign):
        write_wheel(tmp_path / name)
    write_wheel(tmp_path / "trio-9-py3-none-any.whl", python=">=4")
    chosen, unfit = choose(tmp_path, HOST)
    assert ([each.file_name for each in chosen], [each.file_name for each in unfit]) == (best, [foreign])


@pytest.mark.thorough
def test_a_release_outlives_the_name_python3_and_is_rebuilt_if_it_does_not_run(tmp_path: Path) -> None:
    modules = "cryptography/x509 lmdb zkstore/admin/side_services zkstore/cli/serve/program zkstore/cli/main"
    write_wheel(tmp_path / "zkstore-1-py3-none-any.whl", *modules.split())
    for name, content in wheels.unpacker().items():
        (tmp_path / name).write_bytes(content)
    for _ in range(2):
        (python := tmp_path / "python3").symlink_to(Path(sys.executable).resolve())
        unpack = [python, "-IS", tmp_path / "unpack.py", tmp_path / "releases"]
        home = Path(subprocess.check_output(unpack, text=True).strip())
        python.unlink()
        assert subprocess.check_output([home / "bin/python", "-I", home / "bin/zkstore"]) == b"it runs\n"
        next(home.rglob("lmdb.py")).unlink()
