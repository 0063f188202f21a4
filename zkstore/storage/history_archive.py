"""Archives the old history when an installed tree or a new ensemble does not continue the log.

    past-2026-11-24T20-45-12/     from before a snapshot sync; the oldest are removed to fit the history budget
    former-2026-11-24T20-45-12/   from before a reset, or from before the server installed a snapshot that may belong to
                                  another history; never removed

Each archive is a data directory of its own, which `zkstore inspect` can read. A log never leaves its volume, because
the data volume may be much smaller. The log goes into a directory with the archive's name on its own volume, and the
archive has a link to it.
"""

import os
import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Final

from zkstore.common import file_status
from zkstore.errors import DiskFullError
from zkstore.storage import backup_markers, directory_moves, end_marker
from zkstore.storage.directory import DataDirectory
from zkstore.storage.durable_files import (
    disk_usage_bytes,
    make_directory,
    storage_errors,
    sync_directory,
    sync_file,
    to_storage_error,
)
from zkstore.storage.lock import DirectoryLock

_PAST: Final = "past-"
_FORMER: Final = "former-"
DATA_NAMES: Final = (
    ".tree.doomed", "tree.incoming", "tree", "tree.damaged", "snapshots", "clean", "opening", backup_markers.COMMITTED,
    end_marker.NAME, "format",
)  # fmt: skip
"""The entries that are set aside with the log, in order.

`format` moves last, so that no server mistakes a half-moved directory for a new one.
"""

LOG_FILES: Final = ("data.mdb", "generation", "journal")
_ROOM_FACTOR: Final = 3  # A copy must leave the server room for its next checkpoints and snapshots.


def copy(directory: DataDirectory, bytes_max: int) -> Path:
    """Copy the log and the snapshots, which must not be written concurrently, and return the new directory.

    The copy is durable when this returns, so the caller may discard the original. Older copies are removed until all
    fit into `bytes_max`, or only the new one is left. On failure, this removes the partial copy and raises
    StorageError.
    """
    target = new_archive_path(directory, _PAST)
    free_bytes = bytes_max - disk_usage_bytes(directory.log) - disk_usage_bytes(directory.snapshots)
    for earlier in reversed(copies(directory)):
        free_bytes -= sum(map(disk_usage_bytes, {earlier, log_home(directory, earlier)}))
        if free_bytes < 0:
            _remove(directory, earlier)
    return _copy(directory, target, with_tree=False)


def copy_all(directory: DataDirectory) -> Path:
    """Like `copy`, but include the checkpoint, and make a `former-` archive, which is never removed.

    Raises DiskFullError if the copy would leave the server little room.
    """
    needed_bytes: Counter[int] = Counter()
    with storage_errors(directory.root):
        for part in filter(Path.exists, (directory.log, directory.tree)):
            volume = part.stat().st_dev
            needed_bytes[volume] += sum(file.stat().st_size for file in part.iterdir())
            if shutil.disk_usage(part).free < _ROOM_FACTOR * needed_bytes[volume]:
                raise DiskFullError(
                    f"the leader's snapshot does not provably continue this server's data, and there is too little room"
                    f" for a copy of its {needed_bytes[volume]:,} bytes",
                    where=part,
                    advice=f"Free some space, or stop this server and run `{directory.command('reset')}`,"
                    " which needs no copy",
                )
    return _copy(directory, new_archive_path(directory, _FORMER), with_tree=True)


def _copy(directory: DataDirectory, target: Path, *, with_tree: bool) -> Path:
    try:
        make_directory(target)
        is_apart = directory.log.stat().st_dev != target.stat().st_dev
        log = (_make_log_home(directory, target) if is_apart else target) / "log"
        make_directory(log)
        for name in LOG_FILES:
            shutil.copy2(directory.log / name, log)
        _sync_recursively(log)
        if with_tree and file_status.exists(directory.tree):
            shutil.copytree(directory.tree, target / "tree")
        if file_status.exists(directory.snapshots):
            shutil.copytree(directory.snapshots, target / "snapshots", copy_function=_link)
        shutil.copy2(directory.format, target / "format")
        _sync_recursively(target)
    except (OSError, shutil.Error) as error:
        _remove(directory, target)
        raise to_storage_error(error if isinstance(error, OSError) else OSError(str(error)), target) from error
    return target


def copies(directory: DataDirectory) -> list[Path]:
    """Return the `past-` archives, oldest first."""
    return sorted(directory.root.glob(f"{_PAST}*"))


def newest_former(directory: DataDirectory) -> Path | None:
    """Return the newest `former-` archive that is not empty, or None."""
    return max((entry.parent for entry in directory.root.glob(f"{_FORMER}*/*")), default=None)


