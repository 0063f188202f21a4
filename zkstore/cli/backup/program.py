"""`zkstore backup`: writes the tree at one exact zxid, and optionally its history, to a single file."""

from __future__ import annotations

import argparse
import json
import re
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from zkstore.cli.common import credentials, terminal, tls_flags, tls_options
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.progress import progress_to_stderr
from zkstore.cli.common.tls_flags import tls_context
from zkstore.errors import ConfigError, DirectoryUnusableError, StorageError
from zkstore.storage.backup import backup_writer
from zkstore.storage.backup.atomic_files import atomic_write
from zkstore.storage.backup.backup_writer import BackupSummary
from zkstore.storage.inspection.source import open_source

_EPILOG: Final = """\
SOURCE is one of these:
  - a data directory; its server may be running, and is not disturbed
  - a folder below its snapshots/, or another backup
  - HOST:PORT of a running server that was started with --history-enabled

Over the network, the user super gets everything. Other users get a backup only if the ACLs, then and now, let them
read the whole tree, and none of it has been deleted since. Their backup lacks the passwords of sessions.

The directory of an ensemble's member may end with txns that are not committed yet; backup and inspect warn of that.
The command checks all that it copies. The file is compressed, and each of its parts has a checksum.
`zkstore inspect FILE` shows a backup's contents, and `zkstore restore FILE ...` restores it.

Exit code 0: the backup is complete and on disk; 1: it failed, and there is no file; 2: wrong usage.

examples:
  zkstore backup /var/lib/zkstore monday.zkb
  zkstore backup --at "yesterday 14:00" /var/lib/zkstore before.zkb
  zkstore backup --history /var/lib/zkstore all.zkb
  zkstore backup --auth-file super.auth zk1:2181,zk2:2181 now.zkb
  zkstore backup /var/lib/zkstore - | ssh vault 'cat > monday.zkb'
"""

_ADDRESSES: Final = re.compile(
    r"(?:[^/,:\s]+|\[[0-9A-Fa-f:.%\w]+\]):[0-9]+(?:,(?:[^/,:\s]+|\[[0-9A-Fa-f:.%\w]+\]):[0-9]+)*"
)
"""Matches one or more server addresses, without a chroot."""


def main(arguments: list[str]) -> int:
    options = _parser().parse(arguments)
    progress = progress_to_stderr("zkstore backup")
    try:
        if str(options.file) == "-":
            written = _write(options, sys.stdout.buffer, progress)
            terminal.clear_status()
            print(_as_text(_report("-", written)), file=sys.stderr)
            _warn(written)
            return 0
        if options.file.is_file() and not options.force:
            raise DirectoryUnusableError(
                "the file already exists", where=options.file, advice="Name another file, or add --force to replace it"
            )
        with atomic_write(options.file) as file:
            written = _write(options, file, progress)
    except (StorageError, ConfigError) as error:
        terminal.print_error(f"zkstore backup: {error}")
        return 1
    except KeyboardInterrupt:
        terminal.print_error("zkstore backup: stopped; nothing was written")
        return 1
    report = _report(str(options.file), written)
    terminal.print_text(json.dumps(report, indent=2) if options.json else _as_text(report), is_json=options.json)
    _warn(written)
    return 0


def _warn(written: BackupSummary) -> None:
    if written.committed_zxid < written.zxid:
        print(
            f"zkstore backup: what comes after {written.committed_zxid:#x} is not known to be committed: this"
            " member wrote it, but its ensemble may have dropped it. Choose an earlier point with --at, or back"
            " up HOST:PORT, which gives only committed txns",
            file=sys.stderr,
        )


def _write(options: argparse.Namespace, file: Any, progress: Callable[[str], None]) -> BackupSummary:
    if not options.source.exists() and _ADDRESSES.fullmatch(str(options.source)):
        return _write_remote(options, file, progress)
    if options.auth or (tls_flags.are_given(options) and tls_options.from_arguments(options).is_on):
        raise StorageError("--auth and TLS are for a running server, HOST:PORT", where=options.source)
    with open_source(options.source, log_directory=options.log_directory) as source:
        zxid = source.resolve_or_newest(options.at)
        return backup_writer.write(source, file, zxid=zxid, with_history=options.history, progress=progress)


def _write_remote(options: argparse.Namespace, file: Any, progress: Callable[[str], None]) -> BackupSummary:
    from zkstore.cli.backup import remote  # Imports the client, which a backup of a directory does not need.

    if options.log_directory is not None:
        raise StorageError("--log-directory is for a data directory, not for a running server", advice="Leave it out")
    tls = tls_context(options)
    servers, with_history = str(options.source), options.history
    job = remote.RemoteBackup(servers, at=options.at, with_history=with_history, auth=options.auth, tls=tls)
    written, has_passwords = remote.write(job, file, progress)
    terminal.clear_status()
    if not has_passwords and written.sessions:
        print(
            "zkstore backup: sessions have other passwords in this backup, because only the user super (see"
            " `zkstore manual security`)"
            " may see the real ones. After a restore, clients cannot resume these sessions, and their ephemerals"
            " expire",
            file=sys.stderr,
        )
    return written


def _report(out: str, written: BackupSummary) -> dict[str, Any]:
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


def _as_text(report: dict[str, Any]) -> str:
    history = f", with its history since {report['first_zxid']}" if report["segments"] else ""
    return (
        f"backed up to {report['out']}: {report['znodes']:,} znodes, {report['sessions']:,} sessions,"
        f" as of zxid {report['zxid']}{history}; {report['bytes']:,} bytes"
    )


def _parser() -> Parser:
    parser = Parser("backup", "Write the tree as of one exact zxid into a file, while the server runs.", epilog=_EPILOG)
    parser.add_argument(
        "source", type=Path, metavar="SOURCE", help="a data directory, a snapshot folder, a backup, or HOST:PORT"
    )
    credentials.add_argument(parser)
    parser.add_argument("file", type=Path, metavar="FILE", help="the new file, or - for standard output")
    parser.add_argument("--at", metavar="ZXID|TIME", help="back up the tree as of this zxid or time (default: now)")
    parser.add_argument(
        "--history", action="store_true", help="include the history: all known txns that lead to this tree"
    )
    parser.add_argument("--force", action="store_true", help="replace FILE, once the new one is complete")
    parser.add_log_directory()
    parser.add_json()
    tls_flags.add_arguments(parser)
    return parser
