"""Takes the test servers' and proxies' descriptors away from a forked child, such as a `multiprocessing` worker.

The child has none of their threads. Its copies of the descriptors would only keep the ports, connections and directory
locks of a server alive after the test has crashed it.
"""

import _socket
import os
import posix  # gevent and pyfakefs replace the functions of `os`, and gevent's `close` waits for its hub.
import stat
import threading
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common.system import NONBLOCKING_SOCKET


class Owned(NamedTuple):
    """What a server or proxy has open: sockets on `ports`, links to other members' `peer_ports`, and a lock file."""

    ports: Collection[int | None]
    peer_ports: Collection[int] = ()
    lock: Path | None = None


running: Final[dict[object, Owned]] = {}

_forking: Final = threading.RLock()
_pipe: Final[list[int]] = []
"""The read end and the write end of a pipe that exists during a fork. The parent waits until the child closes it."""


def _is_owned(descriptor: int, owned: Owned) -> bool:
    found = posix.fstat(descriptor)
    if not stat.S_ISSOCK(found.st_mode):
        return owned.lock is not None and os.path.samestat(found, posix.stat(owned.lock))
    # The parent shares the socket's blocking mode. NONBLOCKING_SOCKET keeps Python from changing that mode here.
    view = _socket.socket(type=_socket.SOCK_STREAM | NONBLOCKING_SOCKET, fileno=descriptor)
    try:
        if view.family not in (_socket.AF_INET, _socket.AF_INET6):
            return False
        _, own_port, *_ = view.getsockname()
        if own_port in owned.ports:
            return True
        _, peer_port, *_ = view.getpeername()
        return peer_port in owned.peer_ports
    finally:
        view.detach()


def _before() -> None:
    _forking.acquire()
    if running:
        _pipe.extend(posix.pipe())


def _after(*, is_child: bool) -> None:
    try:
        if _pipe and is_child:
            for descriptor in map(int, posix.listdir("/dev/fd")):
                for owned in running.values():
                    with suppress(OSError):
                        if _is_owned(descriptor, owned):
                            # Replace the descriptor instead of closing it. Its Python object may still close that
                            # number, so no other file must get it.
                            posix.dup2(_pipe[0], descriptor, inheritable=False)
            running.clear()
    finally:
        if _pipe:
            posix.close(_pipe.pop())  # the write end
            if not is_child:
                posix.read(_pipe[0], 1)  # Wait for the child, since the test may crash its server right away.
            posix.close(_pipe.pop())
        _forking.release()


os.register_at_fork(
    before=_before, after_in_parent=lambda: _after(is_child=False), after_in_child=lambda: _after(is_child=True)
)