def unfinished_move(directory: DataDirectory) -> Path | None:
    """Return the archive of an interrupted `move`, or None.

    A move was interrupted if data is left in the directory, and the newest archive has none of those entries.
    """
    archive = newest_former(directory)
    # The marker `opening` holds no data, and any attempt to start creates it again.
    pairs = [(directory.root / name, name) for name in DATA_NAMES if name != "opening"]
    pairs += [(directory.log / name, f"log/{name}") for name in LOG_FILES]
    left = [name for path, name in pairs if file_status.exists(path)]
    if archive is None or not left or any(file_status.exists(archive / name) for name in left):
        return None
    return archive


def has_data(directory: DataDirectory) -> bool:
    """Return whether a server has left data in the data directory itself, even if its format file is lost."""
    has_log = file_status.exists(directory.root / "log" / "data.mdb") and file_status.exists(
        directory.myid
    )  # A dataLogDir has no myid.
    return has_log or file_status.exists(directory.format) or file_status.exists(directory.tree / "data.mdb")


def move(directory: DataDirectory) -> Path | None:
    """Move all data into an archive and return it, or None if there is no data. Raises StorageError.

    No server may be using the directory. This only renames, and completes an earlier call that was interrupted.
    """
    if not (has_data(directory) or unfinished_move(directory)):
        return None
    with locked(directory), storage_errors(directory.root):
        target = unfinished_move(directory) or new_archive_path(directory, _FORMER)
        make_directory(target)
        if file_status.exists(directory.log):
            may_rename = not (_is_volume(directory.log) or os.path.lexists(target / "log"))
            was_renamed = may_rename and directory_moves.rename(directory.log, target / "log")
            if not was_renamed:
                move_log(directory, target, directory_moves.move)
            sync_directory(directory.log_root)
        for name in DATA_NAMES:
            with suppress(FileNotFoundError):
                directory_moves.move(directory.root / name, target / name)
                sync_directory(target)
                sync_directory(directory.root)
    return target


@contextmanager
def locked(directory: DataDirectory) -> Iterator[None]:
    """Lock the directory against servers, and complete any interrupted `directory_moves`. Raises StorageError."""
    with ExitStack() as stack:
        for root in directory.roots:
            stack.callback(DirectoryLock(root).release)
            directory_moves.finish(root)
        yield


def move_log(directory: DataDirectory, archive: Path, move_one: Callable[[Path, Path], None]) -> None:
    """Move the log durably into the archive's `log_home`. Raises OSError and StorageError."""
    log = _make_log_home(directory, archive) / "log"
    moves = [(directory.log, log)]
    if _is_volume(directory.log):
        make_directory(log)
        moves = [(directory.log / name, log / name) for name in LOG_FILES]
    for source, target in moves:
        if file_status.exists(source):
            move_one(source, target)
        sync_directory(target.parent)
        sync_directory(source.parent)


def log_home(directory: DataDirectory, archive: Path) -> Path:
    """Return the directory for the archive's log, on the log's volume. It may be the archive itself, or not exist."""
    return (directory.log if _is_volume(directory.log) else directory.log_root) / archive.name


def _is_volume(log: Path) -> bool:
    """Return whether the operator has put `log/` itself on another disk, so that it cannot be moved."""
    return file_status.is_symlink(log) or log.is_mount()


def _make_log_home(directory: DataDirectory, archive: Path) -> Path:
    home = log_home(directory, archive)
    make_directory(home)
    if home != archive:
        with suppress(OSError):  # Without the link, the reading commands need --log-directory.
            (archive / "log").symlink_to(home / "log")
    return home


def _remove(directory: DataDirectory, archive: Path) -> None:
    for path in (log_home(directory, archive), archive):
        shutil.rmtree(path, ignore_errors=True)


def new_archive_path(directory: DataDirectory, prefix: str, suffix: str = "") -> Path:
    """Return an unused name. Timestamps can repeat within a second, or when daylight saving time ends."""
    named = target = directory.root / f"{prefix}{time.strftime('%Y-%m-%dT%H-%M-%S')}{suffix}"
    for number in count(2):
        if not (file_status.exists(target) or file_status.exists(log_home(directory, target))):
            break
        target = named.with_name(f"{named.name}-{number}")
    return target


def _sync_recursively(directory: Path) -> None:
    """Fsync every file and directory below `directory`, and then the directory itself."""
    for entry in directory.iterdir():
        if file_status.is_dir(entry):
            _sync_recursively(entry)
        else:
            sync_file(entry)
    sync_directory(directory)


def _link(source: str, target: str) -> None:
    """Hard-link a snapshot's file, which never changes, or copy it if the file system has no hard links."""
    try:
        os.link(source, target)
    except OSError:
        shutil.copy2(source, target)
