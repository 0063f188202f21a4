"""Fills the data directories of test servers from a snapshot, a backup or any other source."""

import logging
import shutil
from collections.abc import Sequence
from pathlib import Path

from zkstore.errors import StorageError
from zkstore.offline.any_source import open_any
from zkstore.offline.backup.new_directory import require_empty
from zkstore.offline.backup.restore import restore
from zkstore.offline.inspection.report import Kind, UnprovedError
from zkstore.offline.inspection.uncommitted import warn_of_uncommitted
from zkstore.server.config.myid import MY_ID_FILE
from zkstore.storage.directory import locate

logger = logging.getLogger(__name__)

_ADVICE = "To use it anyway, or with a --log-directory, first copy it with `zkstore backup --allow-stale SOURCE FILE`"


def fill(path: Path, data_dirs: Sequence[Path], log_directory: Path | None) -> None:
    """Give each of these empty directories the newest tree of the source at `path`. Raises StorageError and OSError.

    `log_directory` is the dataLogDir of the first server, if it has one.
    """
    for directory in filter(None, [*data_dirs, log_directory]):
        require_empty(directory)
    first, *others = data_dirs
    _restore(path, first)
    for other in others:  # A second read of a running server's directory could give another tree.
        shutil.copytree(first, other, ignore=shutil.ignore_patterns(MY_ID_FILE, "lost+found"), dirs_exist_ok=True)
    if log_directory is not None and log_directory.resolve() != first.resolve():
        log_directory.mkdir(parents=True, exist_ok=True)
        shutil.move(locate(first).log, log_directory)


def _restore(path: Path, data_dir: Path) -> None:
    with open_any(path) as (source, _):
        report = source.report
        if source.info.lacks_only_history:
            report.accepted.add(Kind.REDUNDANT)
        source.prepare_copy(source.info.end.zxid)
        warn_of_uncommitted(source.info, source.info.end.zxid, at_syntax="a backup with --at ")
        try:
            restore(source, data_dir)
        except UnprovedError as error:
            raise StorageError(error.problem, advice=_ADVICE) from error
    for message in (*report.warnings, *(finding.message for finding in report.findings)):
        logger.warning("restoring %s: %s", path, message)
