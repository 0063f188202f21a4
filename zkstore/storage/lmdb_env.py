"""A wrapper around an LMDB environment that opens it, grows its map, and translates its errors to StorageErrors.

Writes go through `Environment.write`, whose callback must be repeatable: if the map is full, the batch is aborted, the
map is doubled and the batch runs again. The map is address space, not disk space, and only the disk limits it. Growing
the map moves it, so no read view may be open at that time. Views are therefore short, and hold a lock that `grow` also
takes.

A failed write leaves the previous state intact. LMDB writes only to free pages, and they take effect only with its last
step, the write of the meta page.

A *batch* is LMDB's write transaction, and a *view* its read transaction.
"""

import errno
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext, suppress
from pathlib import Path
from threading import Lock, Thread
from typing import Any, Final

import lmdb

from zkstore.common import failpoints, file_status, system
from zkstore.errors import DamageError, MissingFileError, StorageError
from zkstore.storage import lmdb_probe, lmdb_version, paced_io
from zkstore.storage.durable_files import (
    FULL_CODES,
    disk_full,
    make_directory,
    out_of_memory,
    storage_errors,
    sync_directory,
)
from zkstore.storage.durable_files import to_storage_error as system_error
from zkstore.storage.lmdb_file import structure

INITIAL_MAP_BYTES: Final = 256 << 20
"""The initial size of the map. It is doubled as needed."""

_NEARLY_FULL_BYTES: Final = 1 << 20

_DAMAGE: Final = (
    lmdb.BadDbiError,  # a database that was opened is gone from the list of databases
    lmdb.BadTxnError,  # a database's root page could not be read
    lmdb.CorruptedError,
    lmdb.CursorFullError,  # a B+tree that is deeper than any real one
    lmdb.IncompatibleError,  # a database whose flags differ from those it was created with
    lmdb.InvalidError,
    lmdb.MapResizedError,  # a meta page counts more pages than this process, the only writer, has mapped
    lmdb.NotFoundError,  # a database is missing
    lmdb.PageFullError,  # a page's header does not fit its nodes
    lmdb.PageNotFoundError,
    lmdb.VersionMismatchError,
)


