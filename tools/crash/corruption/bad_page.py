"""A file of which one page cannot be read, as on a disk with a bad sector: not for Python, and not through a map.

The kernel has the file read by a process of ours, by the protocol of FUSE, and that answers EIO for the page: a system
call fails, and a look through a map raises SIGBUS. It is mounted for this process and those that it starts, in a mount
namespace of their own, and so is gone with them. Not every user may do so.

Of the protocol (linux/fuse.h, version 7.31) there is as much as one file needs that is opened, read, mapped, written,
lengthened and synced. Little-endian, as all machines are that this runs on.
"""

from __future__ import annotations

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
_NOTHING_TO_SAY: Final = (18, 20, 25)  # release, fsync, flush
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
_PRIVATE: Final = 1 << 18 | 1 << 14  # and so for all that is mounted below
_SAFE: Final = 2 | 4  # no device, no setuid
_DETACH: Final = 2
_DIE_WITH_PARENT: Final = 1

_libc = ctypes.CDLL(None, use_errno=True)


class BadPage:
    """While it is entered, one page of a file cannot be read. Raises OSError where nothing can be mounted.

    What is written meanwhile is in the file afterwards.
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
            _refuse(_libc.unshare(_NEW_NAMESPACE))
            _refuse(_libc.mount(b"none", b"/", None, _PRIVATE, None))
            options = f"fd={device},rootmode={stat.S_IFREG | 0o600:o},user_id={os.getuid()},group_id={os.getgid()}"
            _refuse(_libc.mount(b"bad-page", bytes(self._path), b"fuse", _SAFE, options.encode()))
            self._server = os.fork()
            if self._server == 0:
                _serve(device, file, self._page)
            self._mounted = os.open(self._path, os.O_PATH)
        finally:
            os.close(file)
            os.close(device)
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        _libc.umount2(f"/proc/self/fd/{self._mounted}".encode(), _DETACH)  # wherever it was moved to
        os.close(self._mounted)
        os.kill(self._server, signal.SIGKILL)
        os.waitpid(self._server, 0)


def can_be_had(scratch: Path) -> bool:
    """Whether this user can have such a file; asked in a child, which it changes."""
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


def _refuse(result: int) -> None:
    if result:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))


def _serve(device: int, file: int, page: int) -> NoReturn:
    """In a child: answer the kernel as long as it asks."""
    try:
        _libc.prctl(_DIE_WITH_PARENT, signal.SIGKILL, 0, 0, 0)
        while True:
            request = os.read(device, _DATA_BYTES_MAX + PAGE_BYTES)
            _, opcode, unique, _, _, _, _, _, _ = _IN.unpack_from(request)
            if opcode not in (_FORGET, _INTERRUPT):
                code, reply = _answer(opcode, request[_IN.size :], file, page)
                os.write(device, _OUT.pack(_OUT.size + len(reply), -code, unique) + reply)
    finally:
        os._exit(0)


def _answer(opcode: int, asked: bytes, file: int, page: int) -> tuple[int, bytes]:
    """An error, or 0 and what was asked for."""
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
    return (0 if opcode in _NOTHING_TO_SAY else errno.ENOSYS), b""


def _attributes(found: os.stat_result) -> bytes:
    times = (int(found.st_atime), int(found.st_mtime), int(found.st_ctime))
    who = (found.st_mode, 1, found.st_uid, found.st_gid, 0, PAGE_BYTES, 0)
    return _ATTRIBUTES.pack(0, 0, 0, 1, found.st_size, found.st_blocks, *times, 0, 0, 0, *who)
