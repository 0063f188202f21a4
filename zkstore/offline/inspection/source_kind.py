"""Detects whether a path is a data directory, a tree image or a backup, and explains common mistakes."""

import codecs
import re
from enum import Enum, auto
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common import file_status
from zkstore.common.abridging import first_few
from zkstore.errors import DirectoryUnusableError, StorageError
from zkstore.offline.inspection import backup_format
from zkstore.storage import apache_magic
from zkstore.storage.directory import DataDirectory, has_apache_data, locate
from zkstore.storage.durable_files import reject_dangling_link

_APACHE_FILES: Final = {
    apache_magic.SNAPSHOT: "a snapshot of an Apache ZooKeeper server",
    apache_magic.LOG: "a log of an Apache ZooKeeper server",
}
_ARCHIVES: Final = {
    b"\x1f\x8b": "a gzip archive",
    b"\x28\xb5\x2f\xfd": "a zstd archive",
    b"PK\x03\x04": "a zip archive",
    b"BZh": "a bzip2 archive",
    b"\xfd7zXZ": "an xz archive",
    b"7z\xbc\xaf": "a 7-Zip archive",
}
_TAR: Final = b"ustar"
_TAR_AT: Final = 257
# The start of an export in JSON lines: {"format": "zkstore tree"
_EXPORT: Final = re.compile(rb'\s*\{\s*"format"\s*:\s*"zkstore tree"')
_APACHE_NAME: Final = re.compile(r"(snapshot|log)\.[0-9a-f]+\b")  # as in log.1f or snapshot.1e.gz
_HEAD_BYTES: Final = 512
_UNINITIALISED_NAMES: Final = frozenset({"lock", "log", "opening", "myid"})
_IMPORT_ADVICE: Final = (
    "Look at it with `zkstore inspect`, bring a subtree back from it with `zkstore restore --subtree`,"
    " or make a data directory of it with `zkstore import`"
)
_PATH_ADVICE: Final = "Name a data directory, one of its snapshots, or a backup"
_ZNODE_ADVICE: Final = (
    f"{_PATH_ADVICE}. If this is a znode, name its tree first, as in `zkstore inspect HOST:PORT tree /PATH` or"
    " `zkstore diff FILE HOST:PORT --path /PATH`"
)


class SourceKind(Enum):
    """What a path may turn out to be. Only `any_source` looks for Apache's files; here they are unusable."""

    DIRECTORY = auto()
    IMAGE = auto()
    BACKUP = auto()
    APACHE = auto()
    UNUSABLE = auto()


class Identity(NamedTuple):
    """What a source is, and where.

    Attributes:
        path, log_directory: what was identified.
        root: the source itself. It differs from `path` if that names a file within the source.
        is_own: whether the user has named zkstore's own files, which are opened where they are, without unpacking.
        reason: why the source is unusable.
    """

    kind: SourceKind
    path: Path
    log_directory: Path | None
    root: Path
    is_own: bool = False
    reason: StorageError | None = None

    def as_unusable(self, reason: StorageError) -> Identity:
        """Return the identity of the same path, which cannot be used for this reason."""
        return self._replace(kind=SourceKind.UNUSABLE, is_own=False, reason=reason)


_Found = tuple[SourceKind, Path] | DirectoryUnusableError
"""A kind and a root, or why there are none."""


def identify(path: Path, log_directory: Path | None = None) -> Identity:
    """Return what `path` is, judging by names and first bytes."""
    try:
        reject_dangling_link(path)
        found = _directory(path, log_directory) if file_status.is_dir(path) else _file(path)
    except DirectoryUnusableError as error:
        found = error
    except OSError as error:
        found = _unusable(path, f"cannot be read: {error.strerror}", "Check its owner and mode")
        found.__cause__ = error
    if isinstance(found, DirectoryUnusableError):
        return Identity(SourceKind.UNUSABLE, path, log_directory, root=path, reason=found)
    kind, root = found
    return Identity(kind, path, log_directory, root, is_own=True)


