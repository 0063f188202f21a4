"""Finds the files of an Apache ZooKeeper server by their content, and notes those that it cannot read.

    dataDir/version-2/snapshot.<zxid>[.gz|.snappy]     the last zxid when the snapshot began, in hex
    dataDir/version-2/acceptedEpoch, currentEpoch      only on ensemble members
    dataLogDir/version-2/log.<zxid>                    the zxid of the first txn in the file

Apache takes any name that begins like these for a snapshot or a log, including `snapshot.1f.bak`.
"""

import os
import re
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common import file_status
from zkstore.errors import DamageError, DirectoryUnusableError
from zkstore.model.zxid import epoch_of
from zkstore.offline.apache import snappy
from zkstore.offline.apache.log_index import holds_txns, zxid_in_name
from zkstore.offline.apache.snapshot_reader import SnapshotDigest
from zkstore.offline.apache.streams import pieces
from zkstore.storage import apache_magic
from zkstore.storage.durable_files import reject_dangling_link
from zkstore.storage.log_metadata import Epochs

VERSION_DIRECTORY: Final = "version-2"
EPOCH_FILES: Final = ("acceptedEpoch", "currentEpoch")
CHANGED: Final = "the files changed while they were read"

_KINDS: Final = {apache_magic.SNAPSHOT: "snapshot", apache_magic.LOG: "log"}
_LONG: Final = re.compile(rb"[+-]?[0-9]{1,18}")  # a decimal number that fits a Java long


class Homes(NamedTuple):
    """The version-2 folders of a server's dataDir and dataLogDir. Without a dataLogDir they are the same."""

    snapshots: Path
    logs: Path


class ApacheFiles(NamedTuple):
    """The files of one server.

    Attributes:
        unread: a message for each file that cannot be opened, or that is named like a snapshot or a log but is neither.
        unopened: the files in `unread` that the system does not let this user read.
        homes: where Apache would look for the files, or None if they are not in a data directory.
        log_directory: the dataLogDir, if the user has named one apart from the dataDir.
    """

    snapshots: list[Path]
    logs: list[Path]
    unread: dict[Path, str]
    unopened: list[Path]
    homes: Homes | None
    log_directory: Path | None

    def missing_logs(self, logged_zxid: int, snapshot_zxid: int) -> str:
        """Return a message if the newest logs seem to be missing, or else "".

        `logged_zxid` is the last zxid in the logs, and `snapshot_zxid` is the zxid of the newest snapshot.
        """
        if not (self.logs or logged_zxid or any(file.name.startswith("log.") for file in self.unread)):
            what = (
                "there is no log, so any later writes are missing, unless the server is new, or was sent this snapshot"
                " and no txn since"
            )
        # A member's snapshot may be newer than its logs, because the leader may have sent it. A standalone server
        # (epoch 0) logs each txn first, so its logs must reach its snapshot.
        elif 0 < logged_zxid < snapshot_zxid and not epoch_of(snapshot_zxid):
            what = (
                f"the logs end at {logged_zxid:#x}, before the snapshot of {snapshot_zxid:#x}, so any later writes are"
                " missing"
            )
        else:
            return ""
        if self.log_directory is not None:
            return f"{self.log_directory}: {what}. Is the right volume mounted there?"
        return f"{what}. If there is a dataLogDir, give --log-directory"

    def fingerprint(self) -> dict[Path, tuple[int, int]]:
        """Return the sizes and modification times of these files, and of any snapshots and logs that have joined them.

        The result changes if a server writes to the files.
        """
        files = {*self.snapshots, *self.logs, *self.unread}
        for home in self.homes or ():
            files.update(home.glob("snapshot.*"), home.glob("log.*"))
        states = {}
        for file in files:
            with suppress(OSError):  # It has been purged, or it is in `unopened`.
                state = file.stat()
                states[file] = state.st_size, state.st_mtime_ns
        return states

    def is_unused_export(self, digest: SnapshotDigest | None) -> bool:
        """Return whether an export or a repair wrote these files, and no server has run on them since.

        `digest` is the digest in the newest snapshot. An export or a repair writes the epoch files, and one snapshot
        with the digest of its own zxid. Apache's own files differ: it keeps several snapshots, and the snapshot that it
        writes at a start has no digest until a txn is replayed.
        """
        if self.logs or self.log_directory is not None or len(self.snapshots) != 1 or digest is None:
            return False
        return digest.zxid == zxid_in_name(self.snapshots[0]) and epochs_in(self.snapshots[0].parent) is not None


