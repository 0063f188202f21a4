"""Recovery: rebuilds the exact tree from the checkpoint and the log, or refuses to start.

The checkpoint is the tree at one zxid, and the log is replayed from there. Recovery verifies the checkpoint's digest,
each segment's CRC, its link to its predecessor, and the digest that it carries for an earlier zxid.

If the checkpoint is missing or unreadable, a snapshot or an empty tree can replace it, provided that the log continues
from there without a gap. The digests verify the result. Damage in the log after the checkpoint cannot be repaired
locally, so recovery raises an error that says where it is.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from shlex import quote

from zkstore.common import failpoints
from zkstore.errors import DamageError, MisplacedError, StorageError
from zkstore.model.tree import Tree
from zkstore.protocol.segment import Segment
from zkstore.storage import checked_json, image_check, lmdb_probe, snapshots
from zkstore.storage import snapshots as snapshots_
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.directory import DataDirectory
from zkstore.storage.durable_files import make_directory, sync_directory, sync_file, to_storage_error
from zkstore.storage.log import Log
from zkstore.storage.replay import replay
from zkstore.storage.segment_chain import ADVICE, MEMBER_ADVICE, SegmentEnd
from zkstore.storage.snapshots import Snapshot, Snapshots
from zkstore.storage.tree_image import ImageMark


@dataclass(slots=True)
class RecoveryReport:
    """How the tree was recovered, for the server's log.

    Attributes:
        source: "nothing" (a new directory), "checkpoint", "snapshot" or "log".
        image_zxid: the zxid of the checkpoint or snapshot that recovery started from, or 0.
        segments, txns: how many were replayed from the log.
        warnings: messages about problems that recovery worked around.
    """

    source: str
    image_zxid: int = 0
    segments: int = 0
    txns: int = 0
    warnings: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Recovered:
    """The result of recovery: the tree, the newest segment (None in an empty log), and a report."""

    tree: Tree
    last_segment: Segment | None
    report: RecoveryReport


def recover(
    log: Log,
    checkpoint: Checkpoint,
    snapshots: Snapshots,
    damaged: Path,
    *,
    is_suspect: bool = False,
    up_to_zxid: int | None = None,
    loaded: tuple[Tree, ImageMark] | None = None,
) -> Recovered:
    """Recover the tree up to the end of the log, or up to the last segment that ends at or before `up_to_zxid`.

    `is_suspect` means that the previous start did not complete. `loaded` is the checkpoint's content, if it is already
    in memory; its tree is modified in place.

    If recovery succeeds without an unreadable checkpoint, that checkpoint is moved to `damaged`, and the snapshot that
    was used replaces it. Raises DamageError and FormatTooNewError.
    """
    try:
        if is_suspect:
            lmdb_probe.check_in_subprocess(checkpoint.path)
        loaded = loaded or checkpoint.load()
        is_installed = loaded is not None and is_install_unfinished(loaded[1], log.start, log.end, log.crc_at)
        if loaded is not None and loaded[1].zxid < log.start.zxid and not is_installed:
            raise DamageError(f"it is of {loaded[1].zxid:#x}, before the log begins", where=checkpoint.path)
    except DamageError as error:
        return _recover_without_checkpoint(error, log, checkpoint, snapshots, damaged, up_to_zxid)
    if loaded is None:
        if log.start.zxid == 0 and snapshots.newest() is None:
            report = RecoveryReport("log" if log.end.zxid else "nothing")
            return _replayed(Tree.new(), SegmentEnd(0, 0), log, report, up_to_zxid)
        missing = DamageError("there is no checkpoint", where=checkpoint.path)
        return _recover_without_checkpoint(missing, log, checkpoint, snapshots, damaged, up_to_zxid)
    tree, mark = loaded
    if is_installed:
        finish_install(mark, log, snapshots)
    _check_log_covers_snapshots(log, snapshots)
    return _replayed(tree, SegmentEnd(mark.zxid, mark.crc), log, RecoveryReport("checkpoint", mark.zxid), up_to_zxid)


def finish_install(mark: ImageMark, log: Log, snapshots: Snapshots) -> None:
    """Remove the history, because the checkpoint with this mark has come from elsewhere."""
    if log.start != (mark.zxid, mark.crc):
        for snapshot in snapshots.all():
            snapshots.remove(snapshot.zxid)
        log.restart(SegmentEnd(mark.zxid, mark.crc))


def is_install_unfinished(
    mark: ImageMark, start: SegmentEnd, end: SegmentEnd, crc_at: Callable[[int], int | None]
) -> bool:
    """Return whether a crash came before `finish_install`, so that the log from `start` to `end` is obsolete.

    Neither the mark nor the log's start has a checksum, and damage in them must not empty the log. So a log stays if it
    continues the mark, or if its start differs from it in only one byte.
    """
    if not mark.restarts_log or start == (mark.zxid, mark.crc):
        return False
    difference = abs(start.zxid ^ mark.zxid).to_bytes(9) + abs(start.crc ^ mark.crc).to_bytes(9)
    if start.zxid and mark.crc and sum(map(bool, difference)) == 1:
        return False
    return not (mark.zxid <= end.zxid and crc_at(mark.zxid) == mark.crc)


def _check_log_covers_snapshots(log: Log, snapshots: Snapshots) -> None:
    """Raise DamageError if a snapshot is ahead of the log. Its txns were once in the log, so the log has lost them."""
    newest = snapshots.newest()
    if newest is not None and newest.zxid > log.end.zxid:
        raise _damage(
            f"the log ends at {log.end.zxid:#x}, and there is a snapshot of {newest.zxid:#x}: the log has lost its end,"
            " or an older one was put in its place",
            log,
            log.end.zxid + 1,
        )


def _replayed(tree: Tree, start: SegmentEnd, log: Log, report: RecoveryReport, up_to_zxid: int | None) -> Recovered:
    failpoints.hit("recovery.replay")
    replayed = replay(tree, start, log, up_to_zxid=up_to_zxid)
    report.segments, report.txns = replayed.segments, replayed.txns
    return Recovered(tree, log.last(), report)


def _recover_without_checkpoint(
    reason: DamageError,
    log: Log,
    checkpoint: Checkpoint,
    snapshots: Snapshots,
    damaged: Path,
    up_to_zxid: int | None,
) -> Recovered:
    """Recover from the newest intact snapshot that the log continues, or else from the log alone."""
    _check_log_covers_snapshots(log, snapshots)
    warnings = [f"The checkpoint cannot be used ({reason})"]
    for snapshot in reversed(snapshots.all()):
        if log.start.zxid > snapshot.zxid:
            break
        try:
            tree, mark = snapshots_.load(snapshot)
            recovered = _replayed(
                tree, SegmentEnd(mark.zxid, mark.crc), log, RecoveryReport("snapshot", mark.zxid), up_to_zxid
            )
        except DamageError as error:
            warnings.append(f"Nor can the snapshot of {snapshot.zxid:#x} ({error})")
            continue
        _adopt(snapshot, checkpoint, damaged)
        warnings.append(f"Recovered from the snapshot of {snapshot.zxid:#x} and the log since; nothing is lost")
        recovered.report.warnings = warnings
        return recovered
    if log.start.zxid == 0 and log.end.zxid > 0:
        recovered = _replayed(Tree.new(), SegmentEnd(0, 0), log, RecoveryReport("log"), up_to_zxid)
        checkpoint.move_to(damaged)
        warnings.append("Recovered from the log alone, which reaches back to the beginning; nothing is lost")
        recovered.report.warnings = warnings
        return recovered
    message = ". ".join([*warnings, "No intact snapshot has an unbroken log after it"])
    failure = DamageError(message, advice=ADVICE)
    failure.zxid = reason.zxid
    raise failure from reason


def _adopt(snapshot: Snapshot, checkpoint: Checkpoint, damaged: Path) -> None:
    """Install a copy of the snapshot as the checkpoint, so that the next checkpoint can build on it."""
    temporary = checkpoint.path.with_name(f".{checkpoint.path.name}.draft")
    shutil.rmtree(temporary, ignore_errors=True)
    make_directory(temporary)
    try:
        failpoints.hit("recovery.adopt.before_copy")
        shutil.copyfile(snapshot.path / "data.mdb", temporary / "data.mdb")
        sync_file(temporary / "data.mdb")
        sync_directory(temporary)
    except OSError as error:
        raise to_storage_error(error, temporary) from error
    failpoints.hit("recovery.adopt.after_copy")
    checkpoint.move_to(damaged)
    checkpoint.replace_by(temporary)


def _damage(message: str, log: Log, zxid: int) -> DamageError:
    error = DamageError(message, where=log.path, advice=ADVICE)
    error.zxid = zxid
    return error


# --- the clean-shutdown marker ------------------------------------------------------------------------
#
# It identifies the tree at shutdown, so that the next start can check that it recovers the same one.


def try_read_shutdown_marker(directory: DataDirectory) -> tuple[ShutdownMarker | None, DamageError | None]:
    """Return the clean-shutdown marker, if there is one, and the error, if it is unreadable.

    The marker is only an extra check, and the log is complete without it. So a damaged marker does not prevent a start.
    """
    try:
        return checked_json.read_shutdown_marker(directory.clean), None
    except DamageError as error:
        return None, error


def check_shutdown_marker(marker: ShutdownMarker, tree: Tree, directory: DataDirectory) -> None:
    """Raise DamageError if the recovered tree contradicts the clean-shutdown marker."""
    if tree.zxid < marker.zxid:
        raise DamageError(
            f"the server shut down cleanly at {marker.zxid:#x}, but its data ends at {tree.zxid:#x}",
            where=directory.root,
            advice=f"Files were lost or replaced. {ADVICE}",
        )
    if tree.zxid == marker.zxid and tree.digest != marker.digest:
        raise DamageError(
            f"the tree is not the one that the server stopped with (digest {marker.digest:016x}; its data make"
            f" {tree.digest:016x})",
            zxid=marker.zxid,
            where=directory.clean,
            advice=f"If `zkstore verify {directory.root}` finds nothing else, only this marker is damaged; remove it",
        )


# --- damage that cannot be repaired in place ----------------------------------------------------------


def add_repair_advice(error: DamageError, directory: DataDirectory, *, has_peers: bool = False) -> None:
    """Append the cure to the error's message.

    Unless the server `has_peers`, that includes two commands. One repairs the directory, and one restores the newest
    intact snapshot. Both create a new directory.
    """
    verify_command = f"zkstore verify {quote(str(directory.root))}"
    if directory.log_root != directory.root:
        verify_command += f" --log-directory {quote(str(directory.log_root))}"
    commands = f"`{verify_command}` lists all damage. {MEMBER_ADVICE}"
    if not has_peers:
        commands += (
            f". For a standalone server, `{verify_command} --repair-to NEWDIR` saves the newest tree that can be read"
        )
    if isinstance(error, MisplacedError):
        commands = f"If that does not help: {commands}"
    for snapshot in () if has_peers else reversed(Snapshots(directory.snapshots).all()):
        with suppress(StorageError):
            snapshots.check(snapshot)
            image_check.check(snapshot.path, None, lambda: None)
            commands += (
                f"; `zkstore restore {quote(str(snapshot.path))} NEWDIR` restores the newest intact snapshot, which"
                f" ends at zxid {snapshot.zxid:#x}"
            )
            break
    error.args = (f"{str(error).rstrip('.')}. {commands}", *error.args[1:])
