"""The index of all settings that zkstore supports, derived from the fields of `Config` and `EnsembleSettings`."""

import re
from typing import Final

from zkstore.server.config.config import Config
from zkstore.server.config.ensemble_settings import EnsembleSettings
from zkstore.settings.core import CoreSettings
from zkstore.settings.declaration import Setting, settings_of

_ENSEMBLE_SETTINGS: Final = settings_of(EnsembleSettings)
_CORE_SETTINGS: Final = settings_of(CoreSettings)

# A dataclass lists inherited fields first, but the help should begin with the data directory and the port.
SETTINGS: Final = settings_of(Config)[len(_CORE_SETTINGS) :] + _CORE_SETTINGS + _ENSEMBLE_SETTINGS

ENSEMBLE_FIELDS: Final = frozenset(setting.field for setting in _ENSEMBLE_SETTINGS)

BY_NAME: Final = {name: setting for setting in SETTINGS for name in (setting.field, setting.key)}

# The settings that may be given several times, with a suffix after a dot.
_SEVERAL: Final = {setting.key: setting for setting in SETTINGS if setting.several}


def find(key: str) -> Setting | None:
    """Return the setting with this key or field name, if any. `authProvider.1` finds `authProvider`."""
    stem, dot, _ = key.partition(".")
    return BY_NAME.get(key) or (_SEVERAL.get(stem) if dot else None)


# Matches the start of a field's name, so "sasl_" covers `sasl_users_file`, `sasl_section` and so on.
_SECURITY_FIELDS: Final = (
    "(quorum_)?tls_|quorum_tls|port_unification|(secure_)?client_host|secure_client_port|ensemble_secret|sasl_"
    "|require_sasl|enforce_auth|admin_force_https|admin_needs_client_auth|admin_znodes_need_login|close_root|inherit_acl"
)


def is_security_setting(setting: Setting) -> bool:
    """Whether ignoring the setting could weaken authentication or encryption, or expose the server."""
    return re.match(_SECURITY_FIELDS, setting.field) is not None


def find_ignoring_case(key: str) -> Setting | None:
    """Like `find`, but ignore case and accept dashes for underscores."""
    return _BY_LOWERCASE_NAME.get(key.lower()) or _BY_LOWERCASE_NAME.get(key.lower().replace("-", "_"))


_BY_LOWERCASE_NAME: Final = {name.lower(): setting for name, setting in BY_NAME.items()}
