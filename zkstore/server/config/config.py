"""`Config`, the immutable settings of a server, and `load`, which puts it together from flags, variables and a file.

The file is a zoo.cfg, or TOML if its name ends in `.toml`. In both, a setting goes by its zoo.cfg key or by its field.
"""

from __future__ import annotations

import random
import ssl
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from zkstore import limits
from zkstore.consensus.membership import WILDCARDS
from zkstore.errors import ConfigError
from zkstore.model.acl import DIGEST_ALGORITHM, digest_id
from zkstore.net.listeners import ClientAuth
from zkstore.replica.connection_throttle import BlueSettings, TokenBucket
from zkstore.replica.settings import RequestLimits
from zkstore.server.config import ensemble_config, observed_ensemble, precedence, server_lines, settings
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.config.judging import acted_on, overruled, parse, requires_proof, shown
from zkstore.server.config.observed_ensemble import ObservedVoter
from zkstore.server.config.server_lines import OwnPlace
from zkstore.server.config.setting_values import INT_MAX, TLS_VERSIONS
from zkstore.server.config.settings import DEFAULT_DATA_DIR, ENSEMBLE_FIELDS
from zkstore.server.config.sources import Given

if TYPE_CHECKING:
    from zkstore.net.tls.certificates import TlsSettings

_OF_METRICS_HTTPS: Final = frozenset(
    setting.field for setting in settings.SETTINGS if setting.key.startswith("metricsProvider.ssl.")
)
_ALWAYS_ANSWERED: Final = frozenset({"srvr"})


