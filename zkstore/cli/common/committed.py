"""Chooses the zxid at which `backup`, `export` and `restore` copy a source.

A member's log may be ahead of its ensemble, with txns that can still be dropped. It may also be behind, and the member
need not know that. So a running member has to sync with its leader, as for a client that wants a current read, and its
log has to reach the result. The copy then has every write that was acknowledged before the command began.

A standalone server acknowledges only what is in its log, so its directory is current unless it is damaged.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.progress import progress_to_stderr
from zkstore.cli.common.screen import duration_text
from zkstore.common.clock import wall_ms
from zkstore.model import zxid as zxids
from zkstore.offline import any_source
from zkstore.offline.inspection import time_parsing
from zkstore.offline.inspection.report import Kind, Report
from zkstore.offline.inspection.source import Source, open_source
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.server import addresses_file
from zkstore.storage import backup_markers

COMMIT_WAIT_S: Final = 5.0
"""How long a member gets for its sync, and then again for its log."""

NO_QUORUM: Final = "this server cannot sync with a leader that has a quorum"
STALE_ADVICE: Final = "Use another member (see `zkstore status`), or add --allow-stale to take what this one has"
_NO_ANSWER: Final = "this server does not answer: it is frozen, starting or cut off, or its disk takes no writes"
_CANNOT_ASK: Final = "this server is starting, or is of an older release that cannot be asked to sync from here"
_POLL_S: Final = 0.05


class CopyPoint(NamedTuple):
    """What to copy."""

    source: Source
    zxid: int


def add_allow_stale(parser: Parser) -> None:
    """Add the flag `--allow-stale`."""
    parser.add_argument(
        "--allow-stale",
        action="store_true",
        help="copy even if the newest writes may be missing: the member is behind or cut off, or a file is damaged",
    )


@contextmanager
def open_for_copy(
    command: str, options: argparse.Namespace, report: Report, *, takes_any: bool = False
) -> Iterator[CopyPoint]:
    """Open `options.source`, include its report in `report`, and yield it with the zxid to copy.

    That is `options.at`, or else a running member's last committed txn, or else the newest txn. Raises StorageError,
    also for a member that is stale, unless `options.allow_stale`. With `takes_any`, Apache's files and archives are
    opened too.
    """
    with ExitStack() as stack:

        def reopen() -> Source:
            stack.close()
            return stack.enter_context(open_source(options.source, log_directory=options.log_directory))

        if takes_any and not any_source.is_own(options.source, options.log_directory):
            progress = progress_to_stderr(f"zkstore {command}")
            source, _ = stack.enter_context(any_source.open_any(options.source, options.log_directory, progress))
        else:
            source = reopen()
        zxid = source.resolve_or_newest(options.at)
        # A time after the last txn means the end of the log only if no later txn is missing.
        wants_end = options.at is None or (time_parsing.zxid_of(options.at) is None and zxid >= source.info.end.zxid)
        if wants_end and _is_running_member(source.info):
            source, zxid = _after_sync(source.info.path, reopen, options.at)
        report.include(source.report)
        _set_terms(source.info, options, wants_end=wants_end)
        if source.report.has(Kind.STALE):
            source.report.require()
        _warn_of_uncommitted(source.info, zxid)
        yield CopyPoint(source, zxid)


def stale_text(report: Report) -> str | None:
    """Return the JSON field `stale`: why a copy does not count as the last backup, or None."""
    return next((finding.message for finding in report.findings), None)


def _set_terms(info: SourceInfo, options: argparse.Namespace, *, wants_end: bool) -> None:
    """Say which findings the flags accept, and what to do about the others."""
    report = info.report
    if options.allow_stale:
        report.accepted |= {Kind.MISSING, Kind.STALE, Kind.UNVERIFIED, Kind.REDUNDANT}
    elif not wants_end:  # An earlier tree is proved by the log up to it.
        report.accepted |= {Kind.MISSING, Kind.REDUNDANT}
    elif info.clean is not None and info.log_path is None and not getattr(options, "history", False):
        report.accepted.add(Kind.REDUNDANT)  # The checkpoint of a clean shutdown needs no --log-directory.
    if report.has(Kind.STALE):
        report.advice = STALE_ADVICE
        return
    report.advice = "`zkstore verify` lists the damage, and says what to do"
    if info.holder:
        report.advice = "Keep the server running, let `zkstore scrub` repair its files, and try again"
    if report.failures:
        report.advice += f". --allow-stale takes what can be read, up to {info.end.zxid:#x}"
    if info.kind == "data directory" and info.log_path is None:
        report.advice = f"To get the newest tree that can be seen without it, name its moment: --at {info.end.zxid:#x}"


def _after_sync(data_dir: Path, reopen: Callable[[], Source], at: str | None) -> CopyPoint:
    """Open a running member's directory once it has all that its ensemble has committed, or else report it as stale."""
    synced = _sync(data_dir)
    applied_zxid = backup_markers.read_committed(data_dir)
    needed_zxid = synced if isinstance(synced, int) else applied_zxid or 0
    for _ in _polls():
        source = reopen()
        if source.info.end.zxid >= needed_zxid:
            break
    info, zxid = source.info, source.resolve_or_newest(at)
    stale = _staleness(source, needed_zxid, synced if isinstance(synced, str) else None)
    if stale is None:
        info.committed_zxid = max(info.committed_zxid, needed_zxid)
        return CopyPoint(source, min(zxid, info.committed_zxid))
    info.report.add(Kind.STALE, stale)
    # Nothing speaks against a server that cannot be asked, so the backups that it has always had go on.
    if synced == _CANNOT_ASK and info.end.zxid >= max(needed_zxid, 1):
        info.report.accepted.add(Kind.STALE)
    return CopyPoint(source, zxid if applied_zxid is None else _without_uncommitted(info, zxid))


