"""Everything that differs between Linux and macOS, or between Python builds. Other modules get it from here.

`os`, `select` and `socket` only have the names that were available on the machine that built Python, and conda-forge's
build lacks some even on Linux. So this module tests for features, and checks the platform only where that is not
enough.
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
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from typing import IO, Any, Final, Protocol
lazy import ctypes
lazy import subprocess
lazy import tempfile

if sys.platform != "win32":  # The client imports this module on Windows too, and needs none of these.
    import fcntl
    import resource
    import termios


def _is_linux() -> bool:
    return sys.platform == "linux"


# --- waiting for descriptors --------------------------------------------------------------------

READABLE: Final = 1  # EPOLLIN
WRITABLE: Final = 4  # EPOLLOUT

_ONE: Final = (1).to_bytes(8, sys.byteorder)  # The 8-byte counter value that an eventfd expects.
_CLEAR_BYTES: Final = 256


class Poller(Protocol):
    """A set of descriptors to wait for, with epoll's interface. It is itself readable while one of them is ready."""

    @property
    def closed(self) -> bool:
        """Whether `close` was called."""

    def fileno(self) -> int:
        """Return the poller's own descriptor."""

    def register(self, descriptor: int, events: int, /) -> None:
        """Add a descriptor; `events` is `READABLE`, `WRITABLE`, both or 0."""

    def modify(self, descriptor: int, events: int, /) -> None:
        """Change the events to wait for on a descriptor."""

    def unregister(self, descriptor: int, /) -> None:
        """Remove a descriptor."""

    def poll(self, timeout_s: float, events_max: int = ..., /) -> list[tuple[int, int]]:
        """Return each ready descriptor once, with its events."""

    def close(self) -> None:
        """Close the poller's own descriptor."""


def new_poller() -> Poller:
    """Return a new poller. Where epoll exists it is used directly, because a wrapper would slow every request."""
    poller: Poller = getattr(select, "epoll", _SelectorPoller)()
    return poller


def has_kernel_poller() -> bool:
    """Return whether `select` has epoll or kqueue, one of which trio needs. A monkey patch can remove them."""
    return hasattr(select, "epoll") or hasattr(select, "kqueue")


def readable(descriptors: Iterable[int]) -> list[int]:
    """Return those descriptors that can be read without waiting."""
    poller = select.poll()
    for descriptor in descriptors:
        poller.register(descriptor, select.POLLIN)
    return [descriptor for descriptor, _ in poller.poll(0)]


class _SelectorPoller:
    """A `Poller` based on Python's default selector, which is kqueue on macOS.

    Unlike epoll, it does not report a lost connection while no events are requested for its descriptor.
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
        if reads or writes:  # A selector rejects an empty event mask.
            self._selector.register(descriptor, reads | writes)

    modify = register

    def unregister(self, descriptor: int, /) -> None:
        if descriptor in self._selector.get_map():
            self._selector.unregister(descriptor)

    def poll(self, timeout_s: float, events_max: int = -1, /) -> list[tuple[int, int]]:
        ready: dict[int, int] = {}
        for key, events in self._selector.select(timeout_s):  # kqueue reports reading and writing separately.
            reads = READABLE if events & selectors.EVENT_READ else 0
            writes = WRITABLE if events & selectors.EVENT_WRITE else 0
            ready[key.fd] = ready.get(key.fd, 0) | reads | writes
        # Ignore `events_max`. Truncating the list would leave out the same descriptors each time, and starve them.
        return list(ready.items())

    def close(self) -> None:
        self._selector.close()
        self.closed = True


class Wakeup:
    """A descriptor that is readable from `set` to `clear`. Any thread may call `set`, which writes to `sink`."""

    def __init__(self) -> None:
        if (eventfd := getattr(os, "eventfd", None)) is not None:
            self.descriptor = self.sink = int(eventfd(0))
        else:
            self.descriptor, self.sink = os.pipe()
        os.set_blocking(self.descriptor, False)
        os.set_blocking(self.sink, False)

    def set(self) -> None:
        """Make the descriptor readable."""
        try:
            os.write(self.sink, _ONE)
        except BlockingIOError:  # A full pipe is readable already.
            return

    def clear(self) -> None:
        """Make the descriptor unreadable again."""
        try:
            while len(os.read(self.descriptor, _CLEAR_BYTES)) == _CLEAR_BYTES:
                pass
        except BlockingIOError:
            return

    def close(self) -> None:
        """Close the descriptor."""
        for descriptor in {self.descriptor, self.sink}:
            os.close(descriptor)


# --- files --------------------------------------------------------------------------------------

UNSUPPORTED_CODES: Final = frozenset({errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP})
"""The errors with which a file system rejects an unsupported call. The last two are equal on Linux, but not macOS."""

DAMAGE_CODES: Final = frozenset(getattr(errno, name) for name in ("EUCLEAN", "EREMOTEIO") if hasattr(errno, name))
"""Linux-only errors that indicate lost or corrupt data on a disk."""

_RANGE_WRITE: Final = 2  # SYNC_FILE_RANGE_WRITE
_RANGE_WRITE_AND_WAIT: Final = 7  # with _WAIT_BEFORE and _WAIT_AFTER
_MS_SYNC: Final = 4
_OVERLAYFS: Final = 0x794C7630  # linux/magic.h
_IN_MEMORY: Final = (0x01021994, 0x858458F6)  # TMPFS_MAGIC and RAMFS_MAGIC
_DESCRIPTORS: Final = Path("/dev/fd")


def sync_data(descriptor: int) -> None:
    """Make a file's content and length durable across a power loss. Raises OSError."""
    fdatasync = getattr(os, "fdatasync", None)
    if fdatasync is not None and not hasattr(fcntl, "F_FULLFSYNC"):
        fdatasync(descriptor)
    else:
        sync_all(descriptor)


