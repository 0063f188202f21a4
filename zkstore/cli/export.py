"""`zkstore export`: writes a tree as an Apache ZooKeeper data directory, as JSON lines, or as an SQLite database."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

from zkstore.apache.conversion import EXPORT_SKIPPED_EPOCHS
from zkstore.cli.common import live_source, server_options, terminal
from zkstore.cli.common.copying import SOURCE_HELP, add_allow_stale, open_for_copy, open_server_for_copy, stale_text
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.progress import progress_to_stderr
from zkstore.cli.common.terminal import counted
from zkstore.cli.common.verdict import Result, conclude
from zkstore.model.sessions import without_tombstones
from zkstore.model.zxid import epoch_of
from zkstore.offline.apache import snapshot_writer
from zkstore.offline.apache.snapshot_reader import JUTE_MAXBUFFER
from zkstore.offline.backup import jsonlines
from zkstore.offline.backup.content import NotedContent, TreeContent
from zkstore.offline.inspection.report import Report
from zkstore.offline.inspection.source import Source
from zkstore.storage.log_metadata import Epochs
lazy from zkstore.offline import sqlite_export

_EPILOG: Final = """\
SOURCE is anything that `zkstore inspect` opens. A zkstore server may be running on it.
HOST:PORT of a running server is read through a temporary backup, with the rights and the login of `zkstore backup`.
A running member must sync with its leader first. If it cannot, or its log lags, the command fails and says how far
behind it is. --allow-stale exports the member's data anyway.

  --format apache  OUT becomes the dataDir of an Apache ZooKeeper server (3.4 to 3.9), with a snapshot and the epochs.
                   Sessions that began on a zkstore ensemble end there. After a takeover, zkstore refuses to start while
                   the old servers run on an export; see `zkstore manual check-migration`.
  --format jsonl   OUT is a file with one line for each znode, or - for standard output. `zkstore import` reads it.
                   A name that ends in .gz gives a gzip file. Only you can read it, as it holds session passwords.
  --format sqlite  OUT is a database with the tables znodes, sessions and changes.
                   See `zkstore manual analyse-files`.
                   Damage is left out, and the exit code is 1.
                   Only an earlier export is replaced. It holds all data, old values too, and the digests in ACLs.

Exit code 0: the export is complete; 1: it failed, and no file was written, except such a database; 2: wrong usage.
Znodes with forgotten data are named. With --format apache, the directory is then made, but the exit code is 1.

examples:
  zkstore export --format apache /var/lib/zkstore /var/lib/zookeeper-new
  zkstore export --format jsonl --at "yesterday 14:00" /var/lib/zkstore tree.jsonl
  zkstore export --format jsonl /var/lib/zkstore - | jq -r '.path // empty'
