"""The flags of `zkstore serve` and its two help pages: `--help` for the common flags, and `--help-all`."""

import argparse
from functools import partial
from pathlib import Path
from typing import Final

from zkstore.cli.common.parsing import Parser
from zkstore.server.access.authentication import HOW_TO_LOG_IN
from zkstore.server.config import value_parsers
from zkstore.server.config.settings import SETTINGS
from zkstore.server.config.sources import PREFIX
from zkstore.server.process import UNTIL_STDIN_ENDS
from zkstore.settings import plain
from zkstore.settings.declaration import Setting

HELP_ALL: Final = "--help-all"

_COMMON: Final = frozenset(
    {"data_dir", "data_log_dir", "client_host", "client_port", "secure_client_port", "connections_per_address_max"}
    | {"tls_certificate_file", "tls_key_file", "tls_ca_file", "sasl_users_file", "tick_ms", "memory_bytes_max"}
    | {"history_bytes_max", "history_enabled", "four_letter_words", "log_level", "admin_host", "admin_port"}
    | {"metrics_port", "my_id", "ensemble_secret_file", "snapshot_interval"}
)
"""The settings that `--help` shows."""

_DEFAULT_IN_HELP: Final = frozenset({"tick_ms", "session_timeout_ms_min", "session_timeout_ms_max", "digest_algorithm"})
"""The settings whose own help explains their default."""

_HEADINGS: Final = {
    "data_dir": "directories and the client port",
    "secure_client_host": "TLS with clients",
    "listen_backlog": "connections",
    "checkpoint_txns": "disk, history, memory and speed",
    "digest_enabled": "logins",
    "four_letter_words": "monitoring and logging",
    "admin_enabled": "the HTTP port",
    "metrics_enabled": "the metrics port for Prometheus",
    "audit_enabled": "the audit log",
    "tick_ms": "sessions and requests",
    "throttle_tokens": "throttling",
    "container_check_ms": "containers, TTL znodes and quotas",
    "keeper_features_off": "ClickHouse",
    "reconfig_enabled": "access control",
    "observe": "observing an Apache ZooKeeper ensemble",
    "my_id": "members of an ensemble",
    "quorum_tls": "TLS between servers",
}
"""The headings of `--help-all`, keyed by the first setting under each."""

_ALIASES: Final = {"--client-host": "--host", "--client-port": "--port"}

_WITHOUT_FLAG: Final = "ensemble_secret"  # This setting has no flag, as every local user can read a command line.

_METAVARS: Final[dict[object, str]] = {
    value_parsers.directory: "DIR",
    value_parsers.listening_host: "ADDRESS",
    plain.interval_s: "TIME",
    plain.ratio: "RATIO",
    value_parsers.log_level: "LEVEL",
    **dict.fromkeys((value_parsers.file, value_parsers.store, value_parsers.audit_file), "FILE"),
    **dict.fromkeys((plain.byte_count, plain.frame_bytes), "SIZE"),
    **dict.fromkeys((plain.boolean, plain.yes_or_no), "BOOL"),
    **dict.fromkeys((value_parsers.tls_version, value_parsers.tls_versions), "VERSION"),
    **dict.fromkeys((plain.name, plain.digest_algorithm), "NAME"),
    **dict.fromkeys((plain.names, value_parsers.host_names), "NAMES"),
    **dict.fromkeys((plain.words, value_parsers.auth_providers), "SCHEMES"),
    value_parsers.four_letter_words: "WORDS",
    value_parsers.ciphers: "CIPHERS",
    value_parsers.client_auth: "MODE",
    value_parsers.peer_type: "ROLE",
    plain.super_digest: "DIGEST",
    value_parsers.passwords: "USERS",
    value_parsers.kerberos_rules: "RULES",
    value_parsers.url_path: "PATH",
    value_parsers.metrics_provider: "CLASS",
}
"""Placeholders for flag values, by the setting's parser."""

_METAVARS_BY_WORD: Final = {"port": "PORT", "ms": "MS", "password": "PASSWORD", "user": "NAME", "observe": "SERVERS"}
"""Placeholders for the remaining settings, by a word in the setting's name. Any other value is a plain number."""

