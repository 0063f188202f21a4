"""Turns an Apache server's directory into a zkstore data directory. Everything is read before anything is written.

An import reads the newest intact snapshot and the logs after it. It fails on any finding (a report of damaged, missing
or unverified data), because the files are never read again. With `up_to_zxid`, it accepts the findings that cannot
affect the tree at that zxid. The last txns in a member's log may never have been committed. They are applied anyway, as
in Apache.

Each finding has a `Kind`. `Kind.MISSING` means that writes may be lost, and `Kind.REDUNDANT` marks damage to a part
that is not needed to prove the tree. `files.unread` has a message for each unusable file, and `files.unopened` lists
the files that could not even be opened.
"""

import re
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.apache import conversion
from zkstore.common import file_status
from zkstore.common.abridging import first_few
from zkstore.common.progress import Progress
from zkstore.errors import DirectoryUnusableError, StorageError
from zkstore.offline.apache import layout, past_trees, snapshot_reader
from zkstore.offline.apache.layout import VERSION_DIRECTORY, ApacheFiles
from zkstore.offline.apache.log_index import LAST_ZXID, LogIndex, follows, zxid_in_name
from zkstore.offline.apache.past_trees import PastTree
from zkstore.offline.archives import Unpacker
from zkstore.offline.backup.new_directory import NewDirectory, create_data_directory, require_empty
from zkstore.offline.inspection.report import Kind, Report
from zkstore.storage.durable_files import to_storage_error
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.tree_image import gc_paused

# The names that a server gives its files, such as "log.1f" and "snapshot.1e.gz". Groups: kind, zxid, compression.
_FILE_NAME: Final = re.compile(r"(snapshot|log)\.([0-9a-f]{1,15})(\.gz|\.snappy)?")
_OTHER_COPY: Final = "Name the directory of another server of the ensemble, or a backup"


class Recovery(NamedTuple):
    """A tree to import, the files that it came from, and messages about the files that were not used."""

    past: PastTree
    used: list[Path]
    report: Report
    notes: list[str]
    left_out: list[str]


def import_directory(
    source: Path,
    target: Path,
    *,
    log_directory: Path | None = None,
    up_to_zxid: int | None = None,
    ignores_digests: bool = False,
    progress: Progress = lambda _: None,
) -> tuple[NewDirectory, Recovery]:
    """Create the data directory `target` from an Apache server's data in `source`.

    Raises StorageError, and writes nothing, if the source is missing or damaged, or if its server is still writing.
    """
    require_empty(target)
    try:
        files = layout.find(source, log_directory)
        before = files.fingerprint()
        if files.homes is None or not (files.snapshots or files.logs or files.unread):
            raise _not_apaches(source)
        recovery = recover(files, progress, up_to_zxid=up_to_zxid, ignores_digests=ignores_digests)
        epochs = layout.epochs_in(files.homes.snapshots) or Epochs(accepted=0, current=0)
        if files.fingerprint() != before:
            advice = "Stop the server that uses this directory, or name a copy of it"
            raise StorageError(layout.CHANGED, where=source, advice=advice)
    except FileNotFoundError as error:
        raise DirectoryUnusableError("there is no such file or directory", where=error.filename) from error
    except OSError as error:
        raise to_storage_error(error, Path(error.filename or source)) from error

    if epochs.current:  # The export of a standalone server has epoch 0.
        recovery.notes.append(
            "the server was a member of an ensemble: its last txns may not have been committed; take the member with"
            " the highest zxid"
        )
    directory = _write_directory(recovery, epochs, target, progress, gives_up_later=up_to_zxid is not None)
    if file_status.is_file(files.homes.snapshots.parent / "myid"):
        recovery.left_out.append("myid; put it there yourself if the new server is to have this number")
    return directory, recovery


def import_snapshot(
    file: Path, target: Path, *, ignores_digests: bool = False, progress: Progress = lambda _: None
) -> tuple[NewDirectory, Recovery]:
    """Like `import_directory`, for a single snapshot without logs. Raises StorageError."""
    require_empty(target)
    tree, digest = snapshot_reader.read(file, progress)
    past = PastTree(file.name, tree, zxid=0, digest=digest)
    report = Report(file)
    # Without a log, the tree's zxid is that of the newest txn that has left a trace in the snapshot.
    past.zxid = past.held_zxid
    if past.fails_digest:
        report.add(Kind.UNVERIFIED, "somebody wrote while this snapshot was taken, so it fails its digest", file)
    report.accepted = {Kind.UNVERIFIED} if ignores_digests else set()
    report.advice = (
        "Name the directory of its server, with the logs since then; or give --ignore-digests to take it as it is, as"
        " Apache's command `restore` does"
    )
    report.require()
    recovery = Recovery(past, [file], report, ["what the server has written since this snapshot is not in it"], [])
    return _write_directory(recovery, Epochs(accepted=0, current=0), target, progress, gives_up_later=True), recovery


