"""Questions about a path that raise OSError where the answer is unknown.

`Path.exists()` and its siblings return False after any error, such as a lack of rights or a bad sector. A log that
cannot be read would then count as lost, and a file that is there could be replaced.
"""

import errno
import stat
from pathlib import Path
from typing import Final

_ABSENT_CODES: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def exists(path: Path) -> bool:
    """Return whether `path` leads to anything."""
    return _mode(path) != 0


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
    try:
        return path.stat(follow_symlinks=follow_symlinks).st_mode
    except ValueError:  # No file has a NUL in its name.
        return 0
    except OSError as error:
        if error.errno in _ABSENT_CODES:
            return 0
        raise
