"""Listening sockets for clients and other servers."""

import errno
import socket
from collections.abc import Sequence
from enum import Enum, StrEnum
from typing import Final, NamedTuple

from zkstore.common import system
from zkstore.errors import ConfigError
from zkstore.net.resolver import RESOLVER


class _DefaultHost(StrEnum):
    LOCALHOST = "localhost"


ALL_INTERFACES: Final = "0.0.0.0"
UNSET_HOST: Final[str] = _DefaultHost.LOCALHOST
"""A sentinel for the host of a port for which the settings name none; test for it with `is`.

It reads as "localhost" in messages and addresses. But `listen` binds it otherwise than a localhost in the settings.
"""


class Encryption(Enum):
    """Whether a port uses TLS. With EITHER, the first byte of each connection decides."""

    NONE = "none"
    TLS = "tls"
    EITHER = "either"


class ClientAuth(Enum):
    """Whether a client certificate is required, optional or not requested."""

    NEED = "need"
    WANT = "want"
    NONE = "none"


class Listener(NamedTuple):
    """A listening socket, and whether it uses TLS."""

    socket: socket.socket
    encryption: Encryption = Encryption.NONE

    @property
    def address(self) -> tuple[str, int]:
        """The bound host and port. The wildcard address of either family is reported as `ALL_INTERFACES`."""
        host, port, *_ = self.socket.getsockname()
        if host == "::":
            host = ALL_INTERFACES
        return host, port


class MissingAddressError(ConfigError):
    """A port's host cannot be looked up, or is no address of this machine. After a boot, that may end by itself."""


def listening_error(error: OSError, message: str) -> ConfigError:
    """Return the error that stops a server whose `listen` has failed."""
    is_unresolved = error.errno is None or isinstance(error, socket.gaierror)  # The resolver's errors have no errno.
    is_missing = is_unresolved or error.errno in (errno.EADDRNOTAVAIL, errno.ENODEV)
    return MissingAddressError(message) if is_missing else ConfigError(message)


def listen(host: str, port: int, backlog: int | None, encryption: Encryption = Encryption.NONE) -> list[Listener]:
    """Bind and listen. Port 0 picks a free port. Raises OSError.

    `ALL_INTERFACES` includes IPv6 if the machine supports it, because a client of `localhost` may try ::1 first. As in
    Java, a name's IPv4 addresses are preferred, and only one is used. `UNSET_HOST` is both 127.0.0.1 and ::1, because
    Java's client picks one of that name's addresses at random. A localhost in the settings is a name like any other,
    because ACLs and limits for 127.0.0.1 would miss the clients that came through ::1.
    """
    if host is UNSET_HOST:
        return _listen_on_loopback(port, backlog, encryption)
    resolved = RESOLVER.resolve(host or ALL_INTERFACES, port)
    places = [(family, address) for family, address in resolved if family == socket.AF_INET]
    places += [(family, address) for family, address in resolved if family != socket.AF_INET]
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
            listening.listen(_backlog_or_default(backlog))
        except OSError as error:
            listening.close()
            # Try the next address, which may belong to this machine.
            if error.errno != errno.EADDRNOTAVAIL or not places:
                raise
        else:
            return [Listener(listening, encryption)]


def _listen_on_loopback(port: int, backlog: int | None, encryption: Encryption) -> list[Listener]:
    while True:
        [ipv4] = listen("127.0.0.1", port, backlog, encryption)
        try:
            return [ipv4, *listen("::1", ipv4.address[1], backlog, encryption)]
        except OSError as error:
            if error.errno != errno.EADDRINUSE:  # The machine has no IPv6.
                return [ipv4]
            ipv4.socket.close()
            if port:  # Another server at ::1 would get some of this one's clients.
                raise


def listen_instead(
    old: Sequence[Listener], host: str, port: int, backlog: int | None, encryption: Encryption = Encryption.NONE
) -> list[Listener]:
    """Like `listen`, but first stop any `old` listeners that conflict with the new address. The caller closes them.

    Two addresses on the same port conflict if one of them is the wildcard. If this raises OSError, the old listeners
    keep listening.
    """
    try:
        return listen(host, port, backlog, encryption)
    except OSError as error:
        conflicting = [each for each in old if each.socket.getsockname()[1] == port]
        if error.errno != errno.EADDRINUSE or not conflicting:
            raise
    for each in conflicting:
        system.stop_listening(each.socket)
    try:
        return listen(host, port, backlog, encryption)
    except OSError:
        listen_again(old, backlog)
        raise


def listen_again(old: Sequence[Listener], backlog: int | None) -> None:
    """Make the old listeners listen again after `listen_instead`. The new listeners must be closed first."""
    for each in old:
        system.listen_again(each.socket, _backlog_or_default(backlog))


def _backlog_or_default(backlog: int | None) -> int:
    return backlog if backlog is not None and backlog > 0 else 1024


def unmapped(host: str) -> str:
    """Convert an IPv4-mapped address from a dual-stack socket, such as `::ffff:10.0.0.1`, to plain IPv4.

    Other addresses with the same prefix, such as the translated `::ffff:0:a00:1`, are real IPv6 addresses.
    """
    rest = host.removeprefix("::ffff:")
    return rest if "." in rest and ":" not in rest else host
