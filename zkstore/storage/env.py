"""One LMDB environment: opening, growing, and LMDB's errors as StorageErrors.

Every write goes through `Environment.write`, whose argument can be run again: where LMDB's map turns out too small,
the batch is aborted, the map doubled and the batch run anew. The map is address space, not disk, and bounded by
nothing but the disk. Growing it moves it, so no view may be open meanwhile: views are short and take turns with it.

A write that fails, for want of space or otherwise, leaves what was there before: LMDB writes to free pages only, and
its last step alone, the meta page, makes them count.
"""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path
from threading import Lock, Thread
from typing import Any, Final, TypeVar

import lmdb

from zkstore import failpoints, system
from zkstore.errors import DamageError, StorageError
from zkstore.storage import large_files, lmdb_version, probe
from zkstore.storage.durable_files import (
    FULL_CODES,
    disk_full,
    make_directory,
    memory_gone,
    sync_directory,
    translating,
)
from zkstore.storage.durable_files import translated as system_error
from zkstore.storage.lmdb_file import structure

MAP_BYTES: Final = 256 << 20
"""Address space mapped at first; doubled as needed."""

_NEARLY_FULL_BYTES: Final = 1 << 20

_DAMAGE: Final = (
    lmdb.CorruptedError,
    lmdb.CursorFullError,  # deeper than any tree grows
    lmdb.IncompatibleError,  # a database with flags that it was not made with
    lmdb.InvalidError,
    lmdb.NotFoundError,  # a database that should be there
    lmdb.PageNotFoundError,
    lmdb.VersionMismatchError,
)

T = TypeVar("T")


