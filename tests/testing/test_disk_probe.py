"""A crash test tells a failing disk from a fault of the server."""

import errno
import os
from pathlib import Path

import pytest

from zkstore.common import system
from zkstore.testing.crash_test import disk


@pytest.mark.trio
async def test_a_disk_that_fails_only_at_a_sync_is_unfit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    assert await disk.probe(tmp_path) == ""
    monkeypatch.setattr(system, "sync_data", fail)
    assert await disk.probe(tmp_path) == f"the disk is unfit ({os.strerror(errno.EIO)})"
