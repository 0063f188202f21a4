"""`zkstore serve`: runs a server until it is stopped."""

from __future__ import annotations

import logging
import os
import shlex
import signal
import sys
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from importlib import import_module
from pathlib import Path
from types import ModuleType
lazy import pickle

import trio

from zkstore import native
from zkstore.admin import side_services
from zkstore.cli.serve import hide_arguments
from zkstore.cli.serve.flags import parse_flags
from zkstore.common import failpoints, file_status
from zkstore.common.clock import wall_ms
from zkstore.common.exception_groups import leaves
from zkstore.errors import ConfigError, ZkStoreError
from zkstore.model.escaping import MESSAGE_CHARACTERS_MAX, shorten
from zkstore.net.listeners import MissingAddressError
from zkstore.server import client_ports
from zkstore.server.access import authentication, owner_token
from zkstore.server.config import image_variables, loading, settings, value_parsers
from zkstore.server.config.config import Config
from zkstore.server.health.warnings import expiry_warnings
from zkstore.server.host import lone_start
from zkstore.server.process import serve, stop_on_stdin_eof
from zkstore.server.runtime import late_imports, logs, output
from zkstore.settings import plain
lazy from zkstore.control import local_ensemble
lazy from zkstore.offline import any_source

logger = logging.getLogger(__name__)

_INTERRUPTED = 128 + signal.SIGINT  # The shell's exit code for Ctrl-C.


def main(
    arguments: list[str],
    prepare: Callable[[Config], Config] = lambda config: config,
    *,
    command: str = "serve",
    usage: str | None = None,
    stays_local: bool = False,
) -> int:
    """Run the command. Return 0 after a clean shutdown, 1 after a fatal error, and 2 for an invalid setting.

    `prepare` is called with the loaded configuration, and may change it or raise ZkStoreError. Another command that
    starts a server passes its own `command` and `usage`, which appear in error messages. `stays_local` is as for
    `loading.load`.
    """
    options = vars(parse_flags(arguments, command, usage))
    config_path = options.pop("config")
    count, only_checks = options.pop("ensemble"), options.pop("check")
    if options.pop("until_stdin_ends"):
        stop_on_stdin_eof()
    flags = {name: value for name, value in options.items() if value is not None}
    hide_arguments.hide(value for name, value in flags.items() if settings.BY_NAME[name].secret)
    output.move_to_background(_log_unprinted)
    logs.configure(sys.stderr, "info", os.environ)

    if only_checks and count is not None:
        print(f"zkstore {command}: --check is for one server's settings; leave out --ensemble", file=sys.stderr)
        return 2
    if only_checks:
        return _check(command, config_path, flags, stays_local=stays_local)
    if count is not None:
        return _run_local_ensemble(count, config_path, flags)

    try:
        config, warnings = loading.load(config_path, flags, os.environ, lone_start.is_survivor, stays_local=stays_local)
        failpoints.arm_from(os.environ)
    except ConfigError as error:
        print(f"zkstore {command}: {_explain(error, config_path)}", file=sys.stderr)
        return 2
    logs.configure(sys.stderr, config.log_level, os.environ)
    for warning in warnings:
        logger.warning("%s", warning)
    try:
        config = prepare(config)
    except ZkStoreError as error:
        logger.critical("%s", error)
        return 1
    was_compiled_allowed = not native.is_switched_off()  # The first import obeyed the environment variable.
    if config.compiled != was_compiled_allowed:
        return _run_after_new_import(config)
    return run(config)


def _check(command: str, config_path: Path | None, flags: dict[str, str], *, stays_local: bool) -> int:
    """Load the settings and the files that they name. Do not open the data, which a running server may be using."""
    logs.configure(sys.stderr, "warning", os.environ)
    environ = dict(os.environ)
    image_variables.find_mounted_configuration(environ)  # The image's start script does so too.
    try:
        config, warnings = loading.load(config_path, flags, environ, stays_local=stays_local)
        failpoints.arm_from(environ)
        auth = authentication.load(config)
        http_ports = side_services.load_certificates(config)
    except ConfigError as error:
        print(f"zkstore {command}: {_explain(error, config_path)}", file=sys.stderr)
        return 2
    ports = {"client": auth.certificates, "quorum": auth.peer_certificates, **http_ports}
    expiring = expiry_warnings(ports, wall_ms(), config.certificate_warning_days)
    for warning in (*warnings, *(each.message for each in expiring)):
        print(f"warning: {warning}", file=sys.stderr)
    print("the settings and their files can be loaded; the data and the ports were not checked")
    print(client_ports.describe_configured(config))
    return 0


def _explain(error: ConfigError, config_path: Path | None) -> str:
    """Return the message for settings that cannot be loaded. The user may have named data in their place."""
    if config_path is None or not any_source.looks_like_data(config_path):
        return shorten(str(error), MESSAGE_CHARACTERS_MAX)
    path = shlex.quote(str(config_path))
    copy = f"run `zkstore restore {path} NEWDIR`, and then `zkstore serve --data-dir NEWDIR`"
    if file_status.is_file(config_path / "format"):
        return f"{path} is a data directory, not a file of settings; give it as `--data-dir {path}`"
    return f"{path} holds data, not settings. To serve a copy, {copy}"


