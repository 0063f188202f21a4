"""Gives access to earlier releases: their code, from this repository's history, and their sample data."""

import io
import os
import shutil
import subprocess
import tarfile
import tempfile
from pathlib import Path
from typing import Final

from zkstore.testing import environment

ROOT: Final = Path(__file__).parents[2]

SAMPLES: Final = ROOT / "data" / "samples" / "released"
"""This has one directory per release, named after its commit."""

RELEASES: Final = (
    "82d0f0f",
    "be0b7510",
    "735a9d00",
    "74e34755",
    "dc6ee43d",
    "c1625a32",
    "da9ba56c",
    "bb949c85",
    "d5bcaa95",
    "034d9c09",
    "3ff02fdb",
    "62caa91b",
    "9c6063c6",
)
"""The released commits, oldest first."""
_EXTENSION_PACKAGES: Final = ("native", "quick")
"""The package of the C extension. Release 735a9d00 has it under the second name."""


class NoHistoryError(LookupError):
    """The release cannot be read, because git or the repository's full history is missing."""


def code_of(release: str, kept: Path) -> Path:
    """Return the directory with a release's package. It is cached in `kept`, so that processes share its bytecode.

    Raise NoHistoryError if the commit is unavailable.
    """
    home = kept / release.replace("/", "-")
    if home.exists():
        return home
    if shutil.which("git") is None:
        raise NoHistoryError("git is not installed")
    git = subprocess.run(["git", "archive", release, "zkstore"], cwd=ROOT, capture_output=True, check=False)
    if git.returncode:
        raise NoHistoryError(f"release {release} is not in this repository's history: {git.stderr.decode().strip()}")
    draft = Path(tempfile.mkdtemp(dir=kept))
    with tarfile.open(fileobj=io.BytesIO(git.stdout)) as archive:
        archive.extractall(draft)
    try:
        draft.rename(home)
    except OSError:  # Another process unpacked it first.
        shutil.rmtree(draft)
    return home


def environment_for(code: Path) -> dict[str, str]:
    """Return an environment that imports zkstore from `code`, not the working directory, and `tools` from here."""
    found = {**environment.for_servers(), "PYTHONPATH": f"{code}{os.pathsep}{ROOT}", "PYTHONSAFEPATH": "1"}
    if not any((code / "zkstore" / name).is_dir() for name in _EXTENSION_PACKAGES):
        found.pop("ZKSTORE_COMPILED", None)  # A release without the C extension would warn of an unknown setting.
    return found