@dataclass(frozen=True, slots=True)
class Config:
    """Everything a server is told.

    Attributes:
        data_log_dir: where the log lives; None is in `data_dir`.
        client_port, secure_client_port: 0 picks a free one, None does not listen; the secure one speaks TLS.
        port_unification: TLS at `client_port`, too.
        tls_*: as `net.tls.certificates.TlsSettings`; read only where TLS is spoken.
        listen_backlog: None is the system's default.
        throttle_*, requests_max, request_wait_ms_max: see `ReplicaSettings`; 0 is no limit, freeze None no chance.
        connections_per_address_max, connections_max: 0 is no limit.
        memory_bytes_max: None is for the server to find out, from its cgroup or the machine.
        compiled: the C extension (`native`) is used if it is built.
        auth_providers: schemes for ACLs beyond those that are there by themselves; `ensemble` lets clients say which
            of `ensemble_names` they look for.
        enforce_auth, require_sasl: clients must prove an identity of `enforce_auth_schemes`, or of SASL.
        sasl_*: see `sasl_users`.
        kerberos_*: see `model.kerberos_names`; without a file the system's counts.
        digest_enabled: whether there is a scheme digest; `digest_algorithm` is hashlib's name of what makes its ids.
        super_digest: `user:base64(digest(user:password))` of the identity that passes every ACL; None is nobody.
        four_letter_words: those answered; `*` among them stands for all.
        metrics_*: the port that Prometheus scrapes; it is open if `metrics_enabled`, or if that is None and there is a
            port. `metrics_needs_client_auth` of None is true where there is a `metrics_ca_file`.
        audit_file: None is the server's log; a relative path begins in the data directory.
        admin_*: the HTTP port; a port of 0 picks a free one, and an interval of 0 is none.
        admin_quorum_tls: `ssl.quorum.*`, where the HTTP port shows that certificate because clients have none.
        admin_tls_protocols, admin_tls_ciphers: what HTTPS may use there; empty is as for the certificate's own port.
        ensemble: None is a standalone server.
    """

    data_dir: Path = DEFAULT_DATA_DIR
    data_log_dir: Path | None = None
    client_host: str = "0.0.0.0"
    client_port: int | None = settings.DEFAULT_CLIENT_PORT
    secure_client_host: str = "0.0.0.0"
    secure_client_port: int | None = None
    port_unification: bool = False
    tls_certificate_file: Path | None = None
    tls_key_file: Path | None = None
    tls_key_password: str | None = field(default=None, repr=False)
    tls_key_password_file: Path | None = None
    tls_ca_file: Path | None = None
    tls_ca_password: str | None = field(default=None, repr=False)
    tls_ca_password_file: Path | None = None
    tls_crl_file: Path | None = None
    tls_client_auth: ClientAuth = ClientAuth.NEED
    tls_protocols: frozenset[ssl.TLSVersion] = frozenset(TLS_VERSIONS.values())
    tls_ciphers: tuple[str, ...] = ()
    listen_backlog: int | None = None
    connections_per_address_max: int = limits.CONNECTIONS_PER_ADDRESS_MAX
    connections_max: int = 0
    handshake_timeout_ms: int = limits.HANDSHAKE_TIMEOUT_MS
    frame_bytes_max: int = limits.FRAME_BYTES_MAX
    outstanding_requests_max: int = limits.OUTSTANDING_REQUESTS_MAX
    tick_ms: int = limits.TICK_MS
    session_timeout_ms_min: int = limits.SESSION_TIMEOUT_TICKS_MIN * limits.TICK_MS
    session_timeout_ms_max: int = limits.SESSION_TIMEOUT_TICKS_MAX * limits.TICK_MS
    checkpoint_txns: int = limits.CHECKPOINT_TXNS
    snapshots_kept: int = settings.DEFAULT_SNAPSHOTS_KEPT
    history_bytes_max: int | None = None
    history_enabled: bool = False
    memory_bytes_max: int | None = None
    compiled: bool = True
    throttle_tokens: int = 0
    throttle_fill_ms: int = 1
    throttle_fill_count: int = 1
    throttle_freeze_ms: int | None = None
    throttle_drop_increase: float = 0.02
    throttle_drop_decrease: float = 0.002
    throttle_decrease_ratio: float = 0.0
    throttle_weighs: bool = False
    throttle_new_weight: int = 3
    throttle_renewed_weight: int = 2
    throttle_local_weight: int = 1
    requests_max: int = 0
    request_wait_ms_max: int = 0
    drop_stale_requests: bool = True
    check_request_age: bool = False
    container_check_ms: int = limits.CONTAINER_CHECK_MS
    container_reaps: int = limits.CONTAINER_REAPS_PER_MINUTE
    container_unused_ms: int = limits.CONTAINER_UNUSED_MS
    extended_types: bool = True
    enforce_quota: bool = False
    skip_acl: bool = False
    reconfig_enabled: bool = False
    local_sessions: bool = False
    local_sessions_upgrading: bool = False
    checks_acl_early: bool = False
    read_only_mode: bool = False
    digest_enabled: bool = True
    digest_algorithm: str = DIGEST_ALGORITHM
    super_digest: str | None = field(default=None, repr=False)
    x509_super_user: str | None = None
    auth_providers: frozenset[str] = frozenset()
    ensemble_names: frozenset[str] = frozenset()
    enforce_auth: bool = False
    enforce_auth_schemes: frozenset[str] = frozenset()
    require_sasl: bool = False
    sasl_users_file: Path | None = None
    sasl_section: str = "Server"
    sasl_super_users: frozenset[str] = frozenset()
    sasl_any_user: str | None = None
    sasl_super_password: str | None = field(default=None, repr=False)
    sasl_passwords: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    allow_sasl_failed: bool = False
    kerberos_file: Path | None = None
    kerberos_rules: str = "DEFAULT"
    kerberos_no_host: bool = False
    kerberos_no_realm: bool = False
    four_letter_words: frozenset[str] = _ALWAYS_ANSWERED
    log_level: str = "info"
    admin_enabled: bool = True
    admin_host: str = "127.0.0.1"
    admin_port: int = 8080
    admin_names: frozenset[str] = frozenset()
    admin_idle_timeout_ms: int = 30_000
    admin_command_url: str = "/commands"
    admin_port_unification: bool = False
    admin_force_https: bool = False
    admin_needs_client_auth: bool = False
    admin_quorum_tls: TlsSettings | None = None
    admin_tls_protocols: frozenset[ssl.TLSVersion] = frozenset()
    admin_tls_ciphers: tuple[str, ...] = ()
    admin_snapshot_enabled: bool = True
    admin_restore_enabled: bool = True
    admin_command_interval_ms: int = 300_000
    metrics_enabled: bool | None = None
    metrics_host: str = "0.0.0.0"
    metrics_port: int | None = None
    metrics_secure_port: int | None = None
    metrics_certificate_file: Path | None = None
    metrics_key_password: str | None = field(default=None, repr=False)
    metrics_ca_file: Path | None = None
    metrics_ca_password: str | None = field(default=None, repr=False)
    metrics_needs_client_auth: bool | None = None
    metrics_wants_client_auth: bool = True
    metrics_protocols: frozenset[ssl.TLSVersion] = frozenset(TLS_VERSIONS.values())
    metrics_ciphers: tuple[str, ...] = ()
    metrics_java_names: bool = True
    audit_enabled: bool = False
    audit_file: Path | None = Path("zookeeper_audit.log")
    ensemble: EnsembleConfig | None = None

    @property
    def speaks_tls(self) -> bool:
        """Whether TLS is spoken with clients of ZooKeeper's protocol."""
        return self.secure_client_port is not None or self.port_unification

    @property
    def admin_speaks_tls(self) -> bool:
        """Whether the HTTP port speaks HTTPS."""
        return self.admin_enabled and (self.admin_port_unification or self.admin_force_https)

    def other_setting_with_port(self, own: str, port: int) -> str:
        """The setting other than `own` that names `port`, defaults included; "" if there is none.

        The system only says that a port is taken, which would send people looking for another server.
        """
        has_metrics = self.metrics_enabled and self.metrics_port is None and self.metrics_secure_port is None
        ports = {
            "clientPort": self.client_port,
            "secureClientPort": self.secure_client_port,
            "admin.serverPort": self.admin_port if self.admin_enabled else None,
            "metricsProvider.httpPort": settings.DEFAULT_METRICS_PORT if has_metrics else self.metrics_port,
            "metricsProvider.httpsPort": self.metrics_secure_port,
        }
        return next((key for key, other in ports.items() if key != own and other == port), "")

    def connection_throttle(self) -> TokenBucket:
        """The bucket that sessions take their tokens from."""
        blue = None
        if self.throttle_freeze_ms is not None:
            blue = BlueSettings(
                random.random,
                self.throttle_freeze_ms,
                self.throttle_drop_increase,
                self.throttle_drop_decrease,
                self.throttle_decrease_ratio,
            )
        return TokenBucket(
            self.throttle_tokens,
            self.throttle_fill_ms,
            self.throttle_fill_count,
            new_weight=self.throttle_new_weight if self.throttle_weighs else 1,
            renewed_weight=self.throttle_renewed_weight if self.throttle_weighs else 1,
            local_weight=self.throttle_local_weight if self.throttle_weighs else 1,
            blue=blue,
        )

    def request_limits(self) -> RequestLimits | None:
        """How many requests may be in progress; None is no limit."""
        if not self.requests_max:
            return None
        drops_stale = self.drop_stale_requests and self.check_request_age
        return RequestLimits(self.requests_max, self.request_wait_ms_max, drops_stale)