def sync_all(descriptor: int) -> None:
    """Make a file, or a directory's entries, durable across a power loss. Raises OSError."""
    if (full_sync := getattr(fcntl, "F_FULLFSYNC", None)) is not None:  # On macOS, fsync stops at the disk's cache.
        try:
            fcntl.fcntl(descriptor, full_sync)
            return
        except OSError as error:
            if error.errno not in (*UNSUPPORTED_CODES, errno.ENOTTY):
                raise
    os.fsync(descriptor)


def begin_writeback(descriptor: int) -> None:
    """Start writing the file's dirty pages to disk, if the system supports that. Raises OSError."""
    _sync_file_range(descriptor, at=0, length=0, flags=_RANGE_WRITE)


def write_back(descriptor: int, at: int, length: int) -> bool:
    """Write a range of a file to disk and wait for it. Return False if that is unsupported. Raises OSError.

    The file must be open for reading and writing. Only `sync_data` makes the range durable.
    """
    if _file_system_of(descriptor) != _OVERLAYFS:
        return _sync_file_range(descriptor, at, length, _RANGE_WRITE_AND_WAIT)
    # On overlayfs, sync_file_range succeeds without doing anything. msync on a mapping reaches the real file.
    begin = at - at % mmap.PAGESIZE
    end = min(at + length, os.fstat(descriptor).st_size)
    try:
        mapping = mmap.mmap(descriptor, end - begin, offset=begin)
    except OSError:
        return False
    with mapping:  # `mmap.flush` would hold the GIL during the write.
        address = ctypes.addressof(ctypes.c_char.from_buffer(mapping))
        return _call("msync", ctypes.c_void_p(address), ctypes.c_size_t(len(mapping)), _MS_SYNC)


def _sync_file_range(descriptor: int, at: int, length: int, flags: int) -> bool:
    """Call sync_file_range(2). Return False if the C library or the file system lacks it."""
    if c_function("sync_file_range") is None:
        return False
    return _call("sync_file_range", descriptor, ctypes.c_int64(at), ctypes.c_int64(length), flags)


def is_in_memory(descriptor: int) -> bool:
    """Return whether a file is known to be on tmpfs or ramfs, where a sync does nothing."""
    return _file_system_of(descriptor) in _IN_MEMORY


def _file_system_of(descriptor: int) -> int:
    fstatfs = c_function("fstatfs") if _is_linux() else None
    if fstatfs is None:
        return 0
    fields = (ctypes.c_long * 32)()  # Larger than struct statfs. The first field is the type.
    return 0 if fstatfs(descriptor, fields) else int(fields[0])


def _call(name: str, *arguments: object) -> bool:
    """Call a C library function. Return False if the library or the file system lacks it. Raises OSError."""
    if (function := c_function(name)) is None:
        return False
    if not function(*arguments):
        return True
    if (code := ctypes.get_errno()) in (*UNSUPPORTED_CODES, errno.ESPIPE):
        return False
    raise OSError(code, os.strerror(code))


