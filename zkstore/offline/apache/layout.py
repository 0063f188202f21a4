"""Finds the files in the data directory of an Apache ZooKeeper server.

    dataDir/version-2/snapshot.<zxid>[.gz|.snappy]     the last zxid when the snapshot began, in hex
    dataDir/version-2/acceptedEpoch, currentEpoch      only on ensemble members
    dataLogDir/version-2/log.<zxid>                    the zxid of the first txn in the file

Operators often gzip old logs, so `log.<zxid>.gz` is read too. Apache accepts any name with these prefixes, including
`snapshot.1f.bak`. Here a name must match exactly, and other names are reported.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.errors import DamageError, DirectoryUnusableError
from zkstore.storage.durable_files import reject_dangling_link, to_storage_error

VERSION_DIRECTORY: Final = "version-2"

_CONFIGURATIONS: Final = ("zoo.cfg", "zookeeper.properties")

_SNAPSHOT: Final = re.compile(r"snapshot\.([0-9a-f]{1,16})(\.gz|\.snappy)?")
_LOG: Final = re.compile(r"log\.([0-9a-f]{1,16})(\.gz)?")
_DATA_PREFIX: Final = re.compile(r"(?:snapshot|log)\..+")
_OTHER_VERSION: Final = re.compile(r"version-[0-9]+")
_EPOCH: Final = re.compile(r"[0-9]{1,10}")


class ApacheFile(NamedTuple):
    """A snapshot or a log file: the zxid in its name, and its path."""

    zxid: int
    path: Path


class ApacheFiles(NamedTuple):
    """The files of one Apache server.

    Attributes:
        snapshots, logs: oldest first.
        accepted_epoch, current_epoch: None if the file does not exist, as on a standalone server.
        has_server_id: whether there is a `myid` file.
        unread: files that are ignored, because only the prefix of their name matches.
    """

    snapshots: list[ApacheFile]
    logs: list[ApacheFile]
    accepted_epoch: int | None
    current_epoch: int | None
    has_server_id: bool
    unread: list[str]

    def fingerprint(self) -> list[tuple[Path, int, int]]:
        """Return the files' sizes and modification times, which change if a server writes to them."""
        try:
            states = [(file.path, file.path.stat()) for file in [*self.snapshots, *self.logs]]
        except OSError as error:
            raise to_storage_error(error, Path(error.filename or ".")) from error
        return [(path, state.st_size, state.st_mtime_ns) for path, state in states]


def find(root: Path, log_directory: Path | None = None) -> ApacheFiles:
    """Find the files in `root`, a dataDir or its version-2. The logs are in `log_directory`, if that is given.

    Raises DirectoryUnusableError if there is nothing to read, and DamageError for a corrupt epoch file.
    """
    if not root.is_dir() and not root.is_symlink():
        raise DirectoryUnusableError(
            "there is no such directory", where=root, advice="Name the dataDir of an Apache ZooKeeper server"
        )
    home = _version_directory(root)
    log_home = home if log_directory is None else _version_directory(log_directory)
    try:
        snapshots = _matching(home, _SNAPSHOT)
        logs = _matching(log_home, _LOG)
    except OSError as error:
        raise DirectoryUnusableError(
            f"cannot be read: {error.strerror or error}",
            where=error.filename or root,
            advice="Run this as a user who may read the server's files",
        ) from error
    if not snapshots and not logs and (root / "format").is_file():
        raise DirectoryUnusableError(
            "this is a data directory of zkstore already", where=root, advice="Start it as it is: `zkstore serve`"
        )
    if not snapshots and not logs:
        configuration = next((name for name in _CONFIGURATIONS if (root / name).is_file()), "")
        raise DirectoryUnusableError(
            "this is not the data directory of an Apache ZooKeeper server: no snapshot.* and no log.* in it",
            where=root,
            advice=f"Name the {configuration} in it, which says where the data is"
            if configuration
            else f"Name its dataDir, the directory with {VERSION_DIRECTORY}/ in it",
        )
    return ApacheFiles(
        snapshots,
        logs,
        epoch_in(home / "acceptedEpoch"),
        epoch_in(home / "currentEpoch"),
        (home.parent / "myid").is_file(),
        _unread([*snapshots, *logs], {home, log_home}),
    )


def is_lone_snapshot(file: Path) -> bool:
    """Return whether a snapshot is outside any server's directory, or a copy of one, so that no logs follow it."""
    home = file.absolute().parent
    return home.name != VERSION_DIRECTORY and not any(_LOG.fullmatch(entry.name) for entry in home.glob("log.*"))


def _version_directory(root: Path) -> Path:
    home = root / VERSION_DIRECTORY
    for place in (root, home):  # Either may be a symlink to another disk.
        reject_dangling_link(place)
    if home.is_dir():
        return home
    if not root.is_dir():
        raise DirectoryUnusableError(
            "there is no such directory", where=root, advice="Name the dataLogDir of the Apache ZooKeeper server"
        )
    strays = sorted(entry.name for entry in root.iterdir() if _OTHER_VERSION.fullmatch(entry.name))
    if strays:
        raise DirectoryUnusableError(
            f"the files are in {', '.join(strays)}/; only {VERSION_DIRECTORY}/ is known, which Apache ZooKeeper 3.0 to"
            " 3.9 write",
            where=root,
            advice="Use files from ZooKeeper 3.9 or earlier, or a newer zkstore",
        )
    return root


def _matching(home: Path, pattern: re.Pattern[str]) -> list[ApacheFile]:
    """Return one file per zxid, sorted. An uncompressed file is preferred to its compressed copy."""
    by_zxid: dict[int, ApacheFile] = {}
    for entry in sorted(home.iterdir()):
        match = pattern.fullmatch(entry.name)
        if match is not None and int(match[1], 16) >> 63 == 0:
            by_zxid.setdefault(int(match[1], 16), ApacheFile(int(match[1], 16), entry))
    return sorted(by_zxid.values())


def _unread(read: list[ApacheFile], homes: set[Path]) -> list[str]:
    names = {entry.name for home in homes for entry in home.iterdir() if _DATA_PREFIX.fullmatch(entry.name)}
    twice = {f"{file.path.name}{suffix}" for file in read for suffix in (".gz", ".snappy")}
    return sorted(names - {file.path.name for file in read} - twice)


def epoch_in(path: Path) -> int | None:
    """Read an epoch file, or return None if there is none. Raises StorageError."""
    try:
        text = path.read_text(errors="replace").strip()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise to_storage_error(error, path) from error
    if not _EPOCH.fullmatch(text):
        raise DamageError(
            f"this should hold the number of an epoch, and holds {text[:20]!r}",
            where=path,
            advice="Put the number in it that the other servers of the ensemble have, or remove it",
        )
    return int(text)
