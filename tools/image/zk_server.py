#!/opt/zkstore/bin/python
"""The image's `zkServer.sh`, which implements the commands that compose files, charts and probes call.

    zkServer.sh [--config DIR] start-foreground [CONFIG]
    zkServer.sh [--config DIR] status [CONFIG]
    zkServer.sh [--config DIR] alive [CONFIG]     like status, but a member without a leader passes
    zkServer.sh version

With ZKSTORE_IMPORT=true, a volume that holds ZooKeeper's data is imported into a new directory beside the old files,
which stay unchanged. Later starts use that directory.
"""

from __future__ import annotations

import os
import sys
from collections.abc import MutableMapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final
lazy import ssl

lazy import trio

from zkstore.cli.main import main as zkstore
from zkstore.errors import ConfigError
from zkstore.server.access import owner_token
from zkstore.server.config import loading as configuration
from zkstore.server.config.config import Config
from zkstore.server.config.image_variables import DEFAULT_HTTP_HOST, find_mounted_configuration
from zkstore.storage.directory import has_apache_data
from zkstore.storage.durable_files import replace_file
from zkstore.version import ZOOKEEPER_VERSION
lazy from zkstore.cli.common import client_properties as client_properties_
lazy from zkstore.cli.common import tls_options
lazy from zkstore.client.connect_string import Address
lazy from zkstore.control import local_servers
lazy from zkstore.control.admin_ports import AdminClient, AdminError, AdminPort
lazy from zkstore.control.status.query import Access, Query
lazy from zkstore.net.tls.certificates import load_context
lazy from zkstore.offline.apache.log_index import zxid_in_name
lazy from zkstore.offline.inspection.source import open_source
lazy from zkstore.server.access.authentication import tls_settings

_IMPORT: Final = "ZKSTORE_IMPORT"
_YES: Final = ("true", "yes", "1")
_TAKEN_OVER: Final = "zkstore"
"""The subdirectory of the old data directory that receives the import."""

_IMPORTED_ZXID: Final = "imported-zxid"
"""A file in that subdirectory. It tells where ZooKeeper's logs ended at the import."""

_DATA: Final = "/data"
"""The image's default for ZOO_DATA_DIR."""

_FOR_SCRIPTS: Final = {
    "ZOO_DATA_LOG_DIR": "/data",
    "ZOO_TICK_TIME": "2000",
    "ZOO_INIT_LIMIT": "10",
    "ZOO_SYNC_LIMIT": "5",
    "ZOO_AUTOPURGE_PURGEINTERVAL": "0",
    "ZOO_AUTOPURGE_SNAPRETAINCOUNT": "3",
    "ZOO_MAX_CLIENT_CNXNS": "60",
    "ZOO_STANDALONE_ENABLED": "true",
    "ZOO_ADMINSERVER_ENABLED": "true",
}
"""Variables that the image sets only for scripts that read them. These values are ignored; they match the defaults."""

_OTHER_IMAGES_VOLUMES: Final = {Path("/var/lib/zookeeper"): "data", Path("/bitnami"): "zookeeper/data"}
"""The volume paths of Confluent's and Bitnami's images, and the data directory in each.

They exist in this image only if a volume is mounted at or below them.
"""

_OLD_LOGS: Final = (Path("/datalog"), Path("/var/lib/zookeeper/log"))
"""Where other images keep their transaction logs by default."""

_STATUS_TIMEOUT_S: Final = 5.0
_USAGE: Final = "usage: zkServer.sh [--config DIR] {start-foreground|status|alive|version} [CONFIG]"


