"""Rebuilds an Apache server's exact tree from its newest intact snapshot and all later txns.

This is stricter than Apache's own recovery, because the files are never read again after an import. It rejects a gap
between txns, a digest mismatch, and a log that ends before an unreadable snapshot. The error names the last valid zxid,
which can be passed as `up_to_zxid`.

The last txns in an ensemble member's log may never have been committed. They are applied anyway, as in Apache.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from struct import error as StructError
from typing import Final

from zkstore.apache import txns
from zkstore.apache.tree import ApacheTree, split
from zkstore.errors import DamageError, ProtocolError, StorageError
from zkstore.model.zxid import counter_of, epoch_of
from zkstore.offline.apache import snapshot_reader
from zkstore.offline.apache.layout import ApacheFile, ApacheFiles
from zkstore.offline.apache.log_reader import LogReader, LogSequence, log_damage
from zkstore.offline.apache.snapshot_reader import LoadedSnapshot, SnapshotDigest
from zkstore.offline.inspection.report import Kind, Report
from zkstore.storage.tree_image import Progress, gc_paused

_CREATES: Final = (txns.CREATE, txns.CREATE2, txns.CREATE_CONTAINER, txns.CREATE_TTL)
_PROGRESS_TXNS: Final = 10_000


@dataclass(slots=True)
class Recovery:
    """The recovered tree, and the files that it came from.

    Attributes:
        tree: the tree at `zxid`.
        snapshot: the snapshot that recovery started from, or None if the logs go back to the first txn.
        logs: the logs from which at least one txn was replayed.
        txns: the number of txns replayed.
        notes: messages about anomalies, and about anything that was skipped.
        report: what could not be read or proved.
    """

    tree: ApacheTree
    zxid: int
    snapshot: ApacheFile | None
    logs: list[ApacheFile] = field(default_factory=list)
    txns: int = 0
    notes: list[str] = field(default_factory=list)
    report: Report = field(default_factory=Report)


def recover(
    files: ApacheFiles, progress: Progress, *, up_to_zxid: int | None = None, ignores_digests: bool = False
) -> Recovery:
    """Recover the tree that the server would have after a restart, or the tree at `up_to_zxid`.

    Raises DamageError, FormatTooNewError and StorageError.
    """
    with gc_paused():
        recovery, digest, skipped = _load_snapshot(files, progress, up_to_zxid)
        last_zxid = _replay(recovery, digest, files.logs, progress, up_to_zxid, ignores_digests)
    if up_to_zxid is not None:
        if last_zxid < up_to_zxid:
            recovery.notes.append(f"there is nothing between {last_zxid:#x} and {up_to_zxid:#x}")
    else:
        _check_nothing_lost(recovery, skipped)
    for _, error in skipped:
        recovery.report.add(Kind.REDUNDANT, error.problem)
    return recovery


def recover_snapshot(file: Path, progress: Progress, *, ignores_digests: bool = False) -> Recovery:
    """Load a single snapshot without logs. Raises DamageError if it is fuzzy, and so needs the logs."""
    tree, digest = snapshot_reader.read(ApacheFile(0, file), progress)
    if digest is not None and digest.digest != tree.wrapped_digest and not ignores_digests:
        raise DamageError(
            "somebody wrote while this snapshot was taken, and it holds only a part of those writes",
            where=file,
            advice="Name the directory of its server, with the logs since then; or give --ignore-digests to take it as"
            " it is, as Apache's command `restore` does",
        )
    zxid = max(tree.newest_zxid(), 0 if digest is None else digest.zxid)
    recovery = Recovery(tree, zxid, ApacheFile(zxid, file))
    if digest is not None and digest.digest != tree.wrapped_digest:
        recovery.report.add(Kind.UNVERIFIED, "the tree fails the digest of this snapshot", file)
    return recovery


def _load_snapshot(
    files: ApacheFiles, progress: Progress, up_to_zxid: int | None
) -> tuple[Recovery, SnapshotDigest | None, list[tuple[ApacheFile, StorageError]]]:
    """Load the newest readable snapshot, or an empty tree if the logs start with the first txn."""
    skipped: list[tuple[ApacheFile, StorageError]] = []
    notes = []
    for file in reversed(files.snapshots):
        if up_to_zxid is not None and file.zxid > up_to_zxid:
            continue
        try:
            read = snapshot_reader.read(file, progress)
        except StorageError as error:
            skipped.append((file, error))
            notes.append(f"{file.path.name} is left out: {error}")
            continue
        if up_to_zxid is not None and _may_hold_more(read, file.zxid, up_to_zxid):
            notes.append(f"{file.path.name} is left out: it may hold some of what came after {up_to_zxid:#x}")
            continue
        return Recovery(read.tree, file.zxid, file, notes=notes), read.digest, skipped
    if skipped:
        _, reason = skipped[0]
        raise StorageError(
            f"none of the snapshots can be read; of the newest, {reason}",
            advice="Name a backup of this directory, or the directory of another server of the ensemble",
        ) from reason
    if files.snapshots:
        reasons = notes or [f"there are {', '.join(file.path.name for file in files.snapshots)}"]
        raise StorageError(
            f"no snapshot is as old as {up_to_zxid or 0:#x}: {'; '.join(reasons)}", advice="Give a higher zxid"
        )
    return _from_the_beginning(files), None, []


def _may_hold_more(read: LoadedSnapshot, zxid: int, up_to_zxid: int) -> bool:
    """Return whether a snapshot may contain effects of txns after `up_to_zxid`.

    Before 3.6 a snapshot has no digest, so the zxids in its znodes decide.
    """
    if read.digest is None:
        return read.tree.newest_zxid() > up_to_zxid
    if read.digest.zxid < up_to_zxid:
        return False
    return not (zxid == up_to_zxid and read.digest == (up_to_zxid, read.tree.wrapped_digest))


def _from_the_beginning(files: ApacheFiles) -> Recovery:
    """Start from an empty tree. A 3.4 server writes no snapshot until the first one is due."""
    first = LogReader(files.logs[0]).first()
    if first is None or counter_of(first.header.zxid) != 1 or not _is_first_epoch(files.logs):
        raise StorageError(
            "there are transaction logs and no snapshot, and the logs do not begin with a server's first txn",
            where=files.logs[0].path.parent,
            advice="Name the directory with the snapshots, and the one with the logs by --log-directory",
        )
    return Recovery(first_tree(), 0, None, notes=["there is no snapshot: the logs were replayed from the first txn"])


def first_tree() -> ApacheTree:
    """Return the tree of a server that has never been written to."""
    tree = ApacheTree()
    for path in (b"", b"/zookeeper", b"/zookeeper/quota"):
        tree.load(path, b"\0\0\0\0" + b"\xff" * 8 + bytes(60))
    return tree


def _is_first_epoch(logs: list[ApacheFile]) -> bool:
    """Return whether no znode was created in an epoch before these logs.

    An ensemble may have had several leaders before its first write, so the epoch alone does not tell. The first create
    does, because it records how many children its parent has ever had.
    """
    if epoch_of(logs[0].zxid) <= 1:
        return True
    tree = first_tree()
    count = len(tree.nodes)
    for file in logs:
        for entry in LogReader(file).entries():
            with suppress(DamageError, ProtocolError, StructError):  # The replay reports the error.
                txns.apply(tree, entry.header, entry.body)
            if len(tree.nodes) > count:
                return sum(split(raw)[1].created for raw in tree.nodes.values()) == len(tree.nodes) - count
            if entry.header.kind in _CREATES:
                return False
    return True


def _replay(
    recovery: Recovery,
    digest: SnapshotDigest | None,
    logs: list[ApacheFile],
    progress: Progress,
    up_to_zxid: int | None,
    ignores_digests: bool,
) -> int:
    """Replay all txns after the snapshot, and return the last zxid."""
    digest_check = _DigestCheck(recovery, digest, ignores_digests)
    sequence = LogSequence(logs, recovery.zxid, up_to_zxid)
    for file, entry in sequence.entries():
        header = entry.header
        if not recovery.logs or (file is not recovery.logs[-1] and file not in recovery.logs):
            recovery.logs.append(file)
        try:
            recorded = txns.apply(recovery.tree, header, entry.body)
        # StructError means a number that is too large to store.
        except (DamageError, ProtocolError, StructError) as error:
            raise log_damage(
                file, entry.offset, f"the txn {header.zxid:#x} cannot be read ({error})", recovery.zxid
            ) from error
        recovery.zxid = header.zxid
        recovery.txns += 1
        digest_check.after_txn(file, header.zxid, recorded)
        if recovery.txns % _PROGRESS_TXNS == 0:
            progress(f"{file.path.name}: {recovery.txns:,} txns replayed")
    recovery.notes += sequence.notes
    recovery.report.include(sequence.report)
    digest_check.end()
    return recovery.zxid


class _DigestCheck:
    """Compares the tree's digest with the digests in the files.

    A snapshot records the digest at one zxid, but it is fuzzy and may also contain part of the next txn. So the tree is
    known to be exact from the first matching digest, at that zxid or later. After that, every digest must match.
    """

    def __init__(self, recovery: Recovery, digest: SnapshotDigest | None, ignores: bool) -> None:
        self._recovery = recovery
        self._snapshot_digest = digest
        self._ignores = ignores
        self._is_exact = False
        self._last_mismatch: tuple[ApacheFile | None, int, int, int] | None = None
        if digest is not None and digest.zxid <= recovery.zxid:
            # The digest's zxid is lower if a leader began its epoch just before the snapshot, with no txn in between.
            self._compare(recovery.snapshot, digest.zxid, digest.digest)

    def after_txn(self, file: ApacheFile, zxid: int, recorded: int | None) -> None:
        """Compare the tree with the digests recorded for `zxid`. Call this after each replayed txn."""
        snapshot_digest = self._snapshot_digest
        if snapshot_digest is not None and not self._is_exact:
            if zxid < snapshot_digest.zxid:
                return
            if zxid == snapshot_digest.zxid:
                self._compare(self._recovery.snapshot, zxid, snapshot_digest.digest)
        if recorded is not None:
            self._compare(file, zxid, recorded)

    def end(self) -> None:
        """Raise StorageError if the tree does not match the files. Call this after the last txn."""
        snapshot_digest = self._snapshot_digest
        if self._ignores and self._last_mismatch is not None:
            self._recovery.report.add(Kind.UNVERIFIED, _digest_mismatch(*self._last_mismatch).problem)
        if self._is_exact:
            return
        held_zxid = self._recovery.tree.newest_zxid() if snapshot_digest is None else snapshot_digest.zxid
        if self._ignores:
            if self._recovery.zxid < held_zxid:
                self._recovery.report.add(Kind.UNVERIFIED, f"the tree has only some of the txns up to {held_zxid:#x}")
            return
        if self._recovery.zxid < held_zxid:
            raise StorageError(
                f"this snapshot holds some of the txns up to {held_zxid:#x}, and the logs end at"
                f" {self._recovery.zxid:#x}",
                where=None if self._recovery.snapshot is None else self._recovery.snapshot.path,
                advice="If the server had a dataLogDir, name it by --log-directory. If this was copied while the server"
                f" ran, give --up-to {self._recovery.zxid:#x} to begin with an older snapshot, or name the directory of"
                " another server of the ensemble",
            )
        if self._last_mismatch is not None:
            raise _digest_mismatch(*self._last_mismatch)

    def _compare(self, file: ApacheFile | None, zxid: int, recorded: int) -> None:
        actual = self._recovery.tree.wrapped_digest
        if actual == recorded:
            self._is_exact, self._last_mismatch = True, None
        elif self._is_exact and not self._ignores:
            raise _digest_mismatch(file, zxid, recorded, actual)
        else:
            self._last_mismatch = file, zxid, recorded, actual


def _digest_mismatch(file: ApacheFile | None, zxid: int, recorded: int, actual: int) -> DamageError:
    return DamageError(
        f"the tree's digest is {actual:016x}, this file says {recorded:016x}",
        zxid=zxid,
        where=None if file is None else file.path,
        advice="The server's files do not lead to the tree that it had. Name the directory of another server of"
        " the ensemble, or give --ignore-digests to take the tree as it is",
    )


def _check_nothing_lost(recovery: Recovery, skipped: list[tuple[ApacheFile, StorageError]]) -> None:
    """Raise StorageError if the logs end before an unreadable snapshot, because txns would then be lost."""
    for file, error in skipped:
        if recovery.zxid < file.zxid and counter_of(file.zxid):
            raise StorageError(
                f"{error}. And the logs end before it, at {recovery.zxid:#x}",
                advice="Name the directory of another server of the ensemble, or a backup; or give"
                f" --up-to {recovery.zxid:#x} to do without what came after",
            ) from error