def load(config_path: Path | None, flags: Mapping[str, str], environ: Mapping[str, str]) -> tuple[Config, list[str]]:
    """The configuration, and the warnings for its author.

    Without `config_path` no file is read, except `$ZOO_CONF_DIR/zoo.cfg` where it exists. `flags` go by
    the fields of `Config`.

    Raises:
        ConfigError: a file that cannot be read, a value that makes no sense, or a setting that asks for
            protection or replication which this server would not give.
    """
    gathered = precedence.gather(config_path, flags, environ)
    default_dir = DEFAULT_DATA_DIR.absolute()
    warnings = [*gathered.notes, *precedence.use_image_data_dir(gathered, default_dir)]
    place = server_lines.take_member_lines(gathered.sources, warnings)
    winners: dict[str, Given] = {}
    settled: dict[str, Given] = {}
    for source in gathered.sources:
        by_field = acted_on(source.given, warnings, is_member=place is not None)
        if source.is_settled:
            warnings.extend(overruled(settled, by_field))
            settled.update(by_field)
        winners.update(by_field)
    if "data_dir" not in winners:
        warnings.extend(precedence.data_dir_advice(gathered, default_dir))
    if place is None:  # Files for a standalone server may set these to 0.
        winners = {name: given for name, given in winners.items() if name not in ("init_limit", "sync_limit")}
    elif (demand := requires_proof(given for source in gathered.sources for given in source.given)) is not None:
        winners["ensemble_proof"] = demand
    values = parse(winners, warnings)
    config = _with_admin_tls(_build(values, winners), values)
    if place is not None:
        config = _join(config, place, values, winners, warnings)
        is_zoo_cfg = (
            gathered.path is not None and place.source == str(gathered.path) and gathered.path.suffix.lower() != ".toml"
        )
        if config.reconfig_enabled and is_zoo_cfg and config.ensemble is not None:
            config = replace(config, ensemble=config.ensemble.in_file(gathered.path))
    elif values.get("peer_type") == "observer":
        raise ConfigError(
            f"{shown(winners['peer_type'])}: this server is standalone, so it cannot be an observer; "
            "name the servers of its ensemble by server.N lines"
        )
    elif values.get("standalone_enabled") is False:
        warnings.append(
            f"{shown(winners['standalone_enabled'])}: no server.N line names a server, so this one stands alone, and no"
            " other can join it"
        )
    warnings += [*_advice(config, winners), *_admin_advice(config, winners), *_metrics_advice(config, winners)]
    return config, warnings


