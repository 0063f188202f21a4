"""The data directory: its layout, and whether a directory is one of zkstore's.

    format          says that this is a data directory, in which format, and which log belongs to it
    log/            LMDB: the log, and its journal; under the log directory, where a separate one is set
    tree/           LMDB: the checkpoint; while a new one is being synced, also the way back to the one before
    tree.incoming/  a checkpoint that is being received or restored, until it replaces tree/
    tree.damaged/   a checkpoint that could not be read, kept for diagnosis
    damaged-*/      all that was here when a member of an ensemble began anew, see `quarantine`
    past-*/, former-*/   what was here before another tree took its place, see `former_history`
    snapshots/      compact copies of tree/, one directory each, named by zxid in 16 hex digits
    *.zkstore-move  says that a directory is being moved file by file, see `directory_moves`
    lock            held by the one server that owns the directory
    clean           note of an orderly stop
    opening         exists while a server opens and recovers; if it is left behind, that start crashed
    myid            the server's number in its ensemble; written by people, read by the configuration

The format file is written last when a directory is made, so one without it holds nothing yet. Foreign files and
directories are allowed, because operators keep configurations, output and the log directory beside the data. But if one
has the name of something that zkstore replaces as a whole, the directory is refused untouched.
"""

from __future__ import annotations

import os
import re
import stat
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkstore import failpoints
from zkstore.errors import DamageError, DirectoryUnusableError, FormatTooNewError
from zkstore.storage import checked_json
from zkstore.storage.durable_files import make_directory, refuse_lost_link, replace_file, unreadable, unusable
from zkstore.version import VERSION
from zkstore.wire import versions

FORMAT_VERSION: Final = 1
_GONE_OVER: Final = 2
"""The format of a directory whose ensemble has gone over to a later version than the first."""

_ENSEMBLE_VERSION: Final = "ensemble_version"
_OVERFLOWED_ZXID: Final = "overflowed_zxid"

DRAFT: Final = ".incoming"
"""Where a tree from elsewhere is made ready, in a directory that is to be a data directory."""

_OWN_NAMES: Final = frozenset(
    {"format", "log", "tree", "tree.incoming", "tree.damaged", "snapshots", "lock", "clean", "opening", "myid"}
)
_REPLACED: Final = ("tree", "tree.incoming", "tree.damaged", "snapshots")
ASIDE_PREFIX: Final = "damaged-"
BROKEN_PREFIX: Final = "broken-"
_APACHE: Final = "version-2"
_APACHE_SNAPSHOT: Final = re.compile(r"snapshot\.[0-9a-f]{1,16}(?:\.gz|\.snappy)?")
_APACHE_LOG: Final = re.compile(r"log\.[0-9a-f]{1,16}")
_APACHE_LOG_MAGIC: Final = b"ZKLG"
_APACHES_DATA: Final = ("snapshot.", "log.")
"""The prefixes of the files in which an Apache server keeps data, and of their copies."""

_IN_THEM: Final = re.compile(r"\.?(?:data|lock)\.mdb.*|\.draft|[0-9a-f]{16}.*")


@dataclass(frozen=True, slots=True)
class DataDirectory:
    """Where everything lies. `log_root` equals `root` unless the log has a directory of its own."""

    root: Path
    log_root: Path

    @property
    def roots(self) -> tuple[Path, ...]:
        """The one or two directories that a server owns."""
        return (self.root,) if self.root == self.log_root else (self.root, self.log_root)

    @property
    def log(self) -> Path:
        """The log's LMDB environment."""
        return self.log_root / "log"

    @property
    def tree(self) -> Path:
        """The checkpoint's LMDB environment."""
        return self.root / "tree"

    @property
    def incoming(self) -> Path:
        """Where a checkpoint is built that will replace `tree`."""
        return self.root / "tree.incoming"

    @property
    def damaged(self) -> Path:
        """Where a checkpoint goes that could not be read."""
        return self.root / "tree.damaged"

    @property
    def snapshots(self) -> Path:
        """Parent of the snapshots."""
        return self.root / "snapshots"

    @property
    def clean(self) -> Path:
        """The note of an orderly stop."""
        return self.root / "clean"

    @property
    def opening(self) -> Path:
        """There from the beginning of `Store.open` to the end of `Store.recover`."""
        return self.root / "opening"

    @property
    def format(self) -> Path:
        """The file that marks a directory as zkstore's."""
        return self.root / "format"


def locate(root: Path, log_directory: Path | None = None) -> DataDirectory:
    """The layout under `root`. Nothing is created."""
    root = root.absolute()
    if log_directory is None or _is_same(root, log_directory) or _is_log_itself(root, log_directory):
        return DataDirectory(root, root)
    return DataDirectory(root, log_directory.absolute())


