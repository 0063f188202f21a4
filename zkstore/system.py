"""All that differs between Linux and macOS, and between builds of Python. No other module names any of it.

Python has a name in `os`, `select` or `socket` only if the machine that built it had: conda-forge's lacks some even on
Linux. So this module asks whether a name exists, and asks for the platform only where a name cannot tell.
"""

from __future__ import annotations

import errno
import mmap
import os
import select
import selectors
import signal
import socket
import struct
import sys
import time
import weakref
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from typing import IO, Any, Final, Protocol

if sys.platform != "win32":  # The client imports this module there, too, and needs none of these.
    import fcntl
    import resource
    import termios


def _is_linux() -> bool:
    return sys.platform == "linux"


# --- waiting for descriptors --------------------------------------------------------------------

READABLE: Final = 1  # EPOLLIN
WRITABLE: Final = 4  # EPOLLOUT

_ONE: Final = (1).to_bytes(8, sys.byteorder)  # as an eventfd takes it
_CLEAR_BYTES: Final = 256


class Poller(Protocol):
    """A set of descriptors to wait for, with the methods of epoll. It is readable itself while one of them is ready."""

    @property
    def closed(self) -> bool:
        """Whether `close` was called."""

    def fileno(self) -> int:
        """The poller's own descriptor."""

    def register(self, descriptor: int, events: int, /) -> None:
        """Add a descriptor; `events` is `READABLE`, `WRITABLE`, both or 0."""

    def modify(self, descriptor: int, events: int, /) -> None:
        """Wait for other events of a descriptor."""

    def unregister(self, descriptor: int, /) -> None:
        """Remove a descriptor."""

    def poll(self, timeout_s: float, events_max: int = ..., /) -> list[tuple[int, int]]:
        """The descriptors that are ready, each once, with its events."""

    def close(self) -> None:
        """Close the poller's own descriptor."""


def new_poller() -> Poller:
    """epoll itself where there is one: a wrapper would slow down every request."""
    poller: Poller = getattr(select, "epoll", _SelectorPoller)()
    return poller


class _SelectorPoller:
    """A `Poller` on Python's default selector, which is kqueue on macOS.

    Unlike epoll, it does not report that a connection is lost while nothing is asked of its descriptor.
    """

    def __init__(self) -> None:
        self._selector = selectors.DefaultSelector()
        self.closed = False

    def fileno(self) -> int:
        return self._selector.fileno()

    def register(self, descriptor: int, events: int, /) -> None:
        self.unregister(descriptor)
        reads = selectors.EVENT_READ if events & READABLE else 0
        writes = selectors.EVENT_WRITE if events & WRITABLE else 0
        if reads or writes:  # A selector refuses to wait for nothing.
            self._selector.register(descriptor, reads | writes)

    modify = register

    def unregister(self, descriptor: int, /) -> None:
        if descriptor in self._selector.get_map():
            self._selector.unregister(descriptor)

    def poll(self, timeout_s: float, events_max: int = -1, /) -> list[tuple[int, int]]:
        ready: dict[int, int] = {}
        for key, events in self._selector.select(timeout_s):  # kqueue reports reading and writing apart.
            reads = READABLE if events & selectors.EVENT_READ else 0
            writes = WRITABLE if events & selectors.EVENT_WRITE else 0
            ready[key.fd] = ready.get(key.fd, 0) | reads | writes
        # All of them, whatever `events_max` says: the same ones would be left out each time.
        return list(ready.items())

    def close(self) -> None:
        self._selector.close()
        self.closed = True


class Wakeup:
    """A descriptor that is readable from `set` to `clear`. Any thread may call `set`."""

    def __init__(self) -> None:
        if (eventfd := getattr(os, "eventfd", None)) is not None:
            self.descriptor = self._sink = int(eventfd(0))
        else:
            self.descriptor, self._sink = os.pipe()
        os.set_blocking(self.descriptor, False)
        os.set_blocking(self._sink, False)

    def set(self) -> None:
        """Make the descriptor readable."""
        try:
            os.write(self._sink, _ONE)
        except BlockingIOError:  # A full pipe is readable already.
            return

    def clear(self) -> None:
        """Forget all earlier calls of `set`."""
        try:
            while len(os.read(self.descriptor, _CLEAR_BYTES)) == _CLEAR_BYTES:
                pass
        except BlockingIOError:
            return

    def close(self) -> None:
        """Close the descriptor."""
        for descriptor in {self.descriptor, self._sink}:
            os.close(descriptor)


