"""`EnsembleConfig`: this server's id, its peers, and how they connect to each other."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from zkstore.common import decoding
from zkstore.consensus import wildcard_hosts
from zkstore.consensus.membership import WILDCARDS, Membership, ServerLine
from zkstore.errors import ConfigError
from zkstore.net.listeners import Encryption
from zkstore.server.config.ensemble_settings import EnsembleSettings
from zkstore.server.config.value_parsers import ensemble_secrets
lazy from zkstore.net.peers import authentication
lazy from zkstore.net.tls import certificates

if TYPE_CHECKING:  # A dataclass would resolve a lazy import that names the type of a field.
    from zkstore.net.peers.authentication import EnsembleSecret
    from zkstore.net.tls.certificates import TlsSettings

_ALL_INTERFACES: Final = "0.0.0.0"


@dataclass(frozen=True, slots=True)
class EnsembleConfig:
    """The part of a `Config` that only a member of an ensemble has, derived from its settings and server.N lines.

    Attributes:
        membership: the members that a new data directory starts with, at version 0. A reconfig in the log overrides it.
        settings: the values that the user has set. The other attributes are derived from them.
        config_file: the zoo.cfg to update after a reconfig. None if reconfig is off or the lines come from elsewhere.
        is_founder: whether an ensemble may begin with this server's empty data directory.
        listens_everywhere: listen for peers on all interfaces, regardless of this server's own line.
        encryption: what the peer port accepts. It is EITHER while an ensemble migrates to TLS.
        dials_tls: whether outgoing connections to peers use TLS.
        secret: the shared secret with which peers authenticate, if there is one.
        is_apaches: the peers are Apache ZooKeeper servers, which this server observes or follows.
        successor: the ensemble that will take over from the Apache servers, as this server's server.N lines describe
            it. None if this server only observes.
        login: the user and password for Apache servers that require SASL.
    """

    server_id: int
    membership: Membership
    settings: EnsembleSettings = field(default_factory=EnsembleSettings, repr=False, compare=False)
    config_file: Path | None = None
    is_founder: bool = True
    listens_everywhere: bool = False
    encryption: Encryption = Encryption.NONE
    dials_tls: bool = False
    tls: TlsSettings | None = None
    secret: EnsembleSecret | None = field(default=None, repr=False)
    is_apaches: bool = False
    successor: EnsembleConfig | None = None
    login: tuple[str, str] | None = field(default=None, repr=False)

    @property
    def me(self) -> ServerLine:
        """This server's entry in the configured membership."""
        return self.membership.by_id[self.server_id]

    @property
    def others(self) -> list[ServerLine]:
        """The other servers in the configured membership."""
        return [member for member in self.membership.members if member.server_id != self.server_id]

    @property
    def other_hosts(self) -> list[str]:
        """The hosts of the other servers."""
        return [address.host for member in self.others for address in member.addresses]

    def with_config_file(self, path: Path | None) -> EnsembleConfig:
        """Return a copy with `path` as the `config_file` of the ensemble that this server's own lines describe."""
        if self.successor is not None:
            return replace(self, successor=replace(self.successor, config_file=path))
        return replace(self, config_file=path)

    def listen_addresses(self, me: ServerLine) -> list[tuple[str, int]]:
        """Return the hosts and ports on which to listen for peers. `me` is this server's line after any reconfig.

        When listening on all interfaces, addresses that differ only by host count as one. If the line in this server's
        settings has no routable address, the server listens on the ports of both that line and `me`, because a proxy or
        NAT may map one to the other.
        """
        is_unroutable = self.lacks_routable_address
        is_everywhere = is_unroutable or self.listens_everywhere
        addresses = (*me.addresses, *self.me.addresses) if is_unroutable else me.addresses
        return sorted({(_ALL_INTERFACES if is_everywhere else each.host, each.peer_port) for each in addresses})

    @property
    def authenticates_peers(self) -> bool:
        """Whether every peer must authenticate, with a certificate or with the ensemble secret."""
        return self.encryption is Encryption.TLS or (self.secret is not None and not self.secret.is_optional)

    @property
    def own_ports(self) -> set[int]:
        """The peer ports of this server's own line."""
        return {address.peer_port for address in self.me.addresses}

    @property
    def lacks_routable_address(self) -> bool:
        """Whether this server's own line lacks an address at which its peers can reach it."""
        return wildcard_hosts.lacks_routable_address(self.membership, self.server_id)


