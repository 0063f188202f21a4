"""Recovery: rebuilds the exact tree from the checkpoint and the log, or refuses to start.

The checkpoint is the tree at one zxid, and the log is replayed from there. Recovery verifies the checkpoint's digest,
each segment's CRC, its link to its predecessor, and the digest that it carries for an earlier zxid.

If the checkpoint is missing, unreadable or too old, a snapshot or an empty tree can replace it, provided that the log
continues from there without a gap. The digests verify the result. Damage in the log after the checkpoint cannot be
repaired locally, so recovery raises an error that says where it is.

For example, there is a snapshot of zxid 400, the checkpoint is at 900, and the log has 301 to 950. Recovery loads the
checkpoint, and replays 901 to 950. If the checkpoint is corrupt, it loads the snapshot, and replays 401 to 950. The
tree is the same. If txn 920 is corrupt, recovery refuses, because stopping at 919 would drop acknowledged writes.

`recover` only reads, so a refusal leaves every file as it was. If it had to use another image,
`install_checkpoint` then makes that image the checkpoint. Neither removes anything from the log or the snapshots.

The *incoming* tree is an image from a leader, a backup or an import, which is about to replace the checkpoint.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from shlex import quote
from typing import NamedTuple

from zkstore.common import failpoints, file_status
from zkstore.errors import DamageError, MisplacedError, StorageError
from zkstore.model.tree import Tree
from zkstore.protocol.segment import Segment
from zkstore.storage import checked_json, end_marker, image_check, lmdb_probe, snapshots
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.directory import DataDirectory
from zkstore.storage.durable_files import make_directory, storage_errors, sync_directory, sync_file
from zkstore.storage.lmdb_file import undo_record
from zkstore.storage.log import Log
from zkstore.storage.replay import replay
from zkstore.storage.segment_chain import ADVICE, MEMBER_ADVICE, SegmentEnd
from zkstore.storage.snapshots import Snapshot, Snapshots
from zkstore.storage.tree_image import ImageMark
lazy from zkstore.storage import quarantine

type Loaded = tuple[Tree, ImageMark]


@dataclass(slots=True)
class RecoveryReport:
    """How the tree was recovered, for the server's log.

    Attributes:
        source: "nothing" (a new directory), "checkpoint", "snapshot" or "log".
        image_zxid: the zxid of the checkpoint or snapshot that recovery started from, or 0.
        segments, txns: how many were replayed from the log.
        warnings: messages about problems that recovery worked around.
        image: the snapshot or the incoming tree that recovery used instead of the checkpoint, or None.
        is_checkpoint_unusable: `install_checkpoint` has to set the checkpoint aside, if there is one.
    """

    source: str
    image_zxid: int = 0
    segments: int = 0
    txns: int = 0
    warnings: list[str] = field(default_factory=list)
    image: Path | None = None
    is_checkpoint_unusable: bool = False


@dataclass(frozen=True, slots=True)
class Recovered:
    """The result of recovery: the tree, the newest segment (None in an empty log), and a report."""

    tree: Tree
    last_segment: Segment | None
    report: RecoveryReport


class Images(NamedTuple):
    """The trees from which a replay can begin. `snapshots` has the oldest first. The loaders raise DamageError."""

    directory: DataDirectory
    load_incoming: Callable[[], Loaded | None]
    load_checkpoint: Callable[[], Loaded | None]
    snapshots: list[Snapshot]
    load_snapshot: Callable[[Snapshot], Loaded]
    new_tree: Callable[[], Tree] = Tree.new


def recover(
    log: Log,
    checkpoint: Checkpoint,
    directory: DataDirectory,
    *,
    is_suspect: bool = False,
    up_to_zxid: int | None = None,
    loaded: Loaded | None = None,
) -> Recovered:
    """Recover the tree up to the end of the log, or up to the last segment that ends at or before `up_to_zxid`.

    `is_suspect` means that the previous start did not complete. `loaded` is the checkpoint's content, if it is already
    in memory; its tree is modified in place. Raises DamageError and FormatTooNewError.
    """

    def load_checkpoint() -> Loaded | None:
        # A corrupt page may have crashed the previous start, so let LMDB read the file in a child process first. Skip
        # that if there is an undo record: LMDB would read the last update, which may be incomplete and is rolled back.
        if is_suspect and undo_record.read(checkpoint.path) is None:
            lmdb_probe.check_in_subprocess(checkpoint.path)
        return loaded or checkpoint.load()

    stored = Snapshots(directory.snapshots).all()
    images = Images(directory, Checkpoint(directory.incoming).load, load_checkpoint, stored, snapshots.load)
    return recover_from(images, log, up_to_zxid)


def recover_from(images: Images, log: Log, up_to_zxid: int | None) -> Recovered:
    """Choose the image that the log continues, and replay the log on it. The simulator runs this on a fake disk."""
    _check_log_covers_snapshots(log, images.snapshots)
    installed = _recover_incoming(images, log)
    if installed is not None:
        return installed

    try:
        loaded = images.load_checkpoint()
        _check_checkpoint(_mark_of(loaded), images, log)
    except DamageError as error:
        loaded = None  # Free this tree before the next one is loaded.
        return _recover_without_checkpoint(error, log, images, up_to_zxid)
    if loaded is None:
        report = RecoveryReport("log" if log.end.zxid else "nothing")
        return _replayed(images.new_tree(), SegmentEnd(0, 0), log, report, up_to_zxid)
    tree, mark = loaded
    return _replayed(tree, SegmentEnd(mark.zxid, mark.crc), log, RecoveryReport("checkpoint", mark.zxid), up_to_zxid)


def _recover_incoming(images: Images, log: Log) -> Recovered | None:
    """Return the incoming tree if a crash interrupted its installation after the log was restarted for it.

    The old log is gone by then, so the old checkpoint is of no use.
    """
    if log.start != log.end:
        return None
    with suppress(DamageError):
        arrived = images.load_incoming()
        if arrived is not None:
            tree, mark = arrived
            if is_installed(mark, log.start, log.end):
                report = RecoveryReport("checkpoint", log.end.zxid, image=images.directory.incoming)
                return Recovered(tree, last_segment=None, report=report)
    return None


def _mark_of(loaded: Loaded | None) -> ImageMark | None:
    """Return only the mark. A function that raises must not hold the tree, or its traceback would keep it alive."""
    if loaded is None:
        return None
    _, mark = loaded
    return mark


def _check_checkpoint(mark: ImageMark | None, images: Images, log: Log) -> None:
    """Raise DamageError if recovery must start from a different image. `mark` is None if there is no checkpoint."""
    if mark is not None:
        problem = why_not_continued(mark, log.start, log.end, log.crc_at)
        if problem:
            raise DamageError(problem, where=images.directory.tree)
    elif log.start.zxid or images.snapshots:  # A purge or a snapshot proves that there was a checkpoint.
        raise DamageError("there is no checkpoint", where=images.directory.tree)


def is_installed(mark: ImageMark, start: SegmentEnd, end: SegmentEnd) -> bool:
    """Return whether the log from `start` to `end` has just been restarted for the incoming tree with this mark."""
    return mark.restarts_log and start == end == (mark.zxid, mark.crc)


def why_not_continued(mark: ImageMark, start: SegmentEnd, end: SegmentEnd, crc_at: Callable[[int], int | None]) -> str:
    """Return why the checkpoint with this mark is obsolete for the log from `start` to `end`, or "" if it is not.

    Recovery may replace an obsolete checkpoint by another image. A checkpoint that mismatches the log in any other way
    may have the only copy of some writes. It is not reported here, so that the replay fails on it.
    """
    if mark.zxid < start.zxid:
        return f"it is of {mark.zxid:#x}, before the log begins"
    if mark.restarts_log and start.zxid < mark.zxid <= end.zxid and crc_at(mark.zxid) != mark.crc:
        return f"it came from a restore, an import or a leader at {mark.zxid:#x}, and the log does not continue it"
    return ""


def install_checkpoint(report: RecoveryReport, checkpoint: Checkpoint, directory: DataDirectory) -> None:
    """Replace the checkpoint by the image that recovery used, and set an unusable one aside. Raises StorageError."""
    replacement = report.image
    if replacement is not None and report.source == "snapshot":
        replacement = _copy_beside(checkpoint, replacement)
    if report.is_checkpoint_unusable and file_status.exists(checkpoint.path):
        if file_status.exists(directory.damaged):
            quarantine.set_aside(directory, directory.damaged, "tree")
        checkpoint.move_to(directory.damaged)
    if replacement is not None:
        checkpoint.replace_by(replacement)
    checkpoint.clean_up()
    shutil.rmtree(directory.incoming, ignore_errors=True)  # No server acknowledges a tree before it is installed.


def _check_log_covers_snapshots(log: Log, stored: list[Snapshot]) -> None:
    """Raise DamageError if a snapshot is ahead of the log. Its txns were once in the log, so the log has lost them."""
    if not stored:
        return
    newest = stored[-1]
    if newest.zxid > log.end.zxid:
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


def _recover_without_checkpoint(reason: DamageError, log: Log, images: Images, up_to_zxid: int | None) -> Recovered:
    """Recover from the newest intact snapshot that the log continues, or else from the log alone."""
    warnings = [f"The checkpoint cannot be used ({reason})"]
    for snapshot in reversed(images.snapshots):
        if log.start.zxid > snapshot.zxid:
            break
        try:
            tree, mark = images.load_snapshot(snapshot)
            report = RecoveryReport("snapshot", mark.zxid, image=snapshot.path, is_checkpoint_unusable=True)
            recovered = _replayed(tree, SegmentEnd(mark.zxid, mark.crc), log, report, up_to_zxid)
        except DamageError as error:
            warnings.append(f"Nor can the snapshot of {snapshot.zxid:#x} ({error})")
            continue
        warnings.append(f"Recovered from the snapshot of {snapshot.zxid:#x} and the log since; nothing is lost")
        report.warnings = warnings
        return recovered
    if log.start.zxid == 0 and log.end.zxid > 0:
        warnings.append("Recovered from the log alone, which reaches back to the beginning; nothing is lost")
        report = RecoveryReport("log", warnings=warnings, is_checkpoint_unusable=True)
        return _replayed(images.new_tree(), SegmentEnd(0, 0), log, report, up_to_zxid)
    message = ". ".join([*warnings, "No intact snapshot has an unbroken log after it"])
    failure = DamageError(message, advice=ADVICE)
    failure.zxid = reason.zxid
    raise failure from reason


def _copy_beside(checkpoint: Checkpoint, snapshot: Path) -> Path:
    """Copy a snapshot, so that it can replace the checkpoint, and the next checkpoint can build on it."""
    temporary = checkpoint.path.with_name(f".{checkpoint.path.name}.draft")
    shutil.rmtree(temporary, ignore_errors=True)
    make_directory(temporary)
    with storage_errors(temporary):
        failpoints.hit("recovery.adopt.before_copy")
        shutil.copyfile(snapshot / "data.mdb", temporary / "data.mdb")
        sync_file(temporary / "data.mdb")
        sync_directory(temporary)
    failpoints.hit("recovery.adopt.after_copy")
    return temporary


def _damage(message: str, log: Log, zxid: int) -> DamageError:
    error = DamageError(message, where=log.path, advice=ADVICE)
    error.zxid = zxid
    return error


# --- the markers --------------------------------------------------------------------------------------
#
# A marker records the zxid that the server had reached. If recovery ends before that zxid, writes were lost.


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
            advice=f"If `{directory.command('verify')}` finds nothing else, only this marker is damaged; remove it",
        )


def check_end_marker(log: Log, directory: DataDirectory) -> list[str]:
    """Raise DamageError if the log is behind its `end_marker`. Return a warning if the marker itself is damaged."""
    try:
        marked = end_marker.read(directory.root)
    except DamageError as error:
        return [f"{error}. The server starts without it, and writes it again. Check the disk"]
    if damage := end_marker.check(marked, log, log.crc_at):
        raise damage
    return []


# --- damage that cannot be repaired in place ----------------------------------------------------------


def add_repair_advice(error: DamageError, directory: DataDirectory, *, has_peers: bool = False) -> None:
    """Append the steps of a repair to the error's message.

    Unless the server `has_peers`, that includes two commands. One repairs the directory, and one restores the newest
    intact snapshot. Both create a new directory.
    """
    verify_command = directory.command("verify")
    commands = f"`{verify_command}` lists all damage. {MEMBER_ADVICE}"
    if not has_peers:
        commands += (
            f". For a standalone server, `{verify_command} --repair-to NEWDIR` saves the newest tree that can be read"
        )
    if isinstance(error, MisplacedError):
        commands = f"If that does not help: {commands}"
    snapshot = None if has_peers else _newest_intact_snapshot(directory)
    if snapshot is not None:
        commands += (
            f"; `zkstore restore {quote(str(snapshot.path))} NEWDIR` restores the newest intact snapshot, which"
            f" ends at zxid {snapshot.zxid:#x}"
        )
    error.args = (f"{str(error).rstrip('.')}. {commands}", *error.args[1:])


def _newest_intact_snapshot(directory: DataDirectory) -> Snapshot | None:
    for snapshot in reversed(Snapshots(directory.snapshots).all()):
        with suppress(StorageError):
            snapshots.check(snapshot)
            image_check.check(snapshot.path, expected=None, pause=lambda: None)
            return snapshot
    return None
