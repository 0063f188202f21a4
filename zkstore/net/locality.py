"""Whether a caller counts as being on the server's machine: the one rule for the page, the HTTP commands, metrics and
takeovers.

A loopback address proves nothing, and neither does a socket's user: proxies, port-forwards and sidecars have both.

    OWNER      shows the server's token, which takes read access to its data directory; no log has it
    LOCAL      is curl or wget, run by the server's user or root: the kernel shows that it holds the other end
    STRANGER   everybody else

Anybody can call a program curl, so the name only tells it from a proxy. What counts is the user, who could read the
token anyway. Both proofs count only from a loopback address, and not where a proxy names itself.
"""

from __future__ import annotations

import hmac
import os
from collections.abc import Iterable, Mapping
from enum import IntEnum
from typing import Final

import trio

from zkstore.net import local_sockets

HOW_TO_PROVE: Final = (
    "on the server's machine, open the link that `zkstore link` prints, or add the header"
    ' "Authorization: Bearer $(zkstore link --token)"'
)

_PROXY_HEADERS: Final = ("forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip")
_DIRECT_CLIENTS: Final = ("curl", "wget")
_LOOKS: Final = 3
"""The kernel's table is read in pieces, and may skip a socket while others come and go."""


class Locality(IntEnum):
    """What a caller has proved. Each has the rights of the one before; the owner is also super."""

    STRANGER = 0
    LOCAL = 1
    OWNER = 2


def is_owner(token: str, shown: Iterable[str], address: str) -> bool:
    """Whether a caller at `address` has shown the server's token. A server without a token has no owner."""
    is_shown = any(hmac.compare_digest(each.encode(errors="replace"), token.encode()) for each in shown)
    return bool(token) and is_shown and local_sockets.is_loopback(address)


def names_a_proxy(headers: Mapping[str, str]) -> bool:
    """Whether the headers of a request say that a proxy has passed it on."""
    return any(name in headers for name in _PROXY_HEADERS)


async def over_http(
    token: str,
    shown: Iterable[str],
    headers: Mapping[str, str],
    peer: tuple[str, int],
    own_port: int,
    threads: trio.CapacityLimiter | None = None,
) -> Locality:
    """The locality of a request that has come from `peer` to `own_port`."""
    if names_a_proxy(headers) or not local_sockets.is_loopback(peer[0]):
        return Locality.STRANGER
    if is_owner(token, shown, peer[0]):
        return Locality.OWNER
    # The header proves nothing; it only spares browsers and scrapers the look into /proc.
    claims = headers.get("user-agent", "").lower().startswith(_DIRECT_CLIENTS)
    if claims and await trio.to_thread.run_sync(_is_direct, peer, own_port, limiter=threads):
        return Locality.LOCAL
    return Locality.STRANGER


def _is_direct(peer: tuple[str, int], own_port: int) -> bool:
    held = {
        name
        for program, process in local_sockets.processes()
        if program in _DIRECT_CLIENTS and local_sockets.runs_as(process, {0, os.geteuid()})
        for name in local_sockets.open_files(process)
    }
    for _ in range(_LOOKS if held else 0):
        ends = [end for end in local_sockets.tcp_sockets(peer[1]) if (end.host, end.remote_port) == (peer[0], own_port)]
        if ends:
            return all(end.name in held for end in ends)
    return False