@cache
def c_function(name: str) -> Callable[..., int] | None:
    """Return a function of the C library, or None if it has no such function."""
    try:
        return ctypes.CDLL(None, use_errno=True)[name]
    except AttributeError, ImportError, OSError:
        return None


def drop_cache(descriptor: int) -> None:
    """Ask the system to forget a file's cached pages, if it can, so that the next reads reach the disk."""
    if hasattr(os, "posix_fadvise") and (advice := getattr(os, "POSIX_FADV_DONTNEED", None)) is not None:
        with suppress(OSError):
            os.posix_fadvise(descriptor, 0, 0, advice)


def open_direct(path: Path, mode: int = os.O_WRONLY) -> int | None:
    """Open a file for I/O that bypasses the page cache. Return None if the system or file system cannot."""
    if (direct := getattr(os, "O_DIRECT", None)) is not None:
        with suppress(OSError):
            return os.open(path, mode | os.O_CLOEXEC | direct)
    return None


def is_descriptor_link(path: Path) -> bool:
    """Return whether `path` refers to one of this process's open descriptors, as /dev/stdout does."""
    if not path.is_symlink():
        return path.parent == _DESCRIPTORS
    return any((path.parent / path.readlink()).is_relative_to(folder) for folder in (PROCESSES, _DESCRIPTORS))


@contextmanager
def secret_file(content: bytes) -> Iterator[str]:
    """Yield the path of a temporary file that only this user can read. Raises OSError.

    On Linux the file is anonymous and in memory. That does not work on macOS, where all users of a /dev/fd path share
    one file offset. OpenSSL opens a key file twice, and its second read would not start at the beginning.
    """
    folder = SHARED_MEMORY if os.access(SHARED_MEMORY, os.W_OK) else None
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
NONBLOCKING_SOCKET: Final[int] = getattr(socket, "SOCK_NONBLOCK", 0)
_SO_NWRITE: Final = 0x1024  # macOS, sys/socket.h
_LINUX_OPTIONS: Final = {"TCP_NOTSENT_LOWAT": 25, "TCP_THIN_LINEAR_TIMEOUTS": 16, "TCP_RTO_MAX_MS": 44}
"""From linux/tcp.h. conda-forge's Python lacks the first name. The last is new in Linux 6.15, and not in Python."""

_stopped_listeners: Final[weakref.WeakKeyDictionary[socket.socket, Any]] = weakref.WeakKeyDictionary()


def keep_alive(connected: socket.socket, *, idle_s: int, interval_s: int, probes: int) -> None:
    """Enable TCP keepalive, so that the kernel closes the connection if the peer is gone."""
    _set_tcp_option(connected, "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE", idle_s)
    _set_tcp_option(connected, "TCP_KEEPINTVL", interval_s)
    _set_tcp_option(connected, "TCP_KEEPCNT", probes)
    with suppress(OSError):  # The connection is already lost.
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)


def limit_unsent(connected: socket.socket, size_bytes: int) -> None:
    """Make the socket unwritable while this many bytes are waiting to be sent."""
    _set_tcp_option(connected, "TCP_NOTSENT_LOWAT", size_bytes)


def limit_retransmission(connected: socket.socket, *, pause_ms: int, timeout_ms: int) -> None:
    """Retransmit after at most `pause_ms`, and drop the connection after `timeout_ms`. Linux only."""
    _set_tcp_option(connected, "TCP_RTO_MAX_MS", pause_ms)
    _set_tcp_option(connected, "TCP_USER_TIMEOUT", timeout_ms)


def delay_backoff(connected: socket.socket) -> None:
    """Retransmit six times before the pause begins to double. Linux before 6.15 cannot limit that pause."""
    _set_tcp_option(connected, "TCP_THIN_LINEAR_TIMEOUTS", 1)


def _set_tcp_option(connected: socket.socket, name: str, value: int) -> None:
    fallback = _LINUX_OPTIONS.get(name) if _is_linux() else None
    option = getattr(socket, name, fallback)
    if option is not None:
        with suppress(OSError):  # The kernel is too old, or the connection is already lost.
            connected.setsockopt(socket.IPPROTO_TCP, option, value)


