"""Finds and reads the files that may hold Java options. A file that cannot be read never counts as missing."""

from __future__ import annotations

import glob
import os
import stat
from collections.abc import Iterable
from pathlib import Path

from zkstore.common import decoding
from zkstore.errors import ConfigError
from zkstore.server.config import sources


def read_file(path: Path, named_at: str = "") -> str | None:
    """Return the text of a file that may hold options, or None if there is no such file. Raises ConfigError."""
    try:
        if not stat.S_ISREG(path.stat().st_mode):
            return None
        return "\n".join(decoding.lines(decoding.decode(path.read_bytes())))
    except ValueError:  # No file can have this name.
        return None
    except OSError as error:
        if not isinstance(error, PermissionError) and not os.path.lexists(path):
            return None
        label = f"{named_at}: {path}" if named_at else path
        advice = "make it readable for this user" if isinstance(error, PermissionError) else "restore it"
        raise ConfigError(
            f"{label}: cannot be read ({error.strerror}), and it may hold options that protect the server; {advice}"
        ) from None


def existing_files(names: Iterable[str], directories: list[Path]) -> list[Path]:
    """Return the files with these names or patterns. A relative name may start at any of the `directories`."""
    found: list[Path] = []
    for name in names:
        if not name or "\0" in name:
            continue
        expanded = os.path.expanduser(name)  # noqa: PTH111  # Path's method raises for an unknown user.
        for path in (directory.absolute() / expanded for directory in directories):
            if glob.has_magic(path.name) and os.path.isdir(path.parent) and not os.access(path.parent, os.R_OK):  # noqa: PTH112
                raise ConfigError(f"{path.parent}: a script reads options from it; make it readable for this user")
            found += [path] if sources.may_exist(path) else map(Path, sorted(glob.glob(str(path))))  # noqa: PTH207
    return list({os.path.realpath(path): path for path in found}.values())
