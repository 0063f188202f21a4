"""Opens zkstore's files, Apache's files, or an archive of either. The content decides which kind a source is.

`identify` says what the named path is. Unless that is zkstore's own data, `_look_inside` unpacks and searches it, and
finds zkstore's files, Apache's files, or the reason why there are none. Only then is anything opened.

The data in an archive is found by the rules for a folder. Only what those do not find is searched for in depth.
"""

import os
import re
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common import file_status
from zkstore.common.progress import Progress
from zkstore.common.system import peak_resident_bytes
from zkstore.errors import DirectoryUnusableError, StorageError
from zkstore.offline.apache import layout, snapshot_reader, startup
from zkstore.offline.apache.source import ApacheSource
from zkstore.offline.archives import Unpacker, head_of, is_archive
from zkstore.offline.inspection import backup_file, checking, source_kind, unpacked_names
from zkstore.offline.inspection.source import Source, open_identified, open_source
from zkstore.offline.inspection.source_kind import Identity
from zkstore.storage.directory import locate
from zkstore.storage.durable_files import reject_dangling_link

_LMDB_MAGIC: Final = 0xBEEFC0DE.to_bytes(4, sys.byteorder)
_LMDB_MAGIC_AT: Final = 16
# ClickHouse Keeper's files, such as "snapshot_100.bin" and "changelog_1_100000.bin".
_KEEPER_NAME: Final = re.compile(r"(?:snapshot|changelog_[0-9]+)_[0-9]+\.bin")
_PROGRAM_BYTES: Final = 50 << 20  # an estimate of the memory that the process needs without a tree


class Opened(NamedTuple):
    """An open source, and a function that opens it again without unpacking or scanning anything twice."""

    source: Source
    reopen: Callable[[], Source]


def identify(path: Path, log_directory: Path | None = None) -> Identity:
    """Return what `path` is, without unpacking or searching it."""
    named = source_kind.identify(path, log_directory)
    # The name "data.mdb" or "format" is enough for `source_kind`, but Apache's content counts for more.
    return (
        named._replace(is_own=False) if named.is_own and file_status.is_file(path) and layout.kind_of(path) else named
    )


def open_any(
    path: Path, log_directory: Path | None = None, progress: Progress = lambda _: None
) -> AbstractContextManager[Opened]:
    """Open a source of any kind. For anything else, raise a StorageError that says what it is."""
    return open_named(identify(path, log_directory), progress)


@contextmanager
def open_named(named: Identity, progress: Progress = lambda _: None) -> Iterator[Opened]:
    """Like `open_any`, for a caller that has called `identify`."""
    snapshots: list[Path] = []
    with closing(Unpacker(progress)) as unpacker, _naming_archives(), _explaining_memory(named.path, snapshots):
        try:
            found = named if named.is_own else _look_inside(named, unpacker)
            if isinstance(found, Identity):
                opened = _open_own(found)
            else:
                snapshots += found.snapshots
                opened = _open_apaches(named.path, found, unpacker, progress)
        except OSError as error:
            where = error.filename or named.path
            raise StorageError(
                f"cannot be read: {error.strerror}", where=where, advice="Check its owner and mode"
            ) from error
        with opened.source as source:
            if not source.identity.is_own:
                source.info.path = named.path
            source.report.include(unpacker.report)
            yield opened


def _open_own(identity: Identity) -> Opened:
    # By the time of a later call, a running server or an operator may have changed what is at the path.
    reopen = partial(open_source, identity.path, log_directory=identity.log_directory)
    return Opened(open_identified(identity), reopen)


def _open_apaches(path: Path, found: layout.ApacheFiles, unpacker: Unpacker, progress: Progress) -> Opened:
    try:
        source = ApacheSource(path, found._replace(logs=list(map(unpacker.plain, found.logs))), progress)
    except StorageError as error:
        _note_startup_problems(error, found)
        raise
    return Opened(source, lambda: source)


@contextmanager
def _naming_archives() -> Iterator[None]:
    try:
        yield
    except StorageError as error:
        unpacked_names.rename_in(error)
        raise


