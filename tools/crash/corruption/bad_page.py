"""Makes one page of a file unreadable, like a bad sector, for both system calls and memory maps.

A child process serves the file through FUSE and returns EIO for that page. A system call then fails, and an access
through a map raises SIGBUS. The mount is in a private mount namespace of this process and its children, so it
disappears with them. Mounting needs privileges.

Only the part of the FUSE protocol (linux/fuse.h, version 7.31) is implemented that is needed to open, read, map, write,
extend and sync one file. The structs assume a little-endian machine.
"""

import ctypes
import errno
import os
import signal
import stat
from pathlib import Path
from struct import Struct
from types import TracebackType
from typing import Final, NoReturn, Self

PAGE_BYTES: Final = 4096

_FORGET, _GETATTR, _SETATTR, _OPEN, _READ, _WRITE, _INIT, _INTERRUPT = 2, 3, 4, 14, 15, 16, 26, 36
_EMPTY_REPLIES: Final = (18, 20, 25)  # release, fsync, flush
_VERSION: Final = (7, 31)
_IN: Final = Struct("<IIQQIIIHH")
_OUT: Final = Struct("<IiQ")
_INIT_OUT: Final = Struct("<4I2H2I2H32x")
_ATTRIBUTES: Final = Struct("<Q2I6Q10I")
_SETATTR_IN: Final = Struct("<IIQQ")
_OPEN_OUT: Final = Struct("<Q2I")
_RANGE: Final = Struct("<QQI")
_WRITE_IN_BYTES: Final = 40
_WRITTEN: Final = Struct("<2I")
_SIZE_IS_SET: Final = 1 << 3
_DATA_BYTES_MAX: Final = 1 << 17
_NEW_NAMESPACE: Final = 0x00020000
_PRIVATE: Final = 1 << 18 | 1 << 14  # MS_PRIVATE | MS_REC
_SAFE: Final = 2 | 4  # MS_NOSUID | MS_NODEV
_DETACH: Final = 2
_DIE_WITH_PARENT: Final = 1

_libc = ctypes.CDLL(None, use_errno=True)


class BadPage:
    """A context manager that makes one page of a file unreadable. It raises OSError if it cannot mount.

    Writes inside the block reach the real file.
    """

    def __init__(self, path: Path, page: int) -> None:
        self._path = path
        self._page = page
        self._server = 0
        self._mounted = -1

    def __enter__(self) -> Self:
        file = os.open(self._path, os.O_RDWR)
        device = os.open("/dev/fuse", os.O_RDWR)
        try:
            _check_errno(_libc.unshare(_NEW_NAMESPACE))
            _check_errno(_libc.mount(b"none", b"/", None, _PRIVATE, None))
            options = f"fd={device},rootmode={stat.S_IFREG | 0o600:o},user_id={os.getuid()},group_id={os.getgid()}"
            _check_errno(_libc.mount(b"bad-page", bytes(self._path), b"fuse", _SAFE, options.encode()))
            self._server = os.fork()
            if self._server == 0:
                _serve(device, file, self._page)
            self._mounted = os.open(self._path, os.O_PATH)
        finally:
            os.close(file)
            os.close(device)
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        _libc.umount2(f"/proc/self/fd/{self._mounted}".encode(), _DETACH)  # works even if the file was moved
        os.close(self._mounted)
        os.kill(self._server, signal.SIGKILL)
        os.waitpid(self._server, 0)


def is_available(scratch: Path) -> bool:
    """Return whether this user can mount a `BadPage`. A child tries it, as it changes the mount namespace."""
    scratch.write_bytes(bytes(PAGE_BYTES))
    child = os.fork()
    if child == 0:
        try:
            with BadPage(scratch, 0):
                scratch.read_bytes()
        except OSError as error:
            os._exit(0 if error.errno == errno.EIO else 1)
        finally:
            os._exit(1)
    return os.waitpid(child, 0)[1] == 0


def _check_errno(result: int) -> None:
    if result:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))


def _serve(device: int, file: int, page: int) -> NoReturn:
    """Serve the kernel's FUSE requests. This runs in the child."""
    try:
        _libc.prctl(_DIE_WITH_PARENT, signal.SIGKILL, 0, 0, 0)
        while True:
            request = os.read(device, _DATA_BYTES_MAX + PAGE_BYTES)
            _, opcode, unique, _, _, _, _, _, _ = _IN.unpack_from(request)
            if opcode not in (_FORGET, _INTERRUPT):
                code, reply = _handle(opcode, request[_IN.size :], file, page)
                os.write(device, _OUT.pack(_OUT.size + len(reply), -code, unique) + reply)
    finally:
        os._exit(0)


def _handle(opcode: int, asked: bytes, file: int, page: int) -> tuple[int, bytes]:
    """Return the errno, or 0, and the reply's body for one FUSE request."""
    if opcode == _INIT:
        return 0, _INIT_OUT.pack(*_VERSION, 0, 0, 0, 0, _DATA_BYTES_MAX, 1, _DATA_BYTES_MAX // PAGE_BYTES, 0)
    if opcode in (_GETATTR, _SETATTR):
        if opcode == _SETATTR:
            valid, _, _, size = _SETATTR_IN.unpack_from(asked)
            if valid & _SIZE_IS_SET:
                os.ftruncate(file, size)
        return 0, _attributes(os.fstat(file))
    if opcode == _OPEN:
        return 0, _OPEN_OUT.pack(0, 0, 0)
    if opcode == _READ:
        _, offset, length = _RANGE.unpack_from(asked)
        if offset < (page + 1) * PAGE_BYTES and page * PAGE_BYTES < offset + length:
            return errno.EIO, b""
        return 0, os.pread(file, length, offset)
    if opcode == _WRITE:
        _, offset, length = _RANGE.unpack_from(asked)
        data = asked[_WRITE_IN_BYTES : _WRITE_IN_BYTES + length]
        return 0, _WRITTEN.pack(os.pwrite(file, data, offset), 0)
    return (0 if opcode in _EMPTY_REPLIES else errno.ENOSYS), b""


def _attributes(found: os.stat_result) -> bytes:
    times = (int(found.st_atime), int(found.st_mtime), int(found.st_ctime))
    who = (found.st_mode, 1, found.st_uid, found.st_gid, 0, PAGE_BYTES, 0)
    return _ATTRIBUTES.pack(0, 0, 0, 1, found.st_size, found.st_blocks, *times, 0, 0, 0, *who)