# --- a member's part ------------------------------------------------------------------------------


def _join(
    config: Config,
    place: OwnPlace,
    values: Mapping[str, Any],
    winners: Mapping[str, Given],
    warnings: list[str],
) -> Config:
    """`config` with the part of a member. Raises ConfigError."""
    membership, server_id, where, _, followed = place
    ensemble = ensemble_config.build(membership, server_id, values)
    if followed:
        ensemble = replace(ensemble, is_apaches=False)
    if values.get("ensemble_proof") and not ensemble.has_proof:
        raise ConfigError(
            f"{shown(winners['ensemble_proof'])}: zkstore servers use a secret or certificates, not SASL; give "
            "zkstore.ensembleSecretFile or sslQuorum=true, too"
        )
    role = "participant" if ensemble.me.is_voter else "observer"
    if values.get("peer_type", role) != role:
        warnings.append(f"{shown(winners['peer_type'])}: the line server.{server_id} overrides it with {role}")
    if ensemble.tls is None:
        unused = next((given for name, given in winners.items() if name.startswith("quorum_tls_")), None)
        if unused is not None:
            warnings.append(f"{unused.label}: without sslQuorum=true nothing is encrypted between servers")
    if not ensemble.is_apaches:
        warnings.extend(f"{where}: {text}" for text in ensemble_config.advice(membership, server_id))
        hosts = {config.client_host, config.secure_client_host}
        if hosts & {*WILDCARDS, *(address.host for address in ensemble.me.addresses)}:
            warnings.extend(
                f"{where}: server.{server_id} uses port {port} both for other servers and for clients; give one"
                " of the two another port"
                for port in sorted(ensemble.own_ports & {config.client_port, config.secure_client_port})
            )
    if followed:
        ensemble = _following(ensemble, followed, values)
    return replace(config, ensemble=ensemble)


def _following(successor: EnsembleConfig, voters: Sequence[ObservedVoter], values: Mapping[str, Any]) -> EnsembleConfig:
    """This server's part in Apache's ensemble, until the `successor` takes over."""
    server_id = observed_ensemble.id_there(successor.server_id)
    there = ensemble_config.build(observed_ensemble.membership(voters, server_id), server_id, values)
    return replace(there, successor=successor)


