"""Handles `server.N` lines whose host is useless to other machines: the wildcard 0.0.0.0, or a loopback name.

Operators put such a host in a server's own line so that it listens on all interfaces. Each server then has different
lines. The peers know the server's real address from their own lines, and report it to that server.

In this module, `named` is the membership that a server's `server.N` lines name.
"""

from dataclasses import replace
from typing import Final

from zkstore.consensus.membership import WILDCARDS, Membership, PeerAddress, ServerLine, is_loopback, parse_member
from zkstore.errors import ConfigError

_LOOPBACK: Final = "127.0.0.1"


def is_routable(host: str) -> bool:
    """Return whether other machines could reach a server at this host."""
    return host not in WILDCARDS and not is_loopback(host)


def has_routable_address(line: ServerLine) -> bool:
    """Return whether the line has an address that other machines could reach."""
    return any(is_routable(address.host) for address in line.addresses)


def on_one_machine(named: Membership) -> Membership:
    """Replace wildcards with 127.0.0.1 if there are several members and none has a routable address."""
    if len(named.members) == 1 or any(map(has_routable_address, named.members)):
        return named
    for member in named.members:
        addresses = [
            address._replace(host=_LOOPBACK) if address.host in WILDCARDS else address for address in member.addresses
        ]
        named = with_addresses(named, member.server_id, tuple(addresses))
    return named


def lacks_routable_address(named: Membership, server_id: int) -> bool:
    """Return whether a server's line fails to say where servers on other machines reach it.

    That is so if it has a wildcard. A loopback address counts only if some line has a routable address, because
    otherwise all servers run on one machine.
    """
    line = named.by_id[server_id]
    if all(is_routable(address.host) for address in line.addresses):
        return False
    return any(address.host in WILDCARDS for address in line.addresses) or any(map(has_routable_address, named.members))


def with_addresses(named: Membership, server_id: int, addresses: tuple[PeerAddress, ...]) -> Membership:
    """Return the membership with one server's addresses replaced."""
    return replace(
        named,
        members=tuple(
            member._replace(addresses=tuple(sorted(set(addresses)))) if member.server_id == server_id else member
            for member in named.members
        ),
    )


def parse_addresses(text: str) -> tuple[PeerAddress, ...]:
    """Parse the addresses at which a peer says it reaches this server. Invalid or unroutable ones are dropped."""
    try:
        addresses = parse_member(0, text, "").addresses
    except ConfigError:
        return ()
    return tuple(address for address in addresses if is_routable(address.host))
