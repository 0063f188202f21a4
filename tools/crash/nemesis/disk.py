"""Disk faults: full disks, power cuts, slow syncs and corrupt pages.

The first three need permission to mount or to trace a process, and raise OSError without it.
"""

import fcntl
import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from struct import Struct
from typing import Final

from zkstore.storage.directory import locate

_MEGABYTES: Final = 1024
_SPARE_BYTES: Final = 16 << 10
_IMAGE_BYTES: Final = 4 << 30
_SHUTDOWN: Final = 0x8004587D  # FS_IOC_SHUTDOWN, which ext4, XFS and F2FS provide for testing
_WITHOUT_FLUSH: Final = Struct("I").pack(2)
_SYNC_CALLS: Final = "fdatasync,fsync,msync"
_PAGE_BYTES: Final = 4096
_META_PAGES: Final = 2
_END_S: Final = 5.0
_TRY_S: Final = 0.2


class SmallFileSystem:
    """A tmpfs that can be shrunk to simulate a full disk.

    Attributes:
        is_full: whether it is currently shrunk.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.is_full = False
        path.mkdir(parents=True, exist_ok=True)
        run_command("mount", "-t", "tmpfs", "-o", f"size={_MEGABYTES}m", "zkstore-nemesis", str(path))

    def fill(self) -> None:
        """Shrink it so that only a few pages are free."""
        found = os.statvfs(self.path)
        used_bytes = (found.f_blocks - found.f_bfree) * found.f_frsize
        run_command("mount", "-o", f"remount,size={(used_bytes + _SPARE_BYTES) // 1024}k", str(self.path))
        self.is_full = True

    def free(self) -> None:
        """Restore its full size."""
        run_command("mount", "-o", f"remount,size={_MEGABYTES}m", str(self.path))
        self.is_full = False

    def close(self) -> None:
        """Unmount it, discarding its content."""
        run_command("umount", "--lazy", str(self.path))


class PoweredDisk:
    """An ext4 file system in a sparse file, whose power can be cut.

    A cut discards the pages that the kernel has not written yet, as a real power loss does. Written pages survive, as
    on a drive that honours cache flushes.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        path.mkdir(parents=True, exist_ok=True)
        image = path.with_name(f"{path.name}.image")
        with image.open("wb") as file:
            file.truncate(_IMAGE_BYTES)
        run_command("mkfs.ext4", "-q", "-F", "-E", "lazy_itable_init=1,lazy_journal_init=1", str(image))
        self._device = run_command("losetup", "--find", "--show", str(image))
        try:
            self._mount()
        except OSError:
            run_command("losetup", "--detach", self._device)
            raise

    def _mount(self) -> None:
        run_command("mount", "-o", "noatime", self._device, str(self.path))

    def cut(self) -> None:
        """Cut the power and remount. No process may have a file open on it."""
        here = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(here, _SHUTDOWN, _WITHOUT_FLUSH)
        finally:
            os.close(here)
        run_command("umount", str(self.path))
        self._mount()

    def close(self) -> None:
        """Unmount it and detach its loop device."""
        with suppress(OSError):
            run_command("umount", "--lazy", str(self.path))
        with suppress(OSError):
            run_command("losetup", "--detach", self._device)


class SlowSyncs:
    """Uses strace to delay each of a process's syncs by `sync_ms`, until it is stopped.

    All other system calls get somewhat slower too, because strace intercepts each one.
    """

    def __init__(self, pid: int, sync_ms: int) -> None:
        command = ["strace", "-f", "-qqq", "-p", str(pid), "-o", "/dev/null", "-e", f"trace={_SYNC_CALLS}"]
        command += ["-e", f"inject={_SYNC_CALLS}:delay_enter={sync_ms * 1000}"]
        self._process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def stop(self) -> None:
        """Tell strace to detach, without waiting for it."""
        self._process.send_signal(signal.SIGTERM)

    def close(self) -> None:
        """Stop, and wait for strace to exit."""
        self.stop()
        try:
            self._process.wait(_END_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()


def damage(directory: Path, of_log: bool, place_permille: int) -> None:
    """Overwrite one used page of the log or the checkpoint, in a stopped server's data directory.

    The first two pages are LMDB's meta pages. They are spared, because they back each other up.
    """
    located = locate(directory)
    path = (located.log if of_log else located.tree) / "data.mdb"
    if not path.exists():
        return
    data = path.read_bytes()
    starts = range(_META_PAGES * _PAGE_BYTES, len(data), _PAGE_BYTES)
    # These files are preallocated with zeros.
    used = [start for start in starts if data.count(0, start, start + _PAGE_BYTES) < _PAGE_BYTES]
    if used:
        with path.open("r+b") as file:
            file.seek(used[len(used) * place_permille // 1000])
            file.write(b"\xa5" * _PAGE_BYTES)
            os.fsync(file.fileno())


def require_tracing() -> None:
    """Raise OSError if this user cannot attach strace to a child process."""
    if shutil.which("strace") is None:
        raise OSError("strace is not installed")
    child = subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
    command = ["strace", "-qqq", "-o", "/dev/null", "-p", str(child.pid)]
    with child, subprocess.Popen(command, stderr=subprocess.PIPE) as it:
        with suppress(subprocess.TimeoutExpired):
            it.wait(_TRY_S)
        child.kill()
        _, said = it.communicate()
    if it.returncode == 1:
        raise OSError(said.decode(errors="replace").strip() or "strace may not look at processes here")


def run_command(*command: str) -> str:
    """Run a command, and return its output. Raise OSError with its error output if it fails."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        raise OSError(f"{command[0]} is not installed") from None
    if done.returncode:
        raise OSError(f"{' '.join(command)}: {done.stderr.strip() or done.returncode}")
    return done.stdout.strip()
