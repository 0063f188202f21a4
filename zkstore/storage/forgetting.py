"""The storage side of `forget`: erases old versions of znodes from a data directory, in three steps.

1. The checkpoint is rewritten with the same content. It holds only current data, but its free pages may hold old data.
2. The log is rewritten. From then on, the history shows that something was erased.
3. The snapshots are rewritten. Until then, those in the log's rewritten range do not match it, and the history
   cannot be read there.

A server starts from the checkpoint and the log after it, and the content of neither changes. So a crash at any point
loses nothing, and repeating the request completes the work.
"""

import os
import secrets
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common import file_status
from zkstore.errors import DamageError, StorageError
from zkstore.model import forget_requests
from zkstore.model import record as records_
from zkstore.model.apply import apply_segment
from zkstore.model.forget_requests import FORGOTTEN, SUPER_ACL, ForgetRequest
from zkstore.model.forgetting import SCRATCH_BYTES, ForgetTarget, SupersededVersions
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, DELETE, ERROR, MULTI, Change, CreateTxn, DeleteTxn, ErrorTxn, MultiTxn, Txn
from zkstore.protocol import segment as segments_
from zkstore.storage import rechaining, snapshots, tree_image
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.directory import DataDirectory
from zkstore.storage.lmdb_rewrite import REWRITE_TEMP_NAME, rewrite_checkpoint, rewrite_image
from zkstore.storage.log import Log
from zkstore.storage.log_metadata import ErasureRecord, LastForgetRequest
from zkstore.storage.rechaining import Rechainer
from zkstore.storage.segment_chain import RewrittenRange, SegmentEnd
from zkstore.storage.store import Store

_RECORDS_MAX: Final = 1_000
_READ_BYTES: Final = 4 << 20
_SPLIT_PATH_BYTES_MIN: Final = 16
_SLICE_ZNODES: Final = 500


class ForgetResult(NamedTuple):
    """The result of `forget`.

    Attributes:
        as_of_zxid: all versions that had been replaced by this zxid are erased.
        versions: how many were erased. For a request sent to servers, this includes those erased before a crash.
        was_there: whether the znode appears anywhere in the history.
        is_hidden: whether the log's CRCs reveal nothing about the erased data.
        still_there: znodes whose current data equals that of an erased version.
        copies: damaged snapshots, and other directories that mention the znode. They were left unchanged.
    """

    as_of_zxid: int
    versions: int
    was_there: bool
    is_hidden: bool
    still_there: list[str]
    copies: list[str]


def forget(
    store: Store, request: ForgetRequest, past_zxid: int = 0, *, may_go_on: Callable[[], bool] = lambda: True
) -> ForgetResult | None:
    """Erase the requested versions from a store. Appends may continue, but checkpoints and snapshots must not run.

    Returns None and changes nothing if the checkpoint is too old for the request's zxid, or if the erasure would not
    reach `past_zxid`. In that case, write another checkpoint and try again.

    Raises DamageError, DiskFullError and StorageError. It also raises
    StorageError soon after `may_go_on` returns False.
    """
    log, directory = store.log, store.directory
    mark = store.checkpoint.mark()
    if mark is None:
        raise StorageError("there is no checkpoint to start from", where=directory.tree)
    shutil.rmtree(directory.snapshots / REWRITE_TEMP_NAME, ignore_errors=True)
    as_of_zxid = request.zxid or _known_committed(log, mark.zxid)
    joint = _find_joint(log, as_of_zxid)
    if joint is None or joint.zxid > mark.zxid or as_of_zxid < past_zxid:
        return None

    versions = SupersededVersions(request.wanted, as_of_zxid)
    for path, record in _znodes_before_log(store, request.wanted):
        versions.begin_with(path, record)
    rechaining.collect_versions(versions, log.read(log.start.zxid))

    check_cancelled = _CancelCheck(may_go_on, directory.root)
    rewrite_checkpoint(store.checkpoint, check_cancelled)
    store.take_snapshot()  # This ensures that there is a fallback for the checkpoint at all times.
    _rewrite_log(log, versions, joint, request, check_cancelled)
    damaged = _rewrite_snapshots(store, versions, check_cancelled)
    return ForgetResult(
        as_of_zxid=versions.as_of_zxid,
        versions=versions.count or _erased_earlier(log, request),
        was_there=versions.ever_existed,
        # The CRCs reveal nothing if random data was erased too (see `_write_request`), or if nothing was erased.
        is_hidden=versions.scratches > 0 or not versions.count,
        still_there=[path.decode("utf-8", "replace") for path in versions.still_there],
        copies=damaged + [str(path) for path in _copies(directory, request.wanted.path)],
    )


