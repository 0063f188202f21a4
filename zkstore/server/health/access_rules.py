"""Compares the members' access rules, to find a server that has missed a revocation or a new password.

Such a server shows no other fault.

Members send each other fingerprints of their rules. A fingerprint could confirm a guessed password, so callers learn
only which servers differ.
"""

import hashlib
from collections.abc import Mapping

from zkstore.net.listeners import ClientAuth
from zkstore.server.access.authentication import Authentication
from zkstore.server.config.config import Config
from zkstore.server.health.kinds import AccessRule


def fingerprints(config: Config, auth: Authentication) -> dict[str, str]:
    """Return a fingerprint of each rule in force.

    Servers of different releases compare these. So if you change what goes into a fingerprint, rename its rule.
    """
    has_only_tls = config.client_port is None and config.tls_client_auth is ClientAuth.NEED
    secret = None if config.ensemble is None else config.ensemble.secret
    sasl = auth.sasl
    rules: dict[AccessRule, object] = {
        AccessRule.SUPER: (config.super_digest, config.x509_super_user, sorted(config.sasl_super_users)),
        AccessRule.USERS: None if sasl is None else (sorted(sasl.passwords.items()), sasl.by_kerberos is not None),
        AccessRule.LOGIN: (has_only_tls, sorted(auth.required_schemes)),
        AccessRule.ACL: (config.skip_acl, config.sasl_any_user, config.digest_enabled and config.digest_algorithm),
        AccessRule.SECRET: None if secret is None or secret.is_optional else sorted(set(secret.texts)),
    }
    if (clients := auth.certificates) is not None:
        rules |= {AccessRule.CA: clients.trust.authorities_hash, AccessRule.CRL: clients.trust.revoked_hash}
    if (peers := auth.peer_certificates) is not None:
        rules |= {AccessRule.PEER_CA: peers.trust.authorities_hash, AccessRule.PEER_CRL: peers.trust.revoked_hash}
    return {rule.name: hashlib.sha256(ascii(value).encode()).hexdigest()[:8] for rule, value in rules.items()}


def differences(by_server: Mapping[int, Mapping[str, str]]) -> dict[str, list[list[int]]]:
    """For each rule whose `fingerprints` differ, return the groups of servers that agree."""
    groups: dict[str, dict[str, list[int]]] = {}
    for server_id, rules in sorted(by_server.items()):
        for rule, fingerprint in rules.items():
            groups.setdefault(rule, {}).setdefault(fingerprint, []).append(server_id)
    return {rule: list(found.values()) for rule, found in groups.items() if len(found) > 1}