# --- files --------------------------------------------------------------------------------------

UNSUPPORTED_CODES: Final = frozenset({errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP})
"""Answers of a file system that does not know a call. The last two are one number on Linux, and two on macOS."""

DAMAGE_CODES: Final = frozenset(getattr(errno, name) for name in ("EUCLEAN", "EREMOTEIO") if hasattr(errno, name))
"""Answers by which only Linux says that a disk has lost something."""

_RANGE_WRITE: Final = 2  # SYNC_FILE_RANGE_WRITE
_RANGE_WRITE_AND_WAIT: Final = 7  # with _WAIT_BEFORE and _WAIT_AFTER
_MS_SYNC: Final = 4
_OVERLAYFS: Final = 0x794C7630  # linux/magic.h
_SHARED_MEMORY: Final = "/dev/shm"
_DESCRIPTORS: Final = Path("/dev/fd")


def sync_data(descriptor: int) -> None:
    """A file's content and length survive a loss of power. Raises OSError."""
    if (fdatasync := getattr(os, "fdatasync", None)) is not None and not hasattr(fcntl, "F_FULLFSYNC"):
        fdatasync(descriptor)
    else:
        sync_all(descriptor)


def sync_all(descriptor: int) -> None:
    """A file, or the names in a directory, survive a loss of power. Raises OSError."""
    if (full_sync := getattr(fcntl, "F_FULLFSYNC", None)) is not None:  # On macOS, fsync stops at the disk's cache.
        try:
            fcntl.fcntl(descriptor, full_sync)
            return
        except OSError as error:
            if error.errno not in (*UNSUPPORTED_CODES, errno.ENOTTY):
                raise
    os.fsync(descriptor)


def begin_writeback(descriptor: int) -> None:
    """Have the disk begin with what was written so far, if the system can. Raises OSError."""
    _sync_file_range(descriptor, 0, 0, _RANGE_WRITE)


def write_back(descriptor: int, at: int, length: int) -> bool:
    """Send a part of a file to the disk, and wait for it; False if the system cannot. Raises OSError.

    The file has to be open for reading and writing. Only `sync_data` makes the part survive a loss of power.
    """
    if not _is_on_overlayfs(descriptor):
        return _sync_file_range(descriptor, at, length, _RANGE_WRITE_AND_WAIT)
    # There sync_file_range succeeds and does nothing. A mapping reaches the real file.
    import ctypes

    begin, end = at - at % mmap.PAGESIZE, min(at + length, os.fstat(descriptor).st_size)
    try:
        mapping = mmap.mmap(descriptor, end - begin, offset=begin)
    except OSError:
        return False
    with mapping:  # Its own method `flush` would hold the GIL while the disk works.
        address = ctypes.addressof(ctypes.c_char.from_buffer(mapping))
        return _call("msync", ctypes.c_void_p(address), ctypes.c_size_t(len(mapping)), _MS_SYNC)


def _sync_file_range(descriptor: int, at: int, length: int, flags: int) -> bool:
    if _c_function("sync_file_range") is None:
        return False
    import ctypes

    return _call("sync_file_range", descriptor, ctypes.c_int64(at), ctypes.c_int64(length), flags)


def _is_on_overlayfs(descriptor: int) -> bool:
    if not _is_linux() or (fstatfs := _c_function("fstatfs")) is None:
        return False
    import ctypes

    fields = (ctypes.c_long * 32)()  # more than struct statfs has; the first is the type
    return not fstatfs(descriptor, fields) and bool(fields[0] == _OVERLAYFS)


def _call(name: str, *arguments: object) -> bool:
    """Call the C library. False if it, or the file system, does not know the function. Raises OSError."""
    import ctypes

    if (function := _c_function(name)) is None:
        return False
    if not function(*arguments):
        return True
    if (code := ctypes.get_errno()) in (*UNSUPPORTED_CODES, errno.ESPIPE):
        return False
    raise OSError(code, os.strerror(code))


@cache
def _c_function(name: str) -> Callable[..., int] | None:
    try:
        import ctypes  # Takes some milliseconds, which a start need not wait for.

        return ctypes.CDLL(None, use_errno=True)[name]
    except (AttributeError, ImportError, OSError):
        return None