def _known_committed(log: Log, zxid: int) -> int:
    """Return the newest zxid that was known to be committed when the segment ending at `zxid` was proposed."""
    # If the log starts at the checkpoint, the tree was installed from elsewhere and came without history.
    segment = next(log.read(zxid - 1), None) if zxid > log.start.zxid else None
    return zxid if segment is None else segment.digest_zxid


def _find_joint(log: Log, as_of_zxid: int) -> SegmentEnd | None:
    """Return the end of the first segment with a `digest_zxid` of at least `as_of_zxid`, or None if there is none.

    This is the *joint*, at which the rewritten chain meets the old one (see `rechaining`). All servers find the same
    position in their logs.
    """
    if log.start.zxid >= as_of_zxid:
        return log.start
    for segment in log.read(as_of_zxid - 1):
        if segment.digest_zxid >= as_of_zxid:
            return SegmentEnd(segment.last_zxid, segment.crc)
    return None


def _erased_earlier(log: Log, request: ForgetRequest) -> int:
    """Return how many versions earlier runs of the same request have erased."""
    if not request.zxid:
        return 0
    return sum(erasure.versions for erasure in log.forgotten if erasure.as_of_zxid == request.zxid)


class _CancelCheck:
    """A callback for long loops. It raises StorageError once `may_go_on` returns False."""

    def __init__(self, may_go_on: Callable[[], bool], where: Path) -> None:
        self._may_go_on = may_go_on
        self._where = where

    def __call__(self) -> None:
        if not self._may_go_on():
            raise StorageError(
                "the server stopped before it had forgotten everything; the next start continues", where=self._where
            )


def forget_offline(directory: Path, log_directory: Path | None, request: ForgetRequest) -> ForgetResult:
    """Like `forget`, for a data directory that no server is using. Raises StorageError.

    For a standalone server, this writes the request into the tree, as a client would. An ensemble member cannot write
    on its own, so the versions must have been replaced a while before it stopped.
    """
    store = Store.open(directory, log_directory=log_directory)
    marker: ShutdownMarker | None = None
    try:
        was_clean = file_status.exists(store.directory.clean)
        is_member = store.log.ensemble_id is not None
        tree = store.recover(committed_only=is_member).tree
        if not tree.zxid:
            raise StorageError("there is nothing in this data directory", where=directory)
        if not is_member:
            name = _write_request(store, tree, request)
            request_zxid = tree.zxid
        if tree.dirty_count or store.checkpoint.mark() is None:
            _write_checkpoint(store, tree)
        if was_clean or not is_member:
            marker = ShutdownMarker(tree.zxid, tree.digest, request.time_ms)
        done = forget(store, request, _last_change(store.log, request.wanted))
        if done is None:
            raise StorageError(
                "this member of an ensemble stopped so soon after the last change that it cannot tell what is past",
                where=directory,
                advice="Start it, and name it by HOST:PORT",
            )
        if not is_member:
            store.log.set_last_forget_request(LastForgetRequest(request_zxid, name, b""))
        return done
    finally:
        store.close(marker)


def _znodes_before_log(store: Store, wanted: ForgetTarget) -> Iterator[tuple[bytes, bytes]]:
    """Yield the matching znodes of the oldest intact snapshot that are unchanged since the start of the log."""
    start_zxid = store.log.start.zxid
    if not start_zxid:
        return
    for snapshot in store.snapshots.all():
        with suppress(DamageError):
            snapshots.check(snapshot)
            with closing(snapshots.open_image(snapshot.path)) as env:
                for path, record in tree_image.znodes(env):
                    if wanted.covers(path) and records_.stat_of(record).mzxid <= start_zxid:
                        yield path, record
            return


def _last_change(log: Log, wanted: ForgetTarget) -> int:
    return rechaining.collect_versions(SupersededVersions(wanted, log.end.zxid), log.read(log.start.zxid)).last_zxid


def _rewrite_log(
    log: Log,
    versions: SupersededVersions,
    joint: SegmentEnd,
    request: ForgetRequest,
    check_cancelled: Callable[[], None],
) -> None:
    change = Rechainer(versions, joint)

    def metadata() -> dict[bytes, object]:
        """Return the metadata entries that the rewritten log gets."""
        found: dict[bytes, object] = {}
        if change.rewritten is not None:
            after, before = change.rewritten
            if log.rewritten is not None:
                after, before = min(after, log.rewritten.after_zxid), max(before, log.rewritten.before_zxid)
            found[b"renewed"] = RewrittenRange(after, before)  # the stored name of `Log.rewritten`
        if versions.count:
            path = request.wanted.path.decode("utf-8", "replace")
            erasure = ErasureRecord(
                request.time_ms, request.who, path, request.wanted.with_subtree, versions.as_of_zxid, versions.count
            )
            found[b"forgotten"] = [*log.forgotten, erasure][-_RECORDS_MAX:]
        return found

    log.rewrite(change, metadata, check_cancelled)