class Environment:
    """An open LMDB environment with named databases.

    `shared` says whether views and batches may meet (the log). Without it one caller at a time has the environment
    (checkpoint, snapshots).

    Without `syncs_batches` the caller must `sync` what is to survive a loss of power.

    With `checks_pages` the file's structure is looked at before LMDB trusts it; see `structure`.

    `is_blank` means that an environment opened for reading was left before its databases were made.

    Raises DamageError where the files are not what LMDB wrote, DiskFullError, and StorageError for the rest.
    """

    def __init__(
        self,
        path: Path,
        databases: tuple[bytes, ...],
        *,
        map_bytes: int = MAP_BYTES,
        shared: bool = False,
        read_only: bool = False,
        readahead: bool = True,
        checks_pages: bool = False,
        syncs_batches: bool = True,
    ) -> None:
        self.path = path
        self._is_trusted = True
        self._descriptor = -1
        self._writing = Lock()
        self._views: _Views | None = None
        file = path / "data.mdb"
        with translating(file):
            is_new = not file.exists()
        lmdb_version.refuse_missing()
        lmdb_version.refuse_foreign(file)
        if not read_only:
            make_directory(path)
        if checks_pages and not is_new:
            structure.check(file)
        try:
            failpoints.hit("environment.open", lmdb_error)
            if is_new and not read_only:
                _create(file, databases, map_bytes)
            self._env = lmdb_version.open_environment(
                str(path),
                map_size=map_bytes if is_new else max(map_bytes, file.stat().st_size * 2),
                max_dbs=len(databases),
                mode=0o600,
                readonly=read_only,
                create=False,
                lock=False,  # see `_Views`
                readahead=readahead,
                sync=syncs_batches,
                # With meminit=False pages would hold whatever this process's memory did before, passwords included.
            )
        except lmdb.Error as error:
            raise translated(error, path) from error
        try:
            self._page_bytes = int(self._env.stat()["psize"])
            if not checks_pages:
                self._refuse_truncated(file)
            if not read_only:
                self._descriptor = os.open(file, os.O_RDWR | os.O_CLOEXEC)
                self._lengthen()
            self.is_blank = read_only and self._env.stat()["entries"] == 0
            self.databases = self._open_databases(() if self.is_blank else databases, read_only)
            self._views = _Views(lambda: self._env.begin()) if shared else None
        except lmdb.Error as error:
            self.close()
            raise translated(error, path) from error
        except OSError as error:
            self.close()
            raise system_error(error, file) from error
        except StorageError:
            self.close()
            raise

    def close(self) -> None:
        """Unmap the files; whatever was written stays. Closing twice is harmless."""
        if self._descriptor >= 0:
            self._lengthen()
        self._env.close()
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def write(self, change: Callable[[Any], T]) -> T:
        """Run `change` in one write batch; when this returns, what it did is on disk, all of it. Else none of it is.

        `change` may be run more than once. Raises DiskFullError, StorageError and what `change` raises.
        """
        self.refuse_distrusted()
        with self._writing:
            while True:
                try:
                    if self._views is not None:
                        self._views.before_batch()
                    with self._env.begin(write=True) as batch:
                        result = change(batch)
                    if self._views is not None:
                        self._views.after_batch()
                    return result
                except lmdb.MapFullError:
                    self.grow()
                except lmdb.Error as error:
                    raise translated(error, self.path) from error

    def distrust(self) -> None:
        """Refuse every further write: what is on disk is unknown, so nothing can be added to it."""
        self._is_trusted = False

    @property
    def is_trusted(self) -> bool:
        """Whether it is known what is on disk."""
        return self._is_trusted

    def begin(self) -> Any:
        """A write batch that outlives one call; the caller handles LMDB's errors (`translated`) and `grow`s."""
        try:
            failpoints.hit("environment.begin", lmdb_error)
            return self._env.begin(write=True)
        except lmdb.Error as error:
            raise translated(error, self.path) from error

    @contextmanager
    def view(self) -> Iterator[Any]:
        """A read view. Keep it short where `shared`: other readers wait for it, see `_Views`."""
        try:
            with self._env.begin() if self._views is None else self._views.newest() as view:
                yield view
        except lmdb.Error as error:
            raise translated(error, self.path) from error

    def grow(self) -> None:
        """Double the map. No batch may be open."""
        try:
            with self._unread():
                failpoints.hit("environment.grow", lmdb_error)
                self._env.set_mapsize(self.map_bytes * 2)
        except lmdb.Error as error:
            raise translated(error, self.path) from error

    def _unread(self) -> AbstractContextManager[None]:
        """Keeps all views closed while it is held."""
        return nullcontext() if self._views is None else self._views.none()

    @property
    def map_bytes(self) -> int:
        """Address space mapped now."""
        size: int = self._env.info()["map_size"]
        return size

    def bytes_in(self, view: Any, database: bytes) -> int:
        """Bytes of the pages that a database uses; the file is larger by the pages that wait for reuse."""
        stat = view.stat(self.databases[database])
        pages: int = stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"]
        return pages * int(stat["psize"])

    def sync(self, haste: large_files.Haste) -> None:
        """All that was written is on disk when this returns. Raises DiskFullError, GivenUpError and StorageError."""
        file = self.path / "data.mdb"
        with translating(file):
            large_files.sync(self._descriptor, file, haste)

    def begin_sync(self) -> None:
        """Have the disk begin with what was committed. Raises DiskFullError and StorageError."""
        with translating(self.path / "data.mdb"):
            system.begin_writeback(self._descriptor)

    def copy_to(self, file: Path, haste: large_files.Haste) -> int:
        """A compact copy of the whole environment in a new file; its CRC-32. It is on disk when this returns.

        The interpreter stays free for other threads, and unless there is `haste` the disk, too (`large_files`). Raises
        DiskFullError, GivenUpError, StorageError and OSError.
        """
        failures: list[lmdb.Error] = []
        source, sink = os.pipe()

        def send() -> None:
            """Ends early if the reading end is closed."""
            try:
                failpoints.hit("snapshot.copy", lmdb_error)
                self._env.copyfd(sink, compact=True)
            except lmdb.Error as error:
                failures.append(error)
            finally:
                os.close(sink)

        sender = Thread(target=send, name="copier of a snapshot")
        sender.start()
        try:
            checksum = large_files.write(source, file, (self.path / "data.mdb").stat().st_size, haste)
        finally:
            os.close(source)
            sender.join()
        if failures:
            raise translated(failures[0], file)
        return checksum

    def _open_databases(self, names: tuple[bytes, ...], read_only: bool) -> dict[bytes, Any]:
        if read_only:
            return {name: self._env.open_db(name, create=False) for name in names}
        with self._env.begin(write=True) as batch:  # one for all, so that a crash leaves all of them or none
            return {name: self._env.open_db(name, txn=batch) for name in names}

    def refuse_distrusted(self) -> None:
        """Raises StorageError where nothing may be written any more."""
        if not self._is_trusted:
            raise StorageError(
                "nothing is written any more, since the disk failed", where=self.path, advice="Start the server again"
            )
        if self._descriptor >= 0 and os.fstat(self._descriptor).st_nlink == 0:
            self.distrust()
            raise StorageError(
                "the file was removed while it was in use, so nothing that is written would be kept",
                where=self.path / "data.mdb",
                advice="Restore the data directory from a backup, or, in an ensemble, start with an empty one",
            )

    def _refuse_truncated(self, file: Path) -> None:
        """A file that ends before a page in use would kill the process on first touch, by SIGBUS.

        It may well end before its last page: one that a batch has taken and freed again is counted, but not written.
        So a child process has to find out.
        """
        file_bytes, needed = file.stat().st_size, self._needed_bytes()
        if file_bytes < needed:
            try:
                probe.refuse_fatal(self.path)
            except DamageError as error:
                message = f"the file has {file_bytes} bytes where {needed} were written"
                raise DamageError(message, where=file) from error

    def _lengthen(self) -> None:
        """Extend the file to its last page, so that the next opening needs no child process."""
        needed = self._needed_bytes()
        with suppress(OSError):
            if os.fstat(self._descriptor).st_size < needed:
                os.ftruncate(self._descriptor, needed)

    def _needed_bytes(self) -> int:
        pages: int = self._env.info()["last_pgno"] + 1
        return pages * self._page_bytes


