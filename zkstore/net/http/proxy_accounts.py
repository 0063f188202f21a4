"""Recognises a proxy on this machine by the system account that owns the other end of its connection.

A proxy that adds no header can send the same bytes as a local browser. But distributions run their web servers under
accounts of their own, which no person uses.
"""

from __future__ import annotations

import os
from functools import cache
from typing import Final
lazy import pwd  # Windows lacks it.

from zkstore.common import system

_ACCOUNTS: Final = frozenset({"apache", "caddy", "envoy", "haproxy", "http", "nginx", "traefik", "www-data", "wwwrun"})
_SYSTEM_IDS: Final = range(1, 1000)
"""Only these ids are looked up, because other accounts may be in a directory service, which can block."""
_NOBODY: Final = 65534
"""nginx's account if its file names none. A user namespace shows all users outside it as this one."""
_ALL_IDS_MAPPED: Final = ["0", "0", "4294967295"]


def owns(peer: tuple[str, int], own: tuple[str, int]) -> bool:
    """Return whether a web server's account, other than this server's own, owns the connection from `peer` to `own`."""
    user_id = system.user_of_socket(peer, own)
    return user_id is not None and user_id != os.geteuid() and _is_web_servers(user_id)


@cache
def _is_web_servers(user_id: int) -> bool:
    try:
        if user_id == _NOBODY:
            return (system.OWN_PROCESS / "uid_map").read_text().split() == _ALL_IDS_MAPPED
        return user_id in _SYSTEM_IDS and pwd.getpwuid(user_id).pw_name in _ACCOUNTS
    except KeyError, OSError:
        return False
