"""Creates a new data directory from a source: its tree at some zxid, or whatever is intact in a damaged one.

The source is never modified.
"""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from zkstore.errors import DamageError, StorageError
from zkstore.offline.backup import new_directory
from zkstore.offline.backup.content import verified_znodes, znode_count
from zkstore.offline.backup.new_directory import NewDirectory
from zkstore.offline.inspection import rescue, salvage
from zkstore.offline.inspection.report import Kind
from zkstore.offline.inspection.rescue import ZnodeNote
from zkstore.offline.inspection.salvage import LostTxns
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.view import View
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.segment_chain import MEMBER_ADVICE


def restore(
    source: Source, root: Path, zxid: int | None = None, progress: Callable[[str], None] = lambda _: None
) -> NewDirectory:
    """Restore the tree at `zxid`, or the newest tree, into `root`, which must be empty.

    Clients that have seen later zxids can still reconnect. Raises DirectoryUnusableError, DamageError if the source is
    damaged, and StorageError if it does not cover `zxid`. A failure leaves nothing behind.
    """
    new_directory.require_empty(root)
    directory = _write_directory(source, source.whole_view(zxid), root, progress)
    source.report.include(directory.report)
    return directory


class RepairResult(NamedTuple):
    """The result of a repair.

    Attributes:
        landed: the new data directory.
        left_out: the txns that are lost.
        notes: how each affected znode differs, or may differ, from what it was.
        is_verified: whether the saved tree has matched a stored digest.
    """

    landed: NewDirectory
    left_out: LostTxns
    notes: Sequence[ZnodeNote] = ()
    is_verified: bool = True


def repair(source: Source, root: Path, progress: Callable[[str], None] = lambda _: None) -> RepairResult:
    """Restore the newest verifiable tree of the source into `root`, which must be empty.

    If a damaged checkpoint or snapshot is newer than that tree, its readable znodes are restored instead. Raises
    DirectoryUnusableError, and StorageError if no znode can be read. A failure leaves nothing behind.

    Afterwards, the source's report has failures unless the new tree is proved to be right and complete.
    """
    done = _save(source, root, progress)
    report = source.report
    report.include(done.landed.report)
    if done.left_out.first_zxid:
        report.add(
            Kind.MISSING, f"the txns after {done.landed.zxid:#x} up to {done.left_out.last_zxid:#x} are left out"
        )
    if not done.is_verified:
        report.add(Kind.UNVERIFIED, "the saved tree fails its digest, so any of its znodes may be wrong")
    # Damaged files are the reason for a repair, so they alone do not make it fail.
    report.accepted |= {Kind.DAMAGED, Kind.REDUNDANT}
    return done


def _save(source: Source, root: Path, progress: Callable[[str], None]) -> RepairResult:
    new_directory.require_empty(root)
    newest_zxid = max((image.zxid for image in rescue.images(source)), default=0)
    for view in salvage.views(source):
        if view.zxid < newest_zxid and (rescued := _rescue(source, root, progress)):
            return rescued
        try:
            directory = _write_directory(source, view, root, progress)
        except DamageError as error:
            progress(f"the tree at {view.zxid:#x} is damaged: {error}")
            continue
        return RepairResult(directory, salvage.left_out(source, directory.zxid))
    if rescued := _rescue(source, root, progress):
        return rescued
    raise StorageError(
        "no znode can be read from the checkpoint or a snapshot, and the log does not reach back to the beginning",
        where=source.info.path,
        advice=f"{MEMBER_ADVICE}. Only if no server has the data any more, go back to a backup",
    )


def _rescue(source: Source, root: Path, progress: Callable[[str], None]) -> RepairResult | None:
    """Write the readable znodes of the newest checkpoint or snapshot to `root`. Return None if there are none."""
    rescued = rescue.rescue(source)
    if rescued is None:
        return None
    znodes = sorted(rescued.records.items())
    epochs = source.info.epochs or Epochs(accepted=0, current=0)
    directory = new_directory.create_data_directory(
        root, znodes, rescued.sessions, rescued.zxid, epochs, progress, expected=len(znodes), gives_up_later=True
    )
    return RepairResult(directory, salvage.left_out(source, directory.zxid), rescued.notes, rescued.is_verified)


def _write_directory(source: Source, view: View, root: Path, progress: Callable[[str], None]) -> NewDirectory:
    epochs = source.info.epochs or Epochs(accepted=0, current=0)
    return new_directory.create_data_directory(
        root,
        verified_znodes(view),
        view.sessions,
        view.zxid,
        epochs,
        progress,
        expected=znode_count(view),
        gives_up_later=True,
    )
