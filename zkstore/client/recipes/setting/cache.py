"""A setting's cache: a private file with its last good stored bytes, with which a program can start in an outage.

The manual's formats.md defines the file. `CacheFile` blocks, so `SettingCache` calls it in a worker thread.
"""

import json
import logging
import math
import os
import re
import stat
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final
from zlib import crc32

import anyio

from zkstore.client.connect_string import ConnectString
from zkstore.client.recipes.mirror_sources import Notifier
from zkstore.client.recipes.setting.codec import text_of
from zkstore.client.recipes.setting.threads import in_thread
from zkstore.client.session.session import Session
from zkstore.common import system
from zkstore.deploy.formats.pushed_versions import PushedVersion

_MAGIC: Final = b"zkstore setting cache "
_FIRST_LINE: Final = _MAGIC + b"1\n"
_FIRST_LINE_BYTES_MAX: Final = 64  # also in UTF-16
_LINE_END: Final = rb"\r\n|\r|\n"
_SPACE_BYTES_MAX: Final = 8  # how much of a value's own trailing space is tried
_DISK_S_MAX: Final = 5.0  # A disk that hangs must not stop the program.
_DISK_POLL_S: Final = 0.1
_DRAFT_AGE_S_MAX: Final = 3600

_log = logging.getLogger("zkstore.client.recipes.setting")


class CacheFile:
    """The file of one znode of one ensemble. Several processes may share it."""

    def __init__(self, file: str | os.PathLike[str], servers: ConnectString, path: str) -> None:
        if not isinstance(file, str | os.PathLike) or not Path(file).name or "\0" in str(file):
            raise TypeError(f"cache is the name of a file, such as '/var/cache/shop/limits', not {file!r}")
        self.file = Path(file).expanduser().absolute()  # The program may change its directory later.
        self._servers = sorted({str(address).lower() for address in servers.addresses})
        self._path = (servers.chroot + path).rstrip("/") or "/"

    def read(self) -> bytes | None:
        """Return the stored bytes, or None if there is no file. Raises OSError, or ValueError with the reason."""
        return self.read_with_version()[0]

    def read_with_version(self) -> tuple[bytes | None, PushedVersion | None]:
        """Like `read`, but also return the push that the bytes come from, if a reporting setting has noted it."""
        if (status := self._status()) is None:
            return None, None
        with self.file.open("rb") as file:
            is_strangers = os.fstat(file.fileno()).st_uid not in (0, os.geteuid())
            if is_strangers and self.file.parent.stat().st_mode & stat.S_IWOTH:
                raise ValueError(f"it belongs to user {status.st_uid}, in a folder where everybody may write")
            content = file.read(_FIRST_LINE_BYTES_MAX)
            if not _is_cache(content):  # It may be a large file of another kind.
                raise ValueError("it is damaged, or is no cache")
            content += file.read()
        first_line, line, saved = _parts_of(content)
        if first_line.rstrip() != _FIRST_LINE.rstrip():
            is_newer = re.fullmatch(_MAGIC + rb"\d+\s*", first_line)
            raise ValueError("a newer zkstore has written it" if is_newer else "it is damaged, or is no cache")
        try:
            header = json.loads(line)
            servers, path, crc = header["servers"], header["path"], header["crc32"]
        except ValueError, LookupError, TypeError, RecursionError:
            raise ValueError("it is damaged") from None
        data = next((each for each in _originals_of(saved) if crc32(each) == crc), None)
        if data is None:
            raise ValueError(
                "its value is damaged or was edited. A cache cannot be edited: store the value in the znode instead"
            )
        if (servers, path) != (self._servers, self._path):
            raise ValueError(f"it is for {path!r} on {servers}, not for {self._path!r} on {self._servers}")
        return data, PushedVersion.from_json(header.get("pushed"))

    def write(self, data: bytes | None, version: PushedVersion | None = None) -> None:
        """Store `data` atomically and durably. None deletes the file, if it is this znode's. Raises like `read`."""
        try:
            old, old_version = self.read_with_version()
        except OSError, ValueError:
            old, old_version = None, None
        if data is None:
            if old is not None:
                self.file.unlink(missing_ok=True)
                self._sync_folder()
            return
        status = self._status()
        is_private = status is not None and not status.st_mode & 0o077
        if old == data and version in (None, old_version) and is_private:
            return
        self.file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        pushed = {} if version is None else {"pushed": version.to_json()}
        header = json.dumps({"servers": self._servers, "path": self._path, "crc32": crc32(data)} | pushed)
        draft = self.file.with_name(f".{self.file.name}.{os.urandom(8).hex()}.draft")
        try:
            with open(draft, "xb", opener=partial(os.open, mode=0o600)) as file:
                file.write(b"%b%b\n%b" % (_FIRST_LINE, header.encode(), data))
                file.flush()
                system.sync_all(file.fileno())
            draft.replace(self.file)
        except OSError:
            with suppress(OSError):
                draft.unlink()
            raise
        self._sync_folder()

    def remove_old_drafts(self) -> None:
        """Remove the temporary files of processes that were killed while they wrote. They may hold old secrets."""
        pattern = re.compile(rf"\.{re.escape(self.file.name)}\.[0-9a-f]{{16}}\.draft")
        with suppress(OSError):
            for each in self.file.parent.iterdir():
                if pattern.fullmatch(each.name) and each.lstat().st_mtime < time.time() - _DRAFT_AGE_S_MAX:
                    each.unlink()

    def _status(self) -> os.stat_result | None:
        try:
            status = self.file.stat()
        except FileNotFoundError:
            return None
        if not stat.S_ISREG(status.st_mode):  # Reading a pipe would hang, and /dev/null must not be replaced.
            raise ValueError("it is not a regular file")
        return status

    def _sync_folder(self) -> None:
        with suppress(PermissionError):  # Only a user who may list a folder can sync it.
            descriptor = os.open(self.file.parent, os.O_RDONLY)
            try:
                system.sync_all(descriptor)
            except OSError as error:
                if error.errno not in system.UNSUPPORTED_CODES:
                    raise
            finally:
                os.close(descriptor)


