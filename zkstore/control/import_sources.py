"""Detects what a user has named as the source of an import, and explains common mistakes."""

from enum import Enum, auto
from pathlib import Path
from typing import Final

from zkstore.common import file_status
from zkstore.errors import ConfigError, StorageError
from zkstore.offline.apache import layout, snappy
from zkstore.offline.backup import compressed_files
from zkstore.offline.inspection import source_kind
from zkstore.offline.inspection.backup_file import MAGIC
from zkstore.server.config import settings, sources
from zkstore.server.config.value_parsers import directory
from zkstore.storage import apache_magic
from zkstore.storage.durable_files import reject_dangling_link, to_storage_error

_SUFFIXES: Final = frozenset({".cfg", ".conf", ".properties", ".toml"})
_HEAD_BYTES: Final = 4096
_BEFORE_TEXT: Final = b"\xef\xbb\xbf\xff\xfe \t\r\n"
"""Whitespace and byte-order marks."""


class ImportKind(Enum):
    """An Apache server's directory, a snapshot that no txn logs follow, or JSON lines."""

    DIRECTORY = auto()
    SNAPSHOT = auto()
    LINES = auto()


def detect(path: Path) -> tuple[ImportKind, Path, Path | None]:
    """Return the kind of source, its path, and its dataLogDir. For a config file, return the directories it names.

    Raises StorageError if `path` does not exist, or is a kind of file that users often name by mistake.
    """
    reject_dangling_link(path)
    if not file_status.exists(path):
        raise StorageError(
            "there is no such file or directory",
            where=path,
            advice="Name the dataDir of an Apache ZooKeeper server, its zoo.cfg, or a tree in JSON lines",
        )
    # A pipe can be read only once, so take it for JSON lines without looking into it.
    if not file_status.is_file(path):
        return ImportKind.DIRECTORY if file_status.is_dir(path) else ImportKind.LINES, path, None

    try:
        with compressed_files.opened(path) as content:
            head = content.peek()[:_HEAD_BYTES]
    except OSError as error:
        raise to_storage_error(error, path) from error
    if head.startswith((apache_magic.SNAPSHOT, snappy.MAGIC)) and layout.is_lone_snapshot(path):
        return ImportKind.SNAPSHOT, path, None
    _reject_other_formats(path, head)

    text = head.replace(b"\0", b"")  # The file may be UTF-16.
    is_json = text.lstrip(_BEFORE_TEXT).startswith((b"{", b"["))  # An export's data may contain "dataDir", too.
    if path.suffix.lower() in _SUFFIXES or (b"dataDir" in text and not is_json):
        return ImportKind.DIRECTORY, *_directories_of(path)
    return ImportKind.LINES, path, None


def _directories_of(path: Path) -> tuple[Path, Path | None]:
    """Return the dataDir and the dataLogDir of a configuration file."""
    directories = {}
    try:
        for given in sources.from_file(path):
            setting = settings.find(given.key)
            if setting is None or setting.parse is not directory:
                continue
            try:
                directories[setting.field] = _resolve_relative(directory(given.value), path)
            except ValueError as error:
                raise StorageError(f"{given.label}={given.value}: give {error}") from error
    except ConfigError as error:
        raise StorageError(str(error)) from error
    if "data_dir" not in directories:
        raise StorageError("this file names no dataDir", where=path, advice="Name the directory itself")
    return directories["data_dir"], directories.get("data_log_dir")


def _resolve_relative(named: Path, path: Path) -> Path:
    """Look for a relative path in the working directory, and then beside the configuration file at `path`.

    The server may have been started in that file's directory.
    """
    beside = path.absolute().parent / named
    return beside if not file_status.exists(named) and file_status.exists(beside) else named


def _reject_other_formats(path: Path, head: bytes) -> None:
    if head.startswith(MAGIC):
        raise StorageError("this is a backup of zkstore", where=path, advice="Restore it with `zkstore restore`")
    if source_kind.apache_file(head):
        raise StorageError(
            "this is one file of an Apache ZooKeeper server, and all of them are needed",
            where=path,
            advice="Name its dataDir, the directory with version-2/ in it",
        )
    if what := source_kind.archive(head):
        raise StorageError(f"this is {what}", where=path, advice="Unpack it, and name the dataDir that is in it")
