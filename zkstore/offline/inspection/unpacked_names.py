"""Lets messages name an archive, and not the temporary folder into which it was unpacked.

A report is printed after that folder has gone, so the names are kept until the process ends.
"""

from pathlib import Path
from typing import Final

from zkstore.errors import StorageError

_ORIGINS: Final[dict[str, str]] = {}  # by temporary path, each of which has a random part


def note(temporary: Path, origin: Path) -> None:
    """Record that a temporary file or folder stands for `origin`."""
    _ORIGINS[str(temporary)] = shown(str(origin))


def shown(text: str) -> str:
    """Return the text with each temporary path replaced, as in "zk.tgz/data/version-2/log.1"."""
    for temporary, origin in reversed(list(_ORIGINS.items())):  # A file is noted after its folder.
        text = text.replace(temporary, origin)
    return text


def rename_in(error: StorageError) -> None:
    """Replace the temporary paths in an error and its notes."""
    error.message = shown(error.message)
    error.advice = error.advice and shown(error.advice)
    if error.where is not None and (where := shown(str(error.where))) != str(error.where):
        error.where = where
    error.args = (shown(str(error)),)
    if hasattr(error, "__notes__"):
        error.__notes__ = list(map(shown, error.__notes__))