def find(root: Path, log_directory: Path | None = None) -> ApacheFiles:
    """Find the files of a dataDir, or of its version-2, and of a dataLogDir. Raises OSError and StorageError."""
    return classify(root, files_in(root), None if log_directory is None else files_in(log_directory), log_directory)


def files_in(directory: Path, *, looks_below: bool = False) -> list[Path]:
    """List the files in a directory's version-2 folder, or in the directory itself if there is no such folder.

    `looks_below` adds the version-2 folders of its subdirectories.
    """
    home = directory / VERSION_DIRECTORY
    for place in (directory, home):  # Either may be a symlink to another disk.
        reject_dangling_link(place)
    entries = sorted(directory.iterdir())
    homes = [home] if home in entries else []
    # A version-2 folder that has logs is complete, so any folders further down are copies.
    if looks_below and not any(home.glob("log.*")):
        homes += directory.glob(f"*/{VERSION_DIRECTORY}")
    files = sorted(file for each in homes for file in each.iterdir()) if homes else entries
    return [file for file in files if _is_expected(file) or file_status.is_file(file)]


def classify(where: Path, files: list[Path], log_files: list[Path] | None, log_directory: Path | None) -> ApacheFiles:
    """Sort the files of `where`, and those of `log_directory`, by kind. Raises StorageError."""
    kinds, errors = _read_kinds([*files, *(log_files or ())], is_single_file=files == [where])
    unread = {
        file: f"{file} is {'neither a snapshot nor a log' if file.stat().st_size else 'empty'}, and is left out"
        for file, kind in kinds.items()
        if not kind and file not in errors and _is_expected(file) and file.name not in EPOCH_FILES
    }

    snapshots = [file for file in files if kinds[file] == "snapshot"]
    logs = [file for file in (files if log_files is None else log_files) if kinds[file] == "log"]
    for some in (snapshots, logs):
        require_one(where, {file.parent for file in some})

    homes = _homes(where, files, log_files, log_directory)
    if homes is not None and log_files is not None:  # After a change of dataLogDir, files may be in either folder.
        snapshots = [file for file in kinds if kinds[file] == "snapshot"]
        logs = [file for file in kinds if kinds[file] == "log"]
    if homes is not None and homes.snapshots == homes.logs:
        log_directory = None
    return ApacheFiles(snapshots, logs, errors | unread, list(errors), homes, log_directory)


def _read_kinds(files: list[Path], *, is_single_file: bool) -> tuple[dict[Path, str], dict[Path, str]]:
    """Return the kind of each file, and a message for each file that cannot be read."""
    kinds: dict[Path, str] = {}
    errors: dict[Path, str] = {}
    for file in files:
        try:
            kinds[file] = kind_of(file)
            is_named_as_log = file.name.startswith("log") and _is_expected(file) and not is_single_file
            if not kinds[file] and is_named_as_log and holds_txns(file):  # The log's header is damaged.
                kinds[file] = "log"
        except OSError as error:
            link = f" (a link to {file.readlink()})" if os.path.islink(file) else ""  # noqa: PTH114 - It cannot raise.
            kinds[file] = ""
            errors[file] = f"{file}{link} cannot be read: {error.strerror or error}"
    return kinds, errors