def open_direct(path: Path) -> int | None:
    """A descriptor that writes past the page cache; None where the system or the file system has no such thing."""
    if (direct := getattr(os, "O_DIRECT", None)) is not None:
        with suppress(OSError):
            return os.open(path, os.O_WRONLY | os.O_CLOEXEC | direct)
    return None


def is_descriptor_link(path: Path) -> bool:
    """Whether `path` stands for something that this process has open, as /dev/stdout does."""
    if not path.is_symlink():
        return path.parent == _DESCRIPTORS
    return any((path.parent / path.readlink()).is_relative_to(folder) for folder in (PROCESSES, _DESCRIPTORS))


@contextmanager
def secret_file(content: bytes) -> Iterator[str]:
    """The path of a file that only this user can read, for the length of the block. Raises OSError.

    On Linux the file is in memory and has no name. macOS has no such file: its /dev/fd would share one offset among
    all who open it, and OpenSSL opens a key's file twice.
    """
    import tempfile  # Takes some milliseconds, which most commands need not wait for.

    folder = _SHARED_MEMORY if os.access(_SHARED_MEMORY, os.W_OK) else None
    is_named = not (OWN_PROCESS / "fd").is_dir()
    with ExitStack() as opened:
        if is_named:
            file: IO[bytes] = opened.enter_context(tempfile.NamedTemporaryFile(dir=folder))
        elif (memfd_create := getattr(os, "memfd_create", None)) is not None:
            file = opened.enter_context(os.fdopen(memfd_create("secret"), "wb"))
        else:
            file = opened.enter_context(tempfile.TemporaryFile(dir=folder))
        file.write(content)
        file.flush()
        yield file.name if is_named else f"{OWN_PROCESS}/fd/{file.fileno()}"


# --- TCP ----------------------------------------------------------------------------------------

_ESTABLISHED: Final = 1  # linux/tcp_states.h
_STATE_AND_SILENCE: Final = struct.Struct("=B51xI")
"""linux/tcp.h, struct tcp_info: tcpi_state, and tcpi_last_data_recv in milliseconds."""
_SO_NWRITE: Final = 0x1024  # macOS, sys/socket.h
_LINUX_OPTIONS: Final = {"TCP_NOTSENT_LOWAT": 25, "TCP_RTO_MAX_MS": 44}
"""linux/tcp.h. conda-forge's Python lacks the first name. The second is of Linux 6.15, and no Python has it yet."""

_stopped_listeners: Final[weakref.WeakKeyDictionary[socket.socket, Any]] = weakref.WeakKeyDictionary()


def keep_alive(connected: socket.socket, *, idle_s: int, interval_s: int, probes: int) -> None:
    """Have the system ask a silent peer whether it is there, and break the connection if it is not."""
    _set_tcp_option(connected, "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE", idle_s)
    _set_tcp_option(connected, "TCP_KEEPINTVL", interval_s)
    _set_tcp_option(connected, "TCP_KEEPCNT", probes)
    with suppress(OSError):  # It is lost already.
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)


def limit_unsent(connected: socket.socket, size_bytes: int) -> None:
    """Have the system take no more while so much waits to be sent."""
    _set_tcp_option(connected, "TCP_NOTSENT_LOWAT", size_bytes)


def limit_retransmission(connected: socket.socket, *, pause_ms: int, timeout_ms: int) -> None:
    """Send lost data again after at most `pause_ms`, and break the connection after `timeout_ms`. Only Linux can."""
    _set_tcp_option(connected, "TCP_RTO_MAX_MS", pause_ms)
    _set_tcp_option(connected, "TCP_USER_TIMEOUT", timeout_ms)


def _set_tcp_option(connected: socket.socket, name: str, value: int) -> None:
    if (option := getattr(socket, name, _LINUX_OPTIONS.get(name) if _is_linux() else None)) is not None:
        with suppress(OSError):  # An older kernel, or a socket that is lost already.
            connected.setsockopt(socket.IPPROTO_TCP, option, value)