def recover(
    files: ApacheFiles, progress: Progress, *, up_to_zxid: int | None = None, ignores_digests: bool = False
) -> Recovery:
    """Return the tree that the server would have after a restart, or the tree at `up_to_zxid`. Raises StorageError."""
    limit_zxid = LAST_ZXID if up_to_zxid is None else up_to_zxid
    snapshots = _by_zxid(files, "snapshot")
    logs = _by_zxid(files, "log")
    readable = {zxid: file for zxid, file in snapshots.items() if file not in files.unopened}

    with closing(Unpacker(progress)) as unpacker, gc_paused():
        past, skipped = _load_snapshot(readable, limit_zxid, progress)
        base_zxid = past.zxid
        digest = past.digest
        # Try the logs from the snapshot on, and then all logs: a follower that was sent some txns twice may have
        # the missing txns in an earlier log.
        covering_log_zxid = max((zxid for zxid in logs if zxid <= base_zxid + 1), default=0)
        for first_zxid in (covering_log_zxid, 0):
            needed = [file for zxid, file in logs.items() if zxid >= first_zxid]
            plain = {unpacker.plain(file): file for file in needed if file not in files.unread}
            unread = {file: files.unread[file] for file in files.unread.keys() & needed}
            index = LogIndex(list(plain), progress, unread, base_zxid)
            if not index.gaps(base_zxid, min(index.last_zxid(), limit_zxid)):
                break

        end_zxid = max(base_zxid, index.last_zxid(limit_zxid))
        if not readable and not files.unopened and not past_trees.is_whole_history(index):
            raise StorageError(
                "there are transaction logs and no snapshot, and the logs do not begin with a server's first txn",
                advice="Name the directory with the snapshots, and the one with the logs by --log-directory",
            )
        index.snapshot_zxids = list(snapshots)
        past.replay(index, end_zxid, progress)

    report = Report()
    report.include(index.report)
    report.include(unpacker.report)
    _report_skipped_snapshots(report, skipped, snapshots, end_zxid)
    for file in files.unopened:
        report.add(Kind.MISSING, files.unread[file])
    lost = files.missing_logs(index.last_zxid(), base_zxid)
    if lost and base_zxid < limit_zxid and not files.is_unused_export(digest):
        report.add(Kind.MISSING, lost)
    left_out = _report_misnamed_files(report, files, {*snapshots.values(), *logs.values()}, end_zxid)

    _judge(past, report, index.first_flaw(base_zxid, limit_zxid), up_to_zxid, ignores_digests=ignores_digests)
    if files.unopened:  # These files may be intact, so do not advise the user to give up txns.
        report.advice = "Run this as a user who may read the server's files, and check their links and their disk"
    report.require()

    notes = []
    if end_zxid < (up_to_zxid or 0):
        notes.append(f"there is nothing between {end_zxid:#x} and {limit_zxid:#x}")
    used = [readable[base_zxid]] if base_zxid in readable else []
    used += dict.fromkeys(plain[index.blocks[number].file] for number in index.between(base_zxid, end_zxid))
    return Recovery(past, used, report, notes, left_out)


def _report_skipped_snapshots(
    report: Report, skipped: dict[int, str], snapshots: dict[int, Path], end_zxid: int
) -> None:
    """Add a finding for each damaged snapshot. `skipped` maps a snapshot's zxid to a description of its damage."""
    unfinished = Report()
    report.include(unfinished)
    for zxid, damage in skipped.items():
        file = snapshots[zxid]
        part = report if snapshot_reader.is_sealed(file) else unfinished
        # The damage costs no data if the replay has reached the zxid of this snapshot.
        if follows(end_zxid, zxid + 1):
            part.add(Kind.REDUNDANT, damage, file)
        else:
            part.add(Kind.MISSING, f"{damage}. And the logs end before it, at {end_zxid:#x}", file)
    # A server that is stopped during a snapshot leaves it unfinished, which is no reason to refuse.
    unfinished.accepted.add(Kind.REDUNDANT)


def _report_misnamed_files(report: Report, files: ApacheFiles, well_named: set[Path], end_zxid: int) -> list[str]:
    """Return a message for each file that is not in `well_named`, and add a finding if it may hold newer data."""
    left_out = []
    for file in sorted({*files.snapshots, *files.logs, *files.unread} - well_named):
        left_out.append(f"{file.name}: ZooKeeper writes no files with such names; unpack or rename it if you need it")
        named_zxid = zxid_in_name(file)
        if named_zxid is None or named_zxid > end_zxid:
            report.add(Kind.MISSING, f"{file} may be newer than all that was read, but ZooKeeper writes no such name")
    return left_out


