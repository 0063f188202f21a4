"""Keeps disk images in memory where possible. On a disk, nearly all the time would go to syncs."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

MEMORY = Path("/dev/shm")


@pytest.fixture
def tmp_path() -> Iterator[Path]:
    """A temporary directory, in memory if possible."""
    with tempfile.TemporaryDirectory(prefix="zkstore-power-", dir=MEMORY if MEMORY.is_dir() else None) as path:
        yield Path(path)