def tcp_status(connected: socket.socket) -> tuple[bool, int]:
    """Whether both sides are open, and for how many milliseconds nothing has come. (True, 0) if that is unknown."""
    if (option := getattr(socket, "TCP_INFO", None)) is not None and _is_linux():
        with suppress(OSError):  # A socket of another family: its other end cannot vanish without a word.
            info = connected.getsockopt(socket.IPPROTO_TCP, option, _STATE_AND_SILENCE.size)
            state, silence_ms = _STATE_AND_SILENCE.unpack(info)
            return state == _ESTABLISHED, silence_ms
    return True, 0


def unacknowledged_bytes(connected: socket.socket) -> int:
    """How much of what was sent has not arrived; 0 if that is unknown."""
    with suppress(AttributeError, OSError):  # macOS has this call for terminals only.
        return int.from_bytes(fcntl.ioctl(connected, termios.TIOCOUTQ, bytes(4)), sys.byteorder)
    with suppress(OSError):
        return connected.getsockopt(socket.SOL_SOCKET, _SO_NWRITE)
    return 0


def stop_listening(listening: socket.socket) -> None:
    """Free a listener's address until `listen_again`. Its descriptor stays, but a poller may forget it."""
    try:
        listening.shutdown(socket.SHUT_RDWR)  # On Linux it keeps an address that it was given.
    except OSError:  # macOS shuts down only connections, so a socket without an address takes this one's place.
        _stopped_listeners.setdefault(listening, listening.getsockname())
        with socket.socket(listening.family) as blank:
            blank.setblocking(listening.getblocking())
            blank.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if listening.family == socket.AF_INET6:
                v6_only = socket.IPPROTO_IPV6, socket.IPV6_V6ONLY
                blank.setsockopt(*v6_only, listening.getsockopt(*v6_only))
            os.dup2(blank.fileno(), listening.fileno(), inheritable=False)


def listen_again(listening: socket.socket, backlog: int) -> None:
    """Undo `stop_listening`; harmless without it. Raises OSError."""
    if (address := _stopped_listeners.pop(listening, None)) is not None:
        listening.bind(address)
    listening.listen(backlog)


@cache
def can_hold_ports() -> bool:
    """Whether a server may listen at a port to which an idle socket is bound, both with SO_REUSEADDR. Not on macOS."""
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        try:
            socket.create_server(holder.getsockname()).close()
        except OSError:
            return False
    return True


def claim(name: str) -> Callable[[], object] | None:
    """Take a name that no other process can have meanwhile; None if one has it. Raises OSError.

    Calling the result, once, gives the name back, and so does the end of this process.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as named:
        try:
            named.bind(f"\0{name}")  # An abstract name belongs to the network namespace, as ports do.
        except OSError as error:
            return None if error.errno == errno.EADDRINUSE else _claim_by_file(name)
        return partial(os.close, named.detach())


def _claim_by_file(name: str) -> Callable[[], object] | None:
    import tempfile  # Takes some milliseconds, which most commands need not wait for.

    folder = "/tmp" if os.access("/tmp", os.W_OK) else tempfile.gettempdir()  # TMPDIR differs between processes.
    path = Path(folder, name.replace(" ", "-"))
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    except PermissionError:  # It is another user's.
        return None
    with suppress(BlockingIOError, FileNotFoundError):
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if os.path.samestat(os.fstat(descriptor), path.stat()):  # Else its last holder has removed it meanwhile.
            return partial(_remove_and_close, path, descriptor)
    os.close(descriptor)
    return None


def _remove_and_close(path: Path, descriptor: int) -> None:
    path.unlink(missing_ok=True)
    os.close(descriptor)


# --- this process -------------------------------------------------------------------------------

PROCESSES: Final = Path("/proc")
"""macOS has none, and a sandbox may hide it. So every reader has to do without."""
OWN_PROCESS: Final = PROCESSES / "self"

KERBEROS_LIBRARIES: Final = (
    "libgssapi_krb5.so.2",
    "libgssapi_krb5.2.2.dylib",
    "/opt/homebrew/opt/krb5/lib/libgssapi_krb5.dylib",
    "/usr/local/opt/krb5/lib/libgssapi_krb5.dylib",
)
"""MIT's, on Linux and on macOS. Apple's own lacks calls that zkstore needs."""

_OPEN_FILES_MAX: Final = (1 << 20, 10_240)
"""What Linux and macOS grant by default. macOS calls its hard limit unlimited, and refuses a soft one like that."""

_IMPORTED_S: Final = time.time()


def can_have_extension() -> bool:
    """Whether the C extension can be built for this system and this Python."""
    return _is_linux() and sys.implementation.name == "cpython" and "t" not in sys.abiflags


def clock_s() -> float:
    """Seconds on a clock that goes on while the machine sleeps, and that setting the time does not move."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


