"""Finds out whether the HTTP port gives strangers access to znodes, perhaps without the operator knowing.

ZooKeeper's AdminServer has no API for znodes, so operators often open its port for health probes, and guard only the
client port.
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from typing import Final

from zkstore.net.listeners import ClientAuth
from zkstore.net.local_sockets import is_loopback
from zkstore.server.config.config import Config

# Requiring these keeps nobody out: digest accepts any name and password, and every caller has an address.
_SCHEMES_FOR_ANYBODY: Final = frozenset({"digest", "ip"})


def clients_need_certificate(config: Config) -> bool:
    """Return whether no client gets in without a certificate."""
    return config.client_port is None and config.tls_client_auth is ClientAuth.NEED


def exposes_znodes(config: Config, required_schemes: Set[str], addresses: Iterable[str]) -> bool:
    """Return whether strangers on other machines can reach znodes over HTTP at these addresses.

    The result is False if the operator has set `admin_znodes_need_login` explicitly, to either value.
    """
    if config.admin_znodes_need_login is not None or all(map(is_loopback, addresses)):
        return False
    if clients_need_certificate(config) or (config.admin_force_https and config.admin_needs_client_auth):
        return False
    return not required_schemes or not required_schemes.isdisjoint(_SCHEMES_FOR_ANYBODY)