def tcp_status(connected: socket.socket) -> tuple[bool, int]:
    """Return whether the connection is established, and the ms since data last arrived. (True, 0) if unknown."""
    if (option := getattr(socket, "TCP_INFO", None)) is not None and _is_linux():
        with suppress(OSError):  # Not a TCP socket, so its peer cannot vanish unnoticed.
            info = connected.getsockopt(socket.IPPROTO_TCP, option, _STATE_AND_SILENCE.size)
            state, silence_ms = _STATE_AND_SILENCE.unpack(info)
            return state == _ESTABLISHED, silence_ms
    return True, 0


def unacknowledged_bytes(connected: socket.socket) -> int:
    """Return how many sent bytes the peer has not acknowledged, or 0 if that is unknown."""
    with suppress(AttributeError, OSError):  # macOS has this call for terminals only.
        return int.from_bytes(fcntl.ioctl(connected, termios.TIOCOUTQ, bytes(4)), sys.byteorder)
    with suppress(OSError):
        return connected.getsockopt(socket.SOL_SOCKET, _SO_NWRITE)
    return 0


def stop_listening(listening: socket.socket) -> None:
    """Release a listener's address until `listen_again`. The descriptor stays valid, but a poller may drop it."""
    try:
        listening.shutdown(socket.SHUT_RDWR)  # On Linux, the socket remembers an explicitly bound address.
    except OSError:  # macOS can only shut down connections, so replace the socket with an unbound one.
        _stopped_listeners.setdefault(listening, listening.getsockname())
        with socket.socket(listening.family) as blank:
            blank.setblocking(listening.getblocking())
            blank.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if listening.family == socket.AF_INET6:
                v6_only = socket.IPPROTO_IPV6, socket.IPV6_V6ONLY
                blank.setsockopt(*v6_only, listening.getsockopt(*v6_only))
            os.dup2(blank.fileno(), listening.fileno(), inheritable=False)


def listen_again(listening: socket.socket, backlog: int) -> None:
    """Undo `stop_listening`. This is harmless if it was not called. Raises OSError."""
    if (address := _stopped_listeners.pop(listening, None)) is not None:
        listening.bind(address)
    listening.listen(backlog)


@cache
def can_hold_ports() -> bool:
    """Return whether SO_REUSEADDR lets a server listen on a port that an idle socket has bound. False on macOS."""
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        try:
            socket.create_server(holder.getsockname()).close()
        except OSError:
            return False
    return True


def claim(name: str) -> Callable[[], object] | None:
    """Take an exclusive lock on a name, across processes. Return None if it is already held. Raises OSError.

    Otherwise return a function that releases the lock; call it at most once. The lock is also released at process exit.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as named:
        try:
            named.bind(f"\0{name}")  # An abstract name belongs to the network namespace, as ports do.
        except OSError as error:
            return None if error.errno == errno.EADDRINUSE else _claim_by_file(name)
        return partial(os.close, named.detach())


def _claim_by_file(name: str) -> Callable[[], object] | None:
    folder = "/tmp" if os.access("/tmp", os.W_OK) else tempfile.gettempdir()  # TMPDIR differs between processes.
    path = Path(folder, name.replace(" ", "-"))
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    except PermissionError:  # Another user owns the file.
        return None
    with suppress(BlockingIOError, FileNotFoundError):
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if os.path.samestat(os.fstat(descriptor), path.stat()):  # Otherwise the previous holder has just removed it.
            return partial(_remove_and_close, path, descriptor)
    os.close(descriptor)
    return None


def _remove_and_close(path: Path, descriptor: int) -> None:
    path.unlink(missing_ok=True)
    os.close(descriptor)


# --- this process -------------------------------------------------------------------------------

PROCESSES: Final = Path("/proc")
"""macOS has no /proc, and a sandbox may hide it. So all code that reads it needs a fallback."""
OWN_PROCESS: Final = PROCESSES / "self"

SHARED_MEMORY: Final = "/dev/shm"
"""macOS has no such directory, so check that it is there."""

KERBEROS_LIBRARIES: Final = (
    "libgssapi_krb5.so.2",
    "libgssapi_krb5.2.2.dylib",
    "/opt/homebrew/opt/krb5/lib/libgssapi_krb5.dylib",
    "/usr/local/opt/krb5/lib/libgssapi_krb5.dylib",
)
"""MIT's library on Linux and macOS. Apple's own lacks functions that zkstore needs."""

_OPEN_FILES_MAX: Final = (1 << 20, 10_240)
"""The default maximum on Linux and on macOS. macOS reports an unlimited hard limit, but rejects it as a soft limit."""
_START_TIME_FIELD: Final = 19  # In /proc/PID/stat, counted from the field after the command's name.
_DESCRIPTORS_RESERVED: Final = 1 << 15

_IMPORTED_S: Final = time.time()


def can_have_extension() -> bool:
    """Return whether the C extension can be built for this system and this Python."""
    # It needs a 64-bit CPython with the GIL. The flag "t" marks a free-threaded build.
    return _is_linux() and sys.implementation.name == "cpython" and "t" not in sys.abiflags and sys.maxsize > 1 << 32


def usable_cores() -> int:
    """Return the number of cores that this process may run on."""
    return os.process_cpu_count() or 1


def clock_ns() -> int:
    """Return nanoseconds on a monotonic clock that keeps running while the machine is suspended."""
    return time.monotonic_ns() if _CLOCK is None else time.clock_gettime_ns(_CLOCK)


def clock_s() -> float:
    """Return `clock_ns` in seconds."""
    return clock_ns() / 1e9


_CLOCK: Final[int | None] = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
"""On macOS, CLOCK_MONOTONIC counts suspended time, and time.monotonic does not. Windows has neither clock."""

quick_clock_ns: Final = time.perf_counter_ns if _CLOCK is None else partial(time.clock_gettime_ns, _CLOCK)
"""A clock without the cost of a Python call, for timing each request. Like `clock_ns`, it ignores freezegun."""


@cache
def started_s() -> float:
    """Return the process's start as Unix time. It is cached, because each computation differs slightly."""
    try:
        ticks = int(_start_ticks(OWN_PROCESS))
    except OSError:
        return _IMPORTED_S
    return time.time() - clock_s() + ticks / os.sysconf("SC_CLK_TCK")


