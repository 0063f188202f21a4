"""Queries the kernel about a TCP connection: whether the peer is still there, and whether it is reading."""

import socket
from contextlib import suppress
from typing import Final

from zkstore.common import system

_RETRANSMISSION_PAUSE_MS: Final = 1_000
_DEFAULT_PAUSE_MS: Final = 120_000  # Linux's own limit on the pause between retransmissions.

PROBE_MS: Final = 6_000
"""A socket that has survived `probe` for this long has a live peer."""


def is_open(sock: socket.socket) -> bool:
    """Return whether neither side has shut down the connection."""
    is_established, _ = system.tcp_status(sock)
    return is_established


def silence_ms(sock: socket.socket) -> int:
    """Return the time since anything was last received."""
    _, silent_ms = system.tcp_status(sock)
    return silent_ms


def unacknowledged_bytes(sock: socket.socket) -> int:
    """Return how many sent bytes are unacknowledged. The number keeps changing while the peer reads."""
    return system.unacknowledged_bytes(sock)


def fail_unless_acknowledged(sock: socket.socket, timeout_ms: int) -> None:
    """Make the socket fail once sent bytes stay unacknowledged for `timeout_ms`.

    A timeout of 0 restores the system's default, which is about 15 minutes.
    """
    # Linux derives its default timeout from the pause between retransmissions, so that pause is restored too.
    pause_ms = _RETRANSMISSION_PAUSE_MS if timeout_ms else _DEFAULT_PAUSE_MS
    system.limit_retransmission(sock, pause_ms=pause_ms, timeout_ms=timeout_ms)


def probe(sock: socket.socket) -> None:
    """Enable TCP keepalive, so that a socket whose peer is gone fails within four seconds."""
    system.keep_alive(sock, idle_s=1, interval_s=1, probes=3)


def stop_probing(sock: socket.socket) -> None:
    """Disable TCP keepalive."""
    with suppress(OSError):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 0)
