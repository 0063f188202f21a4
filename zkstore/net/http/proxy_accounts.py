"""Recognises a proxy on this machine by the system account that owns the other end of its connection.

A proxy that adds no header can send the same bytes as a local browser. But distributions run their web servers under
accounts of their own, which no person uses.

Source: Linux, sock_diag(7) and linux/inet_diag.h. Unlike /proc/net/tcp, it finds one socket without listing all.
"""

from __future__ import annotations

import ipaddress
import os
import socket
import struct
import sys
from functools import cache
from pathlib import Path
from typing import Final

_ACCOUNTS: Final = frozenset({"apache", "caddy", "envoy", "haproxy", "http", "nginx", "traefik", "www-data", "wwwrun"})
_SYSTEM_IDS: Final = range(1, 1000)
"""Only these ids are looked up, because other accounts may be in a directory service, which can block."""
_NOBODY: Final = 65534
"""nginx's account if its file names none. A user namespace shows all users outside it as this one."""

_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_NLM_F_REQUEST: Final = 1
_ANY: Final = 0xFFFF_FFFF  # As the states, and as both halves of the cookie.
_HEADER: Final = struct.Struct("=IHH8x")  # length, type, flags
_QUERY: Final = struct.Struct("=BB2xI4s16s16s4xII")  # family, protocol, states, ports, both hosts, cookie
_REPLY: Final = struct.Struct("=4xH74xI")  # type, user id
_REPLY_BYTES_MAX: Final = 1024


def owns(peer: tuple[str, int], own: tuple[str, int]) -> bool:
    """Return whether a web server's account, other than this server's own, owns the connection from `peer` to `own`."""
    user_id = _owner(peer, own)
    return user_id is not None and user_id != os.geteuid() and _is_web_servers(user_id)


def _owner(peer: tuple[str, int], own: tuple[str, int]) -> int | None:
    """Return the user id of the socket at `peer`, or None if the system does not tell."""
    if sys.platform != "linux":
        return None
    source, target = ipaddress.ip_address(peer[0]), ipaddress.ip_address(own[0])
    family = socket.AF_INET if source.version == 4 else socket.AF_INET6
    ports = struct.pack("!HH", peer[1], own[1])
    query = _QUERY.pack(family, socket.IPPROTO_TCP, _ANY, ports, source.packed, target.packed, _ANY, _ANY)
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
            kernel.send(_HEADER.pack(_HEADER.size + len(query), _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST) + query)
            kind, user_id = _REPLY.unpack_from(kernel.recv(_REPLY_BYTES_MAX, socket.MSG_DONTWAIT))
    except (OSError, struct.error):
        return None
    return user_id if kind == _SOCK_DIAG_BY_FAMILY else None


@cache
def _is_web_servers(user_id: int) -> bool:
    import pwd  # Windows lacks it.

    try:
        if user_id == _NOBODY:
            return Path("/proc/self/uid_map").read_text().split() == ["0", "0", "4294967295"]  # All ids are mapped.
        return user_id in _SYSTEM_IDS and pwd.getpwuid(user_id).pw_name in _ACCOUNTS
    except (KeyError, OSError):
        return False