def main(arguments: Sequence[str], environ: MutableMapping[str, str] = os.environ) -> int:
    """Run the command, and return its exit code."""
    words = list(arguments)
    find_mounted_configuration(environ)
    if words[:1] == ["--config"] and len(words) > 1:
        environ["ZOO_CONF_DIR"] = words[1]
        del words[:2]
    command, *rest = words or [""]
    if command == "version":
        print(f"Apache ZooKeeper, version {ZOOKEEPER_VERSION}")
        return 0
    if command not in ("start-foreground", "status", "alive") or len(rest) > 1:
        if command in ("start", "stop", "restart"):
            _print_error(
                f"{command}: not available in a container. Use start-foreground, and stop the container itself"
            )
        _print_error(_USAGE)
        return 2
    path = Path(environ.get("ZOO_CONF_DIR", ""), rest[0]) if rest else None
    environ[DEFAULT_HTTP_HOST] = "0.0.0.0"  # Probes come from outside the container.
    environ[owner_token.IN_IMAGE] = "true"
    for name, value in _FOR_SCRIPTS.items():
        if environ.get(name) == value:
            del environ[name]
    _keep_data_on_the_volume(environ)
    is_to_import = environ.pop(_IMPORT, "").strip().lower() in _YES
    try:
        if command != "start-foreground":
            return _print_status(_config_for_status(path, environ), needs_leader=command == "status")
        config, _ = configuration.load(path, {}, environ)
        _use_imported_data(config, environ)
        _reject_outdated_import(config)
    except ConfigError as error:
        _print_error(f"zkServer.sh: {error}")
        return 2
    if _holds_old_files(config):
        if not is_to_import:
            _print_error(
                f"{config.data_dir}: this volume holds ZooKeeper's data. Start the container with {_IMPORT}=true to"
                f" copy it to {config.data_dir / _TAKEN_OVER} and serve it; the old files stay as they are."
                " Or mount an empty volume"
            )
            return 1
        if code := _import_old_data(config):
            return code
        _use_imported_data(config, environ)
    return zkstore(["serve", *([] if path is None else [str(path)])])


def _keep_data_on_the_volume(environ: MutableMapping[str, str]) -> None:
    """Use another image's volume path if one is mounted, because data outside a volume is lost with the container.

    A new, empty volume does not hide the data that is in /data already.
    """
    mounted = [
        volume / below
        for volume, below in _OTHER_IMAGES_VOLUMES.items()
        if volume.is_mount() or (volume / below).parent.is_dir()  # A volume at /bitnami/kafka does not count.
    ]
    if mounted and environ.get("ZOO_DATA_DIR") == _DATA:
        environ["ZOO_DATA_DIR"] = str(next(filter(_holds_data, [*mounted, Path(_DATA)]), mounted[0]))


def _holds_data(place: Path) -> bool:
    return has_apache_data(place) or _is_data_directory(place) or _is_data_directory(place / _TAKEN_OVER)


def _is_data_directory(place: Path) -> bool:
    """Return whether zkstore has used `place`. `zkstore reset` moves the format file away, but leaves the lock."""
    return (place / "format").exists() or (place / "lock").exists()


def _use_imported_data(config: Config, environ: MutableMapping[str, str]) -> None:
    """Point the server's data and log directories at the imported data, if there is any."""
    taken_over = config.data_dir / _TAKEN_OVER
    # After a reset of the import, releases up to 0.8.0 went on in the directory above it. Such a volume must still
    # open with the data that it has served since.
    is_abandoned = (config.data_dir / "format").exists() and not (taken_over / "format").exists()
    if _is_data_directory(taken_over) and not is_abandoned:
        environ["ZKSTORE_DATA_DIR"] = environ["ZKSTORE_DATA_LOG_DIR"] = str(taken_over)
        if config.ensemble is not None:  # the id may come from a myid file beside the old data
            environ["ZKSTORE_MY_ID"] = str(config.ensemble.me.server_id)


def _holds_old_files(config: Config) -> bool:
    """Return whether the volume has ZooKeeper data that has not been imported yet."""
    is_imported = (config.data_dir / "format").exists() or _is_data_directory(config.data_dir / _TAKEN_OVER)
    return has_apache_data(config.data_dir) and not is_imported


def _import_old_data(config: Config) -> int:
    """Import the ZooKeeper data, and return the exit code."""
    source, target = config.data_dir, config.data_dir / _TAKEN_OVER
    if code := zkstore(["import", str(source), str(target), "--log-directory", str(_old_log_directory(config))]):
        return code
    with open_source(target) as imported:
        zxid = max(imported.info.end.zxid, _last_old_log_zxid(config))  # The last log may be empty.
    replace_file(target / _IMPORTED_ZXID, f"{zxid:#x}\n".encode())
    return 0


