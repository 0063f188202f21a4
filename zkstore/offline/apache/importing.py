"""Turns an Apache server's directory into a zkstore data directory. Everything is read before anything is written."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from zkstore.apache import conversion
from zkstore.errors import StorageError
from zkstore.offline.apache import layout, recovery
from zkstore.offline.apache.by_content import zxid_in_name
from zkstore.offline.apache.layout import ApacheFiles
from zkstore.offline.apache.recovery import Recovery
from zkstore.offline.backup.new_directory import NewDirectory, create_data_directory, require_empty
from zkstore.offline.inspection.report import Kind
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.tree_image import Progress, gc_paused


class ImportResult(NamedTuple):
    """The result of an import: the new directory, and what it was built from. `recovery.tree` has been consumed."""

    landed: NewDirectory
    files: ApacheFiles
    recovery: Recovery
    left_out: list[str]


def import_directory(
    source: Path,
    target: Path,
    *,
    log_directory: Path | None = None,
    up_to_zxid: int | None = None,
    ignores_digests: bool = False,
    progress: Progress = lambda _: None,
) -> ImportResult:
    """Create the data directory `target` from an Apache server's data in `source`.

    Raises StorageError, and writes nothing, if the source is missing or damaged, or if its server is still writing.
    """
    require_empty(target)
    files = layout.find(source, log_directory)
    before = files.fingerprint()
    recovered = recovery.recover(files, progress, up_to_zxid=up_to_zxid, ignores_digests=ignores_digests)
    again = layout.find(source, log_directory)
    if again[:2] != files[:2] or again.fingerprint() != before:
        raise StorageError(
            "the files changed while they were read",
            where=source,
            advice="Stop the server that uses this directory, or name a copy of it",
        )
    report = recovered.report
    for name in files.unread:
        if (zxid_in_name(Path(name)) or 0) > recovered.zxid:
            report.add(Kind.MISSING, f"{name} is newer than all that was read, but ZooKeeper writes no such name")
    # A server that dies during a snapshot leaves an unreadable one, and the logs have made up for it.
    report.accepted = {Kind.REDUNDANT} if up_to_zxid is None else {Kind.REDUNDANT, Kind.MISSING}
    report.advice = f"Name a complete copy, or give --up-to {recovered.zxid:#x} to do without what came after"
    return _land(files, recovered, target, progress, gives_up_later=up_to_zxid is not None)


def import_snapshot(
    file: Path, target: Path, *, ignores_digests: bool = False, progress: Progress = lambda _: None
) -> ImportResult:
    """Like `import_directory`, for a single snapshot without logs. Raises StorageError."""
    require_empty(target)
    recovered = recovery.recover_snapshot(file, progress, ignores_digests=ignores_digests)
    recovered.notes.append("what the server has written since this snapshot is not in it")
    files = ApacheFiles([], [], None, None, has_server_id=False, unread=[])
    return _land(files, recovered, target, progress, gives_up_later=True)


def _land(
    files: ApacheFiles, recovered: Recovery, target: Path, progress: Progress, *, gives_up_later: bool
) -> ImportResult:
    recovered.report.accepted.add(Kind.UNVERIFIED)  # Unless digests are ignored, recovery has raised for that.
    recovered.report.require()
    settled = conversion.clean_up(recovered.tree, recovered.zxid)
    epochs = Epochs(files.accepted_epoch or 0, files.current_epoch or 0)
    sessions = conversion.sessions(recovered.tree)
    with gc_paused():
        landed = create_data_directory(
            target,
            conversion.records(recovered.tree, lambda _: None),
            sessions,
            recovered.zxid,
            epochs,
            progress,
            expected=len(recovered.tree.nodes),
            gives_up_later=gives_up_later,
        )
    return ImportResult(landed, files, recovered, _left_out(files, settled))


def _left_out(files: ApacheFiles, settled: conversion.CleanUpResult) -> list[str]:
    left_out = []
    if files.unread:
        left_out.append(
            f"{', '.join(files.unread)}: ZooKeeper writes no files with such names; unpack or rename them"
            " if you need them"
        )
    if settled.orphans:
        names = ", ".join(path.decode(errors="replace") for path in settled.orphans[:3])
        more = f" and {len(settled.orphans) - 3} more" if len(settled.orphans) > 3 else ""
        left_out.append(f"ephemerals of sessions that are gone: {names}{more}")
    if settled.old_members:
        left_out.append(
            "the members of the old ensemble in /zookeeper/config; the new server's configuration names its own"
        )
    if files.has_server_id:
        left_out.append("myid; put it there yourself if the new server is to have this number")
    return left_out
