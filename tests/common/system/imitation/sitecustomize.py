"""Makes Python on Linux imitate another platform when this directory is on PYTHONPATH. Child processes inherit that.

    IMITATE=conda    the names that conda-forge's build lacks are removed
    IMITATE=bare     everything specific to Linux is removed, including /proc, and sockets behave as on macOS
    IMITATE=darwin   the same, and `sys.platform` is "darwin"

trio and `selectors` keep their epoll, which stands in for kqueue.
"""

import errno
import os
import re
import select
import selectors
import socket
import sys
import termios
import time
import types

CONDA = {os: "memfd_create|MFD_.*", socket: "TCP_NOTSENT_LOWAT"}
LINUX = {
    errno: "EUCLEAN|EREMOTEIO",
    os: "memfd_create|MFD_.*|eventfd.*|EFD_.*|fdatasync|O_DIRECT|O_PATH|pipe2|posix_f.*|waitid|sched_[gs]etaffinity",
    select: "epoll|EPOLL.*",
    socket: "TCP_(KEEPIDLE|USER_TIMEOUT|INFO|CORK|QUICKACK)|SOCK_(CLOEXEC|NONBLOCK)|SO_PEERCRED|MSG_MORE",
    termios: "TIOCOUTQ",
    time: "CLOCK_BOOTTIME",
}


def remove(names):
    for module, pattern in names.items():
        for name in filter(re.compile(pattern).fullmatch, dir(module)):
            delattr(module, name)
            if name in getattr(module, "__all__", ()):
                module.__all__.remove(name)


def refuse(code):
    raise OSError(code, os.strerror(code))


def hide_proc():
    def look(path):
        if isinstance(path, str | os.PathLike) and re.match("/proc(/|$)", str(path)):
            refuse(errno.ENOENT)

    def stat(path, *, real=os.stat, **options):
        look(path)
        return real(path, **options)

    sys.addaudithook(lambda event, given: look(given[0]) if event in ("open", "os.listdir", "os.scandir") else None)
    os.stat = stat


def change_sockets():
    import _socket

    def bind(self, address):
        if isinstance(address, str) and address.startswith("\0"):
            refuse(errno.ENOENT)
        if self.family == socket.AF_INET and address[1] in held and held[address[1]]():
            refuse(errno.EADDRINUSE)
        _socket.socket.bind(self, address)
        if self.family == socket.AF_INET:
            descriptor, status = self.fileno(), os.fstat(self.fileno())
            held[self.getsockname()[1]] = lambda: is_open(descriptor, status)

    def is_open(descriptor, status):
        try:
            return os.path.samestat(os.fstat(descriptor), status)
        except OSError:
            return False

    def shutdown(self, how):
        if self.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            refuse(errno.ENOTCONN)
        _socket.socket.shutdown(self, how)

    held = {}
    socket.socket.bind, socket.socket.shutdown = bind, shutdown


def imitate(kind):
    if kind == "conda":
        remove(CONDA)
        return
    import sysconfig
    import urllib.request  # noqa: F401 - These look at the platform when they are imported.

    import trio

    sysconfig.get_config_vars()
    selectors.select = trio._core._io_epoll.select = types.SimpleNamespace(**vars(select))
    remove(LINUX)
    hide_proc()
    change_sockets()
    if kind == "darwin":
        sys.platform = "darwin"


imitate(os.environ["IMITATE"])
