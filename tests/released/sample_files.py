"""Lists and unpacks the samples of the releases."""

import json
import tarfile
from pathlib import Path
from typing import Any

import pytest

from tools.harness import old_releases

RELEASED = [old_releases.SAMPLES / release for release in old_releases.RELEASES]
# The quick tests take the first and the last release. The gate for each change takes all.
_IN_BETWEEN = [pytest.param(release, marks=pytest.mark.thorough) for release in RELEASED[1:-1]]
every_release = pytest.mark.parametrize(
    "release", [RELEASED[0], *_IN_BETWEEN, RELEASED[-1]], ids=lambda path: path.name
)


def unpacked(release: Path, name: str, home: Path) -> tuple[Path, dict[str, Any]]:
    """Return an unpacked data directory, and what clients saw in it."""
    with tarfile.open(release / f"{name}.tar.gz") as archive:
        archive.extractall(home)
    return home / name, json.loads((release / f"{name}.json").read_text())
