"""What only the first process of a container has to do.

The system ignores every signal that would by default end the first process of a PID namespace, even its own: `docker
stop` would wait in vain and then kill it. That process also inherits all orphans. `docker exec` leaves some, and each
keeps its process id until it is reaped.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from zkstore import system

_FIRST: Final = 1
_LOOK_S: Final = 1.0  # code that started a process reaps it much sooner
_BY_SIGNAL: Final = 128  # and its number: the exit code that shells tell of one


def heed_signals() -> None:
    """Let SIGTERM end this process from now on as it would end any other; elsewhere it does already."""
    if os.getpid() == _FIRST:
        signal.signal(signal.SIGTERM, _end)


def ending() -> Callable[[int, object], None] | signal.Handlers:
    """A handler for signals that are to end this process at once, whatever it does."""
    return _end if os.getpid() == _FIRST else signal.SIG_DFL


def _end(number: int, _: object) -> None:
    os._exit(_BY_SIGNAL + number)


def is_first() -> bool:
    """Whether this is the first process of its PID namespace."""
    return os.getpid() == _FIRST


async def reap() -> None:
    """Reap the children that no other code waits for, until cancelled."""
    import trio  # Every command heeds signals, and most do without it.

    left = 0
    while True:
        await trio.sleep(_LOOK_S)
        while ended := system.ended_child():
            if ended != left:
                left = ended  # and still there at the next look
                break
            with suppress(ChildProcessError):
                os.waitpid(ended, os.WNOHANG)
