"""Unpacks tar and zip archives, and single compressed files, into a temporary folder.

Archives come from other people. So only ordinary files are written, and their size is limited.
"""

import os
import signal
import sys
import tarfile
import threading
import zipfile
import zlib
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp
from typing import Any, Final

from zkstore.common import file_status
from zkstore.common.progress import Progress
from zkstore.errors import DirectoryUnusableError
from zkstore.offline.inspection import source_kind, unpacked_names
from zkstore.offline.inspection.report import Kind, Report

BYTES_MAX: Final = 16 << 30
FILES_MAX: Final = 100_000

_DEPTH_MAX: Final = 64
_PIECE_BYTES: Final = 1 << 16
_ENDING_SIGNALS: Final = (signal.SIGHUP, signal.SIGTERM, signal.SIGQUIT)
_TAR: Final = "a tar archive"
_ZIP: Final = "a zip archive"
# The module that opens each kind. Each is imported on use, because a Python may be built without bz2 or lzma.
_STREAMS: Final = {_TAR: "io", "a gzip archive": "gzip", "a bzip2 archive": "bz2", "an xz archive": "lzma"}
# zipfile raises RuntimeError for a password or an unknown compression, and bz2 raises OSError for bad data.
_ERRORS: Final = (tarfile.TarError, zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, ValueError, OSError)
_OPTIONAL_ERRORS: Final = {"lzma": "LZMAError", "compression.zstd": "ZstdError"}
_DATA_FOLDERS: Final = ("version-2", "log", "snapshots")
_ADVICE: Final = "If you trust it, unpack it yourself and name the folder"


def _errors() -> tuple[type[Exception], ...]:
    """Return the exceptions that mean a damaged archive, including those of the optional modules loaded so far."""
    return *_ERRORS, *(getattr(sys.modules.get(module), name, OSError) for module, name in _OPTIONAL_ERRORS.items())


def head_of(file: Path) -> bytes:
    """Return enough of a file's first bytes to tell its kind."""
    with file.open("rb") as content:
        return content.read(tarfile.BLOCKSIZE)


def is_archive(path: Path) -> bool:
    """Return whether this is a file that can be unpacked."""
    return file_status.is_file(path) and source_kind.archive(head_of(path)) in (_ZIP, *_STREAMS)