def unknown_lag_text(last_zxid: int, last_time_ms: int | None) -> str:
    """Say how far a server may be behind, if nobody can tell it what the ensemble has committed."""
    age = "" if last_time_ms is None else f", written {duration_text(max(0, wall_ms() - last_time_ms))} ago"
    return f"It may be behind by all writes since its last commit, {last_zxid:#x}{age}"


def _is_running_member(info: SourceInfo) -> bool:
    """The ensemble's id alone would mislead: a new member has none yet, and a former member keeps it."""
    if not info.holder:
        return False
    with suppress(OSError, ValueError):
        addresses = addresses_file.parse((info.path / addresses_file.NAME).read_text(encoding="utf-8"))
        if addresses.client_ports:
            return bool(addresses.members)
    return bool(info.ensemble_id) or (info.path / backup_markers.SYNCED).exists()


def _polls() -> Iterator[None]:
    """Yield at once, and then at short intervals for `COMMIT_WAIT_S`."""
    deadline_s = time.monotonic() + COMMIT_WAIT_S
    yield
    while time.monotonic() < deadline_s:
        time.sleep(_POLL_S)
        yield


def _sync(data_dir: Path) -> int | str:
    """Have the directory's server sync with its leader. Return the zxid that it has applied then, or why it has not."""
    has_marker = (data_dir / backup_markers.SYNCED).exists()
    if has_marker:
        before, has_begun = backup_markers.read_synced(data_dir), False
        with backup_markers.sync_requests(data_dir) as ask:
            for _ in _polls():
                ask()
                now = backup_markers.read_synced(data_dir)
                before = before or now
                if now and before and now.ticket != before.ticket:  # So this sync began after the command did.
                    if now.zxid is not None:
                        return now.zxid
                    has_begun = True
        if has_begun:
            return NO_QUORUM
    from zkstore.cli.common import client_sync  # Imports the client, which a healthy member's backup does not need.

    try:
        zxid = client_sync.sync_server_of(data_dir, COMMIT_WAIT_S)
    except TimeoutError:
        return _NO_ANSWER
    if zxid is None:
        return _NO_ANSWER if has_marker else _CANNOT_ASK
    return zxid


def _staleness(source: Source, needed_zxid: int, sync_failure: str | None) -> str | None:
    info = source.info
    if info.end.zxid >= needed_zxid:
        zxid = info.committed_zxid  # A deposed leader goes on logging, so the end of its log would look fresh.
        return sync_failure and f"{sync_failure}. {unknown_lag_text(zxid, source.time_ms_at(zxid) if zxid else None)}"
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


def _warn_of_uncommitted(info: SourceInfo, zxid: int) -> None:
    if not info.is_committed and info.committed_zxid < zxid <= info.end.zxid:
        advice = "Choose an earlier point with --at, or back up HOST:PORT, which gives only committed txns"
        if info.is_member:
            advice = "Apache logs no commits; if this member crashed or was cut off, compare the log of another"
        info.report.warn(
            f"what comes after {info.committed_zxid:#x} is not known to be committed: this member"
            f" wrote it, but its ensemble may have dropped it. {advice}"
        )
