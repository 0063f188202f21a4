"""`zkstore backup`: writes the tree at one exact zxid, and optionally its history, to a single file."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from socket import gethostname
from typing import Any, BinaryIO, Final

from zkstore.cli.common import credentials, live_source, server_options, terminal, tls_flags
from zkstore.cli.common.copying import SOURCE_HELP, add_allow_stale, open_for_copy, stale_text
from zkstore.cli.common.parsing import Parser, byte_count, positive
from zkstore.cli.common.progress import progress_to_stderr
from zkstore.cli.common.verdict import Result, conclude
from zkstore.client import connect_string
from zkstore.common import file_status
from zkstore.common.abridging import first_few
from zkstore.common.clock import wall_ms
from zkstore.control.committed import why_stopped_member_lags
from zkstore.errors import (
    ConnectionLossError,
    DirectoryUnusableError,
    MovedOnError,
    StorageError,
    ZkStoreError,
)
from zkstore.offline import any_source
from zkstore.offline.backup import backup_writer
from zkstore.offline.backup.atomic_files import atomic_write, flush_for_reading_back
from zkstore.offline.backup.backup_writer import BackupSummary
from zkstore.offline.backup.rotation import RetryError, Rotation, require_room
from zkstore.offline.inspection.report import Report
from zkstore.storage import backup_markers
lazy from zkstore.client import connect_blocking
lazy from zkstore.client.history import HistoryDisabledError

_EPILOG: Final = """\
SOURCE is one of these:
  - nothing: the servers of --server, ZKSTORE_SERVER or a profile, or else your only server on this machine
  - a data directory; a zkstore server may be running on it, and is not disturbed
  - anything else that `zkstore inspect` opens, such as a snapshot, an archive, or a stopped Apache server's files
  - HOST:PORT of a running server

Your own server on this machine needs no login. For any other, log in as super. Do not turn on --history-enabled for a
backup, because it shows old values to all clients. Where it is on, other users get a backup if the ACLs, then and now,
let them read the whole tree, and none of it has been deleted since. Their backup lacks the passwords of sessions. You
are such a user too if you name that server's address, without a login or --history.

The backup of a running server has every write that was acknowledged before the command began.
A running member must sync with its leader first. If it cannot, or its log lags, the command fails and says how far
behind it is. --allow-stale copies the member's data anyway, for an emergency.

With --keep, FILE is a directory. The new backup is verified and named by its time, host and zxid. Older backups are
then deleted to satisfy --keep and --keep-bytes, or if deleting them ends a shortage of disk space. Damaged files and
backups of another history are neither counted nor deleted. The command fails on a member that is stopped or behind, so
the newest name has the newest data.

The command reports the backup to the server, unless the backup is stale or you give --at. The server warns when its
newest backup gets too old. `zkstore manual backup` shows how to make backups on a schedule.

A stopped member may be behind, and after a crash its last txns may never have been committed; the command says so.
The command fails if it finds damage in SOURCE, and it reads the new file back. It cannot see what arrives through a
pipe, so run `zkstore verify` at the receiving end. The file is compressed, and each of its parts has a checksum.
`zkstore inspect FILE` shows a backup's contents, and `zkstore restore FILE ...` restores it.

Exit code 0: the backup is complete and on disk; 1: it failed, and there is no file; 2: wrong usage.

examples:
  zkstore backup monday.zkb
  zkstore backup /var/lib/zkstore monday.zkb
  zkstore backup --at "yesterday 14:00" /var/lib/zkstore before.zkb
  zkstore backup --history /var/lib/zkstore all.zkb
  zkstore backup --keep 48 /var/lib/zkstore /var/lib/zkstore-backups
  zkstore backup --auth-file super.auth zk1:2181,zk2:2181 now.zkb
  zkstore backup /var/lib/zkstore - | ssh vault 'cat > monday.zkb'
