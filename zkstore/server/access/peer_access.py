"""Decides which servers may connect to the peer port, and warns at startup if unknown peers could join."""

import logging
from collections.abc import Sequence
from ipaddress import ip_address
from typing import Final

from zkstore.consensus.membership import host_and_port
from zkstore.net.listeners import Encryption, Listener
from zkstore.server.config.ensemble_config import EnsembleConfig

logger = logging.getLogger(__name__)

_NO_SECRET: Final = (
    "anybody who reaches the port for other servers (%s) can join as a server, and read and write everything. Give all"
    " servers one secret (zkstore.ensembleSecretFile; zkstore.ensembleSecretOptional=true lets you do so one by one),"
    " or certificates (sslQuorum=true), or have a firewall let in the other servers only"
)
_NO_SECRET_WITH_TLS: Final = (
    "anybody who has a certificate from the servers' authority and reaches the port for other servers (%s) can join as"
    " a server, and read and write everything. Give all servers one secret (zkstore.ensembleSecretFile;"
    " zkstore.ensembleSecretOptional=true lets you do so one by one), or have an authority that issues certificates"
    " for these servers only"
)
_OPTIONAL_SECRET: Final = (
    "zkstore.ensembleSecretOptional=true: servers are let in without the ensemble's secret, too, so anybody who reaches"
    " the port for other servers (%s) can join as a server, and read and write everything. Remove the setting once all"
    " servers have the secret"
)
_OPTIONAL_SECRET_WITH_TLS: Final = (
    "zkstore.ensembleSecretOptional=true: servers are let in without the ensemble's secret, too, so anybody who has a"
    " certificate from the servers' authority and reaches the port for other servers (%s) can join as a server, and"
    " read and write everything. Remove the setting once all servers have the secret"
)


def admits_non_members(config: EnsembleConfig, *, reconfig_enabled: bool) -> bool:
    """Return whether servers outside this one's server lines may connect, to sync before they become members.

    If host names in certificates are all that identifies a member, non-members may connect only when reconfig is
    enabled. In every other setup, refusing them would gain nothing. If the ensemble's secret is required, a non-member
    has proved that it knows the secret. If neither a secret nor a host name is checked, it could claim a member's id.
    """
    has_proof = config.secret is not None and not config.secret.is_optional
    relies_on_names = config.encryption is Encryption.TLS and config.tls is not None and config.tls.checks_callers
    return reconfig_enabled or has_proof or not relies_on_names


def warn_if_open(config: EnsembleConfig, listeners: Sequence[Listener], *, admits_non_members: bool = False) -> None:
    """Log a warning if unknown peers could join. `admits_non_members` says whether non-members may connect."""
    places = [listener.address for listener in listeners]
    where = " and ".join(host_and_port(*place) for place in places)
    is_reachable_remotely = not all(ip_address(host.partition("%")[0]).is_loopback for host, _ in places)

    has_tls = config.encryption is Encryption.TLS
    is_open = not has_tls or admits_non_members or config.tls is None or not config.tls.checks_callers

    if config.secret is None and is_open and is_reachable_remotely:
        logger.warning(_NO_SECRET_WITH_TLS if has_tls else _NO_SECRET, where)
    elif config.secret is not None and config.secret.is_optional:
        logger.warning(_OPTIONAL_SECRET_WITH_TLS if has_tls else _OPTIONAL_SECRET, where)