@contextmanager
def _explaining_memory(path: Path, snapshots: list[Path]) -> Iterator[None]:
    """Turn a MemoryError into a StorageError that says how much memory the tree of these snapshots needs."""
    try:
        yield
    except MemoryError as error:
        traceback.clear_frames(error.__traceback__)  # The frames hold the tree.
        used_bytes = peak_resident_bytes()
        need = f"more than {used_bytes >> 20:,} MiB"
        with suppress(MemoryError, OSError):
            if snapshots:
                file = sorted(snapshots, key=lambda each: each.stat().st_size)[-1]
                if (needed_bytes := _PROGRAM_BYTES + snapshot_reader.needed_bytes(file)) > used_bytes:
                    need = f"about {needed_bytes >> 20:,} MiB"
        raise StorageError(
            f"there is too little memory: its tree needs {need}",
            where=path,
            advice="Raise the limit, or use a larger machine. `inspect log` and `inspect writes` need no tree",
        ) from None


def looks_like_data(path: Path) -> bool:
    """Return whether `path` seems to be a source, judging only by names and first bytes."""
    with suppress(OSError, StorageError):
        if file_status.is_dir(path):
            return identify(path).is_own or any(map(layout.kind_of, layout.files_in(path, looks_below=True)))
        if file_status.is_file(path):
            return _is_data_file(path) or identify(path).is_own or is_archive(path)
    return False


def _is_data_file(file: Path) -> bool:
    """Return whether a file begins like one of LMDB's or Apache's, or like a backup."""
    head = head_of(file)
    is_own = head.startswith(_LMDB_MAGIC, _LMDB_MAGIC_AT) or head.startswith(backup_file.MAGIC)
    return is_own or bool(layout.kind_of(file))


def check(source: Source, progress: Progress, maxbuffer_bytes: int | None = None) -> checking.CheckResult:
    """Check an open source of any kind. Damage is reported in the result, and not raised.

    `maxbuffer_bytes` is the jute.maxbuffer with which Apache's files are checked.
    """
    if isinstance(source, ApacheSource):
        return source.check(maxbuffer_bytes or snapshot_reader.JUTE_MAXBUFFER)
    return checking.check(source, progress)


def _look_inside(named: Identity, unpacker: Unpacker) -> Identity | layout.ApacheFiles:
    """Unpack and search a path that is not zkstore's own data as it stands. Raises OSError and StorageError."""
    path, log_directory = named.path, named.log_directory
    if not os.access(path, os.R_OK):
        return named

    files = _files(path, unpacker)
    if file_status.is_file(path) and (own := _find_own(path, files, log_directory, unpacker)):
        return own

    log_files = None if log_directory is None else _files(log_directory, unpacker)
    found = layout.classify(path, files, log_files, log_directory)
    if found.snapshots or found.logs:
        return found
    if reason := _damage_reason(path, found, unpacker):
        _note_startup_problems(reason, found)
        return named.as_unusable(reason)
    if reason := _foreign_reason(path, files):
        return named.as_unusable(reason)
    return named


def _note_startup_problems(error: StorageError, found: layout.ApacheFiles) -> None:
    """If this is a data directory of Apache's whose files can all be opened, add why Apache would not start on it."""
    if found.homes and not found.unopened:
        for problem in startup.predict(found.homes, {}).problems:
            # A repair cannot open these files either.
            error.add_note(problem.text if problem.needs_repair else f"{problem.text}. Cure: {problem.cure}")


def _damage_reason(path: Path, found: layout.ApacheFiles, unpacker: Unpacker) -> StorageError | None:
    """Return why a damaged archive, or a directory of Apache's, gave no snapshot and no log. None if it is neither."""
    is_apache_directory = found.homes is not None
    if is_apache_directory and found.unopened:
        return DirectoryUnusableError(found.unread[found.unopened[0]], advice="Check its owner and mode")

    messages = [finding.message for finding in unpacker.report.findings]
    if is_apache_directory:
        messages += found.unread.values()
    if messages:
        return DirectoryUnusableError(messages[0], advice="Take another copy of it: nothing can be saved from this one")

    if is_apache_directory:
        return DirectoryUnusableError("there is no snapshot and no log, so Apache would start empty", where=path)
    return None


