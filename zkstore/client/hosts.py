"""The connect string: which servers, and below which znode. `host:port,host:port/chroot`, as every client takes it."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from zkstore.errors import ConfigError
from zkstore.model import paths

PORT: Final = 2181

_SCHEME: Final = re.compile("^(zk|zookeeper|tcp)://", re.IGNORECASE)
_HOST: Final = re.compile(r"(?:\[(?P<ipv6>[^\[\]]+)\]|(?P<host>[^\[\]:]+))(?::(?P<port>\d+))?")


class Address(NamedTuple):
    """One server's client address.

    host, port = Address("zk1", 2181)
    """

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class ConnectString(NamedTuple):
    """`chroot` is "" or an absolute path without a slash at its end; it stands in front of every path."""

    addresses: tuple[Address, ...]
    chroot: str

    def __str__(self) -> str:
        return ",".join(map(str, self.addresses)) + self.chroot


def parse(text: str) -> ConnectString:
    """Read a connect string; a host without port means 2181. Raises ConfigError and says what is wrong.

    Some programs write `zk://` before it.
    """
    hosts, slash, rest = _SCHEME.sub("", text.strip()).partition("/")
    chroot = (slash + rest).rstrip("/")
    addresses = tuple(_address(part.strip(), text) for part in hosts.split(",") if part.strip())
    if not addresses:
        raise ConfigError(f"{text!r} names no server; give HOST:PORT, for example 127.0.0.1:2181")
    if chroot and (flaw := paths.flaw(chroot.encode("utf-8", "surrogatepass"))):
        raise ConfigError(f"{text!r}: no znode can have the path after the servers: {flaw}")
    return ConnectString(addresses, chroot)


def _address(part: str, text: str) -> Address:
    match = _HOST.fullmatch(part)
    if match is None:
        raise ConfigError(f"{text!r}: {part!r} is not HOST:PORT (an IPv6 address stands in brackets)")
    port = int(match["port"] or PORT)
    if not 0 < port < 65536:
        raise ConfigError(f"{text!r}: {port} is not a port; use 1 to 65535")
    return Address(match["ipv6"] or match["host"], port)