def _run_after_new_import(config: Config) -> int:
    """Run the server with or without the C extension, as `config` says, although the first import chose otherwise."""
    # The server needs a `Config` of the new import's classes. Unpickling makes one, since it finds classes by name.
    pickled_config = pickle.dumps(config)
    program = _import_zkstore_again(compiled=config.compiled)
    program.failpoints.arm_from(os.environ)  # The new import has its own failpoints, of which none is armed.
    code: int = program.run(pickle.loads(pickled_config))
    return code


def _import_zkstore_again(*, compiled: bool) -> ModuleType:
    """Forget all modules of zkstore, import them with or without the C extension, and return the new copy of this one.

    A module chooses its compiled or its Python code when it is imported. The choice cannot wait for the settings,
    because the code that reads them imports such modules itself. Restarting with exec would change the process's name.
    It would also read the configuration file a second time, which is impossible if the file is a pipe.
    """
    os.environ[native.VARIABLE] = str(compiled).lower()
    for name in list(sys.modules):
        if name.partition(".")[0] == "zkstore":
            del sys.modules[name]
    return import_module(__name__)


def run(config: Config) -> int:
    """Run the server and return the exit code. Each expected fatal error is logged as one line."""
    late_imports.pin_release()  # An upgrade of the installed files must not mix two releases in this process.
    code = 0
    # `beside` opens the services that run beside the client port, such as the HTTP port.
    beside = partial(side_services.opened, show=owner_token.show_at_terminal)
    try:
        trio.run(serve, config, _announce, _exit_at_once, beside)
    except* ZkStoreError as errors:
        code = _log_errors(errors)
    except* PermissionError as errors:  # For example, a directory that cannot be searched.
        code = _log_errors(errors)
    except* MemoryError:
        code = 1
        logger.critical(
            "no memory is left: the server stops at once, and all acknowledged writes are on disk. Give it more"
            " memory (the container's limit, ulimit -v), or lower --memory-bytes-max so that it refuses writes"
            " sooner"
        )
    except* RuntimeError as errors:
        _, other_errors = errors.split(_is_refused_thread)
        if other_errors is not None:
            raise
        code = 1
        logger.critical(
            "no memory is left for another thread, or the limit on threads is reached: the server stops at once, and"
            " all acknowledged writes are on disk. Raise that limit (ulimit -v or -u, TasksMax, the container's pids)"
        )
    except* KeyboardInterrupt:
        logger.info("interrupted while it started")
        code = _INTERRUPTED
    return code


def _is_refused_thread(error: BaseException) -> bool:
    return str(error) == "can't start new thread"  # Python has no specific exception class for this error.


def _run_local_ensemble(count: int, config_path: Path | None, flags: dict[str, str]) -> int:
    """Run several servers on this machine, and pass the remaining flags to each."""
    with ExitStack() as claims:
        try:
            if config_path is not None:
                raise ConfigError(f"{config_path}: with --ensemble each server has a file of its own, below --data-dir")
            if unsuitable := flags.keys() & local_ensemble.PER_SERVER_SETTINGS:
                name = min(unsuitable)
                raise ConfigError(f"--{name.replace('_', '-')} is for one server, not for an ensemble")
            directory = value_parsers.directory(
                flags.pop("data_dir", os.environ.get("ZKSTORE_DATA_DIR", local_ensemble.DIRECTORY))
            )
            port = plain.whole_number(1, 65535)(flags.pop("client_port", str(local_ensemble.CLIENT_PORT)))
            servers = local_ensemble.prepare(directory, count, port, claims)
        except ConfigError as error:
            print(f"zkstore serve: {error}", file=sys.stderr)
            return 2
        except ValueError as error:
            print(f"zkstore serve: --data-dir and --client-port: give {error}", file=sys.stderr)
            return 2
        return trio.run(local_ensemble.LocalEnsemble(servers, flags, _announce).run)


_announced: set[str] = set()


def _announce(line: str) -> None:
    """Print that the server is ready. A single write keeps log output from separating the line from its newline."""
    _announced.add(line.partition("\n")[0])
    print(f"{line}\n", end="", flush=True)


def _log_unprinted(error: OSError, text: str) -> None:
    """Log the ready line if it cannot be printed. A closed output or a full disk is no reason not to serve."""
    line, _, _ = text.partition("\n")
    if line in _announced:  # The other line on stdout has the owner's token, which must not be logged.
        logger.warning("stdout takes nothing (%s). %s", error.strerror, line)


def _exit_at_once() -> None:
    """Exit after a clean shutdown. A normal exit would spend seconds freeing a tree of millions of znodes."""
    output.drain()
    os._exit(0)


def _log_errors(errors: BaseExceptionGroup[ZkStoreError | PermissionError]) -> int:
    code = 1
    for error in leaves(errors):
        if isinstance(error, PermissionError) and error.filename is not None:
            logger.critical(
                "%s: %s. Give the server's user access to the parent directories, or choose another path",
                error.filename,
                error.strerror,
            )
        elif isinstance(error, PermissionError):
            logger.critical("%s", error, exc_info=error)
        elif isinstance(error, ConfigError) and not isinstance(error, MissingAddressError):
            logger.critical("%s", error)
            code = 2  # The shipped unit does not restart after 2. A missing address gets 1, since it may only be late.
        else:
            logger.critical("%s", error)
            code = 1
    return code