def _foreign_reason(path: Path, files: list[Path]) -> StorageError | None:
    """Return the error for ClickHouse Keeper's files, or for an archive in which no data was found, or else None."""
    if any(_KEEPER_NAME.match(file.name) for file in [path, *files]):
        return DirectoryUnusableError(
            "these are ClickHouse Keeper's files, which zkstore cannot read",
            where=path,
            advice="Copy the tree from a running Keeper instead; see `zkstore manual clickhouse`",
        )
    if not is_archive(path):
        return None
    if inner := next(filter(is_archive, files), None):
        return DirectoryUnusableError(
            f"this archive holds another one, {inner.name}",
            where=path,
            advice="Unpack it first, and name the inner archive",
        )
    return DirectoryUnusableError("this archive holds no data directory, snapshot, log or backup", where=path)


def _files(path: Path, unpacker: Unpacker) -> list[Path]:
    """Return the files that a path stands for. A directory is not searched in depth, since it may be a whole disk."""
    if is_archive(path):
        files = unpacker.files(path)
        if len(files) == 1 and is_archive(files[0]):
            files = unpacker.files(files[0])
        return _as_in_a_folder(files, unpacker)
    if not file_status.is_dir(path):
        reject_dangling_link(path)
        path.stat()  # A missing log directory must not pass for an empty one.
        return [path] if file_status.is_file(path) else []
    return layout.files_in(path, looks_below=True)


def _as_in_a_folder(files: list[Path], unpacker: Unpacker) -> list[Path]:
    """Return the files of an archive that would count if its folder were named. If none would, return all."""
    by_folder = {file.parent: file for file in files}
    old = {folder for folder, file in by_folder.items() if any(map(_is_old_copy, unpacker.folders_above([file])))}
    files = [file for file in files if file.parent not in old]
    if _own_folder(files, unpacker):
        return files
    for folder in unpacker.folders_above(list(filter(_is_data_file, files))):
        near = layout.files_in(folder, looks_below=True)
        if kinds := set(map(layout.kind_of, near)) - {""}:
            # An archive has no --log-directory of its own, so its other half may be anywhere in it.
            rest = [file for file in files if (kind := layout.kind_of(file)) and kind not in kinds]
            return near + rest if len({file.parent for file in rest}) == 1 else near
    return files


def _is_old_copy(folder: Path) -> bool:
    """Return whether this is a folder such as version-2.bak, beside the one that Apache uses."""
    home = folder.with_name(layout.VERSION_DIRECTORY)
    return folder != home and folder.name.startswith(home.name) and file_status.is_dir(home)


def _own_folder(files: list[Path], unpacker: Unpacker) -> Path | None:
    """Return the outermost unpacked folder that holds all the data, if it is one of zkstore's."""
    if len(files) == 1:  # Its name may mislead.
        return None
    folders = unpacker.folders_above(list(filter(_is_data_file, files)))
    return next((folder for folder in folders if identify(folder).is_own), None)


def _find_own(path: Path, files: list[Path], log_directory: Path | None, unpacker: Unpacker) -> Identity | None:
    """Find zkstore's data directory, backup or tree image among unpacked or renamed files."""
    images = [file for file in files if head_of(file).startswith(_LMDB_MAGIC, _LMDB_MAGIC_AT)]
    # The tree and the log are each an LMDB folder. Only the log's folder has a file named "generation".
    homes = [file.parent for file in images if file.name == "data.mdb"]
    logs = [home.parent for home in homes if file_status.exists(home / "generation")]
    places = _outermost_data_directories(homes) or logs
    if (own := _own_folder(files, unpacker)) and (len(places) != 1 or file_status.exists(own / "format")):
        places = [own]
    if not places:
        backups = [file for file in files if head_of(file).startswith(backup_file.MAGIC)]
        places = backups or images
    if not places:
        return None

    layout.require_one(path, places)
    (place,) = places
    # LMDB opens a folder and expects this name in it, so link a renamed file into a new folder.
    if place in images and place.name != "data.mdb":
        folder = unpacker.new_folder()
        (folder / "data.mdb").symlink_to(place.absolute())
        unpacked_names.note(folder, place)
        unpacked_names.note(folder / "data.mdb", place)
        place = folder
    elif log_directory is None and len(logs) == 1 and logs != places:
        (log_directory,) = logs
    return source_kind.identify(place, log_directory)._replace(is_own=False)


def _outermost_data_directories(homes: list[Path]) -> list[Path]:
    """Return the data directories whose tree image is in one of these folders, except for nested directories."""
    roots = [
        home.parent for home in homes if home == locate(home.parent).tree and file_status.exists(home.parent / "format")
    ]
    return [root for root in roots if not set(root.parents) & set(roots)]
