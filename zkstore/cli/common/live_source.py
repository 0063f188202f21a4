"""Reads a running server that is named by its address: into a backup, or into a temporary one that is then opened."""

from __future__ import annotations

import argparse
import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

from zkstore.cli.common import credentials, server_options, terminal, tls_flags
from zkstore.client import connect_string
from zkstore.common.progress import Progress
from zkstore.errors import ConfigError, StorageError, ZkStoreError
from zkstore.offline import any_source
from zkstore.offline.any_source import Opened
from zkstore.offline.archives import Unpacker
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.storage.durable_files import disk_usage_bytes
from zkstore.storage.lock import holder_of
lazy from zkstore.cli.common.connecting import client_of
lazy from zkstore.control import local_servers, remote_backup
lazy from zkstore.control.remote_backup import RemoteBackup, RemoteResult
lazy from zkstore.offline.backup.atomic_files import atomic_write
lazy from zkstore.offline.backup.rotation import require_room

ADDRESSES: Final = re.compile(
    r"(?:[^/,:\s]+|\[[0-9A-Fa-f:.%\w]+\]):[0-9]+(?:,(?:[^/,:\s]+|\[[0-9A-Fa-f:.%\w]+\]):[0-9]+)*"
)
"""Matches one or more server addresses without a chroot, such as `zk1:2181,[::1]:2181`."""

_ROOM_ADVICE: Final = "Set TMPDIR to a folder on another disk"

RoomCheck = Callable[[SourceInfo, int, int], None]


def is_address(source: Path) -> bool:
    """Return whether a source names servers, perhaps with a chroot. A path that exists wins."""
    servers = str(source).partition("/")[0]
    # A name with a time, such as `monday-14:00`, has the form of an address too. But no server has so low a port.
    is_time = len(servers.rpartition(":")[2]) == len("00")
    return bool(ADDRESSES.fullmatch(servers)) and not is_time and not Path(servers).exists()


def refuse_login_for_files(source: Path, options: argparse.Namespace) -> None:
    """Raise StorageError if the command line has a login or TLS, which files have no use for."""
    if options.auth.is_from_flag or (tls_flags.are_given(options) and tls_flags.tls_context(options)):
        raise StorageError("--auth and TLS are for a running server, HOST:PORT", where=source)


def beside_local_server(check: RoomCheck) -> RoomCheck:
    """Show `check` the local server's data directory, which a client's connection does not reveal."""
    path = next((server.data_dir for server in local_servers.running()), None)
    if path is None or not (holder := holder_of(path)):  # The server has stopped, or has mounts of its own.
        return check
    used_bytes = disk_usage_bytes(path)

    def check_there(info: SourceInfo, block_bytes: int, tree_bytes: int) -> None:
        with suppress(FileNotFoundError):  # That server has ended, and its directory is gone.
            check(replace(info, path=path, holder=holder, total_bytes=used_bytes), block_bytes, tree_bytes)

    return check_there


def job_for(login: argparse.Namespace, at: str | None, room_check: RoomCheck, *, with_history: bool) -> RemoteBackup:
    """Describe a backup of `login.server`. Raises StorageError and ConfigError."""
    if login.log_directory is not None:
        raise StorageError("--log-directory is for a data directory, not for a running server", advice="Leave it out")
    servers: str = login.server
    if chroot := connect_string.parse(servers).chroot:
        raise ConfigError(f"a backup has the whole tree; name the servers without {chroot}")
    allows_stale = getattr(login, "allow_stale", False)
    client = client_of(servers, login, timeout_ms=30_000, connect_timeout_ms=10_000, read_only=allows_stale)
    return RemoteBackup(client, servers, at, with_history, allows_stale, room_check, tls_flags.tls_context(login))


def write(job: RemoteBackup, output: AbstractContextManager[BinaryIO], progress: Progress) -> RemoteResult:
    """Write the backup. Raises StorageError and ConfigError."""
    try:
        return remote_backup.write(job, output, progress)
    except StorageError, ConfigError:
        raise
    except ZkStoreError as error:
        raise StorageError(f"{job.servers}: {credentials.explain(error)}") from error


def warn_of_other_passwords(command: str, result: RemoteResult) -> None:
    """Warn if the sessions of a copy cannot be resumed."""
    if not result.has_passwords and result.written.sessions:
        terminal.print_error(
            f"zkstore {command}: sessions have other passwords in this backup, because only the user super (see"
            " `zkstore manual security`) may see the real ones. After a restore, clients cannot resume these sessions,"
            " and their ephemerals expire"
        )


@contextmanager
def opened(
    login: argparse.Namespace, progress: Progress, *, with_history: bool, keeps_sessions: str = ""
) -> Iterator[Opened]:
    """Back up `login.server` into a private temporary folder, and open that backup. Raises StorageError, ConfigError.

    Without history, the backup holds only the tree at `login.at`. `keeps_sessions` is the name of the command, if a
    server may start from its result.
    """
    server_options.log_in_as_owner_by_default(login)
    with closing(Unpacker(progress)) as temporary:  # It also removes its folders after SIGTERM and SIGHUP.
        file = temporary.new_folder() / "backup.zkb"
        room_check = beside_local_server(partial(require_room, file.parent, advice=_ROOM_ADVICE))
        at = None if with_history else login.at
        job = job_for(login, at, room_check, with_history=with_history)
        result = write(job._replace(is_temporary=True), atomic_write(file), progress)
        if keeps_sessions:
            warn_of_other_passwords(keeps_sessions, result)

        def named(source: Source) -> Source:
            source.info.path = Path(login.server)
            return source

        with any_source.open_any(file, None, progress) as (source, reopen):
            source.report.include(result.report)
            yield Opened(named(source), lambda: named(reopen()))
