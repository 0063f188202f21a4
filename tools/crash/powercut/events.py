"""The events of a recording: file changes, syncs, and markers of what was acknowledged when.

Files and directories are identified by `node` numbers, which survive a rename. Node 0 is the recorded directory.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgpack

ROOT: Final = 0


class Write(NamedTuple):
    """A write at an offset. `is_durable` means that the descriptor was opened with O_DSYNC."""

    node: int
    offset: int
    data: bytes
    is_durable: bool


class Resize(NamedTuple):
    """A file was truncated, or extended with a hole."""

    node: int
    size: int


class Sync(NamedTuple):
    """fsync or fdatasync returned, so a file's content and size, or a directory's entries, are durable."""

    node: int


class Create(NamedTuple):
    """A new file or directory, or a hard link to a known node."""

    parent: int
    name: str
    node: int
    is_directory: bool


class Rename(NamedTuple):
    """An entry was renamed, possibly into another directory, replacing any entry with the new name."""

    parent: int
    name: str
    new_parent: int
    new_name: str


class Remove(NamedTuple):
    """A file or an empty directory was removed."""

    parent: int
    name: str


class Mapped(NamedTuple):
    """A file was mapped for shared writing, so its content after a power cut is unknown."""

    node: int


class Marker(NamedTuple):
    """A point that changes what recovery must find. `markers` lists the kinds."""

    kind: str
    value: Any


type Event = Write | Resize | Sync | Create | Rename | Remove | Mapped | Marker

_KINDS: Final[tuple[type[Any], ...]] = (Write, Resize, Sync, Create, Rename, Remove, Mapped, Marker)


class File(NamedTuple):
    """A file or directory that was durable when the recording started."""

    parent: int
    name: str
    node: int
    content: bytes | None
    """None for a directory."""


@dataclass(slots=True)
class Recording:
    """One recording. `about` identifies it, and holds the options for opening the store."""

    about: dict[str, Any]
    before: list[File]
    events: list[Event]

    def save(self, path: Path) -> None:
        """Write the recording to a file."""
        events = [(_KINDS.index(type(event)), *event) for event in self.events]
        path.write_bytes(msgpack.packb((self.about, [tuple(file) for file in self.before], events)))

    @classmethod
    def load(cls, path: Path) -> Recording:
        """Read a file that `save` wrote. Raise OSError, or ValueError if it is not a recording."""
        about, before, events = msgpack.unpackb(path.read_bytes(), strict_map_key=False, use_list=False)
        return cls(about, [File(*fields) for fields in before], [_KINDS[kind](*fields) for kind, *fields in events])