def _reject_outdated_import(config: Config) -> None:
    """Raise ConfigError if ZooKeeper has written since the import. It begins a new log after each start."""
    record = config.data_dir / _TAKEN_OVER / _IMPORTED_ZXID
    if record.exists() and _last_old_log_zxid(config) > int(record.read_text(), 16):
        raise ConfigError(
            f"{_old_log_directory(config)}: ZooKeeper has writes that the import in {record.parent} lacks. To serve"
            f" ZooKeeper's data, stop all servers, rename {record.parent} on each, and import again. To go on without"
            f" those writes, delete {record}"
        )


def _old_log_directory(config: Config) -> Path:
    return config.data_log_dir or next(filter(has_apache_data, _OLD_LOGS), config.data_dir)


def _last_old_log_zxid(config: Config) -> int:
    """Return the zxid at which ZooKeeper's last log begins, or 0."""
    return max((zxid_in_name(log) or 0 for log in _old_log_directory(config).glob("version-2/log.*")), default=0)


def _config_for_status(path: Path | None, environ: MutableMapping[str, str]) -> Config:
    """Return the server's configuration, or else the address of the only running server. May raise ConfigError.

    A probe lacks the variables that the container's command has exported, such as an id from the pod's name.
    """
    try:
        return configuration.load(path, {}, environ)[0]
    except ConfigError:
        servers = local_servers.running()
        if len(servers) != 1 or servers[0].addresses.plain is None:
            raise
        host, port = servers[0].addresses.plain
        return Config(client_host=host, client_port=port)


def _print_status(config: Config, *, needs_leader: bool) -> int:
    """Print the status in the format of ZooKeeper's script, which probes parse. May raise ConfigError."""
    speaks_tls = config.client_port is None
    host, port = (
        (config.secure_client_host, config.secure_client_port)
        if speaks_tls
        else (config.client_host, config.client_port)
    )
    host = "localhost" if host in ("0.0.0.0", "::") else host
    print(f"Client port found: {port}. Client address: {host}. Client SSL: {str(speaks_tls).lower()}.")
    context = _tls_context(config) if speaks_tls else None
    query = Query(Address(host, port or 0), Access(context, _STATUS_TIMEOUT_S))
    server = trio.run(query.ask_words, "srvr")
    if server.trouble and not needs_leader and (server.has_answered or _is_starting_member(config)):
        print("The server runs, but serves no clients. `zkstore status` says why.")
        return 0
    if server.trouble is not None:
        print(f"Error contacting service. It is probably not running. ({server.trouble})")
        return 1
    print(f"Mode: {server.mode}")
    return 0


def _is_starting_member(config: Config) -> bool:
    """Ask a member's /livez. One with damaged data waits for the others before it opens its client port."""
    if config.ensemble is not None and config.admin_enabled:
        host = "localhost" if config.admin_host in ("0.0.0.0", "::") else config.admin_host
        with suppress(AdminError, ConfigError, OSError):
            context = _tls_context(config) if config.admin_force_https else None
            port = AdminPort(Address(host, config.admin_port), is_secure=context is not None)
            return AdminClient(_STATUS_TIMEOUT_S / 2, context).fetch(port, "/livez")[0] == 200
    return False


def _tls_context(config: Config) -> ssl.SSLContext | None:
    """Return the TLS context that CLIENT_JVMFLAGS configures. May raise ConfigError.

    Without such flags, the client presents the server's own certificate and does not verify the server. That is
    acceptable, because the query comes from inside the container and asks only for the mode.
    """
    given = client_properties_.from_variables(os.environ)
    if given.secure:
        return tls_options.make_context(tls_options.TlsOptions(True, given, None, None))
    context = load_context(tls_settings(config), dials=True)
    context.verify_mode = ssl.CERT_NONE
    return context


def _print_error(line: str) -> None:
    print(line, file=sys.stderr)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
