"""Creates a new data directory from an imported or restored tree, atomically.

The data is built in a hidden subdirectory, read back, and then moved into place. A crash in between leaves nothing that
a server would start from. Existing files are never overwritten.
"""

import os
import secrets
import shutil
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from zkstore import limits
from zkstore.common import file_status
from zkstore.common.abridging import first_few
from zkstore.common.checksum import crc32
from zkstore.common.progress import CountReport, Stage
from zkstore.errors import DirectoryUnusableError, StorageError
from zkstore.model import client_limits, roles
from zkstore.model import record as records_
from zkstore.model.client_limits import LIMITS
from zkstore.model.paths import CONFIG
from zkstore.model.sessions import without_tombstones
from zkstore.model.tree import DIGEST_MASK, SessionRecord, Tree, session_digest
from zkstore.model.zxid import epoch_of
from zkstore.offline.inspection.placeholders import ForgottenZnodes
from zkstore.offline.inspection.report import Report
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.directory import IMPORT_TEMP_NAME
from zkstore.storage.durable_files import is_in_place, make_directory, sync_directory, to_storage_error
from zkstore.storage.lock import holder_of, lock_for_import
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.restored_epochs import promise_after
from zkstore.storage.store import Store
from zkstore.storage.tree_image import ImageMark, with_long_paths_last

_OLD_MEMBERS: Final = (
    "the roles have the members of that time, so anybody who was removed since is back. Check each at once"
    " with `zkstore access role:NAME`; `zkstore ls /zookeeper/roles` lists them"
)
_ALLOWED_NAMES: Final = frozenset({"lost+found", "myid", IMPORT_TEMP_NAME})
"""The entries that the target may already contain."""

_MOVE_ORDER: Final = ("log", "tree", "clean", "format")
"""The order in which the parts are moved into place. With only the log, a server refuses to start. Once the tree is
there, the data is complete.
"""

_START_AGAIN: Final = "Run the command again with a new directory"
_LIMIT_PREFIX: Final = LIMITS + b"/"
_BATCH_ZNODES: Final = 20_000


class NewDirectory(NamedTuple):
    """A summary of the new data directory.

    `report` names the znodes whose data `forget` has erased, and the limits on clients that were left out.
    """

    zxid: int
    digest: int
    znodes: int
    sessions: int
    report: Report


def require_empty(root: Path) -> None:
    """Raise DirectoryUnusableError if the directory contains anything that could be lost."""
    try:
        names = sorted({entry.name for entry in root.iterdir()} - _ALLOWED_NAMES) if file_status.exists(root) else []
    except OSError as error:
        raise DirectoryUnusableError(
            f"cannot be used: {error.strerror or error}", where=root, advice="Name a new directory"
        ) from error
    if names:
        shown = first_few(names, 3)
        holder = holder_of(root)
        server = f"the server that runs on this one ({holder})" if holder else "any server that uses this one"
        raise DirectoryUnusableError(
            f"this directory is not empty ({shown}), and nothing is ever overwritten",
            where=root,
            advice=f"Name a new directory. Or stop {server}, and only then move its files away",
        )


def create_data_directory(
    root: Path,
    znodes: Iterable[tuple[bytes, bytes]],
    sessions: dict[int, SessionRecord],
    zxid: int,
    epochs: Epochs,
    progress: Callable[[str], None] = lambda _: None,
    *,
    expected: int | None = None,
    gives_up_later: bool = False,
) -> NewDirectory:
    """Make `root` the data directory of a cleanly stopped server that holds these znodes at `zxid`.

    `znodes` are (path, record), preferably in path order. `expected` is their approximate number, for progress reports.
    The data of /zookeeper/config is cleared, because it lists the members of the old ensemble. The first leader of a
    new ensemble writes its own list. Limits on clients are cleared too, so that an imported file cannot impose any.

    `gives_up_later` means that the old history may have had later zxids, which clients may have seen. The new servers
    then start in an epoch above those zxids, so that no zxid is reused and such clients can reconnect.

    Raises StorageError, and whatever the iterable raises. A failure before the last move leaves nothing behind.
    """
    require_empty(root)
    epochs = _epochs_after(zxid, epochs, gives_up_later, root)
    was_there = file_status.exists(root)
    make_directory(root)
    lock = lock_for_import(root)
    shutil.rmtree(root / IMPORT_TEMP_NAME, ignore_errors=True)
    # If `root` is deleted meanwhile, another import can make it again. The two runs must not share their files.
    temporary = root / IMPORT_TEMP_NAME / secrets.token_hex(4)
    try:
        summary = _build(temporary, znodes, sessions, zxid, epochs, progress, expected, gives_up_later)
        _move_into_place(temporary, root)
        return summary
    except OSError as error:
        raise to_storage_error(error, root) from error
    finally:
        # The first part may have moved into place without the last one. In that case, do not delete the remaining
        # parts.
        is_half_moved = os.path.lexists(temporary / "format") and not os.path.lexists(temporary / "log")
        if not is_half_moved:
            shutil.rmtree(temporary, ignore_errors=True)
        with suppress(OSError):  # A directory stays if it holds the result, or what others have put there.
            temporary.parent.rmdir()
        if not was_there and is_in_place(lock, root):
            with suppress(OSError):
                root.rmdir()
        os.close(lock)


