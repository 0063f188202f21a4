"""Lists the files of a data directory while its server creates, renames and removes some of them."""

import os
from pathlib import Path


def files_below(root: Path) -> list[Path]:
    """Return all files below `root`. Any of them may be gone by the time that you open it.

    `Path.rglob` would raise if a folder vanished meanwhile, as the draft of a snapshot does.
    """

    def raise_unless_gone(error: OSError) -> None:
        if not isinstance(error, FileNotFoundError) or error.filename == str(root):
            raise error

    return [Path(folder, name) for folder, _, names in os.walk(root, onerror=raise_unless_gone) for name in names]
