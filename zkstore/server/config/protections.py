"""Says which settings are protections, and stops the start if one of them would be lost.

A protection is a setting that decides who may connect, log in or pass an ACL. A protection is never ignored: it is
either applied, or overridden by a higher-ranking source, or the server refuses to start. The server also refuses to
start if it cannot read a file of settings.
"""

import re
from collections.abc import Collection, Iterable, Sequence
from typing import Final, NamedTuple

from zkstore.errors import ConfigError
from zkstore.net.listeners import ClientAuth
from zkstore.server.config import settings, unsupported_settings
from zkstore.server.config.config import Config
from zkstore.server.config.ensemble_settings import EnsembleSettings
from zkstore.server.config.sources import RawSetting
from zkstore.server.config.unsupported_settings import REFUSED
from zkstore.server.config.validation import describe, field_of

PREFIX: Final = "zookeeper."

_STRICTEST: Final[dict[str, object]] = {
    "require_sasl": True,
    "enforce_auth": True,
    "ensemble_proof": True,
    "quorum_tls": True,
    "quorum_tls_checks_names": True,
    "quorum_tls_checks_callers": True,
    "admin_force_https": True,
    "admin_needs_client_auth": True,
    "admin_znodes_need_login": True,
    "metrics_needs_client_auth": True,
    "close_root": True,
    "inherit_acl": True,
    "tls_client_auth": ClientAuth.NEED,
    "skip_acl": False,
    "allow_sasl_failed": False,
    "digest_enabled": False,
    "reconfig_enabled": False,
    "history_enabled": False,
    "port_unification": False,
    "quorum_port_unification": False,
    "quorum_listens_everywhere": False,
    "ensemble_secret_optional": False,
    "admin_enabled": False,
    "admin_snapshot_enabled": False,
    "admin_restore_enabled": False,
}
"""The protections that are switches, each with its most restrictive value."""

_GRANTS: Final = r".*super_|sasl_any_user|sasl_passwords|four_letter_words|kerberos_(rules|no_|realm)|admin_names"
"""Matches the names of the fields that give somebody more rights, such as `super_digest` and `kerberos_no_host`."""

_OTHERS: Final = r"auth_providers|kerberos_file|digest_algorithm|ensemble_names|admin_host|metrics_(host|ca_)"
"""Matches the remaining protections, beyond those of `settings.is_security_setting`."""
_CHECKS: Final = ("skip_acl", "tls_client_auth", "quorum_tls_checks_names", "quorum_tls_checks_callers")
"""The switches for checks that a server makes by default."""


class Unapplied(NamedTuple):
    """A protection that is written somewhere, but not applied. `message` says where, and what to do.

    It does no harm if another source sets `field`, if the `written` key and value apply anyway, or if it `needs_tls`
    and no port speaks TLS.
    """

    field: str | None
    message: str
    needs_tls: bool = False
    written: tuple[str, str] = ("", "")


def is_protection(key: str) -> bool:
    """Whether the setting with this key is a protection. zkstore need not support the setting."""
    key = key.removeprefix(PREFIX)
    setting = settings.find(key)
    if setting is None:
        row = unsupported_settings.find(key, is_member=True)
        return row is not None and (row.handling is REFUSED or key.endswith("RequireSasl"))
    is_listed = setting.field in _STRICTEST or re.match(f"{_GRANTS}|{_OTHERS}", setting.field) is not None
    return is_listed or settings.is_security_setting(setting)


def is_strictest(given: RawSetting) -> bool:
    """Whether `given` sets a switch to its most restrictive value."""
    field = field_of(given)
    return field in _STRICTEST and _parsed(given, field) == _STRICTEST[field]


def loosens(given: RawSetting) -> bool:
    """Whether `given` may admit somebody whom the server would refuse without it."""
    field = field_of(given)
    if field is None or not given.value or is_strictest(given):
        return False
    defaults = EnsembleSettings() if field in settings.ENSEMBLE_FIELDS else Config()
    is_default = _parsed(given, field) == getattr(defaults, field, None)
    return not is_default and (field in _STRICTEST or re.match(_GRANTS, field) is not None)


def require_applied(unapplied: Iterable[Unapplied], config: Config) -> None:
    """Raise ConfigError for the first of these protections, unless `config` makes it needless."""
    has_peer_tls = config.ensemble is not None and config.ensemble.tls is not None
    speaks_tls = config.speaks_tls or config.admin_speaks_tls or has_peer_tls or config.metrics_secure_port is not None
    for each in unapplied:
        if each.field in ("require_sasl", "enforce_auth") and _demands_known_user(config):
            continue
        if speaks_tls or not each.needs_tls:
            raise ConfigError(each.message)


def _demands_known_user(config: Config) -> bool:
    """Whether either way of demanding a login keeps strangers out. Anybody passes the schemes digest and ip."""
    schemes = config.enforce_auth_schemes
    return config.require_sasl or (config.enforce_auth and "sasl" in schemes and schemes <= {"sasl", "x509"})


def not_overridden(unapplied: Collection[Unapplied], others: Iterable[RawSetting]) -> list[Unapplied]:
    """Return the unapplied protections, except those whose field is set by one of the `others`."""
    fields = {field_of(given) for given in others} - {None}
    return [each for each in unapplied if each.field not in fields]


def require_exact_names(lines: Sequence[RawSetting], below: Sequence[RawSetting]) -> None:
    """Raise ConfigError if a line of a zoo.cfg switches a check off under a name that Apache ZooKeeper ignores.

    Such a line may have stood in the file for years without any effect. zkstore accepts more spellings than ZooKeeper,
    so the line would suddenly take effect. `below` are the settings of the sources that rank below the file.
    """
    demanded = {field_of(given) for given in (*below, *lines) if is_strictest(given)}
    last = {field: given for given in lines if (field := field_of(given)) in _STRICTEST}
    for field, given in last.items():
        key = settings.BY_NAME[field].key
        # Compare labels, because a label ends with the name as the user wrote it, as in "zoo.cfg:3: skipacl".
        # In `each.key`, the name may have been corrected when the file was read.
        exact = [each for each in lines if each.label.endswith((f": {key}", f": {field}"))]
        if is_strictest(given) or any(each.value == given.value for each in exact):
            continue
        # The misspelt line would override the strictest value that another line or source gives, or would switch off
        # a check that is on by default.
        if field in demanded or (field in _CHECKS and loosens(given)):
            raise ConfigError(
                f"{describe(given)}: Apache ZooKeeper ignores this name, but here it would switch a protection off;"
                f" remove it, or write {key} if you mean that"
            )


def _parsed(given: RawSetting, field: str) -> object:
    try:
        return settings.BY_NAME[field].parse(given.value)
    except ValueError:  # `validation` reports it.
        return given.value
