"""Earlier releases: their code, from this repository's history, and the archives of what they left with their users."""

from __future__ import annotations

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
"""A folder for each release, named by its commit."""

RELEASES: Final = ("82d0f0f", "be0b7510", "735a9d00")
"""Their commits, oldest first."""


class NoHistoryError(LookupError):
    """This is no clone, or not a whole one."""


def unpack(archive: tarfile.TarFile, directory: Path) -> None:
    """All that is in it. Python 3.11.2, which is Debian 12's, knows no `filter` here; later ones want one."""
    archive.extraction_filter = getattr(tarfile, "data_filter", None)
    archive.extractall(directory)


def code_of(release: str, kept: Path) -> Path:
    """The folder with the package of a release. It stays in `kept`, where its first process has it compiled for all.

    Raises NoHistoryError.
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
        unpack(archive, draft)
    try:
        draft.rename(home)
    except OSError:  # Another process has been quicker.
        shutil.rmtree(draft)
    return home


def importing(code: Path) -> dict[str, str]:
    """What has a server process run this code, and not that of the folder which it is started in; tools are today's."""
    found = {**environment.for_servers(), "PYTHONPATH": f"{code}{os.pathsep}{ROOT}", "PYTHONSAFEPATH": "1"}
    if not (code / "zkstore/native").is_dir():
        found.pop("ZKSTORE_COMPILED", None)  # This release would warn of an unknown setting.
    return found