"""

_UNRECORDED: Final = (
    "zkstore backup: the backup is complete, but the server could not be told, and may warn that its newest is old"
)
_ATTEMPTS: Final = 3
"""How many times a backup is tried if the server purges the data that is about to be copied."""
_RETRIES_FOR_ROOM: Final = 2
"""The extra attempts with --keep, whose rotation raises RetryError if the new backup did not fit on the disk."""

_VERBS: Final = ("list", "ls", "status", "show", "create", "verify", "restore", "prune", "delete")
"""Subcommands of other tools. `zkstore backup list` must not write a backup named `list`."""


def main(arguments: list[str]) -> int:
    parser = _parser()
    options = parser.parse(arguments)
    if arguments[0] in _VERBS and not Path(arguments[0]).exists():
        parser.error(f"it has no subcommands; for a file named {arguments[0]}, write ./{arguments[0]}")
    options.finds_server = options.source is None and options.server is None
    is_directory = options.file.endswith(("/", "/."))
    options.file = Path(options.file)
    if options.source is None and _is_file_forgotten(options):
        parser.error(f"{options.file} looks like a SOURCE; name the new FILE too")
    # Scheduled jobs that name their source may rely on getting a file without that ending.
    if is_directory and options.finds_server and not options.keep:
        parser.error(
            f"{options.file}/ names a directory; add the new file's name. Or add --keep COUNT, which writes a dated"
            " backup there, and deletes all but the newest COUNT"
        )
    if options.source is not None and options.is_server_named:
        parser.error("--server takes the place of SOURCE, so name only the new FILE beside it")
    if options.keep_bytes and not options.keep:
        parser.error("--keep-bytes requires --keep COUNT")
    if options.keep and (options.at or options.allow_stale or str(options.file) == "-"):
        parser.error("--keep adds a current backup to a directory, so it excludes --at, --allow-stale or -")
    if str(options.file) == "-" and sys.stdout.isatty():
        parser.error(
            "standard output is a terminal, which would damage the backup; redirect it, or name a FILE. With the"
            " `exec` of docker, podman or kubectl, and with ssh, leave out -t"
        )
    if _is_online(options):
        advice = "name a data directory before FILE, or a server with --server HOST:PORT"
        if options.finds_server:
            options.server = server_options.only_local_server(parser, advice)
        options.server = str(options.source or options.server)
    return conclude("backup", partial(_back_up, options), stopped="stopped")


def _log_in_as_owner_if_needed(options: argparse.Namespace) -> None:
    """Use the owner's login, except at a named server that shows its history to all.

    That login adds the sessions' passwords to a backup, and does not survive a restart of the server.
    """
    given = options.auth
    server_options.log_in_as_owner_by_default(options)
    if options.auth == given:  # The owner's login was not added.
        return
    if options.finds_server or options.history or tls_flags.may_request_tls(options):
        return
    try:
        with connect_blocking(options.server, read_only=options.allow_stale) as stranger, suppress(ZkStoreError):
            stranger.history.facts()
            options.auth = given
    except ConnectionLossError as error:  # A login would only wait as long again.
        raise StorageError(f"{options.server}: {credentials.explain(error)}") from error


def _is_file_forgotten(options: argparse.Namespace) -> bool:
    """Return whether the only argument names what to back up, and not where to write."""
    file: Path = options.file
    if file_status.is_dir(file) and not options.keep:
        return True
    if options.server is not None:
        return False
    return live_source.is_address(file) or (file_status.is_dir(file) and any_source.identify(file).is_own)


def _back_up(options: argparse.Namespace, report: Report) -> Result:
    is_piped = str(options.file) == "-"
    if not is_piped and file_status.is_file(options.file) and not options.force and not options.keep:
        advice = "Name another file, or add --force to replace it"
        if options.source is None:
            advice += f" by a backup of {options.server}. If you meant it as the SOURCE, name the new FILE after it"
        raise DirectoryUnusableError("the file already exists", where=options.file, advice=advice)

    rotation = None
    if options.keep:
        rotation = Rotation(options.file, options.keep, options.keep_bytes, wall_ms())
        if not _is_online(options):
            rotation.relieve_disk(options.source, options.log_directory)
    written = _write_with_retries(options, report, rotation, is_piped=is_piped)

    value = {**_summary(str(rotation.path if rotation else options.file), written), "stale": stale_text(report)}
    if rotation is not None:
        value |= {"kept": rotation.kept, "deleted": rotation.deleted}
        if rotation.deleted_for_space:
            report.warn(f"for lack of disk space, only {rotation.kept} of {options.keep} backups are kept")
        if others := rotation.others:
            report.warn(
                f"{first_few(others, 1)}: damaged, unreadable or of another"
                " history, so neither counted nor deleted. Use `zkstore verify`, and remove what you do not need"
            )
    if report.findings:
        report.warn("this backup does not count as the last backup")
    # A backup is an exact copy, so it succeeds even if `zkstore forget` has erased some data. A restore does treat the
    # erased data as a failure.
    written.forgotten.add_to(report, is_failure=False)

    done = "the backup was made"
    if is_piped:
        return Result(claim=f"{_as_text(value)}; check what has arrived with `zkstore verify`", done=done)
    return Result(_as_text(value), value if options.json else None, done=done)


def _write_with_retries(
    options: argparse.Namespace, report: Report, rotation: Rotation | None, *, is_piped: bool
) -> BackupSummary:
    """Write the backup. A pipe gets only one attempt, because its output cannot be taken back."""
    write = _write
    if _is_online(options):
        _log_in_as_owner_if_needed(options)
        write = _write_remote
    attempts_left = _ATTEMPTS + (_RETRIES_FOR_ROOM if rotation else 0)
    while True:
        attempts_left -= 1
        try:
            return write(options, report, rotation, progress_to_stderr("zkstore backup"))
        except MovedOnError, RetryError:
            if is_piped or not attempts_left:
                raise
            report.parts.clear()  # Drop the findings of the failed attempt.
        except StorageError as error:
            if not _has_found_login_after(error, options):
                raise


def _has_found_login_after(error: StorageError, options: argparse.Namespace) -> bool:
    """Look for the owner's login again if a server has refused a stranger. A restarting server had none to find."""
    if options.auth or not isinstance(error.__cause__, HistoryDisabledError):
        return False
    server_options.log_in_as_owner_by_default(options)
    return bool(options.auth)