class Environment:
    """An open LMDB environment with named databases.

    Args:
        shared: views and batches may run concurrently, as in the log. Otherwise only one caller at a time may use
            the environment, as with the checkpoint and snapshots.
        checks_pages: check the file's structure before LMDB opens it; see `structure`. Such a file may yet be rejected,
            so it gets new databases only if it has none, and `close` extends it only after a batch.
        syncs_batches: fsync each batch. Otherwise the caller must call `sync` to make its writes durable.

    Attributes:
        is_blank: the environment is read-only, and its databases were never created.
        allows_writes: the state on disk is known, so writes are allowed.
        descriptor: the open `data.mdb`, or -1 if the environment is read-only or closed.
        size_bytes: the length of that file after the last `write`.

    Raises DamageError if the files are corrupt, DiskFullError, and StorageError for other failures.
    """

    def __init__(
        self,
        path: Path,
        databases: tuple[bytes, ...],
        *,
        map_bytes: int = INITIAL_MAP_BYTES,
        shared: bool = False,
        read_only: bool = False,
        checks_pages: bool = False,
        syncs_batches: bool = True,
    ) -> None:
        self.path = path
        self.allows_writes = True
        self.descriptor = -1
        self.size_bytes = 0
        self._may_extend = not checks_pages  # If recovery rejects the log, `close` must not change its file.
        self._write_lock = Lock()
        self._views: _ReadViews | None = None
        file = path / "data.mdb"
        with storage_errors(file):
            is_new = not file_status.exists(file)
        lmdb_version.check_library()
        lmdb_version.check_file_format(file)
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
                lock=False,  # see `_ReadViews`
                # Keep readahead on. Old segments are rarely cached, and a purge reads each page that it frees.
                sync=syncs_batches,
                # Keep meminit on. Without it, pages would contain old memory of this process, including passwords.
            )
            failpoints.release_after_crash(self._env.close)
        except lmdb.Error as error:
            raise _from_opening_error(error, path) from error
        try:
            self._page_bytes = int(self._env.stat()["psize"])
            if not checks_pages:
                self._check_not_truncated(file)
            if not read_only:
                self.descriptor = os.open(file, os.O_RDWR | os.O_CLOEXEC)
                self._note_size()
            self.is_blank = read_only and self._env.stat()["entries"] == 0
            # If a checked file already has other databases, it is not the expected file, and must stay unchanged.
            may_create = not (checks_pages and self._env.stat()["entries"])
            self.databases = self._open_databases(() if self.is_blank else databases, read_only, may_create)
            self._views = _ReadViews(lambda: self._env.begin()) if shared else None
        except lmdb.Error as error:
            self.close()
            raise from_lmdb_error(error, path) from error
        except OSError as error:
            self.close()
            raise system_error(error, file) from error
        except StorageError:
            self.close()
            raise

    def close(self) -> None:
        """Unmap and close the files. Closing twice is harmless."""
        needed_bytes = 0
        if self.descriptor >= 0 and self._may_extend and not self.is_file_truncated:
            needed_bytes = self._needed_bytes()
        self._env.close()
        if self.descriptor >= 0:
            # Extend the file to its last page, so that `_check_not_truncated` needs no child process at the next open.
            with suppress(OSError):
                if os.fstat(self.descriptor).st_size < needed_bytes:
                    os.ftruncate(self.descriptor, needed_bytes)
            os.close(self.descriptor)
            self.descriptor = -1

    def write[T](self, change: Callable[[Any], T]) -> T:
        """Run `change` in one atomic write batch, which is durable when this returns.

        `change` may run more than once. Raises DiskFullError, StorageError and whatever `change` raises.
        """
        self.check_writable()
        self._may_extend = True
        with self._write_lock:
            while True:
                try:
                    if self._views is not None:
                        self._views.before_batch()
                    with self._env.begin(write=True) as batch:
                        result = change(batch)
                    if self._views is not None:
                        self._views.after_batch()
                    self._note_size()
                    return result
                except lmdb.MapFullError:
                    self.grow()
                except SystemError as error:  # py-lmdb's `Cursor.delete` wraps the error of reading the next row.
                    if not isinstance(error.__cause__, lmdb.Error):
                        raise
                    raise from_lmdb_error(error.__cause__, self.path) from error
                except lmdb.Error as error:
                    raise from_lmdb_error(self._panic() or error, self.path) from error

    def _panic(self) -> lmdb.Error | None:
        """Return LMDB's PanicError if it has failed to write the meta page, or else None.

        After such a failure, the next start may or may not find the batch.
        """
        try:
            self._env.begin().abort()
        except lmdb.Error as error:
            return error if isinstance(error, lmdb.PanicError) else None
        return None

    def disable_writes(self) -> None:
        """Reject all further writes, because the state on disk is unknown."""
        self.allows_writes = False

    def begin(self) -> Any:
        """Begin a write batch that outlives this call. The caller must translate LMDB's errors and `grow` the map."""
        try:
            failpoints.hit("environment.begin", lmdb_error)
            return self._env.begin(write=True)
        except lmdb.Error as error:
            raise from_lmdb_error(error, self.path) from error

    @contextmanager
    def view(self) -> Iterator[Any]:
        """Yield a read view. If the environment is `shared`, keep it short, because other readers wait for it."""
        self._check_length()
        try:
            with self._env.begin() if self._views is None else self._views.newest() as view:
                yield view
        except lmdb.Error as error:
            raise from_lmdb_error(error, self.path) from error

    def grow(self) -> None:
        """Double the map. No batch may be open."""
        try:
            with self._readers_excluded():
                failpoints.hit("environment.grow", lmdb_error)
                self._env.set_mapsize(self.map_bytes * 2)
        except lmdb.Error as error:
            raise from_lmdb_error(error, self.path) from error

    def _readers_excluded(self) -> AbstractContextManager[None]:
        """Return a context manager that closes all views and keeps readers out."""
        return nullcontext() if self._views is None else self._views.without_readers()

    @property
    def map_bytes(self) -> int:
        """The current size of the map."""
        size: int = self._env.info()["map_size"]
        return size

    def bytes_in(self, view: Any, database: bytes) -> int:
        """Return the size of the pages that a database uses. The file also contains free pages."""
        stat = view.stat(self.databases[database])
        pages: int = stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"]
        return pages * int(stat["psize"])

    def sync(self, urgency: paced_io.Urgency) -> None:
        """Fsync everything that was written. Raises DiskFullError, GivenUpError and StorageError."""
        file = self.path / "data.mdb"
        with storage_errors(file):
            paced_io.sync(self.descriptor, file, urgency)

    def begin_sync(self) -> None:
        """Start the writeback of committed pages, without waiting for it. Raises DiskFullError and StorageError."""
        with storage_errors(self.path / "data.mdb"):
            system.begin_writeback(self.descriptor)

    def copy_to(self, file: Path, urgency: paced_io.Urgency) -> int:
        """Write and sync a compacted copy of the environment, and return its CRC-32.

        Other threads keep running, and the writes are paced until `urgency` is set; see `paced_io`. Raises
        DiskFullError, GivenUpError, StorageError and OSError.
        """
        failures: list[lmdb.Error] = []
        source, sink = os.pipe()

        def send() -> None:
            """Copy the environment into the pipe. This ends early if the reading end is closed."""
            try:
                failpoints.hit("snapshot.copy", lmdb_error)
                self._env.copyfd(sink, compact=True)
            except lmdb.Error as error:
                failures.append(error)
            finally:
                os.close(sink)

        sender = Thread(target=failpoints.in_this_scope(send), name="snapshot copier")
        sender.start()
        try:
            checksum = paced_io.write(source, file, (self.path / "data.mdb").stat().st_size, urgency)
        finally:
            os.close(source)
            sender.join()
        if failures:
            raise from_lmdb_error(failures[0], file)
        return checksum

    def _open_databases(self, names: tuple[bytes, ...], read_only: bool, may_create: bool) -> dict[bytes, Any]:
        if read_only:
            return {name: self._env.open_db(name, create=False) for name in names}
        with self._env.begin(write=True) as batch:  # One batch, so that a crash leaves all of them or none.
            return {name: self._env.open_db(name, txn=batch, create=may_create) for name in names}

    @property
    def is_file_truncated(self) -> bool:
        """Whether the file has been cut short since the last write. LMDB would then die by SIGBUS."""
        # Read the expected size before and after the fstat, because another thread may write or replace the file.
        size_bytes = self.size_bytes
        try:
            return self.descriptor >= 0 and os.fstat(self.descriptor).st_size < min(size_bytes, self.size_bytes)
        except OSError:
            return False  # The next write reports a disk that has failed.

    def check_enabled(self) -> None:
        """Raise StorageError if an earlier write failed."""
        if not self.allows_writes:
            raise StorageError(
                "writes are disabled because the disk failed", where=self.path, advice="Start the server again"
            )

    def check_writable(self) -> None:
        """Like `check_enabled`. Also raise MissingFileError for a deleted file, and DamageError for a truncated one."""
        self.check_enabled()
        if self.descriptor >= 0 and os.fstat(self.descriptor).st_nlink == 0:
            raise MissingFileError(
                "the file was removed while it was in use, so nothing that is written would be kept",
                where=self.path / "data.mdb",
            )
        self._check_length()

    def _check_length(self) -> None:
        if self.is_file_truncated:
            raise DamageError("the file was cut short while it was in use", where=self.path / "data.mdb")

    def _note_size(self) -> None:
        with suppress(OSError):
            self.size_bytes = os.fstat(self.descriptor).st_size

    def _check_not_truncated(self, file: Path) -> None:
        """Raise DamageError if the file ends before a page in use. Touching that page would kill the process by SIGBUS.

        A valid file may end before its last page, because a page that a batch allocated and freed again is counted but
        not written. So a child process has to tell the two cases apart.
        """
        file_bytes = file.stat().st_size
        needed = self._needed_bytes()
        if file_bytes < needed:
            try:
                lmdb_probe.check_in_subprocess(self.path)
            except DamageError as error:
                message = f"the file has {file_bytes} bytes where {needed} were written"
                raise DamageError(message, where=file) from error

    def _needed_bytes(self) -> int:
        pages: int = self._env.info()["last_pgno"] + 1
        return pages * self._page_bytes


