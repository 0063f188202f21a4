"""Parses the connect string that all ZooKeeper clients use: `host:port,host:port/chroot`."""

import re
from typing import Final, NamedTuple

from zkstore.errors import ConfigError
from zkstore.model import paths

PORT: Final = 2181

# A URL scheme, such as "zk://", at the start or after a separator.
_SCHEME: Final = re.compile(r"(?:^|(?<=[,;\s]))([a-z][a-z0-9+]{0,20})://", re.IGNORECASE)
_SCHEMES: Final = ("zk", "zookeeper", "tcp")
_SEPARATORS: Final = re.compile(r"[,;\s]+")
# "zk1", "zk1:2181" or "[::1]:2181"
_HOST: Final = re.compile(r"(?:\[(?P<ipv6>[\w:.%-]+)\]|(?P<host>[\w.-]+))(?::(?P<port>[0-9]{1,9}))?")
# "zk2:2181" or "zk2:2181/app"
_WITH_PORT: Final = re.compile(r"[^/]+:[0-9]+(/.*)?")
# "user:password@" before the first slash
_USER_INFO: Final = re.compile("[^/]*@")


class Address(NamedTuple):
    """The host and port at which a server accepts clients.

    host, port = Address("zk1", 2181)
    """

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class ConnectString(NamedTuple):
    """A parsed connect string. `chroot` is "" or an absolute path without a trailing slash."""

    addresses: tuple[Address, ...]
    chroot: str

    def __str__(self) -> str:
        return ",".join(map(str, self.addresses)) + self.chroot


def parse(text: str) -> ConnectString:
    """Parse a connect string. The default port is 2181. Raises ConfigError, which says what is wrong.

    Common variations are accepted: a `zk://` prefix, spaces or semicolons between servers, the same chroot after each
    server, a trailing comma or slash, and surrounding quotes left over from an env file.
    """
    bare = text.strip()
    if bare[:1] in ("'", '"') and bare[-1] == bare[0]:
        bare = bare[1:-1].strip()
    schemes = [scheme.lower() for scheme in _SCHEME.findall(bare)]
    bare = _SCHEME.sub("", bare).rstrip(",; \t\r\n")
    if _USER_INFO.match(bare):  # The message must not repeat the password.
        raise ConfigError(
            "a connect string takes no user:password@ before its servers; pass the credentials separately"
        )
    for scheme in schemes:
        if scheme not in _SCHEMES:
            raise ConfigError(f"{text!r}: ZooKeeper's protocol is not {scheme}://; give HOST:PORT of the client port")
    if schemes and "?" in bare:
        raise ConfigError(f"{text!r}: a connect string takes no options after '?'")

    servers, chroot = _split(bare, text)
    addresses = tuple(_address(server, text) for server in servers if server)
    if not addresses:
        raise ConfigError(f"{text!r} names no server; give HOST:PORT, for example 127.0.0.1:2181")
    if chroot and (flaw := paths.invalid_reason(chroot.encode("utf-8", "surrogatepass"))):
        raise ConfigError(f"{text!r}: the chroot is not a valid path: {flaw}")
    return ConnectString(addresses, chroot)


def _split(bare: str, text: str) -> tuple[list[str], str]:
    """Return the servers and the chroot. `bare` has no quotes or scheme, and `text` is the original, for errors.

    Other clients treat everything after the first slash as the chroot, and so miss any server that follows it.
    """
    before, slash, path = bare.partition("/")
    servers = _SEPARATORS.split(before)
    first, *later = _SEPARATORS.split(path)

    # In "one:2181/app,two:2181/app", each server has the same chroot.
    later_chroots = [word.partition("/")[2] for word in later if "/" in word]
    chroots = {each.rstrip("/") for each in (first, *later_chroots)}
    is_repeated = bool(later) and len(chroots) == 1 and ("/" in later[-1] or chroots == {""})
    if is_repeated:
        return servers + [word.partition("/")[0] for word in later], f"/{first}".rstrip("/")

    # A znode's name may also contain commas and spaces, so later words count as servers only if they look like hosts.
    has_port_after_chroot = any(map(_WITH_PORT.fullmatch, later))
    # For example, "one:2181/app,two/other" or "one/app,two".
    has_host_after_chroot = "," in path and ("/" in later[-1] or ":" not in servers[-1])
    if has_port_after_chroot or has_host_after_chroot:
        raise ConfigError(
            f"{text!r}: servers follow the chroot /{first}. All servers share one chroot; "
            f"write it once, at the end: one:2181,two:2181/{first}"
        )
    return servers, (slash + path).rstrip("/")


def _address(part: str, text: str) -> Address:
    match = _HOST.fullmatch(part)
    if match is None or part.isdecimal():
        hint = " (put an IPv6 address in brackets: [::1]:2181)" if part.count(":") > 1 else ", as zk1:2181"
        raise ConfigError(f"{text!r}: {part!r} is not HOST:PORT{hint}")
    port = int(match["port"] or PORT)
    if not 0 < port < 65536:
        raise ConfigError(f"{text!r}: {port} is not a port; use 1 to 65535")
    if match["ipv6"] and match["ipv6"].count(":") == 1:
        raise ConfigError(f"{text!r}: brackets are only for an IPv6 address, and the port goes after them")
    return Address(match["ipv6"] or match["host"], port)
