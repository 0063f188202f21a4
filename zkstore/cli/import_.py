"""`zkstore import`: creates a data directory from an Apache ZooKeeper server's files, or from JSON lines."""

import argparse
from functools import partial
from pathlib import Path
from typing import Any, Final

from zkstore.cli.common.parsing import Parser, positive
from zkstore.cli.common.progress import NEW_DIRECTORY_STEPS, progress_to_stderr
from zkstore.cli.common.start_advice import start_advice, tree_fields, tree_text
from zkstore.cli.common.terminal import counted
from zkstore.cli.common.verdict import Result, conclude
from zkstore.common.progress import Progress, Stage
from zkstore.control import import_sources
from zkstore.control.import_sources import ImportKind
from zkstore.errors import StorageError
from zkstore.model.escaping import quoted
from zkstore.model.integers import parse_long
from zkstore.offline.apache import importing
from zkstore.offline.backup import jsonlines_reader, new_directory
from zkstore.offline.inspection.placeholders import report_hidden_digests
from zkstore.offline.inspection.report import Report
from zkstore.storage.tree_image import gc_paused

_EPILOG: Final = """\
SOURCE is one of these, and is never changed:
  - the dataDir of a stopped Apache ZooKeeper server (3.4 to 3.9), a copy of it, or that server's zoo.cfg
  - a file from ZooKeeper's admin command `snapshot`
  - JSON lines, as `zkstore export --format jsonl` writes them: plain, compressed with gzip, or - for standard input

From a dataDir, import reads the newest snapshot and all later transaction logs, and compares every checksum. Znodes
keep their zxids, Stats and ACLs. Sessions keep their passwords, so clients keep their ephemerals if they reach the new
server within their timeout. For an ensemble, import the server with the highest zxid and copy DIR to all new servers.

To write JSON lines by hand, begin with this first line. Then add one line for each znode, parents included:
  {"format": "zkstore tree", "version": 1, "zxid": "0x1"}
  {"path": "/app"}
  {"path": "/app/color", "data": "blue"}
Zxids and session ids are hexadecimal with 0x, and decimal without it.

Exit code 0: DIR is now a data directory; 1: the import failed, or DIR was made but has placeholders for forgotten data
or hidden digests (user:x), whose znodes are named; 2: wrong usage.

examples:
  zkstore import /var/lib/zookeeper /var/lib/zkstore
  zkstore import /etc/zookeeper/conf/zoo.cfg /var/lib/zkstore
  zkstore import /data/zookeeper --log-directory /log/zookeeper /var/lib/zkstore
  zkstore import tree.jsonl /var/lib/zkstore
  ssh zk1 zkstore export --format jsonl /var/lib/zkstore - | zkstore import - /var/lib/zkstore
"""

_STEPS: Final = {Stage.READ_FILE: 4.5, **NEW_DIRECTORY_STEPS}
"""The relative duration of each step of an import."""


def main(arguments: list[str]) -> int:
    return conclude("import", partial(_import, _parser().parse(arguments)), stopped="stopped")


def _import(options: argparse.Namespace, report: Report) -> Result:
    progress = progress_to_stderr("zkstore import", _STEPS)
    directory = str(options.directory)
    start = ["--data-dir", directory]
    kind, options.source, log_directory = import_sources.detect(options.source)
    if log_directory is not None:
        options.log_directory = options.log_directory or log_directory
        start += ["--data-log-dir", directory]  # Keep the new log out of Apache's dataLogDir.
    if kind is not ImportKind.DIRECTORY and (options.log_directory is not None or options.up_to is not None):
        raise StorageError(
            "--log-directory and --up-to are for the directory of an Apache server",
            where=options.source,
            advice="Leave them out",
        )
    run = _import_lines if kind is ImportKind.LINES else partial(_import_apache, kind)
    value = {"directory": directory, **run(options, report, progress)}
    return Result(_as_text(value, start), value if options.json else None, done="the directory was made")


def _import_apache(kind: ImportKind, options: argparse.Namespace, report: Report, progress: Progress) -> dict[str, Any]:
    if kind is ImportKind.SNAPSHOT:
        run = partial(importing.import_snapshot)
    else:
        run = partial(importing.import_directory, log_directory=options.log_directory, up_to_zxid=options.up_to)
    created, recovery = run(
        options.source, options.directory, ignores_digests=options.ignore_digests, progress=progress
    )
    report.include(recovery.report)
    report.include(created.report)
    origin = {"from": [file.name for file in recovery.used], "txns": recovery.past.txns}
    return {**tree_fields(created), **origin, "notes": recovery.notes, "left_out": recovery.left_out}


def _import_lines(options: argparse.Namespace, report: Report, progress: Progress) -> dict[str, Any]:
    if options.ignore_digests:
        raise StorageError(
            "--ignore-digests is for the files of an Apache server",
            where=options.source,
            advice="Take the digest out of the first line",
        )
    new_directory.require_empty(options.directory)
    lines = jsonlines_reader.read(options.source, progress, options.line_bytes_max)
    # `conclude` requires a report for the source. It is empty, because the reader raises at the first flaw.
    report.include(Report(options.source))
    with gc_paused():
        created = new_directory.create_data_directory(
            options.directory,
            sorted(lines.records.items()),
            lines.sessions,
            lines.zxid,
            lines.epochs,
            progress,
            expected=len(lines.records),
            # Start in a higher epoch, because the exporting server may have used later zxids since the export.
            gives_up_later=True,
        )
    report_hidden_digests(lines.records.items(), created.report)
    report.include(created.report)
    return {**tree_fields(created), "from": [options.source.name], "notes": [], "left_out": []}


def _as_text(value: dict[str, Any], start: list[str]) -> str:
    txns = f", {counted(value['txns'], 'txn')} replayed" if "txns" in value else ""
    lines = [
        f"imported into {value['directory']}: {tree_text(value)}",
        f"from {', '.join(value['from'])}{txns}",
        *(f"note: {note}" for note in value["notes"]),
        *(f"left out: {what}" for what in value["left_out"]),
        start_advice("imported", *start),
    ]
    return "\n".join(lines)


def _source(text: str) -> Path:
    return Path("/dev/stdin" if text == "-" else text)


def _zxid(text: str) -> int:
    try:
        value = parse_long(text)
    except ValueError:
        value = -1
    if value < 0:
        raise argparse.ArgumentTypeError(f"{quoted(text)} is not a zxid; write one such as 0x10000002a")
    return value


def _parser() -> Parser:
    parser = Parser(
        "import",
        "Make a new data directory from an Apache ZooKeeper server's files, or from JSON lines.",
        epilog=_EPILOG,
    )
    parser.add_argument("source", type=_source, metavar="SOURCE", help="a dataDir, a configuration, or JSON lines")
    parser.add_argument("directory", type=Path, metavar="DIR", help="the new data directory; it must be empty")
    parser.add_log_directory("where Apache's transaction logs are (its dataLogDir)")
    parser.add_argument(
        "--up-to", type=_zxid, metavar="ZXID", help="stop after this txn: to leave out damage, or a mistake"
    )
    parser.add_flag("--ignore-digests", text="import the tree even if its digest differs from the one in the files")
    parser.add_argument(
        "--line-bytes-max",
        type=positive,
        default=jsonlines_reader.LINE_BYTES_MAX,
        metavar="N",
        help=f"refuse a JSON line that is longer (default: {jsonlines_reader.LINE_BYTES_MAX >> 20} MiB)",
    )
    parser.add_json()
    return parser
