"""`zkstore serve`: run a server until it is told to stop."""

from __future__ import annotations

import logging
import os
import signal
import sys
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import trio

from zkstore.admin import side_services
from zkstore.admin.four_letter_words import word_handlers
from zkstore.cli.common.parsing import Parser
from zkstore.cli.serve import hide_arguments
from zkstore.common import failpoints
from zkstore.errors import ConfigError, ZkStoreError
from zkstore.model.escaping import MESSAGE_CHARACTERS_MAX, shorten
from zkstore.server.access import owner_token
from zkstore.server.access.authentication import HOW_TO_LOG_IN
from zkstore.server.config import config as configuration
from zkstore.server.config import setting_values, settings
from zkstore.server.config.config import Config
from zkstore.server.config.setting_values import Setting
from zkstore.server.config.sources import PREFIX
from zkstore.server.process import UNTIL_STDIN_ENDS, serve, stop_on_stdin_eof
from zkstore.server.runtime import logs

logger = logging.getLogger(__name__)

_SECTIONS = {
    "data_dir": "common settings",
    "secure_client_host": "TLS with clients",
    "listen_backlog": "connections, requests and sessions",
    "checkpoint_txns": "disk, history, memory and speed",
    "throttle_tokens": "throttling",
    "container_check_ms": "containers, TTL znodes and quotas",
    "reconfig_enabled": "access control",
    "four_letter_words": "monitoring, local sessions, read-only mode, and logging",
    "admin_enabled": "the HTTP port",
    "my_id": "members of an ensemble",
}
"""Headings of the help page, each by the first setting below it."""

_FLAGLESS = "ensemble_secret"  # There is a file and a variable for it, and command lines are for all to see.

_INTERRUPTED = 128 + signal.SIGINT  # as shells count a command that Ctrl-C has ended

_EPILOG = f"""\
Settings come from flags, ZKSTORE_* variables (ZKSTORE_CLIENT_PORT=2181), CONFIG, the variables of ZooKeeper's container
images (ZOO_*, ZOOKEEPER_*), and defaults, in this order.

example:
  zkstore serve --data-dir /var/lib/zkstore --client-port 2181
  zkstore serve /etc/zookeeper/zoo.cfg
  zkstore serve --ensemble 3 --data-dir /tmp/three
  zkstore serve --secure-client-port 2281 --tls-certificate-file server.pem --tls-ca-file ca.pem

TLS files and the file of SASL users that change are read again, and on SIGHUP; open connections keep what they have.
{HOW_TO_LOG_IN}.
"""


def main(
    arguments: list[str],
    prepare: Callable[[Config], Config] = lambda config: config,
    *,
    command: str = "serve",
    usage: str | None = None,
) -> int:
    """Returns the exit code: 0 after an orderly stop, 1 if the server had to stop, 2 if a setting makes no sense.

    `prepare` is called when all settings are known, and may change them or raise ZkStoreError. Another `command` that
    starts a server is named in its complaints, with its own `usage`.
    """
    options = vars(_parser(command, usage).parse(arguments))
    config_path = options.pop("config")
    count = options.pop("ensemble")
    if options.pop("until_stdin_ends"):
        stop_on_stdin_eof()
    flags = {name: value for name, value in options.items() if value is not None}
    hide_arguments.hide(value for name, value in flags.items() if settings.BY_NAME[name].secret)
    logs.configure(sys.stderr, "info", os.environ)
    if count is not None:
        return _run_local_ensemble(count, config_path, flags)
    try:
        config, warnings = configuration.load(config_path, flags, os.environ)
        failpoints.arm_from(os.environ)
    except ConfigError as error:
        print(f"zkstore {command}: {shorten(str(error), MESSAGE_CHARACTERS_MAX)}", file=sys.stderr)
        return 2
    logs.configure(sys.stderr, config.log_level, os.environ)
    for warning in warnings:
        logger.warning("%s", warning)
    try:
        config = prepare(config)
    except ZkStoreError as error:
        logger.critical("%s", error)
        return 1
    return run(config)


