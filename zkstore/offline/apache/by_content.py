"""Finds Apache's snapshots and logs by their content, for inspection. An import goes by their names; see `layout`."""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.errors import DamageError, DirectoryUnusableError
from zkstore.offline.apache import snappy
from zkstore.offline.apache.streams import pieces

_KINDS: Final = {b"ZKSN": "snapshot", b"ZKLG": "log"}
_NAME: Final = re.compile(r"(?:snapshot|log)\.([0-9a-f]{1,15})(?:\..*)?")


class FoundFiles(NamedTuple):
    """The files of one server. `unread` has a message for each file that only has the name of a snapshot or log."""

    snapshots: list[Path]
    logs: list[Path]
    unread: list[str]


def find(where: Path, files: list[Path], log_files: list[Path] | None) -> FoundFiles:
    """Sort files by kind. The logs are among `log_files`, if given. Raises OSError and DirectoryUnusableError."""
    kinds = {
        file: kind_of(file) if zxid_in_name(file) is not None or os.access(file, os.R_OK) else ""
        for file in [*files, *(log_files or ())]
    }
    snapshots = [file for file in files if kinds[file] == "snapshot"]
    logs = [file for file in (files if log_files is None else log_files) if kinds[file] == "log"]
    for some in (snapshots, logs):
        require_one(where, {file.parent for file in some})
    unread = [
        f"{file} is {'neither a snapshot nor a log' if file.stat().st_size else 'empty'}, and is left out"
        for file, kind in kinds.items()
        if not kind and zxid_in_name(file) is not None
    ]
    return FoundFiles(snapshots, logs, unread)


def require_one(where: Path, places: Collection[Path]) -> None:
    """Raise DirectoryUnusableError if there is data in several places, whose histories must not be mixed."""
    if len(places) > 1:
        common = os.path.commonpath(list(places))
        names = ", ".join(sorted(str(place.relative_to(common)) for place in places)[:5])
        advice = "Name one of them" if where.is_dir() else "Unpack it, and name one of them"
        raise DirectoryUnusableError(f"there is data in {len(places)} places: {names}", where=where, advice=advice)


def kind_of(file: Path) -> str:
    """Return "snapshot", "log" or "", whether the file is compressed or not. Raises OSError."""
    with file.open("rb") as content:
        if content.read(len(snappy.MAGIC)) == snappy.MAGIC:
            return "snapshot"
        content.seek(0)
        try:
            return _KINDS.get(next(pieces(content, file), b"")[:4], "")
        except DamageError:
            return ""


def zxid_in_name(file: Path) -> int | None:
    """Return the zxid in a name that a server gave, or None for any other name."""
    match = _NAME.fullmatch(file.name)
    return None if match is None else int(match[1], 16)
