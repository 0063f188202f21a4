"""Validates each setting on its own: it is supported, ignored, warned about or refused. Also parses the values.

An unknown setting gets a warning that shows its line but not its value. It is refused if it looks like a security
setting.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple
lazy import difflib

from zkstore.errors import ConfigError
from zkstore.server.config import settings, sources, unsupported_settings, value_parsers
from zkstore.server.config.sources import RawSetting
from zkstore.server.config.unsupported_settings import OFF, Handling
from zkstore.server.config.value_parsers import directory, is_known_provider
from zkstore.settings.declaration import Setting
from zkstore.settings.plain import EMPTY, UNSET, Adjusted

logger = logging.getLogger(__name__)

_SIMILARITY_MIN: Final = 0.75
# Finds these words anywhere in a name, as in "enableTLS". The "auth" of "author" does not count.
_ABOUT_PROTECTION: Final = "(?i)tls|ssl|sasl|auth(?!or)"
# The families of keys that include passwords, such as ssl.* and DigestAuthenticationProvider.*.
_NEAR_SECRETS: Final = r"ssl\.|.*AuthenticationProvider\."
_ON: Final = ("true", "yes", "on", "1", "need", "required", "enabled")
_NO: Final = (*OFF, "off", "0", "f", "n")

_DEFAULT_IF_EMPTY: Final = frozenset(
    {"ssl.clientAuth", "ssl.keyStore.passwordPath", "ssl.trustStore.passwordPath"}
    | {"ssl.quorum.keyStore.passwordPath", "ssl.quorum.trustStore.passwordPath"}
    | {"DigestAuthenticationProvider.superDigest", "X509AuthenticationProvider.superUser"}
    | {"letAnySaslUserDoX", "admin.serverPort", "nio.sessionlessCnxnTimeout"}
    | {"znode.container.checkIntervalMs", "znode.container.maxPerMinute", "znode.container.maxNeverUsedIntervalMs"}
)
"""Templates often leave these settings empty, and Apache ZooKeeper then uses the default."""


def supported_settings(source: Iterable[RawSetting], warnings: list[str], *, is_member: bool) -> dict[str, RawSetting]:
    """Return the supported settings of `source` by field. The others are ignored, warned about or refused."""
    by_field: dict[str, RawSetting] = {}
    for written in source:
        given = written._replace(key=written.key.removeprefix("zookeeper."))  # JVM options have this prefix.
        setting = settings.find(given.key)
        if given.key.startswith("authProvider.") and not is_known_provider(given.value):
            setting = None  # A custom provider class.
        if setting is not None:
            before = by_field.get(setting.field)
            if setting.several and before is not None:
                given = given._replace(value=f"{before.value},{given.value}")
            by_field[setting.field] = given
            continue

        unsupported = unsupported_settings.find(given.key, is_member=is_member)
        if unsupported is None:
            warnings.append(_unknown_warning(given))
        elif given.value.lower() in unsupported.harmless:
            continue
        elif unsupported.handling is Handling.REFUSED:
            raise ConfigError(f"{describe(given)}: {unsupported.reason}")
        elif unsupported.handling is Handling.WARNED:
            warnings.append(f"{describe(given)}: {unsupported.reason}")
        else:
            logger.debug("%s is ignored: %s", given.label, unsupported.reason)
    return by_field


def field_of(given: RawSetting) -> str | None:
    """Return the name of the field that `given` sets, if any."""
    setting = settings.find(given.key.removeprefix("zookeeper."))
    return None if setting is None else setting.field


def peer_auth_requirement(source: Iterable[RawSetting]) -> RawSetting | None:
    """Return the `quorum.auth.*RequireSasl=true` setting that requires peers to authenticate, if there is one.

    It applies even without quorum.auth.enableSasl. Apache ZooKeeper refuses to start in that case, rather than accept
    any peer.
    """
    last = {given.key.removeprefix("zookeeper."): given for given in source}
    demands = (last.get(f"quorum.auth.{side}RequireSasl") for side in ("server", "learner"))
    return next((given for given in demands if given is not None and given.value.lower() not in _NO), None)


def is_known(key: str) -> bool:
    """Whether a setting, supported or not, has exactly this name.

    A glob in `unsupported_settings`, such as `log.*`, does not count, since it may match another program's key.
    """
    bare = key.removeprefix("zookeeper.")
    unsupported = unsupported_settings.find(bare, is_member=True)
    return settings.find(bare) is not None or (unsupported is not None and unsupported.pattern == bare)


def misspelling_of(key: str, source: Iterable[RawSetting]) -> RawSetting | None:
    """Return the first setting in `source` whose name resembles `key`, if any."""
    return next((given for given in source if given.value and _suggest(given).setting is settings.BY_NAME[key]), None)


def override_warnings(settled: Mapping[str, RawSetting], higher: Mapping[str, RawSetting]) -> list[str]:
    """Return a warning for each value in `settled` that the `higher` source overrides with a different one."""
    return [
        f"{describe(settled[name])}: {describe(given)} overrides it"
        for name, given in higher.items()
        if name in settled and settled[name].value != given.value
    ]


def is_secret(key: str, value: str = "") -> bool:
    """Whether the value of `key` must be kept out of messages.

    Any unknown key may be a misspelt secret, unless its `value` is just true or false.
    """
    key = key.removeprefix("zookeeper.")
    if (setting := settings.find(key)) is not None:
        return setting.secret
    is_harmless = is_known(key) or sources.MEMBER_KEY.fullmatch(key) or value.lower() in ("true", "false")
    return not is_harmless or re.match(_NEAR_SECRETS, key) is not None


def describe(given: RawSetting) -> str:
    """Format a setting for a message: its location, and its value unless that is secret."""
    return given.label if is_secret(given.key, given.value) else f"{given.label}={given.value}"


def _unknown_warning(given: RawSetting) -> str:
    """Return the warning for an unknown setting. Raises ConfigError if it looks like a security setting."""
    meant = _suggest(given)
    hint = f"; did you mean {meant.name}?" if meant.name else ""
    resembles_protection = meant.setting is not None and settings.is_security_setting(meant.setting)
    is_off = given.value.lower() in OFF
    if (resembles_protection and not is_off) or looks_like_security_switch(given.key, given.value):
        raise ConfigError(f"{given.label}: no setting has this name, and it may be meant to protect{hint}")
    return f"{given.label}: unknown setting, ignored{hint}"


def looks_like_security_switch(name: str, value: str) -> bool:
    """Whether an unknown name and its value look like an attempt to enable TLS or authentication."""
    return re.search(_ABOUT_PROTECTION, name) is not None and value.strip("\"' ").lower() in _ON


class _Suggestion(NamedTuple):
    """The name that the user probably meant, and its setting if zkstore supports it."""

    name: str = ""
    setting: Setting | None = None


def _suggest(given: RawSetting) -> _Suggestion:
    key = given.key.lower()
    if given.label == f"{sources.PREFIX}{given.key.upper()}":  # It is a ZKSTORE_* variable.
        fields = {setting.field: setting for setting in settings.SETTINGS}
        close = difflib.get_close_matches(key, fields, n=1, cutoff=_SIMILARITY_MIN)
        return _Suggestion(f"{sources.PREFIX}{close[0].upper()}", fields[close[0]]) if close else _Suggestion()

    unsupported = [entry.pattern for entry in unsupported_settings.UNSUPPORTED if not entry.pattern.endswith("*")]
    names = {name.lower(): name for name in [*unsupported, *settings.BY_NAME]}
    close = [name for name in names if name.endswith(f".{key}")]
    close = close or difflib.get_close_matches(key, names, n=1, cutoff=_SIMILARITY_MIN)
    return _Suggestion(names[close[0]], settings.find(names[close[0]])) if close else _Suggestion()


def parse_values(winners: Mapping[str, RawSetting], warnings: list[str]) -> dict[str, Any]:
    """Parse the setting that applies to each field, and return the values by field. Raises ConfigError."""
    values: dict[str, Any] = {}
    for name, given in winners.items():
        setting = settings.BY_NAME[name]
        if setting.parse is directory:
            existing = value_parsers.existing_data_dir(given.written)
            if existing is not None:
                values[name] = existing  # Keep any quotes or comment in the name: the data is stored under that name.
                continue
        if not given.value and setting.key in _DEFAULT_IF_EMPTY:
            warnings.append(f"{describe(given)}: {EMPTY}")
            continue

        try:
            value = setting.parse(setting.without_unit(given.value))
        except ValueError as error:
            raise ConfigError(f"{describe(given)}: give {error}") from None
        if isinstance(value, Adjusted):
            warnings.append(f"{describe(given)}: {value.why}")
            value = value.value
            if value is UNSET:
                continue
        values[name] = value
    return values
