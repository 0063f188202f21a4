"""Prepares an observer of an Apache ensemble: its settings from a voter's zoo.cfg, its directory and its HTTP port."""

import logging
import os
import re
from collections.abc import Iterable, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from zkstore.common import file_status
from zkstore.consensus.membership import ServerLine, host_and_port
from zkstore.errors import ConfigError, StorageError, ZkStoreError
from zkstore.model.paths import CONFIG
from zkstore.model.record import data_of, stat_of
from zkstore.model.zxid import counter_of
from zkstore.net.listeners import listen
from zkstore.offline.inspection.source import open_source
from zkstore.offline.inspection.stored_log import StoredLog
from zkstore.protocol import versions
from zkstore.server.cluster.leader_search import STANDALONE_ADVICE
from zkstore.server.config import (
    image_variables,
    java_options,
    protections,
    server_lines,
    settings,
    sources,
    validation,
)
from zkstore.server.config.config import Config
from zkstore.server.config.sources import RawSetting
from zkstore.storage import directory, history_archive
from zkstore.storage.lock import holder_of

logger = logging.getLogger(__name__)

_SHARED_SETTINGS: Final = re.compile(
    "tick_ms|init_limit|sync_limit|frame_bytes_max|session_timeout_ms_.*|quorum_tls.*"
    "|skip_acl|digest_.*|super_digest|x509_super_user|enforce_auth.*|require_sasl|sasl_any_user"
)
"""The settings that all servers of an ensemble share, by zkstore's names: timeouts, quorum TLS and access rules.

Without the access rules, the observer would expose the data of an ensemble that requires authentication.
"""

_CLIENT_TLS_SETTINGS: Final = re.compile("secure_client_port|tls_.*")
"""The settings that are also copied if the ensemble serves clients over TLS only."""

_HTTP_PORTS: Final = range(8080, 8100)
"""The default HTTP port and its fallbacks. Another server, or Apache's AdminServer, often uses the default."""

_OWN_DIRECTORY: Final = "Give the observer a directory of its own, such as --data-dir observed"


def prepare(config: Config, *, is_new: bool, names_http_port: bool) -> Config:
    """Check or clear the data directory, and choose a free HTTP port. Raises ZkStoreError."""
    place = directory.locate(config.data_dir, config.data_log_dir)
    if holder := holder_of(place.root):
        raise ZkStoreError(f"{place.root} is in use by {holder}. {_OWN_DIRECTORY}")
    if is_new:
        if (kept := history_archive.move(place)) is not None:
            logger.warning("this server starts empty; its old data is in %s, where `zkstore inspect` reads it", kept)
    elif _has_zkstore_txns(place, config.data_log_dir):
        raise ZkStoreError(
            f"{place.root} holds the data of a zkstore server, not of an observer; nothing was changed."
            f" {_OWN_DIRECTORY}, or move that data aside with --new"
        )

    if names_http_port or not config.admin_enabled or config.admin_port != _HTTP_PORTS[0]:
        return config
    own = config.client_port, config.secure_client_port
    port = next((each for each in _HTTP_PORTS if each not in own and _is_free(config.admin_host, each)), 0)
    if port != config.admin_port:
        where = f"port {port}" if port else "a free port"
        logger.warning(
            "port %d is taken, so the web UI is on %s; --admin-port chooses another", config.admin_port, where
        )
    return replace(config, admin_port=port)


def _has_zkstore_txns(place: directory.DataDirectory, log_directory: Path | None) -> bool:
    """Return whether the directory has txns that a zkstore leader committed.

    Data that was only imported or restored does not count, because it may come from the observed ensemble.
    """
    # Ignore read errors here; the server reports them when it starts.
    with suppress(StorageError, OSError):
        if not file_status.exists(place.root / "lock"):  # No server has used this directory.
            return False
        if directory.ensemble_version(place) > versions.FIRST:
            return True
        with closing(StoredLog(place.log)) as log:
            if log.has_lineage:  # An observer of Apache stores none.
                return True
        with open_source(place.root, log_directory=log_directory) as source:
            info = source.info
            if not info.ensemble_id:
                return info.has_segments
            record = None if info.checkpoint is None else source.view(info.checkpoint.zxid).get(CONFIG)
        # The membership znode shows who has led. zkstore's first leader writes it in a txn, and uses the start of an
        # epoch as the membership's version. Apache writes it in a txn only for a reconfig, and then uses that txn's
        # zxid as the version.
        # The znode's data ends with the version in hex. At the start of an epoch, the last eight digits are zeros.
        is_first_version = record is not None and (data_of(record) or b"").endswith(b"00000000")
        return record is not None and is_first_version and counter_of(stat_of(record).mzxid) > 0
    return False