def boot_identity() -> tuple[bytes, bytes]:
    """Return what changes with each start of the machine or the container. Raises OSError where that is unknown."""
    return (PROCESSES / "sys/kernel/random/boot_id").read_bytes(), _start_ticks(PROCESSES / "1")


def _start_ticks(process: Path) -> bytes:
    return (process / "stat").read_bytes().rpartition(b")")[2].split()[_START_TIME_FIELD]


def peak_resident_bytes() -> int:
    """Return this process's peak resident memory."""
    unit_bytes = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit_bytes


def raise_open_files_limit() -> None:
    """Raise the soft limit on descriptors as far as the system allows. If that fails, the limit is unchanged."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard == resource.RLIM_INFINITY:
        candidates = _OPEN_FILES_MAX
    else:
        fallback = min(hard, *_OPEN_FILES_MAX)  # for a system that rejects its own hard limit
        candidates = (hard, fallback)
    for wanted in candidates:
        if soft == resource.RLIM_INFINITY or wanted <= soft:
            return
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            return


def grow_descriptor_table() -> None:
    """Grow the kernel's table of this process's descriptors in advance.

    Linux doubles the table whenever it is full. Once a process has threads, each doubling pauses it for 20 ms.
    """
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    count = min(soft, _DESCRIPTORS_RESERVED)
    with suppress(OSError), Path(os.devnull).open("rb") as file:
        # A descriptor with a high number makes the kernel grow the table, which stays large after it is closed.
        os.close(fcntl.fcntl(file, fcntl.F_DUPFD_CLOEXEC, count - 1))


def open_files_count() -> int | None:
    """Return the number of open descriptors, or None if the system does not report it."""
    with suppress(OSError):
        if count := (OWN_PROCESS / "fd").stat().st_size:  # Since Linux 6.2. This is much faster than listing.
            return count
    for folder in (OWN_PROCESS / "fd", _DESCRIPTORS):
        with suppress(OSError):
            return sum(1 for _ in folder.iterdir()) - 1  # Exclude the descriptor used for listing.
    return None


def ended_child() -> int:
    """Return the pid of a child that has exited and is not reaped yet, or 0 if there is none or it is unknown."""
    if (waitid := getattr(os, "waitid", None)) is not None:
        with suppress(ChildProcessError):
            found = waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            return 0 if found is None else int(found.si_pid)
    return 0


# --- other processes ----------------------------------------------------------------------------

_PR_SET_PDEATHSIG: Final = 1  # linux/prctl.h
_PR_SET_CHILD_SUBREAPER: Final = 36
_SI_KERNEL: Final = 0x80

_AF_NETLINK: Final = 16
_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_NLM_F_REQUEST: Final = 1
_DIAG_ANY: Final = 0xFFFF_FFFF  # As the states, and as both halves of the cookie.
_DIAG_HEADER: Final = struct.Struct("=IHH8x")  # length, type, flags
_DIAG_QUERY: Final = struct.Struct("=BB2xI4s16s16s4xII")  # family, protocol, states, ports, both hosts, cookie
_DIAG_REPLY: Final = struct.Struct("=4xH74xII")  # type, user id, inode
_DIAG_REPLY_BYTES_MAX: Final = 1024


def adopt_orphans() -> None:
    """Become a subreaper: the parent of every orphaned descendant. Linux only."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)


