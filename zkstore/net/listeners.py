"""Sockets that clients and other servers connect to."""

from __future__ import annotations

import errno
import socket
from collections.abc import Sequence
from enum import Enum
from typing import Final, NamedTuple

from zkstore import system
from zkstore.zones import numbered

ALL_INTERFACES: Final = "0.0.0.0"


class Encryption(Enum):
    """What is spoken at a port; with EITHER the first byte of each connection tells."""

    NONE = "none"
    TLS = "tls"
    EITHER = "either"


class ClientAuth(Enum):
    """What is asked of clients: a certificate, one if they have it, or nothing."""

    NEED = "need"
    WANT = "want"
    NONE = "none"


class Listener(NamedTuple):
    """A socket that listens, and what is spoken there."""

    socket: socket.socket
    encryption: Encryption = Encryption.NONE

    @property
    def address(self) -> tuple[str, int]:
        """Host and port; all interfaces are `ALL_INTERFACES`, whatever the family."""
        host, port, *_ = self.socket.getsockname()
        return ALL_INTERFACES if host == "::" else host, port


def listen(host: str, port: int, backlog: int | None, encryption: Encryption = Encryption.NONE) -> list[Listener]:
    """Bind and listen; port 0 picks a free one. Raises OSError.

    "All interfaces" includes IPv6 if the machine has it, because a client of `localhost` may try ::1 first. A name's
    IPv4 addresses come first, as in Java: a client of 127.0.0.1 must reach a server on `localhost`.
    """
    try:
        resolved = socket.getaddrinfo(numbered(host) or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except UnicodeError as error:  # No name has such labels.
        raise OSError(str(error)) from None
    places = sorted(((entry[0], entry[4]) for entry in resolved), key=lambda place: place[0] != socket.AF_INET)
    if host == ALL_INTERFACES and socket.has_dualstack_ipv6():
        places = [(socket.AF_INET6, ("::", port))]
    while True:
        family, address = places.pop(0)
        listening = socket.socket(family, socket.SOCK_STREAM)
        try:
            listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if host == ALL_INTERFACES and family == socket.AF_INET6:
                listening.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            listening.bind(address)
            listening.listen(_length(backlog))
        except OSError as error:
            listening.close()
            if error.errno != errno.EADDRNOTAVAIL or not places:  # Another one may be of this machine.
                raise
        else:
            return [Listener(listening, encryption)]


def listen_instead(
    old: Sequence[Listener], host: str, port: int, backlog: int | None, encryption: Encryption = Encryption.NONE
) -> list[Listener]:
    """Like `listen`, but `old` listeners that are in the way stop listening; the caller closes them.

    Two addresses at one port are in each other's way if one of them is all interfaces. Raises OSError, and the old ones
    listen as before.
    """
    try:
        return listen(host, port, backlog, encryption)
    except OSError as error:
        in_the_way = [each for each in old if each.socket.getsockname()[1] == port]
        if error.errno != errno.EADDRINUSE or not in_the_way:
            raise
    for each in in_the_way:
        system.stop_listening(each.socket)
    try:
        return listen(host, port, backlog, encryption)
    except OSError:
        listen_again(old, backlog)
        raise


def listen_again(old: Sequence[Listener], backlog: int | None) -> None:
    """Undo a successful `listen_instead`: close the new listeners, and let the old ones listen again."""
    for each in old:
        system.listen_again(each.socket, _length(backlog))


def _length(backlog: int | None) -> int:
    return backlog if backlog is not None and backlog > 0 else 1024


def unmapped(host: str) -> str:
    """A caller's address, as IPv4 if it came by IPv4 to a socket for both families (`::ffff:10.0.0.1`).

    Other addresses that begin the same way, such as the translated `::ffff:0:a00:1`, are real IPv6 addresses.
    """
    rest = host.removeprefix("::ffff:")
    return rest if "." in rest and ":" not in rest else host
