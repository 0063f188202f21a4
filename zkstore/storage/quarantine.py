"""Moves damaged data aside, so that a member can start empty and resync from its ensemble. Nothing is deleted.

    damaged-2026-11-24T20-45-12-log/   the old data, unchanged; named by the time and the damaged part
        why                            the error message, as logged
        unfinished                     exists until the new log records that this server has lost data

If a crash interrupts this, the next start completes the move, including any files that were created since.
Without `unfinished`, the emptied member would pass for a new server, which may vote in cases where this one must not.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common import file_status
from zkstore.errors import DamageError, StorageError
from zkstore.protocol.messages import LOST
from zkstore.storage import directory_moves, history_archive, lmdb_probe
from zkstore.storage.directory import QUARANTINE_PREFIX, DataDirectory
from zkstore.storage.durable_files import make_directory, replace_file, storage_errors, sync_directory, to_storage_error
from zkstore.storage.log import Log
from zkstore.storage.log_metadata import Epochs, read_log_metadata

_UNFINISHED: Final = "unfinished"
_WHY: Final = "why"


class QuarantinePaths(NamedTuple):
    """The location of quarantined data. `log` differs from `path` if there is a separate log directory."""

    path: Path
    log: Path


def begin(directory: DataDirectory, damage: DamageError) -> QuarantinePaths:
    """Move all data into quarantine. The store must be closed. Raises StorageError."""
    path = history_archive.new_archive_path(directory, QUARANTINE_PREFIX, f"-{_damaged_part(directory, damage)}")
    with history_archive.locked(directory):
        make_directory(path)
        replace_file(path / _WHY, f"{damage}\n".encode())
        replace_file(path / _UNFINISHED, b"")
        return _move(directory, path)


def set_aside(directory: DataDirectory, part: Path, kind: str) -> Path:
    """Move one checkpoint or snapshot into a quarantine of its own, and return its new path. Raises StorageError."""
    path = history_archive.new_archive_path(directory, QUARANTINE_PREFIX, f"-{kind}")
    with storage_errors(part):
        directory_moves.move(part, path)
        sync_directory(directory.root)
        sync_directory(part.parent)
    return path


def resume(directory: DataDirectory) -> QuarantinePaths | None:
    """Resume a quarantine that a crash interrupted before `finish`. Return None if there is none."""
    if not file_status.exists(directory.root):
        return None
    unfinished = sorted(path.parent for path in directory.root.glob(f"{QUARANTINE_PREFIX}*/{_UNFINISHED}"))
    if not unfinished:
        return None
    with history_archive.locked(directory):
        return _move(directory, unfinished[-1])


def finish(quarantined: QuarantinePaths, log: Log) -> None:
    """Record in the new log that this server has lost its data. Raises StorageError.

    The accepted epoch and the ensemble id are carried over from the old log, if they are still readable.
    """
    accepted = 0
    ensemble_id = None
    with suppress(StorageError):
        lmdb_probe.check_in_subprocess(quarantined.log / "log")
        metadata = read_log_metadata(quarantined.log / "log")
        # The metadata itself may be the damaged part, so only plausible values are carried over.
        if isinstance(metadata.epochs.accepted, int) and metadata.epochs.accepted > 0:
            accepted = metadata.epochs.accepted
        if isinstance(metadata.ensemble_id, bytes) and len(metadata.ensemble_id) == 16:
            ensemble_id = metadata.ensemble_id
    record_loss(log, accepted, ensemble_id)
    try:
        (quarantined.path / _UNFINISHED).unlink()
        sync_directory(quarantined.path)
    except OSError as error:
        raise to_storage_error(error, quarantined.path) from error


def record_loss(log: Log, accepted_epoch: int, ensemble_id: bytes | None) -> None:
    """Store the old log's promised epoch and ensemble id in a new log, and record that data was lost.

    This withdraws the server's vote. Raises StorageError.
    """
    log.set_epochs(Epochs(accepted_epoch, current=0))
    if ensemble_id is not None:
        log.set_ensemble_id(ensemble_id)
    log.set_enrolment(LOST)


def _damaged_part(directory: DataDirectory, damage: DamageError) -> str:
    """Return the name of the part of the data directory that is damaged, or "data" if the error names none."""
    where = Path(damage.where or directory.root).resolve()
    parts = {
        directory.log: "log",
        directory.snapshots: "snapshots",
        directory.tree: "tree",
        directory.incoming: "tree",
        directory.damaged: "tree",
        directory.format: "format",
        directory.clean: "clean",
    }
    return next((name for path, name in parts.items() if where.is_relative_to(path.resolve())), "data")


def _move(directory: DataDirectory, path: Path) -> QuarantinePaths:
    try:
        for name in history_archive.DATA_NAMES:
            _move_one(directory.root / name, path / name)
        history_archive.move_log(directory, path, _move_one)
        for changed in (path, directory.root):
            sync_directory(changed)
    except OSError as error:
        raise to_storage_error(error, path) from error
    return QuarantinePaths(path, history_archive.log_home(directory, path))


def _move_one(source: Path, target: Path) -> None:
    """Move one entry, and add a number to its name if the target exists.

    The source is then probably left from an interrupted start. But nothing proves that, so both are kept.
    """
    if not file_status.exists(source):
        return
    unused = target
    number = 1
    while file_status.exists(unused):
        number += 1
        unused = target.with_name(f"{target.name}.{number}")
    directory_moves.move(source, unused)