@contextmanager
def _output(path: Path, progress: Callable[[str], None]) -> Iterator[BinaryIO]:
    """Yield the file to write. It gets its name, and replaces an older backup, only once it has been read back."""
    if str(path) == "-":
        yield sys.stdout.buffer
        return
    with atomic_write(path) as file:
        yield file
        backup_writer.read_back(flush_for_reading_back(file), progress)


def _is_online(options: argparse.Namespace) -> bool:
    source: Path | None = options.source
    return source is None or (not file_status.exists(source) and bool(live_source.ADDRESSES.fullmatch(str(source))))


def _room_check(file: Path, rotation: Rotation | None) -> live_source.RoomCheck:
    """Return the check before each block, which keeps the backup out of the space that its server needs."""
    if rotation is not None:
        return rotation.before_block
    return (lambda *_: None) if str(file) == "-" else partial(require_room, file.parent)


def _write(
    options: argparse.Namespace, report: Report, rotation: Rotation | None, progress: Callable[[str], None]
) -> BackupSummary:
    live_source.refuse_login_for_files(options.source, options)
    with open_for_copy("backup", options, report, must_be_current=bool(rotation)) as (source, zxid):
        if options.at is None and (why := why_stopped_member_lags(source.info)):
            report.warn(why)
        if options.history and source.info.is_apaches and source.info.has_segments:
            advice = "Leave out --history. To keep the history, keep these files: zkstore also opens an archive of them"
            raise StorageError("a backup cannot hold Apache ZooKeeper's logs", where=options.source, advice=advice)
        write = partial(backup_writer.write, source, zxid=zxid, with_history=options.history, progress=progress)
        output = _output(options.file, progress) if rotation is None else rotation.add(gethostname, progress)
        with output as file:
            written = write(file, before_block=_room_check(options.file, rotation))
    # `holder` is the server that has locked the directory, if one runs. Tell it about the backup, unless the backup has
    # an earlier tree (--at), or the source was stale or damaged.
    if options.at is None and source.info.holder and not report.findings:
        try:
            backup_markers.write_last_backup(source.info.path)
        except StorageError as error:
            terminal.print_error(f"{_UNRECORDED}: {error}")
    return written


def _write_remote(
    options: argparse.Namespace, report: Report, rotation: Rotation | None, progress: Callable[[str], None]
) -> BackupSummary:
    check = _room_check(options.file, rotation)
    if options.finds_server:
        check = live_source.beside_local_server(check)
    job = live_source.job_for(options, options.at, check, with_history=options.history)
    output = _output(options.file, progress)
    if rotation is not None:
        first_address = connect_string.parse(job.servers).addresses[0]
        output = rotation.add(lambda: (job.client.server or first_address).host, progress)
    result = live_source.write(job, output, progress)

    report.include(result.report)
    live_source.warn_of_other_passwords("backup", result)
    if result.unrecorded is not None:
        terminal.print_error(f"{_UNRECORDED}: {result.unrecorded}")
    return result.written


def _summary(out: str, written: BackupSummary) -> dict[str, Any]:
    return {
        "out": out,
        "zxid": f"{written.zxid:#x}",
        "committed": f"{written.committed_zxid:#x}",
        "digest": f"{written.digest:016x}",
        "znodes": written.znodes,
        "sessions": written.sessions,
        "first_zxid": f"{written.first_zxid:#x}",
        "segments": written.segments,
        "bytes": written.size_bytes,
    }


def _as_text(value: dict[str, Any]) -> str:
    history = f", with its history since {value['first_zxid']}" if value["segments"] else ""
    counts = f"{terminal.counted(value['znodes'], 'znode')}, {terminal.counted(value['sessions'], 'session')}"
    text = f"backed up to {value['out']}: {counts}, as of zxid {value['zxid']}{history}; {value['bytes']:,} bytes"
    if "kept" in value:
        text += f"\nit is verified; {terminal.counted(value['kept'], 'backup')} kept, {value['deleted']:,} deleted"
    return text


def _parser() -> Parser:
    parser = Parser("backup", "Write the tree as of one exact zxid into a file, while the server runs.", epilog=_EPILOG)
    parser.add_argument(
        "source",
        type=Path,
        nargs="?",
        metavar="SOURCE",
        help=f"{SOURCE_HELP} (default: your local server)",
    )
    parser.add_argument("file", metavar="FILE", help="the new file, - for standard output, or the directory of --keep")
    parser.add_argument("--at", metavar="ZXID|TIME", help="back up the tree as of this zxid or time (default: now)")
    parser.add_flag("--history", text="include the history: all known txns that lead to this tree")
    parser.add_flag("--force", text="replace FILE, once the new one is complete")
    parser.add_argument(
        "--keep", type=positive, metavar="COUNT", help="add the backup to a directory, and keep this many there"
    )
    parser.add_argument(
        "--keep-bytes",
        type=byte_count,
        metavar="SIZE",
        help="the space for all backups, such as 5G (default: a quarter of the disk)",
    )
    add_allow_stale(parser)
    parser.add_log_directory()
    parser.add_json()
    server_options.add_arguments(parser, is_online=_is_online)
    return parser
