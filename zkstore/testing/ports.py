"""Reserves ports for test servers, which must know each other's ports before they start."""

import atexit
import os
import random
import socket
import weakref
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from zkstore.common import system

_FROM, _TO = 10_000, 32_768
"""This range is below the ephemeral ports of Linux and macOS, so no outgoing connection takes a reserved port."""

_RANDOM: Final = random.SystemRandom()  # Parallel tests may have seeded the global generator identically.

_CLAIMS_MAX: Final = 128  # Each claim uses a file descriptor.
_claims: Final[deque[Callable[[], object]]] = deque()  # the function that releases each port's lock, oldest first


def free_ports(count: int) -> list[int]:
    """Return `count` distinct ports on 127.0.0.1 that are free now.

    A port looks free until its server listens, and again while that server is down. So this process holds a named lock
    on each of the ports that it returned last, and no other call in this network namespace returns them.
    """
    found: list[int] = []
    while len(found) < count:
        port, release = _claim_port()
        found.append(port)
        _claims.append(release)
    _release_all_but(_CLAIMS_MAX)
    return found


def _claim_port() -> tuple[int, Callable[[], object]]:
    """Return a free port, and the function that releases it."""
    while True:
        port = _RANDOM.randrange(_FROM, _TO)
        if (release := system.claim(f"zkstore test port {port}")) is None:
            continue
        with socket.socket() as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port, release
        release()


def _release_all_but(count: int) -> None:
    while len(_claims) > count:
        _claims.popleft()()


atexit.register(_release_all_but, 0)  # A claim may be a lock file, which has to be removed.


class HeldPort:
    """A port on 127.0.0.1 that stays reserved while its server is down. Only an explicit bind can take it.

    On Linux, a bound socket that does not listen reserves the port, and does not block a listener if both have
    SO_REUSEADDR. Elsewhere the port is outside the ephemeral range, and is claimed as in `free_ports`.

    Attributes:
        number: the port.
    """

    def __init__(self) -> None:
        self.number, release = _bind_port() if system.can_hold_ports() else _claim_port()
        self.release = weakref.finalize(self, release)


def _bind_port() -> tuple[int, Callable[[], object]]:
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return holder.getsockname()[1], partial(os.close, holder.detach())
