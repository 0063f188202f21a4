"""Chooses the zxid at which `backup`, `export` and `restore` copy a source.

An ensemble member logs txns before they are committed, and its ensemble may still drop them. A copy would keep them.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from zkstore.cli.common import terminal
from zkstore.storage import backup_markers
from zkstore.storage.inspection.source import Source, open_source
from zkstore.storage.inspection.source_info import SourceInfo

COMMIT_WAIT_S: Final = 5.0
_POLL_S: Final = 0.02


@contextmanager
def open_for_copy(command: str, options: argparse.Namespace) -> Iterator[tuple[Source, int]]:
    """Open `options.source`, and yield it with the zxid to copy. Raises StorageError.

    That is `options.at`, or else a running member's last committed txn, or else the newest txn. Warn if the copy
    leaves out logged txns, or has some that may be uncommitted.
    """
    with ExitStack() as stack:
        source = stack.enter_context(open_source(options.source, log_directory=options.log_directory))
        zxid = logged_zxid = source.resolve_or_newest(options.at)
        info = source.info
        if options.at is None and info.holder and not info.is_committed and _wait_for_commit(info.path, zxid):
            source = stack.enter_context(open_source(options.source, log_directory=options.log_directory))
            info, zxid = source.info, source.info.committed_zxid
        _warn_of_uncommitted(command, info, zxid, logged_zxid)
        yield source, zxid


def _warn_of_uncommitted(command: str, info: SourceInfo, zxid: int, logged_zxid: int) -> None:
    if zxid < logged_zxid:
        terminal.print_error(
            f"zkstore {command}: this member has logged txns up to {logged_zxid:#x}, but has not seen them committed,"
            f" so they are left out. Check `zkstore status`; --at {logged_zxid:#x} includes them"
        )
    elif not info.is_committed and info.committed_zxid < zxid <= info.end.zxid:
        terminal.print_error(
            f"zkstore {command}: what comes after {info.committed_zxid:#x} is not known to be committed: this member"
            " wrote it, but its ensemble may have dropped it. Choose an earlier point with --at, or back up HOST:PORT,"
            " which gives only committed txns"
        )


def _wait_for_commit(data_dir: Path, zxid: int) -> bool:
    """Wait a while for a running member to commit `zxid`. Return False if its release does not say what it commits."""
    if not (data_dir / backup_markers.COMMITTED).exists():
        return False
    deadline_s = time.monotonic() + COMMIT_WAIT_S
    while (backup_markers.read_committed(data_dir) or 0) < zxid and time.monotonic() < deadline_s:
        time.sleep(_POLL_S)
    return True