_EXAMPLES: Final = """\
examples:
  zkstore serve --data-dir /var/lib/zkstore --client-port 2181
  zkstore serve /etc/zookeeper/zoo.cfg
  zkstore serve --ensemble 3 --data-dir /tmp/three"""

_SHORT_EPILOG: Final = f"""\
{_EXAMPLES}

These are the common flags. To see all of them with their zoo.cfg keys, use
{HELP_ALL}."""

_FULL_EPILOG: Final = f"""\
Settings come from these sources, and the first one wins: flags, ZKSTORE_* variables (ZKSTORE_CLIENT_PORT=2181), CONFIG,
the variables of ZooKeeper's container images (ZOO_*, ZOOKEEPER_*), defaults. Each zoo.cfg key is shown in parentheses.

{_EXAMPLES}
  zkstore serve --secure-client-port 2281 --tls-certificate-file server.pem --tls-ca-file ca.pem

The server reloads TLS files and the SASL users file when they change, and on SIGHUP. It closes revoked connections.
{HOW_TO_LOG_IN}.
"""


def parse_flags(arguments: list[str], command: str, usage: str | None) -> argparse.Namespace:
    """Parse the command line, or print help or a usage error and exit. Settings are returned as text, or None."""
    shows_all = HELP_ALL in arguments
    parser = Parser(
        command,
        "Run a server. It prints one line when it accepts clients, and logs to stderr.",
        epilog=_FULL_EPILOG if shows_all else _SHORT_EPILOG,
        usage=usage,
    )
    parser.formatter_class = partial(argparse.RawDescriptionHelpFormatter, max_help_position=32)
    parser.add_argument(
        "config", nargs="?", type=Path, metavar="CONFIG", help="a zoo.cfg, or a file whose name ends in .toml"
    )
    parser.add_argument(HELP_ALL, action="help", help="show all flags and exit")
    parser.add_argument(
        "--check",
        action="store_true",
        help="check the settings and the files that they name, and start no server" if shows_all else argparse.SUPPRESS,
    )
    parser.add_argument(
        "--ensemble",
        type=int,
        choices=range(1, 10),
        metavar="N",
        help="run N servers on this machine, for experiments. They use the first free ports from --client-port on,"
        " and keep their files in --data-dir (default: ./local-ensemble). --log-level shows their whole start",
    )
    parser.add_argument(
        UNTIL_STDIN_ENDS,
        action="store_true",
        help="stop cleanly when standard input ends; for programs that start a server and may be killed"
        if shows_all
        else argparse.SUPPRESS,
    )
    _add_settings(parser, shows_all=shows_all)
    return parser.parse(arguments)


def _add_settings(parser: Parser, *, shows_all: bool) -> None:
    group = parser.add_argument_group("common settings")
    for setting in SETTINGS:
        if shows_all and setting.field in _HEADINGS:
            group = parser.add_argument_group(_HEADINGS[setting.field])
        if setting.field == _WITHOUT_FLAG:
            continue
        flag = f"--{setting.field.replace('_', '-')}"
        names = [flag, _ALIASES[flag]] if flag in _ALIASES else [flag]
        text = _help(setting, with_key=shows_all) if shows_all or setting.field in _COMMON else argparse.SUPPRESS
        group.add_argument(*names, dest=setting.field, metavar=_metavar(setting), help=text)
        parser.options_by_key[setting.key] = flag


def _metavar(setting: Setting) -> str:
    words = reversed(setting.field.split("_"))  # The last word says what the value is, as in observe_user.
    by_word = (_METAVARS_BY_WORD[word] for word in words if word in _METAVARS_BY_WORD)
    return _METAVARS.get(setting.parse) or next(by_word, "N")


def _help(setting: Setting, *, with_key: bool) -> str:
    notes = [setting.key] if with_key else []
    if setting.field not in _DEFAULT_IN_HELP and setting.default_text:
        notes.append(f"default: {setting.default_text}")
    text = f"{setting.help} ({'; '.join(notes)})" if notes else setting.help
    if setting.secret:
        text += f"; put it in CONFIG or {PREFIX}{setting.field.upper()} instead, because `ps` shows flags"
    return text