def _judge(
    past: PastTree, report: Report, flaw_zxid: int | None, up_to_zxid: int | None, *, ignores_digests: bool
) -> None:
    """Add the doubts about the tree to the report, accept the findings that the user allows, and set the advice.

    `flaw_zxid` is the last zxid before the damage in the log, or None if the log is intact.
    """
    tree_report = Report()
    report.include(tree_report)
    for doubt in past.doubts():
        tree_report.add(Kind.DAMAGED if past.lacks else Kind.UNVERIFIED, doubt)
    if ignores_digests:
        tree_report.accepted.add(Kind.UNVERIFIED)
    if up_to_zxid is not None and flaw_zxid is None and not tree_report.failures:
        report.accepted = set(Kind)

    ends = [past.zxid, flaw_zxid, *(zxid for zxid, _ in past.log_gaps)]
    if past.mismatch_zxid:
        ends.append(past.mismatch_zxid - 1)
    valid_zxid = min(zxid for zxid in ends if zxid is not None)
    report.advice = f"{_OTHER_COPY}; or give --up-to {valid_zxid:#x} to do without any later txns"
    if tree_report.has(Kind.UNVERIFIED) and not ignores_digests:
        report.advice += ", or --ignore-digests to take the tree as it is"


def _by_zxid(files: ApacheFiles, kind: str) -> dict[int, Path]:
    """Return the snapshots or logs that are named as a server names them, oldest first.

    An uncompressed file is preferred to its compressed copy.
    """
    found: dict[int, Path] = {}
    for file in sorted([*files.snapshots, *files.logs, *files.unread], key=lambda each: each.name):
        if (match := _FILE_NAME.fullmatch(file.name)) and match[1] == kind:
            found.setdefault(int(match[2], 16), file)
    return dict(sorted(found.items()))


def _load_snapshot(snapshots: dict[int, Path], limit_zxid: int, progress: Progress) -> tuple[PastTree, dict[int, str]]:
    """Load the newest intact snapshot that has nothing after `limit_zxid`.

    Also return a description of the damage in each newer snapshot that was skipped, keyed by its zxid.
    """
    skipped: dict[int, str] = {}
    for zxid, file in reversed(snapshots.items()):
        if zxid <= limit_zxid:
            past = past_trees.from_snapshot(file, zxid, progress)
            if past.snapshot_damage:
                skipped[zxid] = past.snapshot_damage
            elif limit_zxid == LAST_ZXID or past.held_zxid <= limit_zxid:
                return past, skipped
    if skipped:
        zxid, damage = next(iter(skipped.items()))  # the newest snapshot
        raise StorageError(
            f"none of the snapshots can be read; of the newest, {snapshots[zxid]}: {damage}", advice=_OTHER_COPY
        )
    if snapshots:
        raise StorageError(f"no snapshot is as old as {limit_zxid:#x}", advice="Give a higher zxid")
    return PastTree("the empty tree", past_trees.first_tree(), zxid=0), {}  # Apache 3.4 writes no initial snapshot.


def _not_apaches(root: Path) -> DirectoryUnusableError:
    what = "this is not the data directory of an Apache ZooKeeper server: no snapshot.* and no log.* in it"
    advice = f"Name its dataDir, the directory with {VERSION_DIRECTORY}/ in it"
    if file_status.is_file(root / "format"):
        what = "this is a data directory of zkstore already"
        advice = "Start it as it is: `zkstore serve`"
    elif name := next((name for name in ("zoo.cfg", "zookeeper.properties") if file_status.is_file(root / name)), ""):
        advice = f"Name the {name} in it, which says where the data is"
    return DirectoryUnusableError(what, where=root, advice=advice)


def _write_directory(
    recovery: Recovery, epochs: Epochs, target: Path, progress: Progress, *, gives_up_later: bool
) -> NewDirectory:
    """Write the new directory. The tree in `recovery` cannot be used afterwards.

    `gives_up_later` says that the old server may have had later txns, which the new directory lacks.
    """
    tree = recovery.past.tree
    zxid = recovery.past.zxid
    orphans, old_members = conversion.clean_up(tree, zxid)
    if orphans:
        names = first_few(orphans, 3, lambda path: path.decode(errors="replace"))
        recovery.left_out.append(f"ephemerals of sessions that are gone: {names}")
    if old_members:
        recovery.left_out.append(
            "the members of the old ensemble in /zookeeper/config; the new server's configuration names its own"
        )
    records = conversion.records(tree, lambda _: None)
    sessions = conversion.sessions(tree)
    with gc_paused():
        return create_data_directory(
            target, records, sessions, zxid, epochs, progress, expected=len(tree.nodes), gives_up_later=gives_up_later
        )