def build(membership: Membership, server_id: int, settings: EnsembleSettings) -> EnsembleConfig:
    """Combine the members and the settings. Raises ConfigError."""
    own_line = membership.by_id[server_id]
    encryption = Encryption.NONE
    dials_tls = settings.quorum_tls
    if settings.quorum_port_unification:
        encryption = Encryption.EITHER
    elif dials_tls:
        encryption = Encryption.TLS

    return EnsembleConfig(
        settings=settings,
        server_id=server_id,
        membership=wildcard_hosts.on_one_machine(membership),
        is_founder=settings.founders is None or server_id in settings.founders or bool(settings.observe),
        listens_everywhere=settings.quorum_listens_everywhere or _names_all_interfaces(own_line),
        encryption=encryption,
        dials_tls=dials_tls,
        tls=None if encryption is Encryption.NONE else tls_settings(settings),
        secret=_secret(settings),
        is_apaches=bool(settings.observe),
        login=_login(settings),
    )


def _names_all_interfaces(line: ServerLine) -> bool:
    return any(address.host in WILDCARDS for address in line.addresses)


def _secret(settings: EnsembleSettings) -> EnsembleSecret | None:
    secrets = settings.ensemble_secret
    path = settings.ensemble_secret_file
    is_optional = settings.ensemble_secret_optional
    if path is not None:
        if secrets is not None:
            raise ConfigError(
                "zkstore.ensembleSecret and zkstore.ensembleSecretFile are both given; keep only the one that has the"
                " ensemble's secret"
            )
        secrets = _read_secrets(path)

    if secrets is None:
        if is_optional:
            raise ConfigError(
                "zkstore.ensembleSecretOptional=true needs a secret: give zkstore.ensembleSecret or "
                "zkstore.ensembleSecretFile, too"
            )
        return None
    return authentication.EnsembleSecret(secrets, is_optional)


def _login(settings: EnsembleSettings) -> tuple[str, str] | None:
    user, password = settings.observe_user, settings.observe_password
    if (user is None) is not (password is None):  # Only one of the two is set.
        raise ConfigError("zkstore.observeUser and zkstore.observePassword belong together; give both or none")
    return None if user is None else (user, str(password))


def _read_secrets(path: Path) -> tuple[str, ...]:
    label = f"zkstore.ensembleSecretFile={path}"
    try:
        text = decoding.read(path)
        if not decoding.is_valid(text):
            raise ConfigError(f"{label}: it is not UTF-8 text; write the secret as text")
        return ensemble_secrets(text)
    except ValueError as error:
        raise ConfigError(f"{label}: write into it {error}") from None
    except OSError as error:
        raise ConfigError(f"{label}: {decoding.why_unreadable(path, error)}") from None


def tls_settings(settings: EnsembleSettings) -> TlsSettings:
    """Return the settings for mutual TLS between servers. Raises ConfigError."""
    if settings.quorum_tls_certificate_file is None:
        raise _missing_store(certificates.PEER_SETTING_NAMES.key_store, "--quorum-tls-certificate-file")
    if settings.quorum_tls_ca_file is None:
        raise _missing_store(certificates.PEER_SETTING_NAMES.trust_store, "--quorum-tls-ca-file")

    versions = settings.quorum_tls_protocols or settings.quorum_tls_protocol
    checks_names = settings.quorum_tls_checks_names
    tls = certificates.TlsSettings(
        certificate_file=settings.quorum_tls_certificate_file,
        key_file=settings.quorum_tls_key_file,
        key_password=settings.quorum_tls_key_password,
        key_password_file=settings.quorum_tls_key_password_file,
        ca_file=settings.quorum_tls_ca_file,
        ca_password=settings.quorum_tls_ca_password,
        ca_password_file=settings.quorum_tls_ca_password_file,
        crl_file=settings.quorum_tls_crl_file,
        ciphers=settings.quorum_tls_ciphers,
        checks_names=checks_names,
        checks_callers=checks_names and settings.quorum_tls_checks_callers,
        names=certificates.PEER_SETTING_NAMES,
    )
    return tls if versions is None else replace(tls, versions=versions)


def _missing_store(key: str, flag: str) -> ConfigError:
    return ConfigError(
        f"sslQuorum and portUnification need {key} ({flag}): name a PEM file, or give neither of them to let servers"
        " talk without TLS"
    )


def membership_warnings(membership: Membership, server_id: int) -> list[str]:
    """Return warnings about the hosts and the number of voters."""
    return [*_host_warnings(membership, server_id), *_voter_count_warnings(membership)]


def _host_warnings(membership: Membership, server_id: int) -> list[str]:
    """Return a warning for each peer whose only host is a wildcard, which cannot be dialled."""
    named = wildcard_hosts.on_one_machine(membership)
    return [
        f"server.{member.server_id} gives 0.0.0.0 as its host, which cannot be dialled: this server waits for "
        "its calls. Write its name or address"
        for member in named.members
        if member.server_id != server_id and all(address.host in WILDCARDS for address in member.addresses)
    ]


def _voter_count_warnings(membership: Membership) -> list[str]:
    voters = len(membership.voters)
    if membership.groups or voters % 2:
        return []
    if voters == 2:
        return ["two voters tolerate no failure; make it three"]
    return [f"{voters} voters tolerate as few failures as {voters - 1} would, {voters // 2 - 1}; make the number odd"]
