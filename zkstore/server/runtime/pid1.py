"""The extra duties of a server that runs as PID 1 in a container: handling signals and reaping orphans.

The kernel does not apply default signal actions to PID 1 of a namespace, even for signals that it sends itself. Without
a handler, `docker stop` would time out and then kill the server. PID 1 also inherits all orphans. `docker exec` leaves
some orphans behind, and each holds a process id until it is reaped.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from contextlib import suppress
from typing import Final

lazy import trio

from zkstore.common import system

_INIT_PID: Final = 1
_REAP_INTERVAL_S: Final = 1.0  # The poll interval. Code that started a child reaps it much sooner than this.
_SIGNAL_EXIT_BASE: Final = 128  # Shells report death by a signal as this number plus the signal's.


def install_sigterm_handler() -> None:
    """Make SIGTERM terminate this process if it is PID 1. Any other process terminates by default."""
    if os.getpid() == _INIT_PID:
        signal.signal(signal.SIGTERM, _exit_on_signal)


def exit_handler() -> Callable[[int, object], None] | signal.Handlers:
    """Return a signal handler that terminates this process immediately."""
    return _exit_on_signal if os.getpid() == _INIT_PID else signal.SIG_DFL


def _exit_on_signal(number: int, _: object) -> None:
    os._exit(_SIGNAL_EXIT_BASE + number)


def is_pid1() -> bool:
    """Return whether this is PID 1 of its namespace."""
    return os.getpid() == _INIT_PID


async def reap() -> None:
    """Reap the children that no other code waits for, until cancelled."""
    last_seen = 0
    while True:
        await trio.sleep(_REAP_INTERVAL_S)
        while ended := system.ended_child():
            if ended != last_seen:
                last_seen = ended  # Reap it only if it is still there at the next poll.
                break
            with suppress(ChildProcessError):
                os.waitpid(ended, os.WNOHANG)
