"""`zkstore import`: creates a data directory from an Apache ZooKeeper server's files, or from JSON lines."""

from __future__ import annotations

import argparse
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

from zkstore.cli.common.parsing import Parser, positive
from zkstore.cli.common.progress import NEW_DIRECTORY_STEPS, progress_to_stderr
from zkstore.cli.common.start_advice import start_advice, tree_fields, tree_text
from zkstore.cli.common.terminal import counted
from zkstore.cli.common.verdict import Result, conclude
from zkstore.errors import ConfigError, StorageError
from zkstore.model.escaping import quoted
from zkstore.model.integers import parse_long
from zkstore.offline.apache import importing, layout, snappy, snapshot_reader
from zkstore.offline.apache.importing import ImportResult
from zkstore.offline.backup import compressed_files, jsonlines_reader, new_directory
from zkstore.offline.inspection import source_kind
from zkstore.offline.inspection.backup_file import MAGIC
from zkstore.offline.inspection.report import Report
from zkstore.server.config import settings, sources
from zkstore.server.config.value_parsers import directory
from zkstore.storage.durable_files import reject_dangling_link, to_storage_error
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

Exit code 0: DIR is now a data directory; 1: the import failed, and nothing was written; 2: wrong usage.

examples:
  zkstore import /var/lib/zookeeper /var/lib/zkstore
  zkstore import /etc/zookeeper/conf/zoo.cfg /var/lib/zkstore
  zkstore import /data/zookeeper --log-directory /log/zookeeper /var/lib/zkstore
  zkstore import tree.jsonl /var/lib/zkstore
  ssh zk1 zkstore export --format jsonl /var/lib/zkstore - | zkstore import - /var/lib/zkstore
