"""The server's environment and settings under ZooKeeper's names, for the four-letter words and HTTP commands."""

import getpass
import platform
import socket
import tempfile
from collections.abc import Callable, Collection
from enum import Enum
from pathlib import Path
from typing import Final

from zkstore.server.config.config import Config
from zkstore.server.config.settings import SETTINGS
from zkstore.server.view import ServerView
from zkstore.version import ZOOKEEPER_VERSION

_FIELDS: Final = frozenset(Config.__dataclass_fields__)

NOT_SERVING: Final = "This ZooKeeper instance is not currently serving requests"

_JAVA_ARCHITECTURES: Final = {"x86_64": "amd64", "AMD64": "amd64", "arm64": "aarch64"}


def environment() -> dict[str, str]:
    """Return the environment under Java's property names. Properties that only a JVM has are <NA>, as in ZooKeeper."""
    machine = platform.machine()
    values = {
        "zookeeper.version": ZOOKEEPER_VERSION,
        "host.name": _try_lookup(socket.gethostname),
        "java.version": None,
        "java.vendor": None,
        "java.home": None,
        "java.class.path": None,
        "java.library.path": None,
        "java.io.tmpdir": _try_lookup(tempfile.gettempdir),
        "java.compiler": None,
        "os.name": platform.system(),
        "os.arch": _JAVA_ARCHITECTURES.get(machine, machine),
        "os.version": platform.release(),
        "user.name": _try_lookup(getpass.getuser),
        "user.home": _try_lookup(Path.home),
        "user.dir": _try_lookup(Path.cwd),
        "os.memory.free": None,
        "os.memory.max": None,
        "os.memory.total": None,
        "python.version": platform.python_version(),
    }
    return {key: value or "<NA>" for key, value in values.items()}


def _try_lookup(find: Callable[[], object]) -> str | None:
    """Return the result of `find` as a string, or None if it fails.

    In a container, the user may have no name, home, working directory or writable disk.
    """
    try:
        return str(find())
    except KeyError, OSError, RuntimeError:
        return None


def settings(view: ServerView) -> dict[str, str | int]:
    """Return the server's main settings, without those of the ensemble."""
    config = view.config()
    log_dir = config.data_log_dir or config.data_dir
    return {
        "clientPort": _port(config.client_port),
        "secureClientPort": _port(config.secure_client_port),
        "dataDir": str(config.data_dir.absolute()),
        "dataLogDir": str(log_dir.absolute()),
        "tickTime": config.tick_ms,
        "maxClientCnxns": config.connections_per_address_max,
        "minSessionTimeout": config.session_timeout_ms_min,
        "maxSessionTimeout": config.session_timeout_ms_max,
        "clientPortListenBacklog": -1 if config.listen_backlog is None else config.listen_backlog,
        "serverId": 0 if config.ensemble is None else config.ensemble.server_id,
    }


def _port(port: int | None) -> int:
    return -1 if port is None else port


def changed_settings(config: Config) -> dict[str, str]:
    """Return the settings that differ from their defaults, by their zoo.cfg keys. Secrets are omitted."""
    default = Config()
    values = {
        setting.key: getattr(config, setting.field)
        for setting in SETTINGS
        if setting.field in _FIELDS
        and not setting.secret
        and getattr(config, setting.field) != getattr(default, setting.field)
    }
    lines = {key: _text(value) for key, value in values.items()}
    if config.ensemble is not None:
        for line in config.ensemble.membership.lines():
            key, _, value = line.partition("=")
            lines[key] = value
    return lines


def _text(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, Path):
        return str(value.absolute())
    if isinstance(value, Collection) and not isinstance(value, str):
        return ",".join(sorted(map(_text, value)))
    return value.name if isinstance(value, Enum) else str(value)
