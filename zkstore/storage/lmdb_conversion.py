"""Converts files that LMDB 1.0 wrote to the format of LMDB 0.9, which zkstore uses; see `lmdb_version`.

Each new file is synced, and then renamed over the old one.
"""

import shutil
from contextlib import closing
from pathlib import Path
from typing import Final

import lmdb

from zkstore.errors import FormatTooNewError
from zkstore.storage import lmdb_version
from zkstore.storage.directory import DataDirectory
from zkstore.storage.durable_files import make_directory, replace_file, storage_errors, sync_directory, sync_file
from zkstore.storage.lmdb_env import from_lmdb_error
from zkstore.storage.snapshots import Snapshots, file_checksum

_TEMP_NAME: Final = ".converted"
_DATABASES_MAX: Final = 8


def convert(directory: DataDirectory) -> None:
    """Convert each file that needs it, in a data directory that this process owns.

    Raises FormatTooNewError if this installation cannot convert a file, DiskFullError and StorageError. An error loses
    no data.
    """
    for place in (directory.log, directory.tree):
        file = place / "data.mdb"
        if _is_foreign(file):
            temporary = place / _TEMP_NAME
            _copy(file, temporary)
            with storage_errors(file):
                temporary.rename(file)
                sync_directory(place)
    snapshots = Snapshots(directory.snapshots)
    for zxid, path in snapshots.all():
        file = path / "data.mdb"
        if _is_foreign(file):
            temporary = snapshots.path / _TEMP_NAME
            shutil.rmtree(temporary, ignore_errors=True)
            make_directory(temporary)
            _copy(file, temporary / "data.mdb")
            with storage_errors(path):
                replace_file(temporary / "checksum", b"%08x\n" % file_checksum(temporary / "data.mdb"))
                snapshots.remove(zxid)
                temporary.rename(path)
                sync_directory(snapshots.path)


def _is_foreign(file: Path) -> bool:
    """Return whether another version of LMDB, or another kind of machine, has written the file."""
    try:
        lmdb_version.check_file_format(file)
    except FormatTooNewError:
        return True
    return False


def _copy(source: Path, target: Path) -> None:
    """Copy all databases row by row. Raises the same as `convert`."""
    with storage_errors(target):
        target.unlink(missing_ok=True)
        map_bytes = 2 * source.stat().st_size + (64 << 20)  # a generous bound, which costs only address space
    try:
        old = lmdb.open(str(source), subdir=False, readonly=True, lock=False, max_dbs=_DATABASES_MAX)
    except lmdb.Error:
        # Prefer this check's FormatTooNewError, which has advice, to LMDB's own error.
        lmdb_version.check_file_format(source)
        raise
    try:
        new = lmdb_version.open_environment(
            str(target), subdir=False, lock=False, mode=0o600, map_size=map_bytes, max_dbs=_DATABASES_MAX
        )
        with closing(new), old.begin() as view, new.begin(write=True) as batch:
            for name in list(view.cursor().iternext(values=False)):
                rows = view.cursor(db=old.open_db(name, txn=view, create=False))
                batch.cursor(db=new.open_db(name, txn=batch)).putmulti(rows, append=True)
        with storage_errors(target):
            sync_file(target)
    except lmdb.Error as error:
        raise from_lmdb_error(error, target) from error
    finally:
        old.close()