"""

_HAS_ROLES: Final = (
    "ACLs in this tree name roles. Apache ZooKeeper refuses their members. To move there, first replace each role"
    " with its members, as `zkstore manual grants` shows, and export again"
)


def main(arguments: list[str]) -> int:
    options = _parser().parse(arguments)
    if options.format != "jsonl" and str(options.out) == "-":
        what = "directory" if options.format == "apache" else "file"
        print(f"zkstore export: --format {options.format} writes a {what}; name one", file=sys.stderr)
        return 2
    return conclude("export", partial(_export, options), stopped="stopped")


def _export(options: argparse.Namespace, report: Report) -> Result:
    progress = progress_to_stderr("zkstore export")
    is_sqlite = options.format == "sqlite"
    if live_source.is_address(options.source):
        login = server_options.login_at(str(options.source), options)
        opened = open_server_for_copy("export", login, report, is_extract=is_sqlite, with_history=is_sqlite)
    else:
        live_source.refuse_login_for_files(options.source, options)
        opened = open_for_copy("export", options, report, is_extract=is_sqlite)
    with opened as (source, zxid):
        if is_sqlite:
            value = _write_sqlite(options, source, zxid, progress)
        else:
            # While it is read, `content` notes the znodes whose data `zkstore forget` has replaced with a placeholder.
            content = NotedContent(source.whole_view(zxid))
            is_for_a_server = options.format == "apache"
            write = _write_apache if is_for_a_server else _write_lines
            value = write(options, source, content, progress)
            content.forgotten.add_to(source.report, is_failure=is_for_a_server)
            if content.names_roles:
                source.report.warn(_HAS_ROLES)
    if not value:  # The export itself went to stdout, so print no summary.
        return Result()
    value["stale"] = stale_text(report)
    return Result(_as_text(value), value if options.json else None, done="the export was made")


def _write_apache(
    options: argparse.Namespace, source: Source, content: TreeContent, progress: Callable[[str], None]
) -> dict[str, Any]:
    epoch = max(*_epochs(source), epoch_of(content.zxid))
    if epoch:  # Data without an epoch has never been in an ensemble.
        # Apache refuses a client that has seen a higher zxid, and this ensemble may still hold more elections.
        # Skipping some epochs keeps the export's zxids higher than the ensemble's.
        epoch += EXPORT_SKIPPED_EPOCHS
    written = snapshot_writer.write(content, Epochs(epoch, epoch), options.out, progress)
    notes = []
    if written.ttl_znodes:
        notes.append(
            f"{counted(written.ttl_znodes, 'TTL znode')}: start the server with"
            " -Dzookeeper.extendedTypesEnabled=true, else it takes them for ephemerals of sessions that are gone"
        )
    if written.containers:
        notes.append(
            f"{counted(written.containers, 'container')}: use a server of 3.5 or later; 3.4 takes them for"
            " ephemerals of sessions that are gone"
        )
    if written.strangers:  # the sessions whose passwords Apache would reject
        notes.append(
            f"{counted(written.strangers, 'session')} with passwords that Apache does not derive: their clients start"
            " new ones, and their ephemerals are deleted on expiry"
        )
    if written.data_bytes_max > JUTE_MAXBUFFER:
        notes.append(
            f"the largest znode has {written.data_bytes_max:,} bytes of data: start the server with a -Djute.maxbuffer"
            " above that"
        )
    if epoch:
        notes.append(
            "stop and disable this ensemble before clients can reach ZooKeeper on this data. Try the export only at"
            " unused addresses: clients that still know the old ones would use two different trees"
        )
    return {
        "out": str(written.snapshot),
        "znodes": written.znodes,
        "sessions": written.sessions,
        "zxid": f"{content.zxid:#x}",
        "apache_digest": f"{written.digest:x}",
        "notes": notes,
    }


def _write_lines(
    options: argparse.Namespace, source: Source, content: TreeContent, progress: Callable[[str], None]
) -> dict[str, Any]:
    """Export as JSON lines and return the summary, which is empty if the lines go to stdout."""
    if str(options.out) == "-":
        for line in jsonlines.lines(content, _epochs(source), (lambda _: None) if sys.stdout.isatty() else progress):
            sys.stdout.buffer.write(line)
        sys.stdout.buffer.flush()
        terminal.clear_status()
        return {}
    znodes = jsonlines.write(content, _epochs(source), options.out, progress)
    return {
        "out": str(options.out),
        "znodes": znodes,
        "sessions": len(without_tombstones(content.sessions)),
        "zxid": f"{content.zxid:#x}",
        "digest": f"{content.digest:016x}",
        "notes": [],
    }


def _write_sqlite(
    options: argparse.Namespace, source: Source, zxid: int, progress: Callable[[str], None]
) -> dict[str, Any]:
    counts = sqlite_export.write(source, zxid, options.out, progress)
    notes = [] if source.info.has_whole_tree else ["there is no snapshot, so the table znodes is empty"]
    return {"out": str(options.out), **counts, "zxid": f"{zxid:#x}", "notes": notes}


def _epochs(source: Source) -> Epochs:
    """Return the source's epochs. A single snapshot stores none, but its zxids imply them."""
    return source.info.epochs or Epochs(accepted=0, current=0)


def _as_text(value: dict[str, Any]) -> str:
    changes = f" {counted(value['changes'], 'change')}," if "changes" in value else ""
    counts = f"{counted(value['znodes'], 'znode')}, {counted(value['sessions'], 'session')},{changes}"
    notes = "".join(f"\nnote: {note}" for note in value["notes"])
    return f"exported to {value['out']}: {counts} as of zxid {value['zxid']}{notes}"


def _parser() -> Parser:
    parser = Parser("export", "Write a tree for Apache ZooKeeper, as lines of JSON, or for SQLite.", epilog=_EPILOG)
    parser.add_argument("source", type=Path, metavar="SOURCE", help=SOURCE_HELP)
    parser.add_argument("out", type=Path, metavar="OUT", help="a new directory (apache), a new file, or - (jsonl)")
    parser.add_argument("--format", choices=("apache", "jsonl", "sqlite"), required=True, help="the output format")
    parser.add_argument("--at", metavar="ZXID|TIME", help="export the tree as of this zxid or time (default: now)")
    add_allow_stale(parser)
    parser.add_log_directory()
    parser.add_json()
    server_options.add_login_arguments(parser)
    return parser
