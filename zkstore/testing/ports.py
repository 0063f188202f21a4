"""Ports for servers that are started a moment later, and that have to know each other's before."""

from __future__ import annotations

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

from zkstore import system

_FROM, _TO = 10_000, 32_768
"""Below the ephemeral ports of Linux and macOS, which a client's connection could take in the meantime."""

_CHANCE: Final = random.SystemRandom()  # Tests that run side by side may have seeded the other one alike.

_CLAIMS_MAX: Final = 128  # Each takes a descriptor.
_claims: Final[deque[Callable[[], object]]] = deque()


def free_ports(count: int) -> list[int]:
    """`count` different ports of 127.0.0.1 that are free now.

    A port looks free until its server listens, and again while that is down. So this process claims the last ones
    that it gave out, by their names. No other call in this network gives these out again.
    """
    found: list[int] = []
    while len(found) < count:
        port, give_back = _claim_port()
        found.append(port)
        _claims.append(give_back)
    _give_back_all_but(_CLAIMS_MAX)
    return found


def _claim_port() -> tuple[int, Callable[[], object]]:
    """A free port, and the function that gives it back."""
    while True:
        port = _CHANCE.randrange(_FROM, _TO)
        if (give_back := system.claim(f"zkstore test port {port}")) is None:
            continue
        with socket.socket() as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port, give_back
        give_back()


def _give_back_all_but(count: int) -> None:
    while len(_claims) > count:
        _claims.popleft()()


atexit.register(_give_back_all_but, 0)  # A claim may be a file.


class HeldPort:
    """A port of 127.0.0.1 that stays reserved while its server is down. Only a socket that names it can bind it.

    On Linux a socket that is bound and does not listen does not block one that does, if both have SO_REUSEADDR.
    Elsewhere the port is one that the system does not give out by itself, and is claimed as by `free_ports`.

    Attributes:
        number: the port.
    """

    def __init__(self) -> None:
        self.number, give_back = _bind_port() if system.can_hold_ports() else _claim_port()
        self.release = weakref.finalize(self, give_back)


def _bind_port() -> tuple[int, Callable[[], object]]:
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return holder.getsockname()[1], partial(os.close, holder.detach())
