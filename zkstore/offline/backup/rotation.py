"""Keeps backups within their count and budget, and out of the space that a server on the same disk needs.

Space is checked before each block is written, so another program that fills the disk meanwhile is noticed. Old backups
are deleted once the new one has passed its check. They are deleted earlier only if a dry run has shown that the new
backup cannot fit otherwise.

Only intact backups of the same history count, or are ever deleted. Their zxids order them, because clocks can jump.
"""

import os
import re
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from zkstore.common import file_status
from zkstore.errors import DamageError, DiskFullError, StorageError
from zkstore.offline.backup.atomic_files import atomic_write, flush_for_reading_back
from zkstore.offline.inspection import backup_format, checking
from zkstore.offline.inspection.source import open_source
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.storage.disk_space import DiskSpace, growth_bytes, mib_text, shares_space
from zkstore.storage.durable_files import make_directory, storage_errors

_NAME: Final = re.compile(r"zkstore-[0-9]{8}.*\.zkb")  # as in zkstore-20260301T140005Z-host-0x1f.zkb
_BUDGET_DIVISOR: Final = 4
_UNLIMITED_BYTES: Final = 1 << 63  # the budget on a file system that reports no size
_SLACK_BYTES: Final = 64 << 10  # Files take whole blocks, and the tree may grow after a dry run.


class RetryError(DiskFullError):
    """The new backup did not fit. The caller should write it again."""


class _Backup(NamedTuple):
    zxid: int
    path: Path
    size_bytes: int
    freed_bytes: int  # the space that deleting it frees


def require_room(
    directory: Path,
    info: SourceInfo,
    block_bytes: int,
    tree_bytes: int,
    advice: str = "Write it to another disk, or to - for standard output",
) -> None:
    """Raise DiskFullError if the block would take space that the source's server needs."""
    space = DiskSpace.at(directory)
    if _runs_beside(directory, info) and space.free_bytes - block_bytes < space.needed_bytes(tree_bytes):
        raise DiskFullError(
            f"the backup would take space that the server on this disk needs: {space}, and"
            f" {mib_text(space.needed_bytes(tree_bytes))} must stay free",
            where=directory,
            advice=advice,
        )


def _runs_beside(directory: Path, info: SourceInfo) -> bool:
    """Return whether a server is running on the source, and shares disk space with `directory`."""
    return bool(info.holder) and any(shares_space(directory, path) for path in (info.path, info.log_path or info.path))