def die_with_parent() -> None:
    """Request SIGKILL when this process's parent exits, even after an exec. Linux only."""
    _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


def _prctl(option: int, value: int) -> None:
    prctl = c_function("prctl") if _is_linux() else None
    if prctl is not None:
        prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0)))


def parents_of_processes() -> dict[int, int]:
    """Return the parent pid of each live process. The result is empty if the system does not report them."""
    rows: list[Sequence[bytes]] = []  # pid, state, parent
    if not OWN_PROCESS.exists():
        command = ("/bin/ps", "-A", "-o", "pid=", "-o", "stat=", "-o", "ppid=")
        with suppress(OSError), subprocess.Popen(command, stdout=subprocess.PIPE) as ps:
            output, _ = ps.communicate()
            for line in output.splitlines():
                pid, *fields = line.split()
                if int(pid) != ps.pid:
                    rows.append([pid, *fields])
    elif OWN_PROCESS.readlink().name == str(os.getpid()):  # Otherwise /proc belongs to another PID namespace.
        for folder in PROCESSES.glob("[0-9]*"):
            with suppress(OSError):
                _, _, after_name = (folder / "stat").read_bytes().rpartition(b")")
                rows.append([folder.name.encode(), *after_name.split()[:2]])  # the pid, the state and the parent's pid
    complete = [row for row in rows if len(row) == 3]
    return {int(pid): int(parent) for pid, state, parent in complete if not state.startswith(b"Z")}  # Z is a zombie.


class SocketUsers:
    """Tells which user holds one of this machine's TCP sockets. From the first question on, it holds a descriptor.

    Source: Linux, sock_diag(7) and linux/inet_diag.h. Unlike /proc/net/tcp, it finds one socket without listing all.
    """

    def __init__(self) -> None:
        self._kernel: socket.socket | None = None

    def user_of(self, local: tuple[str, int], remote: tuple[str, int]) -> int | None:
        """Return the user id of the socket with these two ends, or None if the system does not tell.

        Return -1 if its program has closed it, because the kernel may then call it root's.
        """
        if not _is_linux():
            return None
        family = socket.AF_INET6 if ":" in local[0] else socket.AF_INET
        ports = struct.pack("!HH", local[1], remote[1])
        try:
            hosts = socket.inet_pton(family, local[0]), socket.inet_pton(family, remote[0])
            query = _DIAG_QUERY.pack(family, socket.IPPROTO_TCP, _DIAG_ANY, ports, *hosts, _DIAG_ANY, _DIAG_ANY)
            if self._kernel is None:
                self._kernel = socket.socket(_AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG)
            kernel = self._kernel
            kernel.send(_DIAG_HEADER.pack(_DIAG_HEADER.size + len(query), _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST) + query)
            kind, user_id, inode = _DIAG_REPLY.unpack_from(kernel.recv(_DIAG_REPLY_BYTES_MAX, socket.MSG_DONTWAIT))
        except OSError, struct.error:
            self.close()  # A late reply must not be taken for the answer to the next question.
            return None
        if kind != _SOCK_DIAG_BY_FAMILY:
            return None
        return int(user_id) if inode else -1

    def close(self) -> None:
        """Release the descriptor."""
        if self._kernel is not None:
            self._kernel.close()
            self._kernel = None


def wait_for_signal(numbers: Collection[int]) -> tuple[int, bool]:
    """Wait for one of these blocked signals. Also return whether a key press sent it to the foreground group."""
    keys = (signal.SIGINT, signal.SIGQUIT)
    if (sigwaitinfo := getattr(signal, "sigwaitinfo", None)) is not None and _is_linux():
        info = sigwaitinfo(numbers)
        return info.si_signo, info.si_signo in keys and info.si_code == _SI_KERNEL
    number = signal.sigwait(numbers)
    with suppress(OSError), Path("/dev/tty").open("rb") as terminal:  # macOS does not report the sender.
        return number, number in keys and os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    return number, False
