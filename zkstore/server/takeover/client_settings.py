"""The settings that clients depend on, and the rules for comparing a new server's values with an old server's."""

import hashlib
import operator
from collections.abc import Callable, Mapping
from enum import Enum
from typing import Any, Final

from zkstore.server.access.authentication import Authentication
from zkstore.server.config.config import Config
from zkstore.server.config.settings import BY_NAME

type Values = dict[str, Any]
"""One server's settings, in a form that JSON can hold. The keys are those of `AGREES`."""

USERS: Final = "java.security.auth.login.config"
SUPER_DIGEST: Final = "DigestAuthenticationProvider.superDigest"
SUPER_PASSWORD: Final = "SASLAuthenticationProvider.superPassword"
_FINGERPRINT_DIGITS: Final = 8


def _is_no_lower(old: int, new: int) -> bool:
    """Compare two limits, where 0 means no limit."""
    return new == 0 or 0 < old <= new


def _is_kept(old: object, new: object) -> bool:
    """Return whether the new server has the old value. If the old server had it off or unset, any value will do."""
    return not old or old == new


def _keeps_old_values(old: list[str], new: list[str]) -> bool:
    return set(old) <= set(new)


def _are_users_kept(old: Mapping[str, str], new: Mapping[str, str]) -> bool:
    return old.items() <= new.items()


AGREES: Final[Mapping[str, Callable[[Any, Any], bool]]] = {
    "maxClientCnxns": _is_no_lower,
    "maxCnxns": _is_no_lower,
    "jute.maxbuffer": _is_no_lower,
    "minSessionTimeout": operator.eq,
    "maxSessionTimeout": operator.eq,
    "localSessionsEnabled": operator.eq,
    "localSessionsUpgradingEnabled": _is_kept,
    "readonlymode.enabled": _is_kept,
    "extendedTypesEnabled": _is_kept,
    "reconfigEnabled": _is_kept,
    "enforceQuota": operator.eq,
    "clientPort": operator.eq,
    "secureClientPort": _is_kept,
    "client.portUnification": _is_kept,
    "ssl.clientAuth": _is_kept,
    "skipACL": operator.eq,
    "authProvider": _keeps_old_values,
    "enforce.auth.enabled": operator.eq,
    "enforce.auth.schemes": _is_kept,
    "sessionRequireClientSASLAuth": operator.eq,
    "allowSaslFailedClients": operator.eq,
    "letAnySaslUserDoX": operator.eq,
    "ensembleAuthName": _keeps_old_values,
    "DigestAuthenticationProvider.enabled": operator.eq,
    "DigestAuthenticationProvider.digestAlg": operator.eq,
    "X509AuthenticationProvider.superUser": _is_kept,
    "superUser": _keeps_old_values,
    "security.auth_to_local": operator.eq,
    "kerberos.removeHostFromPrincipal": operator.eq,
    "kerberos.removeRealmFromPrincipal": operator.eq,
    SUPER_DIGEST: _is_kept,
    SUPER_PASSWORD: _is_kept,
    USERS: _are_users_kept,
}
"""For each key of a zoo.cfg, a function of the old and the new value. It says whether clients will go on working."""


def of_server(config: Config, auth: Authentication) -> Values:
    """Return the values of a running zkstore server."""
    values = of_config(config)
    values["authProvider"] = sorted(auth.acl_schemes)
    if auth.sasl is not None:
        values[USERS] = users(auth.sasl.passwords, has_kerberos=auth.sasl.by_kerberos is not None)
    return values


def of_config(config: Config) -> Values:
    """Return the values, without the users of the JAAS file. Secrets are replaced by fingerprints."""
    values: Values = {key: _plain(getattr(config, BY_NAME[key].field)) for key in AGREES}
    for key in ("clientPort", "secureClientPort"):  # Only whether a port is open matters, not its number.
        values[key] = None if values[key] is None else "open"
    for key in (SUPER_DIGEST, SUPER_PASSWORD):
        values[key] = values[key] and _fingerprint(values[key])
    if not config.speaks_tls:
        values["ssl.clientAuth"] = None
    values[USERS] = {}
    return values


def users(passwords: Mapping[str, str], *, has_kerberos: bool) -> dict[str, str]:
    """Return the value for `USERS`."""
    logins = {f"user {name}": _fingerprint(f"{name}:{password}") for name, password in passwords.items()}
    if has_kerberos:
        logins["Kerberos"] = "on"
    return logins


def _plain(value: object) -> object:
    if isinstance(value, frozenset):
        return sorted(value)
    return value.value if isinstance(value, Enum) else value


def _fingerprint(secret: str) -> str:
    return hashlib.sha256(ascii(secret).encode()).hexdigest()[:_FINGERPRINT_DIGITS]
