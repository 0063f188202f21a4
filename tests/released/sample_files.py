"""Lists and unpacks the samples of the releases."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path
from typing import Any

import pytest

from tools.harness import old_releases

RELEASED = [old_releases.SAMPLES / release for release in old_releases.RELEASES]
every_release = pytest.mark.parametrize("release", RELEASED, ids=lambda path: path.name)


def unpacked(release: Path, name: str, home: Path) -> tuple[Path, dict[str, Any]]:
    """Return an unpacked data directory, and what clients saw in it."""
    with tarfile.open(release / f"{name}.tar.gz") as archive:
        old_releases.unpack(archive, home)
    return home / name, json.loads((release / f"{name}.json").read_text())
