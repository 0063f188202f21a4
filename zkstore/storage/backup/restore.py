"""Creates a new data directory from a source: its tree at some zxid, or whatever is intact in a damaged one.

The source is never modified.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from zkstore.errors import DamageError, StorageError
from zkstore.storage.backup import new_directory
from zkstore.storage.backup.content import verified_znodes, znode_count
from zkstore.storage.backup.new_directory import NewDirectory
from zkstore.storage.inspection import salvage
from zkstore.storage.inspection.salvage import LostTxns
from zkstore.storage.inspection.source import Source
from zkstore.storage.inspection.view import View
from zkstore.storage.log_metadata import Epochs


def restore(
    source: Source, root: Path, zxid: int | None = None, progress: Callable[[str], None] = lambda _: None
) -> NewDirectory:
    """Restore the tree at `zxid`, or the newest tree, into `root`, which must be empty.

    Clients that have seen later zxids can still reconnect. Raises DirectoryUnusableError, DamageError if the source is
    damaged, and StorageError if it does not cover `zxid`. A failure leaves nothing behind.
    """
    new_directory.require_empty(root)
    view = source.view(zxid)
    if source.damage:
        raise source.damage[0]
    landed = _land(source, view, root, progress)
    if source.damage:
        raise source.damage[0]
    return landed


class RepairResult(NamedTuple):
    """The result of a repair: what was salvaged, and what was lost."""

    landed: NewDirectory
    left_out: LostTxns


def repair(source: Source, root: Path, progress: Callable[[str], None] = lambda _: None) -> RepairResult:
    """Restore the newest verifiable tree of the source into `root`, which must be empty.

    Raises DirectoryUnusableError, and StorageError if no tree is intact. A failure leaves nothing behind.
    """
    new_directory.require_empty(root)
    for view in salvage.views(source):
        try:
            landed = _land(source, view, root, progress)
        except DamageError as error:
            progress(f"the tree at {view.zxid:#x} is damaged: {error}")
            continue
        return RepairResult(landed, salvage.left_out(source, landed.zxid))
    raise StorageError(
        "no tree in here is intact, neither checkpoint nor snapshot, and the log does not reach back to the beginning",
        where=source.info.path,
        advice="Restore a backup (`zkstore restore`). In an ensemble, start this server with an empty directory"
        " instead: the others send it everything",
    )


def _land(source: Source, view: View, root: Path, progress: Callable[[str], None]) -> NewDirectory:
    epochs = source.info.epochs or Epochs(0, 0)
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
