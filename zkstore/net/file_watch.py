"""Detects changes to files, such as certificates and user lists, that are replaced while the server runs."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

POLL_INTERVAL_S: Final = 5.0
"""How often to check the files, and so how long a change may go unnoticed."""


class FileWatch:
    """Tracks some files. A change of owner or mode counts too, since it may make a file readable at last."""

    def __init__(self, paths: Sequence[Path]) -> None:
        self._paths = paths
        self._seen = _fingerprints(paths)

    def has_changed(self) -> bool:
        """Return whether any of the files has changed since the last call."""
        seen = _fingerprints(self._paths)
        changed = seen != self._seen
        self._seen = seen
        return changed


def _fingerprints(paths: Sequence[Path]) -> list[tuple[int, ...] | None]:
    """Return each file's times, size, inode and mode, or None if it does not exist."""
    fingerprints: list[tuple[int, ...] | None] = []
    for path in paths:
        try:
            stat = path.stat()
        except OSError:
            fingerprints.append(None)
        else:
            fingerprints.append((stat.st_mtime_ns, stat.st_ctime_ns, stat.st_size, stat.st_ino, stat.st_mode))
    return fingerprints