_CLOCK: Final[int | None] = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
"""On macOS the second one counts sleep, and time.monotonic does not. Windows has neither."""


@cache
def started_s() -> float:
    """When this process began, in seconds since 1970. Worked out once: two clocks are never read at one instant."""
    try:
        ticks = int((OWN_PROCESS / "stat").read_text().rpartition(")")[2].split()[19])
    except OSError:
        return _IMPORTED_S
    return time.time() - clock_s() + ticks / os.sysconf("SC_CLK_TCK")


def peak_resident_bytes() -> int:
    """The most memory that this process has ever held."""
    unit_bytes = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit_bytes


def raise_open_files_limit() -> None:
    """Ask for as many descriptors as the system allows this process. If it refuses, the limit stays what it is."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for wanted in _OPEN_FILES_MAX if hard == resource.RLIM_INFINITY else (hard, min(hard, _OPEN_FILES_MAX[-1])):
        if soft == resource.RLIM_INFINITY or wanted <= soft:
            return
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            return


def open_files_count() -> int | None:
    """How many descriptors this process has; None where the system does not tell."""
    with suppress(OSError):
        if count := (OWN_PROCESS / "fd").stat().st_size:  # since Linux 6.2; listing 10,000 takes some milliseconds
            return count
    for folder in (OWN_PROCESS / "fd", _DESCRIPTORS):
        with suppress(OSError):
            return sum(1 for _ in folder.iterdir()) - 1  # without the one that lists
    return None


def ended_child() -> int:
    """A child that has ended and is not reaped yet; 0 if there is none, or if this Python cannot tell."""
    if (waitid := getattr(os, "waitid", None)) is not None:
        with suppress(ChildProcessError):
            found = waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            return 0 if found is None else int(found.si_pid)
    return 0


# --- other processes ----------------------------------------------------------------------------

_PR_SET_PDEATHSIG: Final = 1  # linux/prctl.h
_PR_SET_CHILD_SUBREAPER: Final = 36
_SI_KERNEL: Final = 0x80


def adopt_orphans() -> None:
    """Become the parent of each descendant whose own parent ends. Only Linux can."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)


def die_with_parent() -> None:
    """Get SIGKILL when this process's parent ends, also after an exec. Only Linux can."""
    _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


def _prctl(option: int, value: int) -> None:
    if _is_linux() and (prctl := _c_function("prctl")) is not None:
        import ctypes

        prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0)))


def parents_of_processes() -> dict[int, int]:
    """The parent of each process that has not ended; empty where the system does not tell."""
    rows: list[Sequence[bytes]] = []  # pid, state, parent
    if not OWN_PROCESS.exists():
        import subprocess

        command = ("/bin/ps", "-A", "-o", "pid=", "-o", "stat=", "-o", "ppid=")
        with suppress(OSError), subprocess.Popen(command, stdout=subprocess.PIPE) as ps:
            rows = [row for line in ps.communicate()[0].splitlines() if int((row := line.split())[0]) != ps.pid]
    elif OWN_PROCESS.readlink().name == str(os.getpid()):  # or else it shows another namespace's processes
        for folder in PROCESSES.glob("[0-9]*"):
            with suppress(OSError):
                rows.append([folder.name.encode(), *(folder / "stat").read_bytes().rpartition(b")")[2].split()[:2]])
    return {int(row[0]): int(row[2]) for row in rows if len(row) == 3 and not row[1].startswith(b"Z")}


def wait_for_signal(numbers: Collection[int]) -> tuple[int, bool]:
    """The next of these blocked signals, and whether a key sent it to all of the terminal's foreground."""
    keys = (signal.SIGINT, signal.SIGQUIT)
    if (sigwaitinfo := getattr(signal, "sigwaitinfo", None)) is not None and _is_linux():
        info = sigwaitinfo(numbers)
        return info.si_signo, info.si_signo in keys and info.si_code == _SI_KERNEL
    number = signal.sigwait(numbers)
    with suppress(OSError), Path("/dev/tty").open("rb") as terminal:  # macOS does not name the sender.
        return number, number in keys and os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    return number, False
