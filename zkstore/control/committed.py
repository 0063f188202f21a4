"""Chooses the zxid at which `backup`, `export` and `restore` copy a source.

A member's log may be ahead of its ensemble, with txns that can still be dropped. It may also be behind without the
member knowing. So a running member first syncs with its leader, as it does for a client that wants a current read. The
command then waits until the member's log reaches the zxid of that sync. This way, the copy has every write that was
acknowledged before the command began.

A standalone server acknowledges only what is in its log, so its directory is current unless it is damaged.

The command and the server talk through small files in the data directory (`backup_markers`). The file `synced` has a
member's answer to the last request for a sync. `info.holder` is the server that has locked the directory, if any.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common import file_status
from zkstore.common.clock import wall_ms
from zkstore.common.durations import duration_text
from zkstore.model import zxid as zxids
from zkstore.offline.inspection.report import Kind
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.server import addresses_file
from zkstore.server.config.myid import MY_ID_FILE
from zkstore.storage import backup_markers
lazy from zkstore.control import client_sync

COMMIT_WAIT_S: Final = 5.0
"""How long to wait for a member to sync. The wait for its log to catch up afterwards has the same limit."""

NO_QUORUM: Final = "this server cannot sync with a leader that has a quorum"
STALE_ADVICE: Final = "Use another member (see `zkstore status`), or add --allow-stale to copy this one anyway"
_NO_ANSWER: Final = "this server does not answer: it is frozen, starting or cut off, or its disk takes no writes"
_POLL_S: Final = 0.05


class CopyPoint(NamedTuple):
    """An open source, and the zxid at which to copy it."""

    source: Source
    zxid: int


class _SyncResult(NamedTuple):
    """The zxid that a server has applied after a sync, or else why the sync has failed."""

    zxid: int | None = None
    failure: str | None = None


def after_sync(data_dir: Path, reopen: Callable[[], Source], at: str | None) -> CopyPoint:
    """Open a running member's directory once it has all that its ensemble has committed, or else report it as stale."""
    synced = _sync(data_dir)
    applied_zxid = backup_markers.read_committed(data_dir)
    # After a failed sync, wait at least for the txns that the member has recorded as committed.
    needed_zxid = (applied_zxid or 0) if synced.zxid is None else synced.zxid
    for _ in _polls():
        source = reopen()
        if source.info.end.zxid >= needed_zxid:
            break
    info = source.info
    zxid = source.resolve_or_newest(at)
    stale = _staleness(source, needed_zxid, synced.failure)
    if stale is None:
        info.committed_zxid = max(info.committed_zxid, needed_zxid)
        return CopyPoint(source, min(zxid, info.committed_zxid))

    info.report.add(Kind.STALE, stale)
    return CopyPoint(source, zxid if applied_zxid is None else _without_uncommitted(info, zxid))


def unknown_lag_text(last_zxid: int, last_time_ms: int | None) -> str:
    """Say how far a server may be behind, if nobody can tell it what the ensemble has committed."""
    age = "" if last_time_ms is None else f", written {duration_text(max(0, wall_ms() - last_time_ms))} ago"
    return f"It may be behind by all writes since its last commit, {last_zxid:#x}{age}"


def is_running_member(info: SourceInfo) -> bool:
    """Return whether a running ensemble member holds the source.

    The ensemble id alone does not tell: a new member has none yet, and a former member keeps its id.
    """
    if not info.holder:
        return False
    with suppress(OSError, ValueError):
        addresses = addresses_file.parse((info.path / addresses_file.NAME).read_text(encoding="utf-8"))
        if addresses.client_ports:
            return bool(addresses.members)
    return bool(info.ensemble_id) or file_status.exists(info.path / backup_markers.SYNCED)


def why_not_live(info: SourceInfo) -> str | None:
    """Return why a source that cannot be asked to sync may lack recent writes, or None if it lacks none."""
    if info.is_apaches:
        return "these are Apache ZooKeeper's files, which do not show whether their server is current"
    if info.kind != "data directory":
        return f"this is a {info.kind}, which lacks all later writes"
    if not file_status.is_dir(info.path):
        return "this is an archive, which lacks all later writes"
    return why_stopped_member_lags(info)


def why_stopped_member_lags(info: SourceInfo) -> str | None:
    """Say how far a stopped member's data directory may be behind. For any other source, return None."""
    if info.is_apaches or info.kind != "data directory" or not file_status.is_dir(info.path):
        return None
    # A member that has never joined has no ensemble id, and no data.
    is_member = info.ensemble_id or any(
        file_status.exists(info.path / name) for name in (backup_markers.SYNCED, MY_ID_FILE)
    )
    if is_member and not info.holder:
        return f"this member is stopped. {unknown_lag_text(info.end.zxid, info.last_time_ms)}"
    return None


def _polls() -> Iterator[None]:
    """Yield at once, and then at short intervals for `COMMIT_WAIT_S`."""
    deadline_s = time.monotonic() + COMMIT_WAIT_S
    yield
    while time.monotonic() < deadline_s:
        time.sleep(_POLL_S)
        yield


def _sync(data_dir: Path) -> _SyncResult:
    """Have the directory's server sync with its leader."""
    if file_status.exists(data_dir / backup_markers.SYNCED):
        before = backup_markers.read_synced(data_dir)
        has_begun = False
        with backup_markers.sync_requests(data_dir) as ask:
            for _ in _polls():
                ask()
                now = backup_markers.read_synced(data_dir)
                before = before or now
                # The server writes a new random ticket before each sync, and adds the zxid if the sync succeeds.
                # So a changed ticket proves that this sync began after the command did.
                if now and before and now.ticket != before.ticket:
                    if now.zxid is not None:
                        return _SyncResult(now.zxid)
                    has_begun = True
        if has_begun:
            return _SyncResult(failure=NO_QUORUM)

    zxid = client_sync.sync_server_of(data_dir, COMMIT_WAIT_S)
    return _SyncResult(failure=_NO_ANSWER) if zxid is None else _SyncResult(zxid)


def _staleness(source: Source, needed_zxid: int, sync_failure: str | None) -> str | None:
    """Return why the source may lack committed txns, or None if it has synced and its log reaches `needed_zxid`."""
    info = source.info
    if info.end.zxid >= needed_zxid:
        zxid = info.committed_zxid  # A deposed leader goes on logging, so the end of its log would look fresh.
        if sync_failure is None:
            return None
        last_time_ms = source.time_ms_at(zxid) if zxid else None
        return f"{sync_failure}. {unknown_lag_text(zxid, last_time_ms)}"
    lag = f"{zxids.lag_text(info.end.zxid, needed_zxid)}. Its disk is slow, full or hangs"
    return f"this server's log is {lag}" if sync_failure is None else f"{sync_failure}. Its log is {lag}"


def _without_uncommitted(info: SourceInfo, zxid: int) -> int:
    if info.is_committed or zxid <= info.committed_zxid:
        return zxid
    info.report.warn(
        f"this member has logged txns up to {zxid:#x}, but has not seen them committed,"
        f" so they are left out. Check `zkstore status`; --at {zxid:#x} includes them"
    )
    return info.committed_zxid
