"""Finds the cgroups of a process, such as a container's or a systemd unit's."""

import os
import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath


def memory_hierarchies(process: Path) -> Iterator[tuple[bool, list[Path]]]:
    """For each mounted hierarchy that may limit memory, yield whether it is of cgroup v2, and its directories.

    These are the directories of the process's own group and of its ancestors, in that order.
    """
    try:
        # A group is "ID:CONTROLLERS:PATH". A mount is "ID PARENT DEVICE ROOT PLACE ... - TYPE SOURCE OPTIONS".
        groups = [line.split(":", 2) for line in _lines(process / "cgroup")]
        mounts = [line.partition(" - ") for line in _lines(process / "mountinfo")]
    except OSError:
        return

    for mount, _, filesystem in mounts:
        kind, _, options = filesystem.split(" ", 2)
        if kind == "cgroup2":
            own = [group for _, controllers, group in groups if not controllers]
        elif kind == "cgroup" and "memory" in options.split(","):
            own = [group for _, controllers, group in groups if "memory" in controllers.split(",")]
        else:
            continue

        _, _, _, root, place, *_ = map(_unescaped, mount.split(" "))
        for group in own:
            yield kind == "cgroup2", list(_cgroup_folders(group, root, Path(place)))


def _cgroup_folders(group: str, root: str, place: Path) -> Iterator[Path]:
    """Yield the directories of a cgroup and of its ancestors. The groups below `root` are mounted at `place`.

    A container sees only its own group, at `place`, whatever the group's name is on the host.
    """
    named = PurePosixPath(group)
    if named.is_relative_to(root) and ".." not in named.parts:
        folder = place / named.relative_to(root)
        while folder != place:
            yield folder
            folder = folder.parent
    yield place


def _lines(file: Path) -> list[str]:
    return os.fsdecode(file.read_bytes()).split("\n")[:-1]


def _unescaped(field: str) -> str:
    """Decode a path from mountinfo, which escapes whitespace as octal numbers."""
    return re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), field)