def _move_into_place(temporary: Path, root: Path) -> None:
    if any(file_status.exists(root / name) for name in _MOVE_ORDER):
        require_empty(root)  # This raises: somebody has started a server here in the meantime.
    try:
        for name in _MOVE_ORDER:
            (temporary / name).rename(root / name)
            sync_directory(root)
            sync_directory(temporary)
    except BaseException as error:
        if file_status.exists(temporary / "format"):  # Until this file has moved, no server uses the other parts.
            for moved in reversed(_MOVE_ORDER):
                if not file_status.exists(temporary / moved):
                    (root / moved).rename(temporary / moved)
        elif name == "format" and file_status.exists(temporary):
            raise StorageError("is complete, but may not be on the disk", where=root, advice=_START_AGAIN) from error
        raise


def _epochs_after(zxid: int, epochs: Epochs, gives_up_later: bool, root: Path) -> Epochs:
    """Return the epochs with which a server continues after `zxid`. Raises StorageError if no epoch is left."""
    current = max(epochs.current, epoch_of(zxid))
    accepted = max(epochs.accepted, current)
    if gives_up_later:
        accepted = promise_after(accepted)  # Skip the epochs that the old history may have used.
    if accepted >= limits.EPOCH_MAX:
        raise StorageError(
            f"no server could start on this tree, as of zxid {zxid:#x} and epoch {max(epochs.accepted, current):#x},"
            f" and the last epoch is {limits.EPOCH_MAX:#x}",
            where=root,
            advice="If you wrote the zxids or epochs in lines of JSON yourself, write lower ones",
        )
    return Epochs(accepted, current)


def _without_settings(znode: tuple[bytes, bytes], report: Report) -> tuple[bytes, bytes]:
    """Return the znode, with its data cleared if it is /zookeeper/config or a limit on clients."""
    path, record = znode
    if (path != CONFIG and not path.startswith(_LIMIT_PREFIX)) or not records_.data_of(record):
        return znode
    with suppress(ValueError):  # The znode does not hold a limit.
        limit = client_limits.decode(path, record)
        report.warn(f"a new directory has no limits or refusals, so this is left out: {limit}")
    stat = records_.stat_of(record)._replace(data_length=0)
    # Keep what follows the Stat, such as the ACL.
    return path, records_.make(b"", stat, owner=stat.ephemeral_owner) + record[records_.image_end(record) :]


def _build(
    temporary: Path,
    znodes: Iterable[tuple[bytes, bytes]],
    sessions: dict[int, SessionRecord],
    zxid: int,
    epochs: Epochs,
    progress: Callable[[str], None],
    expected: int | None,
    gives_up_later: bool,
) -> NewDirectory:
    store = Store.open(temporary)
    marker = None
    try:
        store.recover()
        incoming = store.begin_incoming()
        digest = sum(session_digest(number, session) for number, session in sessions.items())
        count = 0
        batch = []
        report = Report(temporary.parents[1])
        forgotten = ForgottenZnodes()
        for original in with_long_paths_last(forgotten.noting(znodes)):
            znode = _without_settings(original, report)
            batch.append(znode)
            path, record = znode
            if path.startswith(roles.PREFIX):
                report.warn(_OLD_MEMBERS)
            digest += crc32(record, crc32(path))
            if len(batch) == _BATCH_ZNODES:
                count += len(batch)
                incoming.put_incoming(batch)
                batch = []
                progress(CountReport(count, expected, "znodes written", Stage.WRITE_ZNODES))
        count += len(batch)
        incoming.put_incoming(batch)

        digest &= DIGEST_MASK
        if not zxid and digest != Tree.new().digest:
            zxid = 1  # At zxid 0, each server assumes that all others have the same empty tree.
        # There is no log, so derive the CRC from the digest. Equal trees at equal zxids then continue the same chain.
        crc = crc32(digest.to_bytes(8, "big")) if zxid else 0
        incoming.finish(ImageMark(zxid, digest, crc, restarts_log=True), sessions)
        store.log.set_epochs(epochs)
        if gives_up_later:
            next_epoch_zxid = (epochs.accepted + 1) << 32
            store.log.set_discarded_zxids(zxid, next_epoch_zxid)

        def report_read(stage: Stage, prefix: str, done: int) -> None:
            progress(CountReport(done, count, "znodes read", stage, prefix=prefix))

        incoming.progress = partial(report_read, Stage.READ_BACK, "reading back: ")
        store.checkpoint.progress = partial(report_read, Stage.TRY_START, "trying a start on it: ")
        store.install(incoming)
        marker = ShutdownMarker(zxid, digest, time.time_ns() // 1_000_000)
        forgotten.add_to(report, is_failure=True)
        return NewDirectory(zxid, digest, count, len(without_tombstones(sessions)), report)
    finally:
        is_gone = not all(each.is_in_place for each in store.locks)
        store.close(None if is_gone else marker)
        if is_gone:  # This error replaces any other, because the missing files explain the other error too.
            raise DirectoryUnusableError(
                "files were moved or deleted here meanwhile", where=temporary.parents[1], advice=_START_AGAIN
            )