"""

_STEPS: Final = {"KiB read": 4.5, **NEW_DIRECTORY_STEPS}


def main(arguments: list[str]) -> int:
    return conclude("import", partial(_import, _parser().parse(arguments)), stopped="stopped; nothing was written")


def _import(options: argparse.Namespace, report: Report) -> Result:
    progress = progress_to_stderr("zkstore import", _STEPS)
    directory = str(options.directory)
    start = ["--data-dir", directory]
    if is_configuration(options.source):
        options.source, log_directory = directories_of(options.source)
        options.log_directory = options.log_directory or log_directory
        if log_directory is not None:  # Keep the new log out of Apache's dataLogDir.
            start += ["--data-log-dir", directory]
    is_lines = options.source.exists() and not options.source.is_dir() and not is_lone_snapshot(options.source)
    value = {"directory": directory, **(_import_lines if is_lines else _import_apache)(options, report, progress)}
    return Result(_as_text(value, start), value if options.json else None, done="the directory was made")


def _import_apache(options: argparse.Namespace, report: Report, progress: Callable[[str], None]) -> dict[str, Any]:
    if is_lone_snapshot(options.source):
        _reject_directory_options(options)
        run = partial(importing.import_snapshot)
    else:
        run = partial(importing.import_directory, log_directory=options.log_directory, up_to_zxid=options.up_to)
    imported = run(options.source, options.directory, ignores_digests=options.ignore_digests, progress=progress)
    report.include(imported.recovery.report)
    return {**tree_fields(imported.landed), **_origin(imported)}


def _reject_directory_options(options: argparse.Namespace) -> None:
    if options.log_directory is not None or options.up_to is not None:
        raise StorageError(
            "--log-directory and --up-to are for the directory of an Apache server",
            where=options.source,
            advice="Leave them out",
        )


def _import_lines(options: argparse.Namespace, report: Report, progress: Callable[[str], None]) -> dict[str, Any]:
    _reject_directory_options(options)
    if options.ignore_digests:
        raise StorageError(
            "--ignore-digests is for the files of an Apache server",
            where=options.source,
            advice="Take the digest out of the first line",
        )
    new_directory.require_empty(options.directory)
    lines = jsonlines_reader.read(options.source, progress, options.line_bytes_max)
    report.include(Report(options.source))  # That reader skips nothing: it raises at the first flaw.
    with gc_paused():
        landed = new_directory.create_data_directory(
            options.directory,
            sorted(lines.records.items()),
            lines.sessions,
            lines.zxid,
            lines.epochs,
            progress,
            expected=len(lines.records),
            gives_up_later=True,  # The exporting server may have committed more txns since.
        )
    return {**tree_fields(landed), "from": [options.source.name], "notes": [], "left_out": []}


def _origin(imported: ImportResult) -> dict[str, Any]:
    recovery = imported.recovery
    files = [] if recovery.snapshot is None else [recovery.snapshot]
    notes = list(recovery.notes)
    if imported.files.snapshots and not imported.files.logs:
        notes.append("there is no transaction log: if the server had a dataLogDir, import again with --log-directory")
    if imported.files.current_epoch:  # The export of a standalone server has epoch 0.
        notes.append(
            "the server was a member of an ensemble: its last txns may not have been committed; take the member with"
            " the highest zxid"
        )
    return {
        "from": [file.path.name for file in [*files, *recovery.logs]],
        "txns": recovery.txns,
        "notes": notes,
        "left_out": imported.left_out,
    }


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


# --- detecting the kind of source: a directory, a snapshot, or a configuration that names the directory

_SUFFIXES: Final = frozenset({".cfg", ".conf", ".properties", ".toml"})
_HEAD_BYTES: Final = 4096
_SNAPSHOT: Final = snapshot_reader.MAGIC.to_bytes(4, "big")
_BEFORE_TEXT: Final = b"\xef\xbb\xbf\xff\xfe \t\r\n"
"""Whitespace and byte-order marks."""


def is_configuration(path: Path) -> bool:
    """Return whether `path` is a server's configuration file.

    Raises StorageError if it does not exist, or if it is a kind of file that users often name here by mistake.
    """
    reject_dangling_link(path)
    if not path.exists():
        raise StorageError(
            "there is no such file or directory",
            where=path,
            advice="Name the dataDir of an Apache ZooKeeper server, its zoo.cfg, or a tree in JSON lines",
        )
    if not path.is_file():
        return False
    try:
        with compressed_files.opened(path) as content:
            head = content.peek()[:_HEAD_BYTES]
    except OSError as error:
        raise to_storage_error(error, path) from error
    if is_lone_snapshot(path):
        return False
    _reject_other_formats(path, head)
    text = head.replace(b"\0", b"")  # The file may be UTF-16.
    is_json = text.lstrip(_BEFORE_TEXT).startswith((b"{", b"["))  # An export's data may contain "dataDir", too.
    return path.suffix.lower() in _SUFFIXES or (b"dataDir" in text and not is_json)


def is_lone_snapshot(path: Path) -> bool:
    """Return whether `path` is a separate Apache snapshot, such as the admin command `snapshot` returns.

    A snapshot inside its server's directory does not count, because txn logs continue after it.
    """
    if not path.is_file() or not layout.is_lone_snapshot(path):
        return False
    with compressed_files.opened(path) as content:
        return content.peek().startswith((_SNAPSHOT, snappy.MAGIC))


def directories_of(path: Path) -> tuple[Path, Path | None]:
    """Return the dataDir and the dataLogDir of a configuration file. Raises StorageError."""
    directories = {}
    try:
        for given in sources.from_file(path):
            setting = settings.find(given.key)
            if setting is None or setting.parse is not directory:
                continue
            try:
                directories[setting.field] = _resolve_relative(directory(given.value), path)
            except ValueError as error:
                raise StorageError(f"{given.label}={given.value}: give {error}") from error
    except ConfigError as error:
        raise StorageError(str(error)) from error
    if "data_dir" not in directories:
        raise StorageError("this file names no dataDir", where=path, advice="Name the directory itself")
    return directories["data_dir"], directories.get("data_log_dir")


def _resolve_relative(named: Path, path: Path) -> Path:
    """Fall back to the configuration's directory for a relative path, since the server may have been started there."""
    beside = path.absolute().parent / named
    return beside if not named.exists() and beside.exists() else named


def _reject_other_formats(path: Path, head: bytes) -> None:
    if head.startswith(MAGIC):
        raise StorageError("this is a backup of zkstore", where=path, advice="Restore it with `zkstore restore`")
    if source_kind.apache_file(head):
        raise StorageError(
            "this is one file of an Apache ZooKeeper server, and all of them are needed",
            where=path,
            advice="Name its dataDir, the directory with version-2/ in it",
        )
    if what := source_kind.archive(head):
        raise StorageError(f"this is {what}", where=path, advice="Unpack it, and name the dataDir that is in it")
