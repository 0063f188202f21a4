"""Questions about a path that raise OSError where the answer is unknown.

`Path.exists()` and its siblings return False after any error, such as a lack of rights or a bad sector. A log that
cannot be read would then count as lost, and a file that is there could be replaced.
"""

import errno
import os
import stat
from pathlib import Path
from typing import Final

_ABSENT_CODES: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def exists(path: Path) -> bool:
    """Return whether `path` leads to anything."""
    return _status(path) is not None


def size_bytes(path: Path) -> int:
    """Return the size of what `path` leads to, or 0 if it is absent."""
    status = _status(path)
    return 0 if status is None else status.st_size


def is_dir(path: Path) -> bool:
    """Return whether `path` leads to a directory."""
    return stat.S_ISDIR(_mode(path))


def is_file(path: Path) -> bool:
    """Return whether `path` leads to a regular file."""
    return stat.S_ISREG(_mode(path))


def is_symlink(path: Path) -> bool:
    """Return whether `path` itself is a symbolic link."""
    return stat.S_ISLNK(_mode(path, follow_symlinks=False))


def _mode(path: Path, *, follow_symlinks: bool = True) -> int:
    """Return the mode of `path`, or 0 if it is certainly absent."""
    status = _status(path, follow_symlinks=follow_symlinks)
    return 0 if status is None else status.st_mode


def _status(path: Path, *, follow_symlinks: bool = True) -> os.stat_result | None:
    """Return the status of `path`, or None if it is certainly absent."""
    try:
        return path.stat(follow_symlinks=follow_symlinks)
    except ValueError:  # No file has a NUL in its name.
        return None
    except OSError as error:
        if error.errno in _ABSENT_CODES:
            return None
        raise