class Rotation:
    """A directory of backups, and the new backup that began at `started_ms`. All methods raise StorageError.

    Without `bytes_max`, the backups get a quarter of the disk.

    Attributes:
        path: the new file. Until it is complete, it has the same name in every run, so that drafts do not pile up.
        deleted: how many old backups were deleted.
        deleted_for_space: how many of them were within the count and the budget, and were deleted for lack of space.
        others: the files that are named like backups, but are damaged, unreadable or of another history.
    """

    def __init__(self, directory: Path, count_max: int, bytes_max: int | None, started_ms: int) -> None:
        self.path = directory / f"zkstore-{_host_text(socket.gethostname())}"
        self.deleted = self.deleted_for_space = 0
        self.others: list[Path] = []
        self._directory = directory
        self._count_max = count_max
        self._started_ms = started_ms
        self._info = SourceInfo(directory, "")  # replaced by the source's info when a block is written
        self._written_bytes = self._tree_bytes = 0
        self._is_dry_run = False
        self._old: list[_Backup] = []  # oldest first
        with storage_errors(directory):
            make_directory(directory)
            self._bytes_max = bytes_max or DiskSpace.at(directory).total_bytes // _BUDGET_DIVISOR or _UNLIMITED_BYTES

    @contextmanager
    def add(self, host: Callable[[], str], progress: Callable[[str], None]) -> Iterator[BinaryIO]:
        """Yield the new file. Once it has passed its check, it gets its name, and surplus backups are deleted.

        Raises RetryError if the backup does not fit. The next call is then a dry run, which measures the backup, makes
        room for it, and raises RetryError once more.
        """
        self._written_bytes = 0
        if self._is_dry_run:
            with Path(os.devnull).open("wb") as nowhere:
                yield nowhere
            self._is_dry_run = False
            self._make_room()
            raise RetryError("the backup has not fitted", where=self._directory, advice="Run this again")
        try:
            # `self.path` changes below, and the lambda gives that final name to the rename.
            with atomic_write(self.path, lambda: self.path) as file:
                yield file
                draft = flush_for_reading_back(file)
                if findings := checking.verify(draft, progress=progress).findings:
                    what = f"the new backup fails its check: {findings[0].message}"
                    raise DamageError(what, advice="Check that disk")
                with open_source(draft) as backup:
                    self._find_old(backup.info)
                    self.path = self._unused_name(host(), backup.info.end.zxid)
        except DiskFullError as error:
            self._is_dry_run = True
            raise RetryError(error.problem, advice=error.advice) from error
        with storage_errors(self._directory):
            self._drop_surplus()

    @property
    def kept(self) -> int:
        """How many backups there are, with the new one."""
        return len(self._old) + 1

    def before_block(self, info: SourceInfo, block_bytes: int, tree_bytes: int) -> None:
        """Count a block that `backup_writer.write` is about to write. Raise DiskFullError if there is no room."""
        self._info = info
        self._tree_bytes = tree_bytes
        self._written_bytes += block_bytes
        if not self._is_dry_run:
            require_room(self._directory, info, block_bytes, tree_bytes)

    def relieve_disk(self, source: Path, log_directory: Path | None) -> None:
        """Delete old backups if they fill the disk of the source's server.

        An ensemble member must catch up with its leader before it is backed up, and a full disk may prevent that.
        """
        with storage_errors(self._directory):
            if (space := DiskSpace.at(self._directory)).is_full:
                with open_source(source, log_directory=log_directory) as opened:
                    if _runs_beside(self._directory, opened.info):
                        self._find_old(opened.info)
                        self._free(space.full_bytes, self._old[:-1])

    def _unused_name(self, host: str, zxid: int) -> Path:
        """Return an unused path for the new backup. Names sort by time, even if several hosts upload to one place."""
        times = (datetime.fromtimestamp(time_s, UTC) for time_s in count(self._started_ms // 1000))
        names = (f"zkstore-{time:%Y%m%dT%H%M%SZ}-{_host_text(host)}-{zxid:#x}.zkb" for time in times)
        return self._directory / next(name for name in names if not os.path.lexists(self._directory / name))

    def _find_old(self, new: SourceInfo) -> None:
        files = sorted(
            path for path in self._directory.iterdir() if _NAME.fullmatch(path.name) and file_status.is_file(path)
        )
        self._old = sorted(filter(None, (_if_continued(path, new) for path in files)))
        self.others = sorted({*files} - {backup.path for backup in self._old})

    def _make_room(self) -> None:
        """Make room for what the dry run has measured. The newest backup stays, in case the new one fails."""
        with storage_errors(self._directory):
            space = DiskSpace.at(self._directory)
            needed_bytes = space.needed_bytes(self._tree_bytes) if _runs_beside(self._directory, self._info) else 0
            self._find_old(self._info)
            if not self._free(needed_bytes + self._written_bytes + _SLACK_BYTES, self._old[:-1]):
                for_server = f", and the server needs {mib_text(needed_bytes)}" if needed_bytes else ""
                raise DiskFullError(
                    f"there is no space for a backup of {mib_text(self._written_bytes)}: {space}{for_server}. Deleting"
                    " old backups would not free enough",
                    where=self._directory,
                    advice="Free space on this disk, enlarge it, or keep the backups on another one",
                )

    def _drop_surplus(self) -> None:
        """Delete the oldest backups until the rest are within the count and the budget.

        If the source's server runs on this disk, also try to free the space into which its files will grow.
        """
        used_bytes = self._written_bytes + sum(backup.size_bytes for backup in self._old)
        while self._old and (self.kept > self._count_max or used_bytes > self._bytes_max):
            used_bytes -= self._old[0].size_bytes
            self._delete(self._old[0])
        space = DiskSpace.at(self._directory)
        info = self._info
        if _runs_beside(self._directory, info):
            history_bytes = min(info.history_bytes_max or 0, space.total_bytes // 2)
            self._free(space.full_bytes + growth_bytes(info.total_bytes, self._tree_bytes, history_bytes), self._old[:])

    def _free(self, goal_bytes: int, backups: list[_Backup]) -> bool:
        """Delete backups in order until `goal_bytes` are free. If that is impossible, delete none and return False."""
        space = DiskSpace.at(self._directory)
        lacking_bytes = goal_bytes - space.free_bytes if space.total_bytes else 0
        doomed = []
        for backup in backups:
            if lacking_bytes > 0 and backup.freed_bytes:
                lacking_bytes -= backup.freed_bytes
                doomed.append(backup)
        if lacking_bytes > 0:
            return False

        for backup in doomed:
            self._delete(backup)
            self.deleted_for_space += 1
        return True

    def _delete(self, backup: _Backup) -> None:
        backup.path.unlink(missing_ok=True)
        self._old.remove(backup)
        self.deleted += 1


def _if_continued(path: Path, new: SourceInfo) -> _Backup | None:
    """Return the file if it is an intact backup of the history that `new` continues."""
    with suppress(StorageError, OSError), path.open("rb") as file:
        index = backup_format.read_checked_index(file, path)
        if index.ensemble_id and new.ensemble_id:
            is_same = index.ensemble_id.hex() == new.ensemble_id
        else:
            is_same = index.store_id == new.store_id
        if is_same and index.images[-1].zxid <= new.end.zxid:
            status = path.lstat()
            freed_bytes = status.st_blocks * 512 if status.st_nlink == 1 else 0  # Another hard link keeps the data.
            return _Backup(index.images[-1].zxid, path, status.st_size, freed_bytes)
    return None


def _host_text(host: str) -> str:
    """Return a host's name in a form that is safe within a file name."""
    return re.sub(r"[^A-Za-z0-9.-]", "_", host)[:100]