def _create(file: Path, databases: tuple[bytes, ...], map_bytes: int) -> None:
    """Create an environment with empty databases under a temporary name, and rename it once it is synced.

    LMDB writes the first meta pages of a new file without an fsync. A power cut would leave a file of zeros, which LMDB
    could never open again. Raises lmdb.Error and StorageError.
    """
    temporary = file.with_name(f".{file.name}.draft")
    with storage_errors(file):
        temporary.unlink(missing_ok=True)
        env = lmdb_version.open_environment(
            str(temporary), subdir=False, lock=False, mode=0o600, map_size=map_bytes, max_dbs=len(databases)
        )
        with closing(env), env.begin(write=True) as batch:
            for name in databases:
                env.open_db(name, txn=batch)
        temporary.rename(file)
        sync_directory(file.parent)


def lmdb_error(code: int) -> lmdb.Error:
    """Return the exception that LMDB raises for this errno."""
    kind = {errno.ENOSPC: lmdb.DiskError, errno.ENOMEM: lmdb.MemoryError}.get(code, lmdb.Error)
    return kind(f"mdb_env: {os.strerror(code)}")


def _from_opening_error(error: lmdb.Error, where: Path) -> StorageError:
    """Like `from_lmdb_error`, but recognise the errors of a file system that cannot map files into memory."""
    if str(error).endswith((os.strerror(errno.EINVAL), os.strerror(errno.ENODEV))):
        return StorageError(
            f"LMDB cannot open its file, probably because this file system has no shared mmap ({error})",
            where=where,
            advice="Keep the data on a local disk or volume, not in a virtual machine's shared folder",
        )
    return from_lmdb_error(error, where)


