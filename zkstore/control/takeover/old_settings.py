"""Works out an Apache server's settings from its Java options and files, by Apache's rules and not by zkstore's."""

import re
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkstore import limits
from zkstore.consensus.membership import ServerLine, parse_member
from zkstore.control.takeover.remote_script import HIDDEN
from zkstore.errors import ConfigError
from zkstore.server.access import sasl_users
from zkstore.server.config import properties
from zkstore.server.config.config import Config
from zkstore.server.config.settings import BY_NAME
from zkstore.server.takeover import client_settings
from zkstore.server.takeover.client_settings import AGREES, USERS, Values
from zkstore.settings.plain import Adjusted

_ONLY_IN_FILE: Final = re.compile(
    "tickTime|maxClientCnxns|(min|max)SessionTimeout|localSessions.*|reconfigEnabled|clientPort|secureClientPort"
)
"""The keys that Apache reads only from zoo.cfg, and never from a Java option."""
_ONLY_AS_OPTION: Final = ("jute.maxbuffer", "readonlymode.enabled", USERS)
"""The keys that Apache reads only from Java options. These options lack the prefix `zookeeper.`.

`USERS` is the option that names the JAAS file.
"""
_APACHES_DEFAULTS: Final = {"tick_ms": 3_000, "client_port": None, "extended_types": False}


class OldFiles(NamedTuple):
    """What the control script shows of a running server. A text that it could not read is empty.

    Attributes:
        options: the -D options of its JVM, one on each line.
        config: its zoo.cfg, followed by the dynamicConfigFile.
        jaas: its JAAS file.
    """

    options: str
    config: str
    myid: str
    jaas: str

    def entries(self) -> dict[str, str]:
        """Return the properties in `config`. Raises ConfigError."""
        return {each.key: each.value for each in properties.parse(self.config, "zoo.cfg")}

    def server_lines(self) -> dict[int, ServerLine]:
        """Return the server.N lines by id. Raises ConfigError."""
        lines = {}
        for key, value in self.entries().items():
            if match := re.fullmatch(r"server\.([0-9]+)", key):
                lines[int(match[1])] = parse_member(int(match[1]), value, key)
        return lines


class OldSettings(NamedTuple):
    """An old server's settings. `unknown` has the reason for each key whose value could not be determined."""

    values: Values
    unknown: dict[str, str]


def read(files: OldFiles, server_id: int) -> OldSettings:
    """Return the settings that clients depend on. Raises ConfigError."""
    given = _in_force(files)
    fields: dict[str, Any] = dict(_APACHES_DEFAULTS)
    unknown = {}
    for name, text in given.items():
        # `AGREES` has the settings that are compared.
        # A setting that is marked `several` combines the values of KEY.1, KEY.2 and so on.
        stem = name.partition(".")[0]
        key = stem if stem in AGREES and BY_NAME[stem].several else name
        if key == USERS or key not in (*AGREES, "tickTime"):
            continue
        setting = BY_NAME[key]
        if setting.secret and text == HIDDEN:
            unknown[key] = "--listen sends no secrets"
            continue
        try:
            value: Any = setting.parse(text)
        except ValueError:
            unknown[key] = "zkstore does not understand its value" + ("" if setting.secret else f" {text!r}")
            continue
        if isinstance(value, Adjusted):  # The parser has had to change the value.
            value = value.value
        if setting.several:
            value = fields.get(setting.field, frozenset()) | value
        fields[setting.field] = value

    fields["skip_acl"] = given.get("skipACL") == "yes"  # Apache ignores "true".
    _add_derived(fields, files.server_lines().get(server_id))
    values = client_settings.of_config(Config(**fields))
    if USERS in given:
        try:
            values[USERS] = _users(files.jaas, given.get("sasl.serverconfig", "Server"))
        except ConfigError as error:
            unknown[USERS] = f"{given[USERS]}: {error}"
    return OldSettings({key: value for key, value in values.items() if key not in unknown}, unknown)


def _in_force(files: OldFiles) -> Mapping[str, str]:
    """Return the settings that apply, from the Java options and the zoo.cfg.

    Apache turns each key of the file that it does not know into the option `zookeeper.KEY`, so the file wins.
    """
    given = {}
    for option in files.options.splitlines():
        name, _, value = option.removeprefix("-D").partition("=")
        key = name.removeprefix("zookeeper.")
        needs_prefix = key not in _ONLY_AS_OPTION
        has_prefix = key != name
        if has_prefix == needs_prefix and not _ONLY_IN_FILE.fullmatch(key):
            given[key] = value
    return given | {key: value for key, value in files.entries().items() if key not in _ONLY_AS_OPTION}


def _add_derived(fields: dict[str, Any], own_line: ServerLine | None) -> None:
    if fields.get("session_timeout_ms_min") is None:
        fields["session_timeout_ms_min"] = limits.SESSION_TIMEOUT_TICKS_MIN * fields["tick_ms"]
    if fields.get("session_timeout_ms_max") is None:
        fields["session_timeout_ms_max"] = limits.SESSION_TIMEOUT_TICKS_MAX * fields["tick_ms"]
    if own_line is not None and own_line.client is not None:
        fields["client_port"] = own_line.client.port
    if own_line is not None and own_line.secure_client is not None:
        fields["secure_client_port"] = own_line.secure_client.port


def _users(jaas: str, section: str) -> dict[str, str]:
    if not jaas:
        raise ConfigError("it cannot be read, or --listen does not send it")
    if not re.search(rf"\b{re.escape(section)}\b", jaas):  # The file is only for the logins between servers.
        return {}
    with tempfile.NamedTemporaryFile("w", encoding="utf-8") as copy:
        copy.write(jaas)
        copy.flush()
        logins = sasl_users.read(Path(copy.name), section)
    return client_settings.users(logins.passwords, has_kerberos=logins.keys is not None)
