"""Validates the TLS, SASL and ACL scheme settings of a `Config`, and loads the files that they name."""

from __future__ import annotations

import logging
from typing import Final, NamedTuple
lazy from collections.abc import Callable

from zkstore.errors import ConfigError
from zkstore.model.acl import DEFAULT_SCHEMES
from zkstore.replica.sasl import SaslLogin, SaslSettings
from zkstore.server.config.config import Config
lazy from zkstore.net.tls.certificates import Certificates, TlsSettings
lazy from zkstore.server.access import kerberos
lazy from zkstore.server.access.sasl_users import SaslUsers

logger = logging.getLogger(__name__)

HOW_TO_LOG_IN: Final = (
    "SASL users log in by DIGEST-MD5; Java clients from 3.9.4 on need -Dzookeeper.fips-mode=false for that"
)
"""Shown wherever users are set up: without that option, those clients fail even with the right password."""

_SUPER: Final = "super"
_HOW_TO_ENABLE: Final = {
    "sasl": "name a users file with java.security.auth.login.config (--sasl-users-file)",
    "x509": "give secureClientPort and the certificates that it needs",
}


class Authentication(NamedTuple):
    """What the ports and the replica need to authenticate clients and servers.

    Attributes:
        certificates: None if clients do not use TLS.
        peer_certificates: None if the servers do not use TLS with each other.
        acl_schemes: the schemes that ACLs may use, besides `world` and `auth`.
        required_schemes: a client must first authenticate with one of these. If empty, none is required.
        sasl: None if SASL is off.
        users: the SASL users file, or None if there is none.
    """

    certificates: Certificates | None
    peer_certificates: Certificates | None
    acl_schemes: frozenset[str]
    required_schemes: frozenset[str]
    sasl: SaslSettings | None
    users: SaslUsers | None


def load(config: Config) -> Authentication:
    """Read the certificates and users that `config` names. Raises ConfigError."""
    fixed = dict(config.sasl_passwords)
    if config.sasl_super_password is not None:
        fixed[_SUPER] = config.sasl_super_password
    users = None
    if config.sasl_users_file is not None:
        users = SaslUsers(config.sasl_users_file, config.sasl_section, fixed)
    passwords = fixed if users is None else users.passwords

    sasl = None
    if passwords or users is not None:  # An empty users file may gain users on a reload.
        begin_kerberos = _kerberos(config, users)
        sasl = SaslSettings(passwords, config.sasl_super_users, config.allow_sasl_failed, begin_kerberos)
        if passwords or begin_kerberos is None:
            logger.info(HOW_TO_LOG_IN)

    schemes = DEFAULT_SCHEMES | config.auth_providers
    if not config.digest_enabled:
        schemes -= {"digest"}
    if config.speaks_tls:
        schemes |= {"x509"}
    if sasl is not None:
        schemes |= {"sasl"}
    return Authentication(*_certificates(config), schemes, _required_schemes(config, schemes), sasl, users)


def _kerberos(config: Config, users: SaslUsers | None) -> Callable[[], SaslLogin] | None:
    """Return a factory for Kerberos logins, or None if the users file names no server keys."""
    if users is None or users.keys is None:
        return None
    return kerberos.log_in_factory(users, config)


def _certificates(config: Config) -> tuple[Certificates | None, Certificates | None]:
    """Return the certificates for clients, and those for other servers."""
    peers = None if config.ensemble is None else config.ensemble.tls
    return (
        Certificates(tls_settings(config)) if config.speaks_tls else None,
        None if peers is None else Certificates(peers, dials=True),
    )


def tls_settings(config: Config) -> TlsSettings:
    """Return the TLS settings of the client port. Raises ConfigError."""
    if config.tls_certificate_file is None:
        raise ConfigError(
            "TLS needs ssl.keyStore.location (--tls-certificate-file): name a PEM file with the server's certificate "
            "and its private key. Remove secureClientPort and client.portUnification only if clients are to connect "
            "without encryption and without a certificate"
        )
    return TlsSettings(
        certificate_file=config.tls_certificate_file,
        key_file=config.tls_key_file,
        key_password=config.tls_key_password,
        key_password_file=config.tls_key_password_file,
        ca_file=config.tls_ca_file,
        ca_password=config.tls_ca_password,
        ca_password_file=config.tls_ca_password_file,
        crl_file=config.tls_crl_file,
        client_auth=config.tls_client_auth,
        versions=config.tls_protocols,
        ciphers=config.tls_ciphers,
    )


def _required_schemes(config: Config, schemes: frozenset[str]) -> frozenset[str]:
    if config.require_sasl:
        key = "sessionRequireClientSASLAuth=true"
        required = frozenset({"sasl"})
    elif config.enforce_auth:
        key = "enforce.auth.enabled=true"
        required = config.enforce_auth_schemes
        if not required:
            raise ConfigError(f"{key} needs enforce.auth.schemes: name at least one, for example sasl,x509")
    else:
        return frozenset()
    for scheme in sorted(required - schemes):
        how = _HOW_TO_ENABLE.get(scheme, f"this server has {', '.join(sorted(schemes))}; name one of these")
        raise ConfigError(f"{key}: no client can log in by the scheme {scheme}; {how}")
    return required