def from_lmdb_error(error: lmdb.Error, where: Path) -> StorageError:
    """Return the StorageError that corresponds to an LMDB error."""
    text = str(error)
    if isinstance(error, lmdb.DiskError) or any(os.strerror(code) in text for code in FULL_CODES):
        return disk_full(where)
    if os.strerror(errno.EIO) in text and shutil.disk_usage(where).free < _NEARLY_FULL_BYTES:
        return disk_full(where)  # LMDB reports a short write as EIO.
    if isinstance(error, lmdb.MemoryError):
        return out_of_memory(where)
    if isinstance(error, _DAMAGE) or os.strerror(errno.EFAULT) in text:  # EFAULT: a copy read past the file's end.
        return DamageError(f"not a readable LMDB environment ({text})", where=where)
    kind = MissingFileError if os.strerror(errno.ENOENT) in text else StorageError
    return kind(f"the disk refused ({text})", where=where, advice="Check the disk and the system's log")


# --- read views, without LMDB's reader table ----------------------------------------------------------
#
# LMDB keeps its reader table in a mapped file, and writes to it for each view. Some file systems need free space to
# overwrite data (btrfs, ZFS, and XFS once a file was copied). When they are full, such a write kills the process with a
# signal. So LMDB runs without that file, and `_ReadViews` does the locking instead.
#
# There are two rules. A batch may reuse pages that were freed two batches earlier, so no reader may still be using a
# view that is so old. And a view must not begin during a commit, or it could see a torn meta page. So the writer
# creates each view between two batches, and readers take turns with the newest one. They never wait for a batch.


class _ReadViews:
    """Shares the newest read view among readers. `begin` creates a view. All methods may raise lmdb.Error."""

    def __init__(self, begin: Callable[[], Any]) -> None:
        self._begin = begin
        self._lock = Lock()
        self._open = self._newest = begin()

    @contextmanager
    def newest(self) -> Iterator[Any]:
        """Yield a view of the last commit. Keep it short: the next reader waits, and so does the batch after next."""
        with self._lock:
            yield self._switch_to_newest()

    def before_batch(self) -> None:
        """Wait until no reader uses the state before the last batch."""
        if self._open is not self._newest:
            with self._lock:
                self._switch_to_newest()

    def after_batch(self) -> None:
        """Create a new view. Call this after a commit and before the next batch begins."""
        self._newest = self._begin()

    @contextmanager
    def without_readers(self) -> Iterator[None]:
        """Keep readers out for the duration of the block. No batch may be open."""
        with self._lock:
            self._switch_to_newest().abort()
            try:
                yield
            finally:
                with suppress(lmdb.Error):  # The environment was closed; readers get that error.
                    self._open = self._newest = self._begin()

    def _switch_to_newest(self) -> Any:
        newest = self._newest
        if newest is not self._open:
            self._open.abort()
            self._open = newest
        return newest
