"""Small private file systems that a test can fill up."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest


@contextmanager
def small_disk(directory: Path, megabytes: int) -> Iterator[Path]:
    """Mount a tmpfs below `directory`, or skip the test if this user may not mount one."""
    options = ["-t", "tmpfs", "-o", f"size={megabytes}m", "zkstore-test"]
    with _mounted(directory, options) as path:
        yield path


@contextmanager
def disk_of(directory: Path, kind: str, megabytes: int) -> Iterator[Path]:
    """Mount a file system of type `kind` from an image file, or skip the test if this machine cannot."""
    image = directory / f"{kind}.img"
    with image.open("wb") as file:
        file.truncate(megabytes << 20)
    try:
        made = subprocess.run([f"mkfs.{kind}", "-q", str(image)], capture_output=True, text=True, check=False)
    except FileNotFoundError:
        pytest.skip(f"there is no mkfs.{kind}")
    assert made.returncode == 0, made.stderr
    with _mounted(directory, ["-o", "loop", str(image)]) as path:
        yield path


def fill(disk: Path) -> Path:
    """Write to a disk until it reports that it is full. Return the file to remove in order to free the space."""
    assert disk.is_mount(), "it is somebody's own disk"
    ballast = disk / "ballast"
    with ballast.open("wb", buffering=0) as file:
        size = 1 << 20
        while size:
            try:
                file.write(bytes(size))
            except OSError:
                size //= 2
        os.fsync(file.fileno())
    return ballast


@contextmanager
def _mounted(directory: Path, options: list[str]) -> Iterator[Path]:
    path = directory / "small-disk"
    path.mkdir()
    command = ["mount", *options, str(path)]
    try:
        mount = subprocess.run(command, capture_output=True, check=False)
    except FileNotFoundError:
        pytest.skip("there is no mount command")
    if mount.returncode != 0:
        pytest.skip("this user may not mount a small disk")
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", str(path)], check=True)