def _create(file: Path, databases: tuple[bytes, ...], map_bytes: int) -> None:
    """An environment with empty databases, under its name only when all of it is on disk.

    LMDB itself writes the first meta pages of a new file without a sync: a loss of power would leave a file of zeros,
    which LMDB refuses ever after. Raises lmdb.Error and StorageError.
    """
    draft = file.with_name(f".{file.name}.draft")
    with translating(file):
        draft.unlink(missing_ok=True)
        env = lmdb_version.open_environment(
            str(draft), subdir=False, lock=False, mode=0o600, map_size=map_bytes, max_dbs=len(databases)
        )
        try:
            with env.begin(write=True) as batch:
                for name in databases:
                    env.open_db(name, txn=batch)
        finally:
            env.close()
        draft.rename(file)
        sync_directory(file.parent)


def lmdb_error(code: int) -> lmdb.Error:
    """What LMDB raises where the system answers with that error."""
    kind = {errno.ENOSPC: lmdb.DiskError, errno.ENOMEM: lmdb.MemoryError}.get(code, lmdb.Error)
    return kind(f"mdb_env: {os.strerror(code)}")


def translated(error: lmdb.Error, where: Path) -> StorageError:
    """The StorageError that stands for an error of LMDB."""
    text = str(error)
    if isinstance(error, lmdb.DiskError) or any(os.strerror(code) in text for code in FULL_CODES):
        return disk_full(where)
    if os.strerror(errno.EIO) in text and shutil.disk_usage(where).free < _NEARLY_FULL_BYTES:
        return disk_full(where)  # LMDB's words for a write that was cut short
    if isinstance(error, lmdb.MemoryError):
        return memory_gone(where)
    if isinstance(error, _DAMAGE):
        return DamageError(f"not a readable LMDB environment ({text})", where=where)
    return StorageError(f"the disk refused ({text})", where=where, advice="Check the disk and the system's log")


# --- read views, without LMDB's list of readers -------------------------------------------------------
#
# LMDB would keep that list in a mapped file and write to it for each view. Some file systems need space to overwrite
# data (btrfs, ZFS, XFS once a file was copied); when they are full, such a write ends the process with a signal. So
# LMDB gets no such file, and `_Views` does its work.
#
# A batch may write on pages that were freed two batches before, so no reader may still use the state of that time. A
# view must not begin during a commit, or it would see half a meta page. So the writer makes each new view between two
# batches, and readers take turns with the newest one. They never wait for a batch.


class _Views:
    """`begin` makes a view of what was committed last. All methods may raise lmdb.Error."""

    def __init__(self, begin: Callable[[], Any]) -> None:
        self._begin = begin
        self._turn = Lock()
        self._open = self._newest = begin()

    @contextmanager
    def newest(self) -> Iterator[Any]:
        """A view of what the last batch has left. Keep it short: the next reader waits for it, and so does the batch
        after next."""
        with self._turn:
            yield self._exchanged()

    def before_batch(self) -> None:
        """Wait until no reader uses the state before the last batch."""
        if self._open is not self._newest:
            with self._turn:
                self._exchanged()

    def after_batch(self) -> None:
        """Make a new view. Call it after a commit and before the next batch begins."""
        self._newest = self._begin()

    @contextmanager
    def none(self) -> Iterator[None]:
        """Keep readers out for the length of the block. No batch may be open."""
        with self._turn:
            self._exchanged().abort()
            try:
                yield
            finally:
                with suppress(lmdb.Error):  # The environment was closed; readers get that error.
                    self._open = self._newest = self._begin()

    def _exchanged(self) -> Any:
        newest = self._newest
        if newest is not self._open:
            self._open.abort()
            self._open = newest
        return newest
