"""Opens the source of `backup`, `export` and `restore`, and decides from their options which findings are failures.

A finding is a problem in the source's report. It makes the command fail, unless its kind is in `report.accepted`:

    MISSING       acknowledged writes may be missing from the end of the log
    STALE         a member may be behind its ensemble
    UNVERIFIED    the tree can be read, but nothing proves that it is right
    REDUNDANT     a file is damaged or missing, but the tree can be proved without that file
    PLACEHOLDER   the files are intact, but a znode lacks its real data, as after `zkstore forget`
"""

import argparse
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

from zkstore import time_parsing
from zkstore.cli.common import live_source
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.progress import progress_to_stderr
from zkstore.control.committed import (
    STALE_ADVICE,
    CopyPoint,
    after_sync,
    is_running_member,
    why_not_live,
)
from zkstore.offline import any_source
from zkstore.offline.inspection.report import Kind, Report
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.offline.inspection.uncommitted import warn_of_uncommitted

SOURCE_HELP: Final = "a data directory, snapshot or backup, zkstore's or Apache's, or an archive of one; or HOST:PORT"
_CURRENT_ADVICE: Final = (
    "See `zkstore status`. In an emergency, back up to a file, without --keep and with --allow-stale"
)


def add_allow_stale(parser: Parser) -> None:
    """Add the flag `--allow-stale`."""
    parser.add_flag(
        "--allow-stale",
        text="copy even if the newest writes may be missing: the member is behind or cut off, or a file is damaged",
    )


@contextmanager
def open_for_copy(
    command: str,
    options: argparse.Namespace,
    report: Report,
    *,
    is_extract: bool = False,
    must_be_current: bool = False,
) -> Iterator[CopyPoint]:
    """Open `options.source`, include its report in `report`, and yield it with the zxid to copy.

    `options.at` selects the zxid. The default is the last committed txn for a running member, and the newest txn for
    any other source. With `must_be_current`, a stopped member, a snapshot, a backup, an archive and Apache's files
    count as stale. `is_extract` means that no server can ever start from the copy, so that Apache's files may be fuzzy,
    or in use.

    Raises StorageError. A stale member is such an error, unless `options.allow_stale` is set.
    """
    progress = progress_to_stderr(f"zkstore {command}")
    with ExitStack() as stack:

        def reopen() -> Source:
            stack.close()
            return stack.enter_context(any_source.open_any(options.source, options.log_directory, progress)).source

        source = reopen()
        zxid = source.resolve_or_newest(options.at)
        # A time after the last txn asks for the newest tree too, so it also matters whether later txns are missing.
        wants_end = options.at is None or (time_parsing.zxid_of(options.at) is None and zxid >= source.info.end.zxid)
        if wants_end and is_running_member(source.info):
            source, zxid = after_sync(source.info.path, reopen, options.at)

        report.include(source.report)
        if not is_extract:
            source.prepare_copy(zxid)
        _set_accepted_and_advice(source.info, options, wants_end=wants_end)
        if must_be_current:
            if why := why_not_live(source.info):
                source.report.add(Kind.STALE, why)
            source.report.accepted.discard(Kind.STALE)
            if source.report.has(Kind.STALE):
                source.report.advice = _CURRENT_ADVICE
        if source.report.has(Kind.STALE):
            source.report.require()  # Raises unless all findings are accepted.
        warn_of_uncommitted(source.info, zxid)
        yield CopyPoint(source, zxid)


@contextmanager
def open_server_for_copy(
    command: str, login: argparse.Namespace, report: Report, *, is_extract: bool, with_history: bool
) -> Iterator[CopyPoint]:
    """Like `open_for_copy`, for the running server `login.server`. It is read through a temporary backup."""
    progress = progress_to_stderr(f"zkstore {command}")
    keeps_sessions = "" if is_extract else command
    with live_source.opened(login, progress, with_history=with_history, keeps_sessions=keeps_sessions) as (source, _):
        report.include(source.report)
        if login.allow_stale:
            source.report.accepted.add(Kind.STALE)
        zxid = source.resolve_or_newest(login.at if with_history else None)
        if not is_extract:
            source.prepare_copy(zxid)
        yield CopyPoint(source, zxid)


def stale_text(report: Report) -> str | None:
    """Return the JSON field `stale`: why a copy does not count as the last backup, or None.

    A placeholder is no such reason, because the source has the same placeholder.
    """
    return next((finding.message for finding in report.findings if finding.kind is not Kind.PLACEHOLDER), None)


def _set_accepted_and_advice(info: SourceInfo, options: argparse.Namespace, *, wants_end: bool) -> None:
    """Set the kinds of findings that the source's report accepts, and its advice for the other kinds.

    `wants_end` means that the user has asked for the newest tree.
    """
    report = info.report
    if options.allow_stale:
        report.accepted |= {Kind.MISSING, Kind.STALE, Kind.UNVERIFIED, Kind.REDUNDANT}
    elif not wants_end:  # An earlier tree needs the log only up to its own zxid.
        report.accepted |= {Kind.MISSING, Kind.REDUNDANT}
    elif info.lacks_only_history and not getattr(options, "history", False):
        report.accepted.add(Kind.REDUNDANT)
    if report.has(Kind.STALE):
        report.advice = STALE_ADVICE
        return
    report.advice = "`zkstore verify` lists the damage, and says what to do"
    if info.is_apaches:
        report.advice = "Name the data directory of a stopped server, with its logs. `zkstore verify` lists any damage"
    if info.holder:  # A server has locked the directory.
        report.advice = "Keep the server running, let `zkstore scrub` repair its files, and try again"
    if report.failures:
        report.advice += f". --allow-stale takes what can be read, up to {info.end.zxid:#x}"
    if info.kind == "data directory" and info.log_path is None:  # The txn log was not found.
        report.advice = f"To copy the newest tree that can be read without the log, use --at {info.end.zxid:#x}"