class Unpacker:
    """Owns a temporary folder, which is made on first use. The limits hold for all its archives together.

    Attributes:
        report: names the archives that could be read only in part, and warns of symbolic links, which are left out.
    """

    def __init__(self, progress: Progress) -> None:
        self.report = Report()
        self._progress = progress
        self._root: TemporaryDirectory[str] | None = None
        self._handlers: dict[int, Any] = {}  # the signal handlers from before
        self._bytes = self._files = 0

    def close(self) -> None:
        """Remove all that was unpacked."""
        if self._root is not None:
            self._root.cleanup()
        while self._handlers:
            signal.signal(*self._handlers.popitem())

    def new_folder(self) -> Path:
        """Return an empty folder that lasts until `close`."""
        if self._root is None:
            if threading.current_thread() is threading.main_thread():
                for number in _ENDING_SIGNALS:
                    if signal.getsignal(number) not in (signal.SIG_IGN, None):  # nohup ignores SIGHUP.
                        self._handlers[number] = signal.signal(number, self._end_on_signal)
            self._root = TemporaryDirectory(prefix="zkstore-")
        return Path(mkdtemp(dir=self._root.name))

    def _end_on_signal(self, number: int, _: object) -> None:
        """Remove the unpacked files, which may hold secrets, and then let the signal do what it would have done."""
        self.close()
        signal.raise_signal(number)

    def unpack(self, archive: Path) -> Path:
        """Return a folder with what can be read of the archive. Raises DirectoryUnusableError."""
        folder = self.new_folder()
        unpacked_names.note(folder, archive)
        kind = source_kind.archive(head_of(archive))
        try:
            if kind == _ZIP:
                self._unzip(archive, folder)
            else:
                with import_module(_STREAMS[kind]).open(archive, "rb") as content:
                    self._unpack_stream(archive, content, folder)
        except _errors() as error:
            if isinstance(error, OSError) and error.errno is not None:
                raise DirectoryUnusableError(
                    f"cannot be unpacked into {folder.parents[1]}: {error.strerror}",
                    where=archive,
                    advice="If there is no room, set TMPDIR to a folder that has some",
                ) from error
            self.report.add(Kind.MISSING, f"this is {kind} that cannot be read to its end ({error})", archive)
        return folder

    def files(self, archive: Path) -> list[Path]:
        """Unpack an archive, and return its files."""
        return sorted(file for file in self.unpack(archive).rglob("*") if file_status.is_file(file))

    def folders_above(self, files: list[Path]) -> list[Path]:
        """Return the folders that hold all these files of one archive, outermost first. Other files have none."""
        if self._root is None or not files:
            return []
        common = Path(os.path.commonpath([file.parent for file in files]))
        return [folder for folder in (*reversed(common.parents), common) if Path(self._root.name) in folder.parents]

    def plain(self, file: Path) -> Path:
        """Return the file, or an uncompressed copy of it."""
        return next(iter(self.files(file)), file) if is_archive(file) else file

    def _unzip(self, archive: Path, folder: Path) -> None:
        with zipfile.ZipFile(archive) as zipped:
            self._check_room(archive, sum(member.file_size for member in zipped.infolist()))
            for member in zipped.infolist():
                name = member.filename.replace("\\", "/")  # as some programs on Windows write it
                target = self._target(archive, folder, name)
                if not name.endswith("/"):
                    with zipped.open(member) as content:
                        self._copy(archive, content, target)

    def _unpack_stream(self, archive: Path, content: Any, folder: Path) -> None:
        is_tar = source_kind.archive(content.read(tarfile.BLOCKSIZE)) == _TAR
        content.seek(0)
        if not is_tar:
            unpacked_names.note(folder / archive.name, archive)
            self._copy(archive, content, folder / archive.name)
            return
        with tarfile.open(fileobj=content, mode="r:") as tar:
            for member in tar:
                self._check_room(archive, member.size)
                target = self._target(archive, folder, member.name)
                if member.isfile():
                    self._copy(archive, tar.extractfile(member), target)
                elif member.islnk() and file_status.is_file(first := self._target(archive, folder, member.linkname)):
                    # tar stores a file only under the first of its names, as after `cp -al version-2 version-2.bak`.
                    target.parent.mkdir(parents=True, exist_ok=True)
                    if not file_status.exists(target):
                        target.hardlink_to(first)
                elif not member.isdir():
                    text = f"{archive}: {member.name!r} is a link or a device, and is left out"
                    self.report.warn(text)
                    if target.name in _DATA_FOLDERS or target.name.startswith(("snapshot.", "log.")):
                        self.report.add(Kind.MISSING, text)
            # tarfile mistakes a truncated header for the end of the archive, so check that the final padding follows.
            # This read also makes a compressed stream verify its checksum.
            if not content.read(_PIECE_BYTES):
                raise EOFError("it is cut short")

    def _target(self, archive: Path, folder: Path, name: str) -> Path:
        self._files += 1
        parts = name.split("/")
        if ".." in parts:
            raise DirectoryUnusableError(f"{name!r} leads out of this archive", where=archive, advice=_ADVICE)
        if self._files > FILES_MAX or len(parts) > _DEPTH_MAX:
            message = f"this archive has more than {FILES_MAX:,} files, or more than {_DEPTH_MAX} levels"
            raise DirectoryUnusableError(message, where=archive, advice=_ADVICE)
        return folder.joinpath(*parts)

    def _check_room(self, archive: Path, more_bytes: int) -> None:
        if self._bytes + more_bytes > BYTES_MAX:
            message = f"this archive unpacks to more than {BYTES_MAX >> 30} GiB"
            raise DirectoryUnusableError(message, where=archive, advice=_ADVICE)

    def _copy(self, archive: Path, content: Any, target: Path) -> None:
        target.parent.mkdir(parents=True, exist_ok=True)
        with target.open("wb") as out:
            while piece := content.read1(_PIECE_BYTES):
                self._check_room(archive, len(piece))
                self._bytes += len(piece)
                if piece == bytes(len(piece)):  # A log is mostly preallocated zeros.
                    out.seek(len(piece), os.SEEK_CUR)
                else:
                    out.write(piece)
                self._progress(f"{archive.name}: {self._bytes >> 20:,} MiB unpacked")
            out.truncate()
