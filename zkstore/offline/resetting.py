"""Sets a stopped member's data aside, after checking that the directories are the right ones."""

import shlex
import shutil
from contextlib import closing, suppress
from pathlib import Path

from zkstore.common import file_status
from zkstore.consensus import membership
from zkstore.errors import StorageError, ZkStoreError
from zkstore.model.paths import CONFIG
from zkstore.model.record import data_of
from zkstore.offline.inspection.source import open_source
from zkstore.offline.inspection.stored_log import StoredLog
from zkstore.storage import directory, history_archive
from zkstore.storage.durable_files import disk_usage_bytes
from zkstore.storage.journal import JOURNAL_BYTES
from zkstore.storage.lock import holder_of


def set_aside(root: Path, log_directory: Path | None) -> list[str]:
    """Set the data aside, and return messages that say where it is now and what to do next.

    Raises ZkStoreError and OSError.
    """
    place = directory.locate(root, log_directory)
    if holder := holder_of(place.root):
        raise ZkStoreError(f"{root} is in use by {holder}; stop that server first")

    former = history_archive.newest_former(place)  # where the last reset put the data, or None
    # An interrupted reset may have moved the log already.
    has_log = file_status.exists(place.log) or (
        former and history_archive.unfinished_move(place) and file_status.exists(former / "log")
    )
    # By naming the dataDir itself as the log directory, the user confirms that the log is lost.
    is_loss_confirmed = log_directory is not None and place.log_root == place.root
    if history_archive.has_data(place) and not has_log and not is_loss_confirmed:
        raise ZkStoreError(
            f"there is no log in {place.log_root}. Give the server's dataLogDir as --log-directory, or give {root}"
            " itself if the log is lost"
        )
    # The log must match the id of the data, which an earlier reset may have moved.
    owner = place if history_archive.has_data(place) or former is None else directory.locate(former)
    _check_own_log(place, owner)

    if (kept := history_archive.move(place)) is not None:
        return _describe(place, kept)
    if former is None or file_status.exists(place.log / "data.mdb"):
        raise ZkStoreError(f"{root} holds no data of a server; name the dataDir of its zoo.cfg")
    return [f"{root} has been reset already, so nothing was changed", *_describe(place, former)]


def _describe(place: directory.DataDirectory, kept: Path) -> list[str]:
    lines = [f"the old data is in {kept}"]
    if (home := history_archive.log_home(place, kept)) != kept and file_status.exists(home):
        lines.append(f"its log stays on its volume, in {home}")
    # Warn unless each volume has twice the space for a new journal and, in the dataDir, a new tree.
    tree_bytes_by_volume = {place.log_root: 0}
    # If the log is in the dataDir, this replaces the entry above.
    tree_bytes_by_volume[place.root] = disk_usage_bytes(kept / "tree")
    for volume, tree_bytes in tree_bytes_by_volume.items():
        if (free_bytes := shutil.disk_usage(volume).free) < 2 * (tree_bytes + JOURNAL_BYTES):
            lines.append(f"{volume} has only {free_bytes:,} bytes free: make room, or move the old data elsewhere")
    if _names_other_members(kept):
        lines.append("start the server with its zoo.cfg, and it gets the tree from the others that this file names")
    else:
        lines.append(
            "no other member was found in the old data: unless its zoo.cfg names some, this server starts with an EMPTY"
            f" tree. `zkstore restore {shlex.quote(str(kept))} NEW_DIR` brings the old tree back"
        )
    return lines


def _names_other_members(kept: Path) -> bool:
    """Return whether the data names several ensemble members. Return False if it cannot be read."""
    with suppress(ZkStoreError, OSError), open_source(kept) as source:
        record = source.view().get(CONFIG)
        if record is not None and (config := data_of(record)):
            return len(membership.parse(config).by_id) > 1
    return False


def _check_own_log(place: directory.DataDirectory, owner: directory.DataDirectory) -> None:
    """Raise ZkStoreError if a separate log is another server's. Damage is no reason to refuse."""
    with suppress(StorageError), closing(StoredLog(place.log)) as log:
        if place.log_root != place.root and directory.store_id(owner) not in (None, log.store_id):
            raise ZkStoreError(f"the log in {place.log_root} is not that of {place.root}; give its own dataLogDir")
