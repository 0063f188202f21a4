"""Warnings about combinations of settings that have no effect, or that protect less than they seem to."""

from collections.abc import Iterator, Mapping
from typing import Final

from zkstore.model.acl import digest_id
from zkstore.net.listeners import ClientAuth
from zkstore.server.config import settings
from zkstore.server.config.config import Config
from zkstore.server.config.sources import RawSetting
from zkstore.server.config.validation import describe

_METRICS_TLS_FIELDS: Final = frozenset(
    setting.field for setting in settings.SETTINGS if setting.key.startswith("metricsProvider.ssl.")
)


def warnings_for(config: Config, winners: Mapping[str, RawSetting]) -> list[str]:
    """Return the warnings for `config`. `winners` has the line, variable or flag that set each field."""
    checks = (_general_warnings, _session_warnings, _access_warnings, _admin_warnings, _metrics_warnings)
    return [warning for check in checks for warning in check(config, winners)]


def _general_warnings(config: Config, winners: Mapping[str, RawSetting]) -> Iterator[str]:
    """Yield warnings for TLS and throttling settings that have no effect."""
    of_tls = [each.field for each in settings.SETTINGS if each.field.startswith("tls_") and each.field in winners]
    if of_tls and not (config.speaks_tls or config.admin_speaks_tls):
        yield f"{winners[of_tls[0]].label}: there is no secureClientPort, so nothing is encrypted"
    if "request_wait_ms_max" in winners and not config.requests_max:
        yield f"{winners['request_wait_ms_max'].label}: without request_throttle_max_requests no request waits"


def _session_warnings(config: Config, winners: Mapping[str, RawSetting]) -> Iterator[str]:
    """Yield warnings about local sessions, and about the settings that need them."""
    if config.local_sessions and config.ensemble is None:
        yield f"{describe(winners['local_sessions'])}: a standalone server has no local sessions"
    elif config.local_sessions_upgrading and not config.local_sessions:
        yield f"{describe(winners['local_sessions_upgrading'])}: without localSessionsEnabled=true no session is local"
    if config.read_only_mode and config.ensemble is not None and not config.local_sessions:
        yield (
            f"{describe(winners['read_only_mode'])}: without localSessionsEnabled=true a server that"
            " has no leader opens no sessions, and so serves nobody"
        )


def _access_warnings(config: Config, winners: Mapping[str, RawSetting]) -> Iterator[str]:
    """Yield warnings if a login cannot succeed, or if ACLs are not checked."""
    has_sasl_users = config.sasl_users_file or config.sasl_super_password or config.sasl_passwords
    if config.require_sasl and not has_sasl_users:
        yield (
            f"{describe(winners['require_sasl'])}: without java.security.auth.login.config nobody can log in, and every"
            " request is refused"
        )
    elif "sasl" in config.auth_providers and not has_sasl_users:
        yield (
            f"{winners['auth_providers'].label}: without java.security.auth.login.config nobody can log in by SASL. If"
            " ZooKeeper got that option from a script such as zkEnv.sh, copy all -D options of its running process to"
            " SERVER_JVMFLAGS, because another one may demand a login"
        )
    if config.super_digest is not None and not _matches_algorithm(config.super_digest, config.digest_algorithm):
        yield (
            f"{winners['super_digest'].label}: this digest was not made with this server's algorithm, so nobody can log"
            " in with it; make it again by `zkstore digest super --config FILE`"
        )
    if config.skip_acl:
        yield f"{winners['skip_acl'].label}={winners['skip_acl'].value}: ACLs are not checked"


def _matches_algorithm(digest: str, algorithm: str) -> bool:
    """Whether `digest` has the length that `algorithm` produces."""
    return len(digest.partition(":")[2]) == len(digest_id(b"", algorithm).partition(":")[2])


def _admin_warnings(config: Config, winners: Mapping[str, RawSetting]) -> Iterator[str]:
    """Yield warnings if the HTTP port is less protected than its settings suggest."""
    if config.admin_enabled and config.admin_needs_client_auth and not config.admin_force_https:
        demand = describe(winners["admin_needs_client_auth"])
        yield f"{demand}: plain HTTP is answered without a certificate; admin.forceHttps=true prevents that"

    if not config.admin_speaks_tls or config.speaks_tls:
        return
    if (
        "tls_client_auth" in winners
        and config.tls_client_auth is ClientAuth.NEED
        and not config.admin_needs_client_auth
    ):
        yield (
            f"{describe(winners['tls_client_auth'])}: it does not hold for the HTTP port; give"
            " admin.needClientAuth=true"
        )
    if config.tls_certificate_file is None:
        for name in sorted({"tls_ca_file", "tls_crl_file"} & winners.keys()):
            yield f"{winners[name].label}: without ssl.keyStore.location the HTTP port uses ssl.quorum.* instead"


def _metrics_warnings(config: Config, winners: Mapping[str, RawSetting]) -> Iterator[str]:
    """Yield warnings if the metrics port is less protected than its settings suggest."""
    if config.metrics_secure_port is None:
        if unused := next((given for name, given in winners.items() if name in _METRICS_TLS_FIELDS), None):
            yield f"{unused.label}: there is no metricsProvider.httpsPort, so metrics are not encrypted"
    elif config.metrics_ca_file is None:
        if config.metrics_needs_client_auth is None:
            yield (
                f"{describe(winners['metrics_secure_port'])}: without"
                " metricsProvider.ssl.trustStore.location no scraper is asked for a certificate; name a trust store,"
                " or give metricsProvider.ssl.need.client.auth=false"
            )
        elif config.metrics_wants_client_auth and "metrics_wants_client_auth" in winners:
            wish = describe(winners["metrics_wants_client_auth"])
            yield f"{wish}: without metricsProvider.ssl.trustStore.location no scraper is asked for a certificate"
    elif config.metrics_needs_client_auth is not False and config.metrics_port is not None:
        yield (
            f"{describe(winners['metrics_port'])}: plain HTTP gives the metrics without a"
            " certificate; remove the setting to have HTTPS alone"
        )