def flags_from_file(path: Path) -> list[str]:
    """Derive the observer's flags from a voter's configuration file. Raises ConfigError."""
    if not file_status.is_file(path):
        what = "a directory" if file_status.is_dir(path) else "no such file"
        raise ConfigError(f"{path}: {what}; give a server's zoo.cfg, or name the voters, as in zk1:2888,zk2:2888")
    given = sources.from_file(path)
    lines = server_lines.from_source(given, str(path))
    if lines is None and (named := server_lines.dynamic_config_setting(given)) is not None:
        lines = server_lines.from_file(named)
    if lines is None:
        raise ConfigError(f"{path}: no server.N line names a server. {STANDALONE_ADVICE}")
    members = server_lines.read(lines).members
    voters = [member for member in members if member.is_voter]
    if len(voters) == 1 and _is_standalone_enabled(given):
        raise ConfigError(
            f"{lines.where}: server.{voters[0].server_id} is the only voter, so it runs standalone. {STANDALONE_ADVICE}"
        )

    flags = {"observe": ",".join(map(_named, voters))}
    flags |= _copied_settings(_settings_in_scripts(path, given) + given, members)
    return [word for field, value in flags.items() for word in (f"--{field.replace('_', '-')}", value)]


def _setting_values(given: list[RawSetting], members: Sequence[ServerLine]) -> list[tuple[str, str]]:
    """Return (field, value) for what the server lines imply, and then for the settings, which take precedence."""
    values = [("secure_client_port", str(each.secure_client.port)) for each in members if each.secure_client]
    for each in given:
        setting = settings.find(each.key.removeprefix("zookeeper."))
        if setting is not None:
            values.append((setting.field, each.value))
    return values


def _copied_settings(given: list[RawSetting], members: Sequence[ServerLine]) -> dict[str, str]:
    """Return the voter's settings that the observer takes over, by field. Raises ConfigError."""
    values = _setting_values(given, members)
    has_plain_port = any(member.client for member in members) or "client_port" in dict(values)
    # If the ensemble has no plain port, the observer must not open one either.
    is_tls_only = "secure_client_port" in dict(values) and not has_plain_port
    if is_tls_only:  # Fail if the voters check their clients in a way that the observer cannot, such as ssl.crl.
        of_clients = (each for each in given if re.match(r"(zookeeper\.)?ssl\.", each.key))
        validation.supported_settings(of_clients, [], is_member=False)

    flags = {}
    for field, value in values:
        if _SHARED_SETTINGS.fullmatch(field) or (is_tls_only and _CLIENT_TLS_SETTINGS.fullmatch(field)):
            flags[field] = value
    return flags


def _settings_in_scripts(path: Path, in_file: list[RawSetting]) -> list[RawSetting]:
    """Return the security settings and jute.maxbuffer that the scripts beside a voter's file pass as Java options.

    The voter's file overrides the options in `java.below_file`, but not those in `java.above_file`. Raises ConfigError.
    """
    own_options = image_variables.names(image_variables.Kind.JAVA_OPTIONS)  # The observer reads these itself.
    environ = {name: value for name, value in os.environ.items() if name not in own_options}
    java = java_options.read(environ, [path.parent], is_kafka=False)
    protections.require_exact_names(in_file, java.below_file)
    # A protection is a setting that decides who may connect, log in or pass an ACL. Fail if the scripts have one that
    # the observer must copy but cannot apply, unless the voter's file overrides it.
    for each in protections.not_overridden(java.unapplied, in_file):
        if each.field and (_SHARED_SETTINGS.fullmatch(each.field) or _CLIENT_TLS_SETTINGS.fullmatch(each.field)):
            raise ConfigError(each.message)
    buffer_sizes = [each for each in java.above_file if each.key == "jute.maxbuffer"]
    return buffer_sizes + [each for each in java.below_file if protections.is_protection(each.key)]


def _is_free(host: str, port: int) -> bool:
    """Return whether this machine can listen at the address."""
    try:
        for listener in listen(host, port, None):
            listener.socket.close()
    except OSError:
        return False
    return True


def _is_standalone_enabled(given: Iterable[RawSetting]) -> bool:
    """Return whether a sole server runs standalone, without a quorum port. It does unless standaloneEnabled=false."""
    values = [each.value for each in given if settings.find(each.key) is settings.BY_NAME["standalone_enabled"]]
    return not values or values[-1].strip().lower() != "false"


def _named(voter: ServerLine) -> str:
    return f"{voter.server_id}=" + "|".join(host_and_port(each.host, each.peer_port) for each in voter.addresses)