def prepare(directory: DataDirectory) -> None:
    """Make what is missing and refuse what is not zkstore's.

    Raises DirectoryUnusableError (cannot be made, has a foreign file under one of zkstore's names, or holds a log
    though the log is set to lie elsewhere) and FormatTooNewError.
    """
    _refuse_entangled(directory)
    for root in directory.roots:
        make_directory(root)
        _refuse_foreign(root, "data" if root == directory.root else "log")
        _narrow(root)
    if directory.log_root != directory.root and (directory.root / "log" / "data.mdb").exists():
        raise DirectoryUnusableError(
            f"there is a log here, but the log directory is set to {directory.log_root}",
            where=directory.root,
            advice=f"Move {directory.root / 'log'} there while no server runs, or drop the setting",
        )
    store_id(directory)


def store_id(directory: DataDirectory) -> bytes | None:
    """The id that ties the directory to its log; None before the directory was used for the first time.

    Raises FormatTooNewError and DamageError.
    """
    content = _read_format(directory)
    if content is None:
        return None
    try:
        return bytes.fromhex(str(content["store_id"]))
    except ValueError as error:
        raise DamageError("the store id is not hexadecimal", where=directory.format) from error


def format_version(directory: DataDirectory) -> int:
    """The directory's own format. Raises as `store_id` does."""
    return int((_read_format(directory) or {}).get("format_version", FORMAT_VERSION))


class Reached(NamedTuple):
    """The `version` that the directory's ensemble has gone over to, see `wire.versions`; and where the log may have the
    last txn by which a counter of sequential names has overflowed, 0 for nowhere."""

    version: int = versions.FIRST
    overflowed_zxid: int = 0


NEVER_GONE_OVER: Final = Reached()


def reached(directory: DataDirectory) -> Reached:
    """Read what keeps older releases from opening the directory. Raises as `store_id` does."""
    content = _read_format(directory) or {}
    return Reached(int(content.get(_ENSEMBLE_VERSION, versions.FIRST)), int(content.get(_OVERFLOWED_ZXID, 0)))


def ensemble_version(directory: DataDirectory) -> int:
    """The version that the directory's ensemble has gone over to. Raises as `store_id` does."""
    return reached(directory).version


def _read_format(directory: DataDirectory) -> dict[str, Any] | None:
    try:
        text = directory.format.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        lost = DamageError(f"the file cannot be read ({error.strerror})", where=directory.format)
        raise unreadable(error, lost) from error
    try:
        content = checked_json.decode(text)
        format_version, _ = int(content["format_version"]), content["store_id"]
        reached = int(content.get(_ENSEMBLE_VERSION, versions.FIRST))
    except (ValueError, KeyError, TypeError) as error:
        raise DamageError(
            f"not the format file of a data directory ({error})",
            where=directory.format,
            advice="Restore it from a backup",
        ) from error
    spoken = versions.SPOKEN
    if reached > spoken.most:
        raise FormatTooNewError(
            f"the ensemble of this server has gone over to version {reached}, and zkstore {VERSION} knows {spoken}",
            where=directory.root,
            advice="Start the newer zkstore again; nothing was changed",
        )
    refuse_unknown(format_version, FORMAT_VERSION if _ENSEMBLE_VERSION not in content else _GONE_OVER, directory.format)
    return content


def write_format(directory: DataDirectory, store_id: bytes, reached: Reached = NEVER_GONE_OVER) -> None:
    """The directory is in use from now on, and belongs with the log that has the same id.

    Releases that know nothing of an ensemble's version know no format but the first, and refuse the other by name.
    """
    content: dict[str, Any] = {
        "what": "zkstore data directory",
        "format_version": FORMAT_VERSION,
        "store_id": store_id.hex(),
    }
    if reached.version > versions.FIRST:
        content |= {"format_version": _GONE_OVER, _ENSEMBLE_VERSION: reached.version}
    if reached.overflowed_zxid:
        content[_OVERFLOWED_ZXID] = reached.overflowed_zxid
    failpoints.hit("format.before_write")
    replace_file(directory.format, checked_json.encode(content))
    failpoints.hit("format.after_write")


def refuse_unknown(found: int, known: int, where: Path, *, oldest: int = 1) -> None:
    """Raise FormatTooNewError if `found` is no format from `oldest`, the first that was released, to `known`."""
    if found < oldest:
        raise FormatTooNewError(
            f"format {found} is older than the first release, which wrote format {oldest}",
            where=where,
            advice="Export the tree with the zkstore that wrote it, and import that into a new directory",
        )
    if found > known:
        raise FormatTooNewError(
            f"format {found} was written by a newer zkstore; this one reads up to {known}",
            where=where,
            advice="Start the newer version again, or restore a backup made by this one",
        )


# --- recognising ----------------------------------------------------------------------------------