def _is_cache(beginning: bytes) -> bool:
    try:
        return _as_utf8(beginning).startswith(_MAGIC)
    except UnicodeError:
        return False


def _as_utf8(content: bytes) -> bytes:
    """Undo the encoding of an editor that writes a BOM. Other files stay as they are, since a value may be binary."""
    if content.startswith(_MAGIC):
        return content
    return text_of(content).encode()


def _parts_of(content: bytes) -> tuple[bytes, bytes, bytes]:
    """Return the first two lines, and the rest."""
    first_line, line, saved, *_ = *re.split(_LINE_END, _as_utf8(content), maxsplit=2), b"", b""
    return first_line, line, saved


def _originals_of(saved: bytes) -> Iterator[bytes]:
    """Yield the values that `saved` may have been before an editor changed its line ends, or the space at its end."""
    yield saved
    for line_end in (None, b"\n", b"\r\n"):
        text = saved if line_end is None else re.sub(_LINE_END, line_end, saved)
        stripped = text.rstrip()
        yield from (text[: len(stripped) + kept] for kept in range(_SPACE_BYTES_MAX + 1))
        yield stripped + (line_end or b"")


class SettingCache:
    """Reads and writes a `CacheFile` without blocking the event loop. Failures are only logged."""

    def __init__(self, session: Session, path: str, disk: CacheFile) -> None:
        self.disk = disk
        self._session = session
        self._path = path
        self._data: bytes | None = None  # what the file should hold
        self.version: PushedVersion | None = None  # the push that the loaded or stored data comes from, if known
        self._asked = self._done = 0  # how many calls of `store` there were, and how many are dealt with
        self._moved = Notifier()
        self._is_disk_busy = False
        self._problem = ""  # why the last write has failed

    async def load[T](self, decode: Callable[[bytes], T]) -> T | None:
        """Return what `decode` makes of the stored bytes, or None if there are no good ones."""

        def read() -> tuple[bytes | None, PushedVersion | None]:
            self.disk.remove_old_drafts()
            return self.disk.read_with_version()

        try:
            data, self.version = await self._on_disk(read, _DISK_S_MAX)
            return None if data is None else decode(data)
        except (OSError, ValueError) as error:
            _log.warning("the setting of %s ignores its cache %s: %s", self._path, self.disk.file, _reason(error))
            return None

    def store(self, data: bytes | None, version: PushedVersion | None = None) -> None:
        """Begin to write `data`, or for None to delete the file. While the disk is busy, only the newest is kept."""
        self._data, self.version = data, version
        self._asked += 1
        if self._asked == self._done + 1:
            self._session.spawn(self._write_all, is_vital=False)

    def store_version(self, version: PushedVersion) -> None:
        """Note the push that the data of the last `store` comes from, so that a restarted program can report it."""
        self.store(self._data, version)

    async def flush(self) -> None:
        """Wait for the earlier calls of `store`, even if the caller is cancelled."""
        asked = self._asked
        with anyio.move_on_after(_DISK_S_MAX, shield=True):
            while self._done < asked:
                await self._moved.wait()

    async def _write_all(self) -> None:
        while self._done < (asked := self._asked):
            try:
                await self._write()
                self._problem = ""
            except (OSError, ValueError) as error:
                if (problem := _reason(error)) != self._problem:
                    self._problem = problem
                    _log.warning(
                        "the setting of %s cannot write its cache %s (%s), so a start in an outage would find an old"
                        " value, or none; name a file in a folder where this program may write",
                        self._path,
                        self.disk.file,
                        problem,
                    )
            self._done = asked
            self._moved.notify()

    async def _write(self) -> None:
        try:
            with anyio.CancelScope(shield=True):  # A client that closes still writes the last value.
                await self._on_disk(partial(self.disk.write, self._data, self.version), _DISK_S_MAX)
        except TimeoutError:
            # The write may never have begun, and a setting may not change again for months. So do not give up.
            _log.warning(
                "the setting of %s has not written its cache %s yet, because the disk or this program's worker threads"
                " are busy; still trying",
                self._path,
                self.disk.file,
            )
            while True:
                await anyio.sleep(_DISK_POLL_S)
                if not self._is_disk_busy:
                    break
            await self._on_disk(partial(self.disk.write, self._data, self.version), math.inf)

    async def _on_disk[T](self, function: Callable[[], T], timeout_s: float) -> T:
        def call() -> T:
            self._is_disk_busy = True
            try:
                return function()
            finally:
                self._is_disk_busy = False

        if not self._is_disk_busy:  # A write that hangs must not end after a newer one.
            with anyio.move_on_after(timeout_s):
                return await in_thread(call)
        raise TimeoutError("the disk does not answer")


def _reason(error: OSError | ValueError) -> str:
    return getattr(error, "strerror", None) or str(error)
