"""Asks the kernel about a TCP connection: whether the other side is still there, and whether it reads."""

from __future__ import annotations

import socket
from collections.abc import Iterable
from contextlib import suppress

from zkstore import system


def is_open(sock: socket.socket) -> bool:
    """Whether neither side has said that it is done."""
    return system.tcp_status(sock)[0]


def silence_ms(sock: socket.socket) -> int:
    """For how long nothing has come."""
    return system.tcp_status(sock)[1]


def unacknowledged_bytes(sock: socket.socket) -> int:
    """How much of what was sent has not arrived; it changes as long as the other side reads."""
    return system.unacknowledged_bytes(sock)


def probe(socks: Iterable[socket.socket]) -> None:
    """Have the system ask whether the other sides are there; a socket fails within three seconds where one is not."""
    for sock in socks:
        with suppress(OSError):
            if not sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE):
                system.keep_alive(sock, idle_s=1, interval_s=1, probes=3)