def _rewrite_snapshots(store: Store, versions: SupersededVersions, check_cancelled: Callable[[], None]) -> list[str]:
    """Rewrite all snapshots. Return the paths of the damaged ones, which are left unchanged."""
    damaged = []
    temp_path = store.snapshots.path / REWRITE_TEMP_NAME
    rewritten = store.log.rewritten
    for snapshot in store.snapshots.all():
        has_new_crc = rewritten is not None and rewritten.contains(snapshot.zxid)
        try:
            snapshots.check(snapshot)
            crc = store.log.crc_at(snapshot.zxid) if has_new_crc else None
            rewrite_image(snapshot.path, temp_path, crc, versions.forget_record, check_cancelled)
        except DamageError:
            damaged.append(str(snapshot.path))
            continue
        store.snapshots.replace(snapshot.zxid, temp_path)
    return damaged


# --- other copies of the data ---------------------------------------------------------------------


def _copies(directory: DataDirectory, path: bytes) -> Iterator[Path]:
    """Yield the directories beside the data, such as quarantined ones, whose files contain the path."""
    own = {directory.log, directory.tree, directory.snapshots}
    for root in (*directory.roots, directory.log):  # If log/ is a volume of its own, it holds the archived logs.
        for entry in sorted(root.iterdir()):
            if not file_status.is_dir(entry) or entry in own:
                continue
            # One of the two roots may be inside the other. It is no copy, and is searched in its own turn.
            real = entry.resolve()
            inner = [each for each in map(Path.resolve, directory.roots) if each.is_relative_to(real)]
            if any(_mentions(file, path) for file in real.rglob("*") if not any(map(file.is_relative_to, inner))):
                yield entry


def _mentions(file: Path, path: bytes) -> bool:
    """Return whether a file contains the path. Half of a long path is enough, as it may be split across pages."""
    half = len(path) // 2
    parts = (path[:half], path[half:]) if len(path) >= _SPLIT_PATH_BYTES_MIN else (path,)
    if not file_status.is_file(file):
        return False
    last = b""
    with file.open("rb") as opened:
        while piece := opened.read(_READ_BYTES):
            content = last + piece
            if any(part in content for part in parts):
                return True
            last = piece[-len(path) :]
    return False


# --- writing to a stopped standalone server -------------------------------------------------------


def _write_request(store: Store, tree: Tree, request: ForgetRequest) -> str:
    """Log the request together with its scratch znode of random data, and return the request's name.

    The scratch znode is erased too, so that the log's CRCs cannot confirm a guess at the erased data.

    A no-op follows in a segment of its own. Its digest covers the request, so that segment can be the joint.
    """
    name = secrets.token_hex(8)
    time_ms = request.time_ms

    def create(path: bytes, data: bytes) -> CreateTxn:
        # No client sends these txns, so their session id and cxid are 0.
        return CreateTxn(CREATE, session_id=0, cxid=0, time_ms=time_ms, path=path, data=data, acl=SUPER_ACL, owner=0)

    scratch = forget_requests.scratch_of(name)
    changes: list[Change] = [] if FORGOTTEN in tree.records else [create(FORGOTTEN, b"")]
    changes += [
        create(forget_requests.path_of(name), forget_requests.encode(request.wanted, request.who)),
        create(scratch, os.urandom(SCRATCH_BYTES)),
        DeleteTxn(DELETE, session_id=0, cxid=0, time_ms=time_ms, path=scratch),
    ]
    _append(store, tree, MultiTxn(MULTI, session_id=0, cxid=0, time_ms=time_ms, changes=tuple(changes)))
    _append(store, tree, ErrorTxn(ERROR, session_id=0, cxid=0, time_ms=time_ms, code=0))
    return name


def _append(store: Store, tree: Tree, txn: Txn) -> None:
    segment = segments_.encode(
        [txn],
        prev_zxid=tree.zxid,
        first_zxid=tree.zxid + 1,
        digest_zxid=tree.zxid,
        digest=tree.digest,
        prev_crc=store.log.end.crc,
    )
    store.append([segment])
    apply_segment(tree, segment.first_zxid, [txn])


def _write_checkpoint(store: Store, tree: Tree) -> None:
    capture = tree.begin_capture()
    store.begin_checkpoint()
    while znodes := capture.take(_SLICE_ZNODES):
        store.put_checkpoint(znodes)
    store.finish_checkpoint(capture.zxid, capture.digest, capture.sessions)
    tree.end_capture()
