"""Maps the host in a server line to the local interfaces that the peer port listens on.

Normally these are the addresses that the host resolves to. The port listens on all interfaces in these cases:

    0.0.0.0             the operator asks for it
    an unknown name     a pod's name before the pod is ready, or a name that still points to the server's old machine
    a loopback address  Debian maps the machine's own name to loopback; this does not apply if all servers are local
"""

import logging
import socket
from collections.abc import Collection, Iterable
from ipaddress import ip_address
from typing import NamedTuple

from zkstore.consensus.dialling.hosts import is_name
from zkstore.consensus.membership import WILDCARDS
from zkstore.consensus.wildcard_hosts import is_routable
from zkstore.net.listeners import ALL_INTERFACES
from zkstore.net.resolver import RESOLVER, SocketAddress, ip_of, reason

logger = logging.getLogger(__name__)


class Interfaces(NamedTuple):
    """Addresses to listen on. If they differ from what the host resolves to, `explanation` says why."""

    addresses: tuple[str, ...]
    explanation: str = ""


def bind_addresses(places: Iterable[tuple[str, int]], others: Collection[str]) -> list[tuple[str, int]]:
    """Return the addresses to bind for the (host, port) pairs. A port binds all interfaces or specific ones."""
    by_port: dict[int, dict[str, None]] = {}
    for host, port in places:
        interfaces = interfaces_for(host, others)
        if interfaces.explanation:
            logger.info("%s: port %d is open for other servers at all interfaces", interfaces.explanation, port)
        by_port.setdefault(port, {}).update(dict.fromkeys(interfaces.addresses))

    bound: list[tuple[str, int]] = []
    for port, addresses in by_port.items():
        if ALL_INTERFACES in addresses:
            bound.append((ALL_INTERFACES, port))
        else:
            bound += [(address, port) for address in addresses]
    return bound


def for_clients(host: str, own: Collection[str], others: Collection[str]) -> str:
    """Return the address on which to listen for clients at `host`.

    `own` has the names by which the other servers know this server. If `host` is one of them, remote clients use it
    too, so it is resolved as for the peer port. Any other host is an interface that the operator chose, and is kept.
    """
    if host not in own or not is_routable(host):
        return host
    addresses = interfaces_for(host, others).addresses
    return next(filter(is_routable, addresses), addresses[0])


def interfaces_for(host: str, others: Iterable[str]) -> Interfaces:
    """Return the interfaces for `host`, given the other servers' hosts. A name's first look-up blocks."""
    if host in WILDCARDS:
        return Interfaces((ALL_INTERFACES,))
    try:
        addresses = RESOLVER.resolve(host, port=0)
    except OSError as error:
        return Interfaces((ALL_INTERFACES,), f"{host} is not known here yet ({reason(error)})")

    if all(map(_is_loopback, addresses)) and any(map(_is_remote, others)):
        return Interfaces(
            (ALL_INTERFACES,), f"{host} is {_host_of(addresses[0])} here, where servers on other machines cannot call"
        )
    here = [address for address in addresses if _is_here(address)]
    if not here and is_name(host):
        return Interfaces((ALL_INTERFACES,), f"{host} is {_host_of(addresses[0])}, which is no address of this machine")
    return Interfaces(tuple(map(ip_of, here or addresses)))


def are_looked_up(own: Collection[str], others: Collection[str]) -> bool:
    """Return whether the names needed to listen on the `own` hosts are all resolved. If not, start the look-ups."""
    is_local = any(not is_routable(ip) and ip not in WILDCARDS for host in own for ip in RESOLVER.hosts[host].ips)
    needed = [*own, *others] if is_local else own  # `interfaces_for` resolves the others only for a loopback address.
    missing = [host for host in needed if not RESOLVER.has_result(host)]
    RESOLVER.look_up(missing)
    return not missing


def is_this_machine(host: str) -> bool:
    """Return whether the host has an address of this machine. A name's first look-up blocks."""
    try:
        return any(map(_is_here, RESOLVER.resolve(host, port=0)))
    except OSError:
        return False


def _is_remote(host: str) -> bool:
    """Return whether the host appears to be on another machine."""
    if host in WILDCARDS:
        return False
    try:
        return not all(map(_is_loopback, RESOLVER.resolve(host, port=0)))
    except OSError:
        return True


def _is_loopback(address: SocketAddress) -> bool:
    return ip_address(_host_of(address).partition("%")[0]).is_loopback


def _host_of(address: SocketAddress) -> str:
    _, (host, *_) = address
    return str(host)


def _is_here(address: SocketAddress) -> bool:
    family, where = address
    with socket.socket(family, socket.SOCK_STREAM) as trying:
        try:
            trying.bind(where)
        except OSError:
            return False
    return True