def run(config: Config) -> int:
    """Serve; whatever ends the server other than a signal is reported in one line each."""
    code = 0
    beside = partial(side_services.opened, show=owner_token.show_at_terminal)
    try:
        # Taking a tree of millions of znodes apart, as Python does at its end, would take seconds.
        trio.run(serve, config, partial(word_handlers, config), _announce, partial(os._exit, 0), beside)
    except* ZkStoreError as errors:
        code = _tell(errors)
    except* PermissionError as errors:  # from a directory that may not even be looked into
        code = _tell(errors)
    except* MemoryError:
        code = 1
        logger.critical(
            "no memory is left: the server stops at once, and all acknowledged writes are on disk. Give it more"
            " memory (the container's limit, ulimit -v), or lower --memory-bytes-max so that it refuses writes"
            " sooner"
        )
    except* KeyboardInterrupt:
        logger.info("interrupted while it started")
        code = _INTERRUPTED
    return code


def _run_local_ensemble(count: int, config_path: Path | None, flags: dict[str, str]) -> int:
    """Several servers on this machine; what is said of all of them goes to each."""
    # One server, which is what nearly everybody runs, does not wait for the import.
    from zkstore.cli.serve.local_ensemble import CLIENT_PORT, PER_SERVER_SETTINGS, LocalEnsemble, prepare

    with ExitStack() as claims:
        try:
            if config_path is not None:
                raise ConfigError(f"{config_path}: with --ensemble each server has a file of its own, below --data-dir")
            for name in sorted(flags.keys() & PER_SERVER_SETTINGS):
                raise ConfigError(f"--{name.replace('_', '-')} is for one server, not for an ensemble")
            directory = setting_values.directory(flags.pop("data_dir", os.environ.get("ZKSTORE_DATA_DIR", "ensemble")))
            port = setting_values.whole_number(1, 65535)(flags.pop("client_port", str(CLIENT_PORT)))
            servers = prepare(directory, count, port, claims)
        except (ConfigError, ValueError) as error:
            reason = error if isinstance(error, ConfigError) else f"--data-dir and --client-port: give {error}"
            print(f"zkstore serve: {reason}", file=sys.stderr)
            return 2
        return trio.run(LocalEnsemble(servers, flags, _announce).run)


def _announce(line: str) -> None:
    """Print that the server is ready. A closed output or a full disk is no reason not to serve."""
    try:
        print(line, flush=True)
    except OSError as error:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # else the interpreter stumbles over it at exit
        logger.warning("stdout takes nothing (%s). %s", error.strerror, line)


def _tell(errors: BaseExceptionGroup[ZkStoreError | PermissionError]) -> int:
    code = 1
    for error in errors.exceptions:
        if isinstance(error, BaseExceptionGroup):
            code = _tell(error)
        elif isinstance(error, PermissionError) and error.filename is not None:
            logger.critical(
                "%s: %s. Let the server's user into the directories that lead there, or name another place",
                error.filename,
                error.strerror,
            )
        elif isinstance(error, PermissionError):
            logger.critical("%s", error, exc_info=error)
        else:
            logger.critical("%s", error)
            code = 2 if isinstance(error, ConfigError) else 1
    return code


def _help(setting: Setting) -> str:
    """Flags are seen by everybody on the machine, so of a secret it says where else that can stand."""
    text = f"{setting.help} ({setting.key})"
    return (
        f"{text}; put it in CONFIG or {PREFIX}{setting.field.upper()} instead, because `ps` shows flags"
        if setting.secret
        else text
    )


def _parser(command: str, usage: str | None) -> Parser:
    parser = Parser(
        command,
        "Run a server. It prints one line when it accepts clients; its log goes to stderr.",
        epilog=_EPILOG,
        usage=usage,
    )
    parser.add_argument(
        "config", nargs="?", type=Path, metavar="CONFIG", help="a zoo.cfg, or a TOML file whose name ends in .toml"
    )
    parser.add_argument(
        "--ensemble",
        type=int,
        choices=range(1, 10),
        metavar="N",
        help="run an ensemble of N servers on this machine, for trying things out. They take the first free ports"
        " from --client-port on, and keep their files below --data-dir (default: ./ensemble)",
    )
    parser.add_argument(
        UNTIL_STDIN_ENDS,
        action="store_true",
        help="stop cleanly when standard input ends; for programs that start a server and may be killed",
    )
    section = parser.add_argument_group()
    for setting in settings.SETTINGS:
        if setting.field in _SECTIONS:
            section = parser.add_argument_group(_SECTIONS[setting.field])
        if setting.field == _FLAGLESS:
            continue
        names = [f"--{setting.field.replace('_', '-')}"]
        if setting.field == "client_host":
            names.append("--host")
        section.add_argument(*names, dest=setting.field, metavar="VALUE", help=_help(setting))
    return parser