def _directory(path: Path, log_directory: Path | None) -> _Found:
    names = {entry.name for entry in path.iterdir()}
    layout = locate(path, log_directory)
    if "format" in names or _has_environment(layout) or any(layout.snapshots.glob("*/data.mdb")):
        return SourceKind.DIRECTORY, path
    if "data.mdb" in names:
        if "generation" in names:  # Of the LMDB folders, only the log has this file.
            return _unusable(
                path, "this is the log of a data directory", f"Name the directory itself: {path.absolute().parent}"
            )
        return SourceKind.IMAGE, path
    if has_apache_data(path):
        return _unusable(
            path, "this directory holds the data of an Apache ZooKeeper server (version-2/)", _IMPORT_ADVICE
        )
    if any(_APACHE_NAME.match(name) for name in names):
        return _unusable(path, "this directory holds snapshots and logs of an Apache ZooKeeper server", _IMPORT_ADVICE)
    if path.name == "snapshots" and _has_environment(locate(path.absolute().parent)):
        return _unusable(
            path, "these are the snapshots of a data directory", "Name one of them, or the directory itself"
        )
    if not names:
        return _unusable(path, "this directory is empty", _PATH_ADVICE)
    if "lock" in names and names <= _UNINITIALISED_NAMES:
        return _unusable(
            path, "a server only began to make a data directory here: there is nothing in it yet", _PATH_ADVICE
        )
    if backups := [path / name for name in sorted(names) if name.endswith(".zkb") and file_status.is_file(path / name)]:
        last = max(backups, key=lambda file: file.stat().st_mtime_ns)
        advice = f"Name one of them; `ls -lt` lists them, and the last one written is {last}"
        return _unusable(path, "this is not a data directory, but it holds backups", advice)
    shown = first_few(sorted(names), 3)
    return _unusable(path, f"this is not a data directory; it holds {shown}", _PATH_ADVICE)


def _file(path: Path) -> _Found:
    if not file_status.exists(path):
        near = next((parent for parent in path.absolute().parents if file_status.is_dir(parent)), Path("/"))
        advice = f"There is {near}, though. {_PATH_ADVICE}" if near != Path("/") else _ZNODE_ADVICE
        return _unusable(path, "there is no such file or directory", advice)
    if not file_status.is_file(path):
        return _unusable(path, "this is neither a directory nor an ordinary file", _PATH_ADVICE)
    with path.open("rb") as content:
        head = content.read(_HEAD_BYTES)
    if head.startswith(backup_format.NAME):
        return SourceKind.BACKUP, path
    if path.name == "data.mdb":
        return _directory(path.absolute().parent, None)
    if path.name == "format" and _has_environment(locate(path.absolute().parent)):
        return SourceKind.DIRECTORY, path.absolute().parent
    if what := apache_file(head):
        return _unusable(path, f"this is {what}", _IMPORT_ADVICE)
    if what := archive(head):
        return _unusable(path, f"this is {what}", "Unpack it first")
    if _EXPORT.match(head.removeprefix(codecs.BOM_UTF8)):
        return _unusable(path, "this is a tree in JSON lines", "Make a data directory of it with `zkstore import`")
    if not head:
        return _unusable(path, "this file is empty", _PATH_ADVICE)
    what = "a text file" if head.isascii() and b"\0" not in head else "a file of another program"
    return _unusable(path, f"this is {what}", _PATH_ADVICE)


def apache_file(head: bytes) -> str:
    """Describe the kind of Apache file that starts with these bytes, or return ""."""
    return next((what for magic, what in _APACHE_FILES.items() if head.startswith(magic)), "")


def archive(head: bytes) -> str:
    """Describe the kind of archive that starts with these bytes, or return ""."""
    if head[_TAR_AT:].startswith(_TAR):
        return "a tar archive"
    return next((what for magic, what in _ARCHIVES.items() if head.startswith(magic)), "")


def _has_environment(layout: DataDirectory) -> bool:
    """Return whether the LMDB file of the log or of the tree exists."""
    return any(file_status.exists(place / "data.mdb") for place in (layout.log, layout.tree))


def _unusable(path: Path, what: str, advice: str) -> DirectoryUnusableError:
    return DirectoryUnusableError(what, where=path, advice=advice)