# --- settings ---------------------------------------------------------------------------------------


def _advice(config: Config, winners: Mapping[str, Given]) -> Iterator[str]:
    """Warnings for settings that have no effect, or more effect than one would think."""
    of_tls = [each.field for each in settings.SETTINGS if each.field.startswith("tls_") and each.field in winners]
    if of_tls and not (config.speaks_tls or config.admin_speaks_tls):
        yield f"{winners[of_tls[0]].label}: there is no secureClientPort, so nothing is encrypted"
    if "request_wait_ms_max" in winners and not config.requests_max:
        yield f"{winners['request_wait_ms_max'].label}: without request_throttle_max_requests no request waits"
    if config.local_sessions and config.ensemble is None:
        yield f"{shown(winners['local_sessions'])}: a standalone server has no local sessions"
    elif config.local_sessions_upgrading and not config.local_sessions:
        yield f"{shown(winners['local_sessions_upgrading'])}: without localSessionsEnabled=true no session is local"
    if config.read_only_mode and config.ensemble is not None and not config.local_sessions:
        yield (
            f"{shown(winners['read_only_mode'])}: without localSessionsEnabled=true a server that has no leader opens "
            "no sessions, and so serves nobody"
        )
    if config.require_sasl and not (config.sasl_users_file or config.sasl_super_password or config.sasl_passwords):
        yield (
            f"{shown(winners['require_sasl'])}: without java.security.auth.login.config nobody can log in, and every"
            " request is refused"
        )
    if config.super_digest is not None and not _fits(config.super_digest, config.digest_algorithm):
        yield (
            f"{winners['super_digest'].label}: another algorithm than this server's made this digest, so nobody can log"
            " in with it; make it again by `zkstore digest super --config FILE`"
        )
    if config.skip_acl:
        yield f"{winners['skip_acl'].label}={winners['skip_acl'].value}: ACLs are not checked"


def _fits(digest: str, algorithm: str) -> bool:
    """Whether `algorithm` makes digests of that length."""
    return len(digest.partition(":")[2]) == len(digest_id(b"", algorithm).partition(":")[2])


def _admin_advice(config: Config, winners: Mapping[str, Given]) -> Iterator[str]:
    """Warnings where the HTTP port lets in more people than its settings suggest."""
    if config.admin_enabled and config.admin_needs_client_auth and not config.admin_force_https:
        demand = shown(winners["admin_needs_client_auth"])
        yield f"{demand}: plain HTTP is answered without a certificate; admin.forceHttps=true ends that"
    if not config.admin_speaks_tls or config.speaks_tls:
        return
    if (
        "tls_client_auth" in winners
        and config.tls_client_auth is ClientAuth.NEED
        and not config.admin_needs_client_auth
    ):
        yield f"{shown(winners['tls_client_auth'])}: it does not hold for the HTTP port; give admin.needClientAuth=true"
    if config.tls_certificate_file is None:
        for name in sorted({"tls_ca_file", "tls_crl_file"} & winners.keys()):
            yield f"{winners[name].label}: without ssl.keyStore.location the HTTP port uses ssl.quorum.* instead"


def _metrics_advice(config: Config, winners: Mapping[str, Given]) -> Iterator[str]:
    """Warnings where the port for Prometheus lets in more people than its settings suggest."""
    if config.metrics_secure_port is None:
        if unused := next((given for name, given in winners.items() if name in _OF_METRICS_HTTPS), None):
            yield f"{unused.label}: there is no metricsProvider.httpsPort, so metrics are not encrypted"
    elif config.metrics_ca_file is None:
        if config.metrics_needs_client_auth is None:
            yield (
                f"{shown(winners['metrics_secure_port'])}: without metricsProvider.ssl.trustStore.location no scraper"
                " is asked for a certificate; name a trust store, or give metricsProvider.ssl.need.client.auth=false"
            )
        elif config.metrics_wants_client_auth and "metrics_wants_client_auth" in winners:
            wish = shown(winners["metrics_wants_client_auth"])
            yield f"{wish}: without metricsProvider.ssl.trustStore.location no scraper is asked for a certificate"
    elif config.metrics_needs_client_auth is not False and config.metrics_port is not None:
        yield (
            f"{shown(winners['metrics_port'])}: plain HTTP gives the metrics without a certificate; remove the setting"
            " to have HTTPS alone"
        )