def _is_expected(file: Path) -> bool:
    """Return whether a name says that the file is Apache's. A name like `log.txt` counts only in version-2."""
    is_alike = file.parent.name == VERSION_DIRECTORY and file.name.startswith(("snapshot.", "log."))
    return is_alike or file.name in EPOCH_FILES or zxid_in_name(file) is not None


def _homes(where: Path, files: list[Path], log_files: list[Path] | None, log_directory: Path | None) -> Homes | None:
    """Return the folders in which Apache would look for these files, or None if they form no data directory."""

    def folder(some: list[Path], *prefixes: str) -> Path | None:
        """Return the folder of an Apache file whose name has one of these prefixes, tried in order, or None."""
        named = list(filter(_is_expected, some))
        return next((file.parent for prefix in prefixes for file in named if file.name.startswith(prefix)), None)

    home = folder(files, "snapshot", "currentEpoch", "log")
    is_single_file = files == [where]
    if home is None:
        return None
    # In an archive, only a version-2 folder counts as a data directory.
    if not file_status.is_dir(where) and (is_single_file or home.name != VERSION_DIRECTORY):
        return None

    if log_files is None:
        logs: Path | None = folder(files, "log") or home
    else:
        logs = folder(log_files, "log", "snapshot")
    if logs is None and log_directory is not None and file_status.is_dir(log_directory):
        logs = log_directory / VERSION_DIRECTORY
    if logs is None:
        return None
    return Homes(home, home if logs.resolve() == home.resolve() else logs)


def require_one(where: Path, places: Collection[Path]) -> None:
    """Raise DirectoryUnusableError if there is data in several places, whose histories must not be mixed."""
    if len(places) > 1:
        common = os.path.commonpath(list(places))
        names = ", ".join(sorted(str(place.relative_to(common)) for place in places)[:5])
        advice = "Name one of them" if file_status.is_dir(where) else "Unpack it, and name one of them"
        raise DirectoryUnusableError(f"there is data in {len(places)} places: {names}", where=where, advice=advice)


def kind_of(file: Path) -> str:
    """Return "snapshot", "log" or "", whether the file is compressed or not. Raises OSError."""
    if file_status.exists(file) and not file_status.is_file(file):  # Opening a pipe would block.
        raise OSError("it is no ordinary file")
    with file.open("rb") as content:
        if content.read(len(snappy.MAGIC)) == snappy.MAGIC:
            return "snapshot"
        content.seek(0)
        try:
            return _KINDS.get(next(pieces(content, file), b"")[:4], "")
        except DamageError:
            return ""


def is_lone_snapshot(file: Path) -> bool:
    """Return whether a snapshot is neither in a version-2 folder nor next to a log, and so comes without logs."""
    home = file.absolute().parent
    return home.name != VERSION_DIRECTORY and all(zxid_in_name(log) is None for log in home.glob("log.*"))


def first_line(file: Path) -> bytes | None:
    """Return the first line of an epoch file or of myid, or None if it is empty. Raises OSError."""
    with file.open("rb") as content:
        return next(iter(content.read(64).splitlines()), None)


def number_in(file: Path) -> int | None:
    """Return the number in an epoch file or in myid as Java parses it, or None if there is none. Raises OSError."""
    line = first_line(file) if file_status.is_file(file) else None
    return int(line) if line is not None and _LONG.fullmatch(line) else None


def epochs_in(home: Path) -> Epochs | None:
    """Return a member's epochs, or None if it has no epoch file. Raises OSError and DamageError."""
    files = [home / name for name in EPOCH_FILES]
    accepted, current = numbers = [number_in(file) for file in files]
    for file, number in zip(files, numbers, strict=True):
        if file_status.is_file(file) and (number is None or not 0 <= number < 1 << 32):
            text = (first_line(file) or b"").decode(errors="replace")
            raise DamageError(
                f"this should hold the number of an epoch, and holds {text[:20]!r}",
                where=file,
                advice="Put the number in it that the other servers of the ensemble have, or remove it",
            )
    return None if accepted is None and current is None else Epochs(accepted or 0, current or 0)