def _narrow(root: Path) -> None:
    """Make zkstore's files readable by their owner only: an earlier version or a copy may have left them open.

    Foreign files are left as they are, and so are those of another user.
    """
    with suppress(OSError):
        for entry in list(root.iterdir()):
            name = entry.name.removeprefix(".").removesuffix(".draft")
            if name in _OWN_NAMES or name.startswith((ASIDE_PREFIX, BROKEN_PREFIX)):
                _narrow_file(entry)
                for folder, _, files in os.walk(entry):
                    for file in files:
                        _narrow_file(Path(folder, file))


def _narrow_file(path: Path) -> None:
    with suppress(OSError):  # it is gone by now, or the disk knows no owners
        status = path.lstat()
        if stat.S_ISREG(status.st_mode) and status.st_uid == os.geteuid() and status.st_mode & 0o077:
            path.chmod(status.st_mode & 0o700)


def _refuse_foreign(root: Path, purpose: str) -> None:
    try:
        if (root / "format").exists():
            return
        apaches = _apaches(root)
        is_draft = (root / DRAFT).exists()
        taken = [name for name in _REPLACED if _is_others(root / name)]
    except OSError as error:
        raise unusable(root, error) from error
    if is_draft:
        raise DirectoryUnusableError(
            "an import or a restore into this directory is under way, or was broken off",
            where=root,
            advice=f"Wait for its end, or do it again; to begin with an empty tree, delete {root / DRAFT}",
        )
    if apaches:
        raise DirectoryUnusableError(
            f"this directory holds the data of an Apache ZooKeeper server ({apaches}), which is left alone",
            where=root,
            advice=f"Import it into a new directory with `zkstore import`, or name another {purpose} directory",
        )
    if taken or root == Path(root.anchor):
        kind = "directory" if taken and (root / taken[0]).is_dir() else "file"
        what = f"there is a {kind} {taken[0]} here that is not zkstore's" if taken else "this is the root directory"
        raise DirectoryUnusableError(
            what, where=root, advice=f"Name an empty or a new directory as {purpose} directory"
        )


def has_apaches_data(root: Path) -> bool:
    """Whether an Apache ZooKeeper server keeps data in the version-2 of `root`. A directory that zkServer-initialize.sh
    has just made holds none, and neither does that of a server which never served. An unreadable one may hold some."""
    home = root / _APACHE
    try:
        return home.is_dir() and any(entry.name.startswith(_APACHES_DATA) for entry in home.iterdir())
    except PermissionError:
        return True


def _apaches(root: Path) -> str:
    """What shows that an Apache ZooKeeper server keeps its data in `root`, or that this is the version-2 in there."""
    if has_apaches_data(root):
        return f"{_APACHE}/"
    if (root / "log" / "data.mdb").exists():  # a log directory in use, with whatever else has come there
        return ""
    refuse_lost_link(root / _APACHE)  # an empty tree would take the place of the one on the missing disk
    return next((entry.name for entry in sorted(root.iterdir()) if _is_apaches(entry)), "")


def _is_apaches(path: Path) -> bool:
    """Whether it is a snapshot or a log of such a server; other programs have files log.1, too."""
    if _APACHE_LOG.fullmatch(path.name) and path.is_file():
        with path.open("rb") as file:
            return file.read(len(_APACHE_LOG_MAGIC)) == _APACHE_LOG_MAGIC
    return _APACHE_SNAPSHOT.fullmatch(path.name) is not None


def _is_others(path: Path) -> bool:
    """Whether there is a file, or a directory with something in it, that zkstore has not made."""
    if not path.is_dir():
        return os.path.lexists(path)
    return not all(_IN_THEM.fullmatch(entry.name) for entry in path.iterdir())


def _refuse_entangled(directory: DataDirectory) -> None:
    """The log directory may lie in the data directory, or around it, but not in what is moved or replaced there."""
    if directory.log_root == directory.root:
        return
    root, log_root = (Path(os.path.realpath(path)) for path in (directory.root, directory.log_root))
    below = log_root.relative_to(root).parts[0] if log_root.is_relative_to(root) else ""
    if below in _REPLACED or below.startswith((ASIDE_PREFIX, BROKEN_PREFIX)) or root.is_relative_to(log_root / "log"):
        raise DirectoryUnusableError(
            f"the log directory {directory.log_root} and this data directory would hold parts of each other",
            where=directory.root,
            advice="Name another log directory, such as one beside the data directory, or none",
        )


def _is_log_itself(root: Path, log_directory: Path) -> bool:
    """Whether the log directory is set to the place where the log lies by default."""
    try:
        return (root / "log" / "data.mdb").exists() and (root / "log").samefile(log_directory)
    except OSError:
        return False


def _is_same(one: Path, other: Path) -> bool:
    """Whether two names are of one directory, as where a volume is mounted at two places."""
    try:
        return one.samefile(other)
    except OSError:
        return os.path.realpath(one) == os.path.realpath(other)