def _with_admin_tls(config: Config, values: Mapping[str, Any]) -> Config:
    """ZooKeeper's HTTP port goes by `ssl.quorum.*`, even on a server alone. Here `ssl.*` comes first where it is given.

    Raises ConfigError.
    """
    if not config.admin_speaks_tls:
        return config
    has_own = config.tls_certificate_file is not None
    if has_own and config.admin_needs_client_auth and config.tls_ca_file is None:
        raise ConfigError(
            "admin.needClientAuth=true needs ssl.trustStore.location: name a file with the authorities that"
            " issue clients' certificates"
        )
    if not has_own and {"quorum_tls_certificate_file", "quorum_tls_ca_file"} <= values.keys():
        config = replace(config, admin_quorum_tls=ensemble_config.tls_settings(values))
    # The settings that belong to the certificate come first; the other port's fill in what they leave open.
    prefixes = ("tls_", "quorum_tls_") if has_own else ("quorum_tls_", "tls_")
    protocols = (values.get(prefix + name) for prefix in prefixes for name in ("protocols", "protocol"))
    ciphers = (values.get(f"{prefix}ciphers") for prefix in prefixes)
    return replace(
        config,
        admin_tls_protocols=next(filter(None, protocols), frozenset()),
        admin_tls_ciphers=next(filter(None, ciphers), ()),
    )


def _build(parsed: Mapping[str, Any], winners: Mapping[str, Given]) -> Config:
    """The `Config` without its `ensemble`."""
    values = {name: value for name, value in parsed.items() if name not in ENSEMBLE_FIELDS}
    _settle_session_timeouts(values, winners)
    if values.get("secure_client_port") is not None:
        values.setdefault("client_port", None)  # A server that is only told of TLS has no plain port.
    elif "client_port" in values and values["client_port"] is None:
        raise ConfigError(f"{shown(winners['client_port'])}: clients need a port; give this one or secureClientPort")
    if "tls_protocol" in values:
        values.setdefault("tls_protocols", values.pop("tls_protocol"))
    words = values.get("four_letter_words", frozenset()) | _ALWAYS_ANSWERED
    if values.get("read_only_mode", False):
        words |= {"isro"}
    return replace(Config(), **{**values, "four_letter_words": words})


def _settle_session_timeouts(values: dict[str, Any], winners: Mapping[str, Given]) -> None:
    """Fill in the bounds that follow from the tick, and refuse bounds that let no timeout through."""
    shortest, longest = settings.session_timeouts(values.get("tick_ms", limits.TICK_MS))
    if values.get("session_timeout_ms_min") is None:
        values["session_timeout_ms_min"] = shortest
    if values.get("session_timeout_ms_max") is None:
        values["session_timeout_ms_max"] = longest
    low, high = values["session_timeout_ms_min"], values["session_timeout_ms_max"]
    if high > INT_MAX:
        label, tick_ms = winners["tick_ms"].label, values["tick_ms"]
        raise ConfigError(f"{label}={tick_ms}: sessions of {high} ms are too long for clients; give a shorter tick")
    if low > high:
        given = winners.get("session_timeout_ms_min") or winners["session_timeout_ms_max"]
        raise ConfigError(
            f"{given.label}={given.value}: the shortest session timeout ({low} ms) is above the longest ({high} ms); "
            "give minSessionTimeout and maxSessionTimeout so that the first is not above the second"
        )
